package files

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/fs/fusefs"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/base/receipt"
	"scstore/internal/base/retry"
	"scstore/internal/storage/catalog"
)

// world is a host that is alone: a log that decides at once, and volumes in memory.
type world struct {
	dir     string // of the marks
	catalog *catalog.Catalog

	mu      sync.Mutex
	state   *meta.State
	changes []meta.Change // all, for theirs
	setAttr int           // operations of this type
	entries atomic.Int64  // of the log, for one or more operations that do not wait for others
	made    atomic.Int64  // volumes
	volumes map[fusefs.ID]volume
	early   []string // what happened without a mark
	lengths []int64  // that were written to volumes
	absent  int      // how many calls of Open do not find their volume
	settles func()   // called when others can find the content of a file; may be nil
	creates func()   // called once, instead of the creation of a volume; may be nil
	left    int      // how many steps the process still lives; 0: for ever
	dead    bool     // all steps fail until the next start
	behind  bool     // this host knows no names, and there is no majority
	theirs  bool     // another host owns all volumes

	branches map[fusefs.ID]*fusefstest.Device
}

func newWorld(t *testing.T) *world {
	return &world{
		dir: t.TempDir(), state: meta.NewGroup(meta.GroupNamespace),
		volumes: map[fusefs.ID]volume{}, branches: map[fusefs.ID]*fusefstest.Device{},
	}
}

// start returns the filesystem of a new process.
func (w *world) start(t *testing.T) *FS {
	t.Helper()
	w.left, w.dead, w.catalog = 0, false, catalog.New(w, slog.New(slog.DiscardHandler))
	fs := newFS(Options{Catalog: w.catalog, Volumes: w, Dir: w.dir, Logger: slog.New(slog.DiscardHandler)})
	check(t, fs.recover(t.Context()))
	return fs
}

// kill ends a process, in a bubble of package synctest. None of its goroutines goes on when the next one starts.
func kill(fs *FS) {
	fs.end()
	fs.settling.Wait()
	fs.lasting.Wait()
	synctest.Wait() // for the catalogue's
}

// marks returns the marks that are left.
func (w *world) marks(t *testing.T) []os.DirEntry {
	t.Helper()
	list, err := os.ReadDir(w.dir)
	check(t, err)
	return slices.DeleteFunc(list, func(e os.DirEntry) bool { return new(fusefs.ID).UnmarshalText([]byte(e.Name())) != nil })
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (w *world) Displaced(inode scstore.Inode, _ scstore.Fence) bool { return w.Elsewhere(inode) }

func (w *world) View(_ scstore.GroupID, f func(*meta.State)) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.behind {
		f(meta.NewGroup(meta.GroupNamespace))
	} else {
		f(w.state)
	}
	return nil
}

func (w *world) Read(_ context.Context, g scstore.GroupID, f func(*meta.State)) error {
	if err := w.step(); err != nil {
		return err
	}
	return w.View(g, f)
}

// step counts a step of the process, and fails once it is dead.
func (w *world) step() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.behind {
		return scstore.ErrNoMajority
	}
	if w.dead {
		return scstore.ErrClosed
	}
	if w.left > 0 {
		w.left--
		w.dead = w.left == 0
	}
	return nil
}

func (w *world) Propose(ctx context.Context, _ scstore.GroupID, op meta.Op) (meta.Result, error) {
	if wrote, ok := op.(meta.Wrote); ok {
		w.expectMark(wrote.Files[0].ID, "the inode got the length")
	}
	if _, ok := op.(meta.Relink); ok && w.settles != nil {
		w.settles()
	}
	if err := w.step(); err != nil {
		return meta.Result{}, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !retry.Shares(ctx) {
		w.entries.Add(1)
	}
	if _, ok := op.(meta.SetAttr); ok {
		w.setAttr++
	}
	r := w.state.Apply(meta.Command{Op: op})
	w.changes = append(w.changes, meta.Changes(op, r)...)
	return r, r.Err()
}

func (w *world) Raise(ctx context.Context, g scstore.GroupID, level meta.Level) (bool, error) {
	_, err := w.Propose(ctx, g, meta.SetLevel{Level: level})
	return err == nil, err
}

func (w *world) ProposeSoon(ctx context.Context, g scstore.GroupID, op meta.Op) (meta.Result, error) {
	return w.Propose(retry.Share(ctx), g, op)
}

func (w *world) ProposeAll(ctx context.Context, g scstore.GroupID, ops []meta.Op) (results []meta.Result, err error) {
	w.mu.Lock()
	w.entries.Add(1)
	w.mu.Unlock()
	for _, op := range ops {
		r, err := w.Propose(retry.Share(ctx), g, op)
		if r.Code == 0 {
			return nil, err
		}
		results = append(results, r)
	}
	return results, nil
}

func (w *world) Redeem(context.Context, receipt.Receipt) (receipt.Outcome, error) {
	return receipt.Unknown, errUnused
}

func (w *world) Watch(scstore.GroupID) (*consensus.Watcher, error) { return nil, scstore.ErrClosed }

// expectMark records an event if the file has no mark.
func (w *world) expectMark(id fusefs.ID, event string) {
	if _, err := os.Stat(w.dir + "/" + id.String()); err != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.early = append(w.early, event)
	}
}

