package replica

import (
	"bytes"
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/propagate"
	"scstore/propagate/quicnet"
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

// sharedBytes is the size of the volumes below.
const sharedBytes = 1 << 20

// newPatientWorld makes a world whose transfers wait for scans and neighbours however slow the machine is.
func newPatientWorld(t *testing.T, disks ...meta.DiskID) *world {
	t.Helper()
	w := newWorld(t, disks...)
	for _, h := range w.hosts {
		h.set.stock.SetPatience(time.Minute)
	}
	return w
}

// overwrite writes to a volume as a guest does.
func (h *testHost) overwrite(id scstore.VolumeID, content []byte, off int64) {
	h.w.t.Helper()
	d := h.device(id)
	defer d.Release()
	if err := d.WriteAt(content, off); err != nil {
		h.w.t.Fatal(err)
	}
}

// volumeWith makes a volume of a project, to which a guest writes some content.
func (h *testHost) volumeWith(project string, content []byte) scstore.VolumeID {
	h.w.t.Helper()
	id := h.w.create(h.disk, int64(len(content)))
	h.w.projects.of.Store(id, project)
	h.overwrite(id, content, 0)
	return id
}

// follow places a volume at the sites of its owner and of another host, and waits until that has its content. It
// returns what the owner has sent for that, in percent.
func (w *world) follow(id scstore.VolumeID, from, to meta.DiskID, content []byte) float64 {
	w.t.Helper()
	before, h := w.sent(from, to), w.hosts[to]
	at := w.hosts[from].seal(id)
	w.place(id, from, to)
	w.eventually("there is no copy", func() bool {
		w.hosts[from].set.reviewer.wakeUp()
		h.set.reviewer.wakeUp()
		return h.holds(id, at)
	})
	return w.share(id, from, to, content, before)
}

// pull is follow for a host that asks for a copy itself.
func (w *world) pull(id scstore.VolumeID, from, to meta.DiskID, content []byte) float64 {
	w.t.Helper()
	before := w.sent(from, to)
	w.hosts[from].seal(id)
	w.hosts[to].acquire(id)
	return w.share(id, from, to, content, before)
}

func (w *world) share(id scstore.VolumeID, from, to meta.DiskID, content []byte, before int64) float64 {
	w.t.Helper()
	if !bytes.Equal(w.hosts[to].read(id), content) {
		w.t.Fatal("the copy differs")
	}
	return 100 * float64(w.sent(from, to)-before) / float64(len(content))
}

// arrive sends a new volume with some content from a to b, and returns it with the share that was sent.
func (w *world) arrive(content []byte) (scstore.VolumeID, float64) {
	w.t.Helper()
	id := w.hosts["a"].volumeWith("", content)
	return id, w.follow(id, "a", "b", content)
}

// removeAt removes a volume, and waits until a host has deleted it.
func (w *world) removeAt(id scstore.VolumeID, at meta.DiskID) {
	w.t.Helper()
	w.must(testGroup, meta.Remove{ID: id})
	if err := w.hosts[at].set.Remove(w.t.Context(), id); err != nil {
		w.t.Fatal(err)
	}
}

func wantReused(t *testing.T, what string, percent float64) {
	t.Helper()
	if t.Logf("%s: %.1f %% were sent", what, percent); percent > 5 {
		t.Errorf("%s: more than 5 %% were sent", what)
	}
}

// rotated has the same blocks at other offsets.
func rotated(content []byte, blocks int) []byte {
	return slices.Concat(content[blocks*scstore.BlockSize:], content[:blocks*scstore.BlockSize])
}

func TestReuse_ContentOutlivesItsRemovedHolders(t *testing.T) {
	t.Parallel()
	w := newPatientWorld(t, "a", "b")
	content := randomBytes(sharedBytes, 1)
	older, _ := w.arrive(content)
	newer, _ := w.arrive(rotated(content, 7))
	for generation := range 4 {
		w.removeAt(older, "b")
		id, sent := w.arrive(rotated(content, 11*generation))
		wantReused(t, "after a removal", sent)
		older, newer = newer, id
	}
}

func TestReuse_ContentOutlivesItsOverwrittenHolder(t *testing.T) {
	t.Parallel()
	w := newPatientWorld(t, "a", "b")
	content, other := randomBytes(sharedBytes, 1), randomBytes(sharedBytes, 2)
	first, _ := w.arrive(content)
	w.arrive(rotated(content, 7))
	w.hosts["a"].overwrite(first, other, 0)
	w.follow(first, "a", "b", other)
	_, sent := w.arrive(content)
	wantReused(t, "the old content", sent)
	_, sent = w.arrive(other)
	wantReused(t, "the new content", sent)
}

func TestReuse_WhatAGuestWritesAfterAScanIsFoundAndReadOnce(t *testing.T) {
	t.Parallel()
	w := newPatientWorld(t, "a", "b")
	b := w.hosts["b"]
	local := b.volumeWith("", randomBytes(4*sharedBytes, 1))
	w.arrive(randomBytes(sharedBytes, 2))
	for round := range uint64(3) {
		before, content := b.set.stock.Scanned(), randomBytes(sharedBytes, 3+round)
		b.overwrite(local, content, sharedBytes)
		_, sent := w.arrive(content)
		wantReused(t, "a guest's writes", sent)
		if n := b.set.stock.Scanned() - before; n != sharedBytes/scstore.BlockSize {
			t.Errorf("%d blocks were read, which are not just the guest's", n)
		}
	}
	tab, err := b.blocks.Table(local)
	if err != nil {
		t.Fatal(err)
	}
	held, err := tab.Holdings(t.Context())
	if err != nil || slices.ContainsFunc(held.Parts, func(p block.Holding) bool { return !p.Head && p.Bytes > 0 }) {
		t.Errorf("overwritten blocks are kept: %+v, %v", held, err)
	}
}

// queries replaces how a host answers its neighbours, and counts their queries. No transfer is running.
func (h *testHost) queries(answer func(ctx context.Context, from meta.DiskID, class quicnet.Class, s propagate.Stream) error) *atomic.Int64 {
	n := new(atomic.Int64)
	h.net.Handle(quicnet.KindContent, func(ctx context.Context, from meta.DiskID, class quicnet.Class, s propagate.Stream) error {
		n.Add(1)
		return answer(ctx, from, class, s)
	})
	return n
}

func TestReuse_ANeighbourSendsWhatItHas(t *testing.T) {
	t.Parallel()
	w := newPatientWorld(t, "A", "B1", "B2")
	a, content := w.hosts["A"], randomBytes(sharedBytes, 1)
	id := a.volumeWith("shop", content)
	var choices []meta.DiskID
	a.view(func(st *meta.State) { choices = st.SiteChoices(id, "b") })
	to, neighbour := choices[0], meta.DiskID("B1")
	if to == neighbour {
		neighbour = "B2"
	}
	w.hosts[neighbour].volumeWith("shop", rotated(content, 7))
	wantReused(t, "a placed copy", w.follow(id, "A", to, content))
	if n := w.sent(neighbour, to); n < sharedBytes || n > sharedBytes*21/20 {
		t.Errorf("the neighbour has sent %d bytes", n)
	}

	content = randomBytes(sharedBytes, 2)
	w.hosts[neighbour].volumeWith("shop", content)
	wantReused(t, "what it has written since", w.pull(a.volumeWith("shop", content), "A", to, content))
}

func TestReuse_ANeighbourKeepsProjectsApart(t *testing.T) {
	t.Parallel()
	w := newPatientWorld(t, "A", "B1", "B2")
	a, content := w.hosts["A"], randomBytes(sharedBytes, 1)
	theirs := w.hosts["B2"].volumeWith("shop", content)
	if sent := w.pull(a.volumeWith("lab", content), "A", "B1", content); sent < 100 || w.sent("B2", "B1") > 100 {
		t.Errorf("another project took only %.1f %%, and %d bytes of the neighbour", sent, w.sent("B2", "B1"))
	}
	w.projects.public.Store(theirs, true)
	wantReused(t, "a public image", w.pull(a.volumeWith("school", content), "A", "B1", content))
}

func TestReuse_NoNeighbourIsAskedForASourceAtTheSameSite(t *testing.T) {
	t.Parallel()
	w := newPatientWorld(t, "A", "B1", "B2", "B3")
	var asked []*atomic.Int64
	for _, h := range w.hosts {
		asked = append(asked, h.queries(h.set.stock.Serve))
	}
	content := randomBytes(sharedBytes, 1)
	id := w.hosts["B2"].volumeWith("", content)
	w.pull(id, "B2", "B1", content)
	w.pull(id, "B2", "A", content) // which is alone at its site
	if slices.ContainsFunc(asked, func(n *atomic.Int64) bool { return n.Load() > 0 }) {
		t.Error("a host was asked")
	}
}

func TestReuse_ABadNeighbourCostsOnlyItsBlocks(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]func(t *testing.T, s propagate.Stream) error{
		"it refuses": func(*testing.T, propagate.Stream) error { return scstore.ErrNotFound },
		"it is silent": func(t *testing.T, s propagate.Stream) error {
			_, _ = io.ReadAll(s)
			<-t.Context().Done()
			return nil
		},
		"it sends other content": func(_ *testing.T, s propagate.Stream) error {
			_, _ = io.ReadAll(s)
			_, err := s.Write(slices.Concat([]byte{1, 0, 0}, randomBytes(scstore.BlockSize, 9), []byte{0xff, 0xff}))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, "A", "B1", "B2")
			w.hosts["B2"].queries(func(_ context.Context, _ meta.DiskID, _ quicnet.Class, s propagate.Stream) error { return answer(t, s) })
			content := randomBytes(sharedBytes, 1)
			if sent := w.pull(w.hosts["A"].volumeWith("", content), "A", "B1", content); sent > 105 || w.sent("B1", "B2") == 0 {
				t.Errorf("%.1f %% were sent, and %d bytes to the neighbour", sent, w.sent("B1", "B2"))
			}
		})
	}
}

func TestReuse_ANeighbourWithoutTheContentIsSoonAskedRarely(t *testing.T) {
	t.Parallel()
	w := newPatientWorld(t, "A", "B1", "B2")
	const requests = 48
	asked := w.hosts["B2"].queries(w.hosts["B2"].set.stock.Serve)
	content := randomBytes(requests<<20, 1)
	id := w.create("A", int64(len(content)))
	w.hosts["A"].fill(id, 1)
	w.pull(id, "A", "B1", content)
	// The first 16 MiB ask, and so do the requests that were under way by then.
	if n := asked.Load(); n == 0 || n >= requests {
		t.Errorf("%d of %d requests have asked", n, requests)
	}
}
