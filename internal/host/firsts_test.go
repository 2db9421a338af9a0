package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/fusefs"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/storage/files"
	"scstore/internal/testkit"
)

// A first is what a program does first with a new file. The model of a call is a list of steps; others may come
// between them. who is 0 or 1, because programs at two hosts do not do the same.
type first struct {
	name  string
	steps func(who int) []func([]byte) []byte
	do    func(c firstUse) error
}

// firstUse is a call at one of two hosts.
type firstUse struct {
	context.Context
	*files.FS
	who  int
	id   fusefs.ID
	name string
	meet func() // waits for the other host
}

func resized(n int) func([]byte) []byte {
	return func(p []byte) []byte {
		return append(bytes.Clone(p[:min(n, len(p))]), make([]byte, max(0, n-len(p)))...)
	}
}

func grown(n int) func([]byte) []byte {
	return func(p []byte) []byte { return resized(max(n, len(p)))(p) }
}

func put(data []byte, off int) func([]byte) []byte {
	return func(p []byte) []byte {
		p = grown(off + len(data))(p)
		copy(p[off:], data)
		return p
	}
}

func letters(who, n int) []byte { return fill(byte('a'+who), n) }

// sourceHole is the length of the hole in the files that are cloned, between two blocks. It is long enough for
// clones.
const sourceHole = 4 << 20

func (c firstUse) with(do func(f fusefs.File) error) error {
	f, err := openAs(c, c.FS, c.id, true)
	if err != nil {
		c.meet()
		return err
	}
	c.meet()
	return errors.Join(do(f), f.Close())
}

var firstOperations = []first{
	{"write", func(who int) []func([]byte) []byte {
		return []func([]byte) []byte{put(letters(who, 100), who*50)}
	}, func(c firstUse) error {
		return c.with(func(f fusefs.File) error { return f.WriteAt(c, letters(c.who, 100), int64(c.who*50)) })
	}},
	{"truncate", func(who int) []func([]byte) []byte { return []func([]byte) []byte{resized(7000 - who*6900)} }, func(c firstUse) error {
		c.meet()
		n := int64(7000 - c.who*6900)
		return again(func() error {
			_, err := c.Set(c, c.id, fusefs.Change{Size: &n})
			return err
		})
	}},
	{"mmap", func(who int) []func([]byte) []byte {
		return []func([]byte) []byte{grown(9000), put(letters(who, 4096), who*4096)}
	}, func(c firstUse) error {
		return c.with(func(f fusefs.File) error {
			if err := f.Grow(c, 9000); err != nil {
				return err
			}
			return f.WriteAt(c, letters(c.who, 4096), int64(c.who*4096))
		})
	}},
	{"clone", func(int) []func([]byte) []byte {
		block := fill('s', scstore.BlockSize)
		return []func([]byte) []byte{put(block, 0), put(make([]byte, sourceHole), len(block)), put(block, len(block)+sourceHole)}
	}, func(c firstUse) error { return c.with(c.cloneSource) }},
	{"rename over it", nil, func(c firstUse) error {
		c.meet()
		return c.Rename(c, scstore.RootFolder, fmt.Sprint(c.name, " new ", c.who), scstore.RootFolder, c.name, fusefs.RenameReplace)
	}},
	{"unlink", nil, func(c firstUse) error {
		c.meet()
		return c.Remove(c, scstore.RootFolder, c.name, false)
	}},
}

// cloneSource copies this host's source, as cp does.
func (c firstUse) cloneSource(to fusefs.File) error {
	source, err := c.Lookup(c, scstore.RootFolder, fmt.Sprint("source", c.who))
	if err != nil {
		return err
	}
	from, err := c.Open(c, source.ID, false)
	if err != nil {
		return err
	}
	for off := int64(0); off < source.Size && err == nil; {
		var n int64
		n, err = c.Copy(c, from, off, to, off, source.Size-off)
		off += n
	}
	return errors.Join(err, from.Close())
}