// volume is a disk in memory that expects a mark at each write.
type volume struct {
	*fusefstest.Device
	w  *world
	id fusefs.ID
}

func (v volume) ReadOnly() bool { return v.w.Elsewhere(scstore.Inode{}) }

func (v volume) WriteAt(p []byte, off int64) error {
	if err := v.w.step(); err != nil {
		return err
	}
	v.w.expectMark(v.id, "the content changed")
	if t, err := file.ParseTrailer(p); err == nil {
		v.w.mu.Lock()
		defer v.w.mu.Unlock()
		v.w.lengths = append(v.w.lengths, t.Length)
	}
	return v.Device.WriteAt(p, off)
}

const volumeGroup = meta.FirstVolumes

func (w *world) Create(ctx context.Context, id scstore.VolumeID) (scstore.GroupID, error) {
	if creates := w.creates; creates != nil { // another host is faster
		w.creates = nil
		creates()
		return 0, scstore.ErrExists
	}
	return w.Clone(ctx, id, scstore.Inode{})
}

// Clone creates a volume, or returns that of an earlier attempt.
func (w *world) Clone(_ context.Context, id scstore.VolumeID, from scstore.Inode) (scstore.GroupID, error) {
	if err := w.step(); err != nil {
		return 0, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	content := fusefstest.NewDevice(file.Capacity)
	if !from.ID.IsZero() {
		content = w.volumes[from.ID].Clone()
	}
	if _, made := w.volumes[id]; !made {
		w.made.Add(1)
		w.volumes[id] = volume{content, w, id}
	}
	return volumeGroup, nil
}

func (w *world) Open(_ context.Context, inode scstore.Inode, write bool) (*Use, error) {
	if err := w.step(); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if write && w.theirs {
		return nil, scstore.ErrBusy
	}
	if w.absent > 0 {
		w.absent--
		return nil, scstore.ErrNotFound
	}
	return &Use{Device: w.volumes[inode.ID], Gate: &blockdev.Gate{}, Revoked: context.Background(), Release: func() error { return nil }}, nil
}

func (w *world) Stored(scstore.VolumeID, int64) int64                   { return 0 }
func (w *world) Throttle(scstore.VolumeID) (*blockdev.Throttle, func()) { return nil, func() {} }

func (w *world) Space() fusefs.Space { return fusefs.Space{} }

var errUnused = errors.New("not part of these tests")

func (w *world) NewID() (id scstore.VolumeID) {
	rand.Read(id[:])
	return id
}

func (w *world) MadeHere(scstore.VolumeID) bool                       { return true }
func (w *world) AwaitArrival(context.Context, scstore.VolumeID) error { return nil }

func (w *world) Publish(context.Context, scstore.VolumeID) error           { return nil }
func (w *world) Confirm(context.Context, scstore.Inode) error              { return nil }
func (w *world) Protect(context.Context, scstore.Inode) error              { return w.step() }
func (w *world) Name(_ context.Context, _ Naming, give func() error) error { return give() }

func (w *world) Unname(_ context.Context, _ scstore.Inode, remove func() error) error {
	return remove()
}

func (w *world) IsOriginal(_ context.Context, inode scstore.Inode) (bool, error) {
	return !w.Elsewhere(inode), w.step()
}

func (w *world) KeepFirstBytes(_ context.Context, inode scstore.Inode, fill func(io.WriterAt) error) error {
	branch := fusefstest.NewDevice(file.Capacity)
	if err := errors.Join(w.step(), fill(deviceWriter{branch})); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.branches[inode.ID] = branch
	return nil
}

type deviceWriter struct{ to *fusefstest.Device }

func (d deviceWriter) WriteAt(p []byte, off int64) (int, error) { return len(p), d.to.WriteAt(p, off) }

func (w *world) Elsewhere(scstore.Inode) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.theirs
}

func (*world) ModeOf(inode scstore.Inode) uint16 { return inode.Mode }

func (w *world) isDead() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dead
}

