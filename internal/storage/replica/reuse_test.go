package replica

import (
	"bytes"
	"slices"
	"sync"
	"testing"

	"scstore"
)

// testProjects has the projects of some volumes. The others share one.
type testProjects struct{ of, public sync.Map }

func (p *testProjects) Of(id scstore.VolumeID) string {
	v, _ := p.of.Load(id)
	name, _ := v.(string)
	return name
}

func (p *testProjects) IsPublic(id scstore.VolumeID) bool {
	_, ok := p.public.Load(id)
	return ok
}

// send makes a volume of a project at host a with some content, and returns what b receives for its copy.
func (w *world) send(project string, content []byte) (scstore.VolumeID, uint64) {
	w.t.Helper()
	a, b := w.hosts["a"], w.hosts["b"]
	id := w.create("a", int64(len(content)))
	w.projects.of.Store(id, project)
	if err := a.device(id).WriteAt(content, 0); err != nil {
		w.t.Fatal(err)
	}
	at := a.seal(id)
	w.place(id, "a", "b")
	w.eventually("b has no copy", func() bool { return b.holds(id, at) && b.claims(id, at) })
	if !bytes.Equal(b.read(id), content) {
		w.t.Fatal("the copy differs")
	}
	var got uint64 // never 0 in an answer: sums count, too
	w.eventually("b does not say what it has received", func() bool {
		got = a.set.Received(w.t.Context(), id)["b"].Received
		return got > 0
	})
	return id, got
}

func TestReuse_ContentIsSentOnceForEachProject(t *testing.T) {
	w := newWorld(t, "a", "b")
	const size = 2 << 20
	content := randomBytes(size, 1)
	moved := slices.Concat(randomBytes(5*scstore.BlockSize, 2), content[size/2:], content[:size/2])
	first, _ := w.send("shop", content)
	if _, got := w.send("shop", moved); got > size/30 {
		t.Errorf("the same blocks at other offsets took %d bytes", got)
	}
	if _, got := w.send("lab", moved); got < size {
		t.Errorf("another project took only %d bytes", got)
	}
	w.projects.public.Store(first, true)
	if _, got := w.send("school", moved); got > size/30 {
		t.Errorf("the blocks of a public image took %d bytes", got)
	}
	if _, got := w.send("shop", slices.Repeat(randomBytes(size/8, 3), 8)); got > size/7 {
		t.Errorf("eight times the same blocks took %d bytes", got)
	}
}

func TestReuse_ABlockThatHasChangedIsFetched(t *testing.T) {
	w := newWorld(t, "a", "b")
	a, b := w.hosts["a"], w.hosts["b"]
	const size = 1 << 20
	id, _ := w.send("", randomBytes(size, 1))
	a.fill(id, 2)
	at := a.seal(id)
	w.eventually("b does not follow", func() bool { return b.holds(id, at) })
	if _, got := w.send("", randomBytes(size, 1)); got < size {
		t.Errorf("blocks that b has no more took %d bytes", got)
	}
}

func TestReuse_TheIndexIsRebuiltFromTheVolumes(t *testing.T) {
	w := newWorld(t, "a", "b")
	b := w.hosts["b"]
	const size = 1 << 20
	content := b.fill(w.create("b", size), 1)
	b.restart()
	b.set.stock.Prepare(t.Context(), 1<<30)
	if _, got := w.send("", content); got > size/30 {
		t.Errorf("blocks that were written at b took %d bytes", got)
	}
}