// interleaved returns all contents that two lists of steps can lead to.
func interleaved(p []byte, a, b []func([]byte) []byte) (list [][]byte) {
	if len(a) == 0 && len(b) == 0 {
		return [][]byte{p}
	}
	if len(a) > 0 {
		list = interleaved(a[0](p), a[1:], b)
	}
	if len(b) > 0 {
		list = append(list, interleaved(b[0](p), a, b[1:])...)
	}
	return list
}

// again does what the kernel does after ESTALE.
func again(call func() error) error {
	err := call()
	if errors.Is(err, syscall.ESTALE) {
		err = call()
	}
	return err
}

func openAs(ctx context.Context, fs *files.FS, id fusefs.ID, write bool) (f fusefs.File, err error) {
	err = again(func() (err error) {
		f, err = fs.Open(ctx, id, write)
		return err
	})
	return f, err
}

// readFile returns what a program reads.
func readFile(t *testing.T, fs *files.FS, id fusefs.ID) ([]byte, error) {
	t.Helper()
	f, err := openAs(t.Context(), fs, id, false)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	a, err := fs.Get(t.Context(), id)
	if err != nil {
		return nil, err
	}
	p := make([]byte, a.Size+1)
	n, err := f.ReadAt(t.Context(), p, 0)
	if err == nil && int64(n) != a.Size {
		err = fmt.Errorf("the inode has %d bytes, the content %d", a.Size, n)
	}
	return p[:n], err
}

// shape describes content by its runs.
func shape(p []byte) string {
	s := fmt.Sprint(len(p), " bytes:")
	for len(p) > 0 {
		n := len(p) - len(bytes.TrimLeft(p, string(p[:1])))
		s, p = s+fmt.Sprintf(" %d×%q", n, p[0]), p[n:]
	}
	return s
}

// pair are the mounts of two hosts.
type pair [2]struct {
	running
	fs *files.FS
}

// make creates a file, which both hosts know afterwards.
func (p pair) make(t *testing.T, name string, size int64) fusefs.ID {
	t.Helper()
	made, err := p[0].fs.Make(t.Context(), scstore.RootFolder, name, fusefs.New{Mode: syscall.S_IFREG | 0o644})
	if err == nil && size > 0 {
		_, err = p[0].names.SetAttr(t.Context(), meta.SetAttr{ID: made.ID, Set: meta.AttrSize, SizeBytes: size}) // as hosts of release 0.1 do
	}
	if err = errors.Join(err, p[1].names.CatchUp(t.Context())); err != nil {
		t.Fatal(err)
	}
	return made.ID
}

// settleLimit is how long a host may take to agree with the other one.
const settleLimit = 20 * time.Second

// atOnce makes two calls and compares the file at both hosts with the model.
func (p pair) atOnce(t *testing.T, name string, before int64, calls [2]first) {
	for who := range p {
		p.make(t, fmt.Sprint(name, " new ", who), 0)
	}
	id := p.make(t, name, before)
	var ready, both sync.WaitGroup
	ready.Add(2)
	var errs [2]error
	var steps [2][]func([]byte) []byte
	for who, call := range calls {
		both.Go(func() {
			errs[who] = call.do(firstUse{t.Context(), p[who].fs, who, id, name, func() { ready.Done(); ready.Wait() }})
			if errs[who] == nil && call.steps != nil {
				steps[who] = call.steps(who)
			}
		})
	}
	both.Wait()
	for who := range p {
		if err := p[who].fs.Settle(retry.Begin(t.Context(), settleLimit, nil), id); err != nil {
			t.Errorf("%s: host %d: the file gets no volume: %v", name, who, err)
		}
	}
	want := interleaved(make([]byte, before), steps[0], steps[1])
	for who := range p {
		if err := p[who].names.CatchUp(t.Context()); err != nil {
			t.Error(err)
		}
		if now, err := p[who].fs.Lookup(t.Context(), scstore.RootFolder, name); err != nil || now.ID != id {
			continue // it was removed or replaced
		}
		got, err := readFile(t, p[who].fs, id)
		if err != nil || !slices.ContainsFunc(want, func(p []byte) bool { return bytes.Equal(p, got) }) {
			t.Errorf("%s: after %v, host %d has %s, %v; want %s", name, errs, who, shape(got), err, shape(want[0]))
		}
		want = [][]byte{got} // the other host has the same
	}
}