func (w *world) Claim(context.Context, scstore.Inode) (bool, error) {
	if err := w.step(); err != nil {
		return false, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.theirs = false
	return true, nil
}

func (w *world) Property(context.Context, scstore.Inode, string) (string, error) {
	return "", errUnused
}
func (w *world) Place(context.Context, scstore.Inode, string) error { return errUnused }
func (w *world) Snapshots(scstore.Inode) ([]Snapshot, error)        { return nil, errUnused }
func (w *world) OpenSnapshot(context.Context, scstore.Inode, string) (*Use, error) {
	return nil, errUnused
}

func makeFile(t *testing.T, fs *FS, name string) fusefs.ID {
	t.Helper()
	a, err := fs.Make(t.Context(), fs.Root(), name, fusefs.New{Mode: syscall.S_IFREG | 0o644})
	check(t, err)
	return a.ID
}

func open(t *testing.T, fs *FS, id fusefs.ID, write bool) fusefs.File {
	t.Helper()
	f, err := fs.Open(t.Context(), id, write)
	check(t, err)
	return f
}

// TestOpen_AllUsesSeeOneLength tests I1, before and after the file has a volume.
func TestOpen_AllUsesSeeOneLength(t *testing.T) {
	fs := newWorld(t).start(t)
	id := makeFile(t, fs, "f")
	reader, writer := open(t, fs, id, false), open(t, fs, id, true)
	for round, want := range []string{"new", "newer"} {
		check(t, writer.WriteAt(t.Context(), []byte(want), 0))
		p := make([]byte, 10)
		if n, err := reader.ReadAt(t.Context(), p, 0); err != nil || string(p[:n]) != want {
			t.Errorf("round %d: the other use reads %q, %v", round, p[:n], err)
		}
		if a, err := fs.Get(t.Context(), id); err != nil || a.Size != int64(len(want)) {
			t.Errorf("round %d: %d bytes, %v", round, a.Size, err)
		}
		check(t, writer.Sync(t.Context())) // now it has a volume
	}
	check(t, errors.Join(reader.Close(), writer.Close()))
}

// TestSet_HasLimits: a length that is too large is refused, and the time is the nearest that can be
// stored.
func TestSet_HasLimits(t *testing.T) {
	fs := newWorld(t).start(t)
	id := makeFile(t, fs, "f")
	size := int64(file.Capacity + 1)
	if _, err := fs.Set(t.Context(), id, fusefs.Change{Size: &size}); !errors.Is(err, syscall.EFBIG) {
		t.Errorf("set the length to %d: %v, want EFBIG", size, err)
	}
	for seconds, year := range map[int64]int{1 << 40: 2262, 1 << 32: 2106, -1 << 40: 1677} {
		at := time.Unix(seconds, 0)
		if a, err := fs.Set(t.Context(), id, fusefs.Change{Mtime: &at}); err != nil || a.Mtime.UTC().Year() != year {
			t.Errorf("set the time to second %d: got %v, want the year %d, %v", seconds, a.Mtime, year, err)
		}
	}
}

// TestSet_TheTimeOfATruncationStays: an open file shows the time of its content, and a closed one that
// of its inode.
func TestSet_TheTimeOfATruncationStays(t *testing.T) {
	w := newWorld(t)
	fs := w.start(t)
	id := makeFile(t, fs, "f")
	f := open(t, fs, id, true)
	check(t, f.WriteAt(t.Context(), []byte("content"), 0))
	check(t, f.Close())
	fs.settling.Wait()

	f = open(t, fs, id, false)
	size := int64(0)
	set, err := fs.Set(t.Context(), id, fusefs.Change{Size: &size})
	check(t, err)
	check(t, f.Close())
	if closed, err := fs.Get(t.Context(), id); err != nil || !closed.Mtime.Equal(set.Mtime) {
		t.Errorf("modified at %v, and at %v once the file is closed, %v", set.Mtime, closed.Mtime, err)
	}
}

// TestSet_AFutureTimeIsNotThatOfAChange: when the file is closed, only its time of modification is in
// the future.
func TestSet_AFutureTimeIsNotThatOfAChange(t *testing.T) {
	fs := newWorld(t).start(t)
	id := makeFile(t, fs, "f")
	future := time.Now().Add(time.Hour)
	for range 2 { // for a new file, and for one with a volume
		f := open(t, fs, id, true)
		check(t, f.WriteAt(t.Context(), []byte("content"), 0))
		set, err := fs.Set(t.Context(), id, fusefs.Change{Mtime: &future})
		check(t, err)
		check(t, f.Close())
		fs.settling.Wait()
		closed, err := fs.Get(t.Context(), id)
		if err != nil || !closed.Mtime.Equal(future) || !closed.Ctime.Equal(set.Ctime) || !closed.Ctime.Before(future) {
			t.Errorf("set: %v, %v; closed: %v, %v, %v", set.Mtime, set.Ctime, closed.Mtime, closed.Ctime, err)
		}
	}
}

// TestMark_CoversEachChange tests I2, also for a process that ends with the file open.
func TestMark_CoversEachChange(t *testing.T) {
	w := newWorld(t)
	fs := w.start(t)
	id := makeFile(t, fs, "f")
	for _, end := range []int64{5, 10} {
		f := open(t, fs, id, true)
		check(t, f.WriteAt(t.Context(), make([]byte, 5), end-5))
		check(t, f.Close())
		fs.settling.Wait()
		if inode, err := w.catalog.Inode(id); err != nil || inode.SizeBytes != end {
			t.Errorf("the inode has %d bytes, want %d, %v", inode.SizeBytes, end, err)
		}
	}
	if marks := w.marks(t); len(marks) > 0 {
		t.Errorf("marks after the last use: %v", marks)
	}

	check(t, open(t, fs, id, true).WriteAt(t.Context(), make([]byte, 5), 10))
	w.start(t)
	if inode, err := w.catalog.Inode(id); err != nil || inode.SizeBytes != 15 {
		t.Errorf("after the restart the inode has %d bytes, want 15, %v", inode.SizeBytes, err)
	}
	if len(w.early) > 0 {
		t.Errorf("without a mark: %v", w.early)
	}
}

// TestSet_NewFileNeedsOneEntry: attributes are visible at once, but they are published together
// with the volume, or by the next process if this one ends before.
func TestSet_NewFileNeedsOneEntry(t *testing.T) {
	for _, killed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) { setOnNewFile(t, killed) })
	}
}