// twoMounts returns the mounts of two hosts in different sites.
func twoMounts(t *testing.T) pair {
	t.Helper()
	return twoMountsWith(t, func(v files.Volumes) files.Volumes { return v })
}

// twoMountsWith is twoMounts, with volumes that wrap returns.
func twoMountsWith(t *testing.T, wrap func(files.Volumes) files.Volumes) pair {
	t.Helper()
	a, _, c := three(t)
	p := pair{{running: a}, {running: c}}
	for who := range p {
		fs, err := files.New(t.Context(), files.Options{Catalog: p[who].names, Volumes: wrap(p[who].FileVolumes), Dir: t.TempDir(), Logger: p[who].log})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := fs.Close(); err != nil {
				t.Error(err)
			}
		})
		p[who].fs = fs
		p[who].Attach(fs, "")
	}
	return p
}

// TestOpen_ShowsWhatWasClosedElsewhere: a program that opens a new file after another one has closed it at another
// host reads all of it, and appends to it.
//
//test:slow
func TestOpen_ShowsWhatWasClosedElsewhere(t *testing.T) {
	t.Parallel()
	p := twoMounts(t)
	for round := range 10 {
		id := p.make(t, fmt.Sprint("file", round), 0)
		want := []byte{}
		for line := range 4 {
			at := p[(round+line)%2].fs // in every other round, the host that made the file is not the first to write it
			if got, err := readFile(t, at, id); err != nil || !bytes.Equal(got, want) {
				t.Errorf("round %d, line %d: read %q, %v; want %q", round, line, got, err, want)
			}
			f, err := openAs(t.Context(), at, id, true)
			if err != nil {
				t.Fatal(err)
			}
			text := fmt.Sprintln("line", line)
			if err := errors.Join(f.WriteAt(t.Context(), []byte(text), int64(len(want))), f.Close()); err != nil {
				t.Fatal(err)
			}
			want = append(want, text...)
		}
	}
}

// heldVolumes creates no volume before free is closed.
type heldVolumes struct {
	files.Volumes
	free chan struct{}
}

func (v heldVolumes) Create(ctx context.Context, id scstore.VolumeID) (scstore.GroupID, error) {
	select {
	case <-v.free:
		return v.Volumes.Create(ctx, id)
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// TestOpen_WaitsForAHostThatIsSlowToPublish: a new file does not seem to be empty while its host runs, however long
// its volume takes. An empty file of a host that is gone can still be opened.
//
//test:slow
func TestOpen_WaitsForAHostThatIsSlowToPublish(t *testing.T) {
	t.Parallel()
	free := make(chan struct{})
	p := twoMountsWith(t, func(v files.Volumes) files.Volumes { return heldVolumes{v, free} })
	id, empty := p.make(t, "file", 0), p.make(t, "empty", 0)
	f, err := openAs(t.Context(), p[0].fs, id, true)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.WriteAt(t.Context(), []byte("text"), 0), f.Close()); err != nil {
		t.Fatal(err)
	}
	if err := p[1].FileVolumes.Publish(retry.Begin(t.Context(), 5*time.Second, nil), id); !errors.Is(err, scstore.ErrNoMajority) {
		t.Errorf("while the volume is held back: %v; want ErrNoMajority", err)
	}
	close(free)
	if got, err := readFile(t, p[1].fs, id); err != nil || string(got) != "text" {
		t.Errorf("read %q, %v", got, err)
	}
	if err := p[0].fs.Settle(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the empty file is declared so", func() bool { return p[1].names.IsPublished(empty) })
	p[0].stopFor(t, p[1].running)
	if got, err := readFile(t, p[1].fs, empty); err != nil || len(got) != 0 {
		t.Errorf("without the host that made it: read %q, %v", got, err)
	}
}

// TestFirsts_AtTwoHosts: whatever programs at two hosts do first with a new file at the same time, both hosts have
// the same file afterwards. It is that of one program after the other, without those that got an error.
//
//test:slow
func TestFirsts_AtTwoHosts(t *testing.T) {
	t.Parallel()
	p := twoMounts(t)
	for who := range p {
		f, err := openAs(t.Context(), p[who].fs, p.make(t, fmt.Sprint("source", who), 0), true)
		if err != nil {
			t.Fatal(err)
		}
		block := fill('s', scstore.BlockSize)
		if err := errors.Join(f.WriteAt(t.Context(), block, 0), f.WriteAt(t.Context(), block, int64(len(block)+sourceHole)), f.Sync(t.Context()), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	var pairs sync.WaitGroup
	running := make(chan struct{}, 12) // more overload the log under the race detector
	for _, one := range firstOperations {
		for _, other := range firstOperations {
			for _, before := range []int64{0, 12000} {
				running <- struct{}{}
				pairs.Go(func() {
					defer func() { <-running }()
					p.atOnce(t, fmt.Sprintf("%s and %s of %d bytes", one.name, other.name, before), before, [2]first{one, other})
				})
			}
		}
	}
	pairs.Wait()
}

// TestCopy_OfAFileThatIsArriving: the copy of a file that this host has just taken over is a clone, although most of
// the data are still at the other host.
//
//test:slow
func TestCopy_OfAFileThatIsArriving(t *testing.T) {
	t.Parallel()
	const size = 96 << 20
	p := twoMounts(t)
	id, copied := p.make(t, "file", 0), p.make(t, "copy", 0)
	f, err := openAs(t.Context(), p[0].fs, id, true)
	if err != nil {
		t.Fatal(err)
	}
	part, random := make([]byte, 1<<20), rand.NewChaCha8([32]byte{})
	for off := int64(0); off < size && err == nil; off += int64(len(part)) {
		_, _ = random.Read(part) // never fails
		err = f.WriteAt(t.Context(), part, off)
	}
	if err := errors.Join(err, f.Sync(t.Context()), f.Close()); err != nil {
		t.Fatal(err)
	}
	if f, err = openAs(t.Context(), p[1].fs, id, true); err != nil {
		t.Fatal(err)
	}
	to, err := openAs(t.Context(), p[1].fs, copied, true)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.WriteAt(t.Context(), []byte("new"), 5); err != nil {
		t.Fatal(err)
	}
	if n, err := p[1].fs.Copy(t.Context(), f, 0, to, 0, size); err != nil || n != size {
		t.Errorf("%d bytes were copied, %v", n, err)
	}
	if err := errors.Join(to.Close(), f.Close()); err != nil {
		t.Error(err)
	}
	inode, err := p[1].names.Inode(copied)
	if err != nil {
		t.Fatal(err)
	}
	var e meta.Record
	if err := p[1].cluster.View(inode.Group, func(s *meta.State) { e, _ = s.Get(copied) }); err != nil || e.Base != id {
		t.Errorf("the copy is based on %s, %v; want the file", e.Base, err)
	}
}

// TestList_ShowsNewFiles: commands know the length of a file that has no volume yet.
func TestList_ShowsNewFiles(t *testing.T) {
	h := open(t, t.TempDir())
	fs, err := files.New(t.Context(), files.Options{Catalog: h.names, Volumes: h.FileVolumes, Dir: t.TempDir(), Logger: h.log})
	if err != nil {
		t.Fatal(err)
	}
	h.Attach(fs, "")
	made, err := fs.Make(t.Context(), scstore.RootFolder, "new", fusefs.New{Mode: syscall.S_IFREG | 0o644})
	size := int64(7 << 30)
	if err == nil {
		_, err = fs.Set(t.Context(), made.ID, fusefs.Change{Size: &size})
	}
	if err != nil {
		t.Fatal(err)
	}
	if list, err := h.List(t.Context(), api.KindVolume); err != nil || len(list) != 1 || list[0].SizeBytes != size {
		t.Errorf("listed: %+v, %v; want %d bytes", list, err, size)
	}
	if err := errors.Join(fs.Close(), h.Close()); err != nil {
		t.Error(err)
	}
}