func setOnNewFile(t *testing.T, killed bool) {
	w := newWorld(t)
	fs := w.start(t)
	id := makeFile(t, fs, "f")
	f := open(t, fs, id, true)
	check(t, f.WriteAt(t.Context(), []byte("new"), 0))
	mtime, uid, mode := time.Unix(1000, 0), uint32(7), uint32(0o640)
	for _, c := range []fusefs.Change{{Mtime: &mtime}, {UID: &uid}, {Mode: &mode}} {
		_, err := fs.Set(t.Context(), id, c)
		check(t, err)
	}
	a, err := fs.Get(t.Context(), id)
	if err != nil || !a.Mtime.Equal(mtime) || a.UID != uid || a.Mode&0o777 != mode {
		t.Errorf("set at once: %+v, %v", a, err)
	}
	if w.setAttr > 0 {
		t.Errorf("%d entries while the file was being written", w.setAttr)
	}
	if killed {
		kill(fs)
		fs = w.start(t)
	} else {
		check(t, f.Close())
	}
	fs.settling.Wait()
	n, err := w.catalog.Inode(id)
	if err != nil || n.MtimeNs != mtime.UnixNano() || n.UID != uid || n.Mode != uint16(mode) || n.SizeBytes != 3 || n.CtimeNs != a.Ctime.UnixNano() || w.setAttr != 1 {
		t.Errorf("published with %d entries, killed %v: %+v, %v; want ctime %d", w.setAttr, killed, n, err, a.Ctime.UnixNano())
	}
	if marks := w.marks(t); len(marks) > 0 {
		t.Errorf("left behind: %v", marks)
	}
}

// TestChanges_AreThoseOfOthers tests I3.
func TestChanges_AreThoseOfOthers(t *testing.T) {
	w := newWorld(t)
	fs := w.start(t)
	ctx := t.Context()
	named := func() (names []string) {
		for _, c := range fs.theirs(w.changes) {
			if c.Name != "" {
				names = append(names, c.Name)
			}
		}
		w.changes = nil
		return names
	}
	id := makeFile(t, fs, "mine")
	_, err := fs.Link(ctx, id, fs.Root(), "link")
	check(t, err)
	check(t, fs.Rename(ctx, fs.Root(), "link", fs.Root(), "moved", fusefs.RenameReplace))
	check(t, fs.Remove(ctx, fs.Root(), "moved", false))
	if err := fs.Remove(ctx, fs.Root(), "moved", false); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("remove a missing name: %v", err)
	}
	if names := named(); len(names) > 0 {
		t.Errorf("the mount is notified of its own changes of %v", names)
	}
	check(t, w.catalog.Rename(ctx, fs.Root(), "mine", fs.Root(), "moved", 0))
	if names := named(); !slices.Equal(names, []string{"mine", "moved"}) {
		t.Errorf("changes of others: got %v, want mine and moved", names)
	}
}
