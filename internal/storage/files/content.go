package files

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/fs/fusefs"
	"scstore/internal/base/retry"
)

// content is the content of an open file (I1).
type content struct {
	fs     *FS
	id     fusefs.ID
	opens  int    // guarded by fs.mu
	closed func() // reports the end of the last use to the catalogue

	handles  atomic.Int32 // of opens, those that a program has, or is about to get
	writers  atomic.Int32 // of opens, those for writing
	outdated atomic.Bool  // see fusefs.SharedFile

	tenure  atomic.Pointer[tenure] // of use; changed while turn and mu are held
	writing sync.Map               // the handles for writing, as keys

	reopenBy   time.Time    // how long inherited uses wait for the volume
	expected   atomic.Int32 // inherited uses for writing that have no handle yet
	staleUsers atomic.Int32 // handles that are stale
	reporting  sync.Mutex   // guards watchers, and keeps their reports in order
	watchers   map[*handle]func(fusefs.FileState)

	// turn is held while the volume is being opened, created or closed, which may wait for
	// other hosts.
	turn     sync.Mutex
	marked   atomic.Bool             // the file has a mark (I2); changed while turn is held, and set to false while changing is held too
	cloned   cloned                  // guarded by turn
	staging  atomic.Pointer[staging] // nil once there is a volume
	unplaced atomic.Bool             // it is a clone whose volume has yet to get its placement
	emptied  atomic.Bool             // the mark had the first bytes, which a power loss may bring back
	durable  atomic.Bool             // some of the first bytes were made durable where they are
	marks    atomic.Uint64           // how often the mark was made or removed
	synced   atomic.Uint64           // marks of which this is durable
	dated    atomic.Uint64           // marks at the last saveTime

	attributes   atomic.Pointer[meta.SetAttr] // of a new file, not published; changed while turn is held
	inodeMtimeNs int64                        // when the volume was opened; guarded by turn

	file    atomic.Pointer[file.File] // nil: no content yet; changed while mu is held
	ctimeNs atomic.Int64              // of the latest change on this host

	changing sync.RWMutex  // held shared by each change; locked after mu
	changes  atomic.Uint64 // on this host

	mu  sync.RWMutex // held shared by each request, and exclusively to change use
	use *Use
}

// Open opens a file.
func (fs *FS) Open(ctx context.Context, id fusefs.ID, write bool) (fusefs.File, error) {
	c, err := fs.join(id)
	if err != nil {
		return nil, err
	}
	h := &handle{content: c, write: write}
	c.handles.Add(1)
	if write {
		c.writers.Add(1)
	}
	ctx = command(ctx)
	if err = c.confirm(ctx); err == nil {
		err = c.open(ctx, write, true)
	}
	if err != nil {
		return nil, errors.Join(err, h.Close())
	}
	h.limits = fs.limitsOf(id)
	if h.under = c.tenure.Load(); write {
		c.writing.Store(h, nil)
	}
	return h, nil
}

// handle is one use of a file.
type handle struct {
	*content
	write  bool
	stale  bool // it is from an earlier process, and its content is gone (I5)
	under  *tenure
	limits limits
}

// join counts a use of a file.
func (fs *FS) join(id fusefs.ID) (*content, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	c := fs.open[id]
	if c == nil {
		closed, err := fs.o.Catalog.Open(id)
		if err != nil {
			return nil, err
		}
		c = fs.newContent(id, closed)
		fs.open[id] = c
	}
	c.opens++
	return c, nil
}

func (fs *FS) newContent(id fusefs.ID, closed func()) *content {
	c := &content{fs: fs, id: id, closed: closed, watchers: map[*handle]func(fusefs.FileState){}}
	c.tenure.Store(&tenure{})
	return c
}

func (fs *FS) uses(c *content) int {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return c.opens
}

// opened returns the content of a file, or nil if it is not open.
func (fs *FS) opened(id fusefs.ID) *content {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.open[id]
}

// prepare opens the volume, if there is one, for reading or for writing. With anew, it opens a volume
// again that is read-only here: its owner may have written it since.
func (c *content) prepare(ctx context.Context, write, anew bool) error {
	c.turn.Lock()
	defer c.turn.Unlock()
	if c.use != nil && c.use.Revoked.Err() == nil && (!write && !anew || !c.use.Device.ReadOnly()) {
		return nil
	}
	written := c.marked.Load()
	if c.use == nil && !written {
		var err error
		if written, err = c.resume(); err != nil || c.use != nil {
			return err
		}
	}
	if err := c.find(ctx, write, written); err != nil {
		return err
	}
	c.marked.Store(written)
	return nil
}

// find opens the volume, if there is one. With written, the content may have a newer time than the inode.
// Precondition: c.turn is held.
func (c *content) find(ctx context.Context, write, written bool) error {
	inode, err := c.fs.o.Catalog.Inode(c.id)
	if err == nil && inode.Group == 0 && !c.fs.fresh.has(c.id) && !c.fs.o.Catalog.Alone() {
		if err = c.fs.o.Volumes.Publish(ctx, c.id); err == nil {
			inode, err = c.fs.o.Catalog.Inode(c.id)
		}
		if err == nil { // this host may know as little of the volume as it has known of the inode
			err = c.fs.o.Volumes.Confirm(ctx, inode)
		}
	}
	if err != nil || inode.Group == 0 {
		return errors.Join(err, c.replace(nil, nil))
	}
	use, err := c.fs.o.Volumes.Open(ctx, inode, write)
	if err != nil {
		return err
	}
	f, err := openContent(use.Device, inode)
	if err != nil {
		return errors.Join(err, use.Release())
	}
	if written {
		c.sawChange(f.Trailer().MtimeNs)
	} else {
		f.SetMtime(c.mtimeWith(use, inode))
	}
	if c.advancesTo(use) {
		c.sawChange(nowNs())
	}
	c.inodeMtimeNs = inode.MtimeNs
	return c.replace(use, f)
}

// mtimeWith returns the modification time for a new use. The inode lags behind a writer at another host, but the programs
// that read the file here have to notice each change of its bytes. Precondition: c.turn is held.
func (c *content) mtimeWith(next *Use, inode scstore.Inode) int64 {
	switch {
	case c.use == nil || !c.borrowed() || !next.Device.ReadOnly() || inode.MtimeNs != c.inodeMtimeNs:
		return inode.MtimeNs
	case c.advancesTo(next):
		return nowNs()
	}
	return c.file.Load().Trailer().MtimeNs
}

// openContent opens the volume of an inode. That of a file has no length in it if it was promoted without a copy, or if a power loss
// came before its first sync. Then the file is empty, and not a disk of the largest size.
func openContent(volume blockdev.Device, inode scstore.Inode) (*file.File, error) {
	if inode.SizeBytes == file.Capacity {
		return file.Open(volume)
	}
	return file.OpenOrEmpty(volume)
}

// sawChange takes the time of a change by the last process, unless it is in the future.
func (c *content) sawChange(mtimeNs int64) {
	if mtimeNs <= nowNs() {
		c.ctimeNs.Store(max(c.ctimeNs.Load(), mtimeNs))
	}
}

// replace replaces the current use of the volume by another one, once no request needs it
// any more. Precondition: c.turn is held.
func (c *content) replace(use *Use, f *file.File) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.setUse(use, f)
}

// do runs a request on the file, which is nil if there is no content. If the volume was
// made by another host or revoked meanwhile, for example by a hand-off, it is opened once more. Errors: ErrFenced (I4).
func (h *handle) do(ctx context.Context, write bool, request func(f *file.File) error) error {
	for again := false; ; again = true {
		if err := h.Fenced(); err != nil {
			return err
		}
		revoked, err := h.try(func(f *file.File) error {
			if err := h.Fenced(); err != nil { // another handle may have opened the volume anew
				return err
			}
			return request(f)
		})
		if lost := h.Fenced(); lost != nil {
			return lost
		}
		if !revoked {
			return err
		}
		if again {
			return errors.Join(err, fmt.Errorf("the volume of the file is moving: %w", scstore.ErrBusy))
		}
		if err := h.prepare(command(ctx), write, false); err != nil {
			return err
		}
		h.arrived()
	}
}

func (c *content) try(request func(f *file.File) error) (revoked bool, err error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.use == nil {
		err = request(nil)
		inode, _ := c.fs.o.Catalog.Inode(c.id) // afterwards: the request may have seen a length that content has
		return inode.Group != 0 && !errors.Is(err, errNotReady), err
	}
	if !c.use.Gate.Enter(c.use.Revoked.Done()) {
		return true, nil
	}
	defer c.use.Gate.Leave(1)
	err = request(c.file.Load())
	return err != nil && c.use.Revoked.Err() != nil, err
}

// see copies the newer values on this host into an inode.
func (c *content) see(n *scstore.Inode) {
	if set := c.attributes.Load(); set != nil {
		set.Change(n)
	}
	if f := c.file.Load(); f != nil && c.tenure.Load().lost() == nil {
		t := f.Trailer()
		n.SizeBytes, n.MtimeNs = t.Length, t.MtimeNs
	}
	n.CtimeNs = max(n.CtimeNs, c.ctimeNs.Load())
}

// ReadAt reads.
func (h *handle) ReadAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	if err := h.limits.awaitRead(ctx, h.file.Load(), len(p), off); err != nil {
		return 0, err
	}
	err = h.do(ctx, false, func(f *file.File) (err error) {
		if f != nil {
			n, err = f.ReadAt(p, off)
			return err
		}
		inode, err := h.fs.o.Catalog.Inode(h.id)
		n = int(max(0, min(int64(len(p)), inode.SizeBytes-off)))
		clear(p[:n])
		return err
	})
	return n, err
}

var errNotReady = errors.New("no content or no mark")

// change changes the content. storedTo is where the bytes end that it stores, or 0.
func (h *handle) change(ctx context.Context, storedTo int64, request func(f *file.File, nowNs int64) error) error {
	for wait := storedTo > maxStagedBytes; ; {
		if wait {
			if err := h.wait(command(ctx)); err != nil {
				return err
			}
		}
		err := h.do(ctx, true, func(f *file.File) error {
			h.changing.RLock()
			defer h.changing.RUnlock()
			if f == nil || !h.marked.Load() || h.borrowed() {
				return errNotReady
			}
			if err := blockdev.PresenceOf(ctx)(false); err != nil { // the first bytes of a new file go to no device that asks
				return err
			}
			if h.isPaused() {
				return errWait
			}
			now := nowNs()
			h.changes.Add(1)
			err := request(f, now)
			if err == nil {
				h.ctimeNs.Store(now)
				h.saveTime(f)
			}
			return err
		})
		if wait = errors.Is(err, errWait); wait {
			continue
		}
		if !errors.Is(err, errNotReady) {
			return err
		}
		if err := h.ready(command(ctx)); err != nil {
			return err
		}
	}
}

// ready makes the mark and the content that a change needs. Another use can remove the mark again
// before the change begins.
func (h *handle) ready(ctx context.Context) error {
	h.turn.Lock()
	defer h.turn.Unlock()
	if err := h.Fenced(); err != nil {
		return err
	}
	if err := h.mark(); err != nil || h.use != nil && !h.borrowed() {
		return err
	}
	err := h.claiming(ctx, func() error { return h.find(ctx, true, true) })
	if h.use != nil { // made by another host since this one opened the file
		h.arrived()
	}
	if err != nil || h.use != nil {
		return err
	}
	return h.stage(ctx)
}

// unchanging returns the number of changes so far, at a moment when there is none in progress.
func (c *content) unchanging() uint64 {
	c.changing.Lock()
	defer c.changing.Unlock()
	return c.changes.Load()
}

// WriteAt writes.
func (h *handle) WriteAt(ctx context.Context, p []byte, off int64) error {
	if err := h.limits.await(ctx, int64(len(p))); err != nil {
		return err
	}
	return h.change(ctx, off+int64(len(p)), func(f *file.File, nowNs int64) error { return f.WriteAt(p, off, nowNs) })
}

// Zero makes a hole.
func (h *handle) Zero(ctx context.Context, off, n int64) error {
	if err := h.limits.await(ctx, 0); err != nil {
		return err
	}
	return h.change(ctx, 0, func(f *file.File, nowNs int64) error { return f.Zero(off, n, nowNs) })
}

// Grow extends the file.
func (h *handle) Grow(ctx context.Context, length int64) error {
	return h.change(ctx, 0, func(f *file.File, nowNs int64) error { return f.Grow(length, nowNs) })
}

// Data finds stored bytes.
func (h *handle) Data(ctx context.Context, off int64) (run scstore.Range, err error) {
	err = h.do(ctx, false, func(f *file.File) (err error) {
		if f != nil {
			run, err = f.Data(off)
		}
		return err
	})
	return run, err
}

// Sync makes the content and the name durable, and the mark with which the next start finds the length. If there are
// other hosts, it waits until they can see a new file. After a lost fence it fails for readers, too: it is about
// the writes of all handles.
func (h *handle) Sync(ctx context.Context) error {
	if err := h.lost(); err != nil {
		return err
	}
	if err := h.share(command(ctx)); err != nil {
		return err
	}
	var all errgroup.Group // three files, whose syncs take hardly longer than one
	all.Go(func() error { return h.fs.Sync(ctx) })
	moved := false
	err := h.do(ctx, false, func(f *file.File) error {
		if moved = f != nil && h.use.Device.ReadOnly(); f == nil || moved {
			return nil
		}
		if _, staged := h.use.Device.(stage); staged {
			h.durable.Store(true)
		}
		all.Go(h.syncMark)
		return f.Sync(ctx)
	})
	if err == nil && moved {
		err = h.fs.o.Volumes.AwaitArrival(command(ctx), h.id)
	}
	if lost := h.lost(); lost != nil {
		err = lost
	}
	return errors.Join(err, all.Wait())
}

// share returns when a new file has its placement, and other hosts, if there are any, can open it without this one.
func (c *content) share(ctx context.Context) error {
	if err := c.place(ctx); err != nil {
		return err
	}
	if c.file.Load() != nil && c.staging.Load() == nil || c.fs.o.Catalog.Alone() {
		return nil
	}
	if err := c.fs.declareEmpty(ctx, c.id); err != nil {
		return err
	}
	return c.wait(ctx)
}

// Close ends the use. After writing, the inode gets the length and the time.
func (h *handle) Close() error {
	h.handles.Add(-1)
	h.unwatch()
	if h.stale {
		h.staleUsers.Add(-1)
	}
	h.limits.close()
	err := h.leave(h.write)
	if h.write {
		h.writing.Delete(h)
		h.writers.Add(-1)
	}
	return err
}

// Opened returns the files that programs have open, and those whose first bytes are only on this machine.
func (fs *FS) Opened() []fusefs.ID {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return slices.Collect(maps.Keys(fs.open))
}

// IsClosing reports whether no program has a file open any more, and this host only has to finish what they have written.
func (fs *FS) IsClosing(id fusefs.ID) bool {
	c := fs.opened(id)
	return c != nil && c.handles.Load() == 0
}

// Writes reports whether a program has a file open for writing.
func (fs *FS) Writes(id fusefs.ID) bool {
	c := fs.opened(id)
	return c != nil && (c.expected.Load() > 0 || c.writers.Load() > 0)
}

func (c *content) leave(write bool) (err error) {
	if write {
		err = c.tell(command(context.Background()))
		if retry.Passing(err) && c.fs.life.Err() == nil {
			c.fs.settling.Go(c.tellLater) // ends this use
			return err
		}
	}
	c.fs.mu.Lock()
	c.opens--
	last := c.opens == 0
	if last {
		delete(c.fs.open, c.id)
	}
	c.fs.mu.Unlock()
	if !last {
		return err
	}
	c.closed()
	c.turn.Lock()
	defer c.turn.Unlock()
	return errors.Join(err, c.replace(nil, nil))
}

// tell writes the content's length and time to the inode, and removes the mark (I2).
func (c *content) tell(ctx context.Context) error {
	c.turn.Lock()
	defer c.turn.Unlock()
	if s := c.staging.Load(); s != nil {
		c.fs.hasten(c.id, s) // and tells then
		return nil
	}
	if !c.marked.Load() {
		return nil
	}
	c.changing.Lock()
	c.marked.Store(false) // later changes mark the file again
	c.changing.Unlock()
	err := c.publishLength(ctx)
	if err == nil {
		c.marks.Add(1)
		return c.fs.unmark(c.id)
	}
	c.marked.Store(true)
	return err
}

// tellLater is leave for a file whose length could not be published.
func (c *content) tellLater() {
	if err := persist(c.fs.life, retry.Passing, c.tell); err != nil {
		c.fs.o.Logger.Warn("a file's length may be old until the next mount", "file", c.id.String(), "err", err)
	}
	if err := c.leave(false); err != nil {
		c.fs.o.Logger.Warn("file closed with an error", "file", c.id.String(), "err", err)
	}
}

// publishLength writes the length and the time to the inode. Precondition: c.turn is held.
func (c *content) publishLength(ctx context.Context) error {
	f := c.file.Load()
	if f == nil {
		return nil
	} else if c.gone() {
		return c.publishMoved(ctx)
	}
	if inode, err := c.fs.o.Catalog.Inode(c.id); err == nil && inode.Links == 0 && c.fs.uses(c) == 1 {
		return nil // it ends with this use
	}
	if err := f.Save(); err != nil {
		return err
	}
	return c.fs.wrote(ctx, c.id, f.Trailer(), c.ctimeNs.Load())
}

// resize is setAttr for a regular file's length, which the content has. Even an empty file gets content: another
// host may be writing it.
func (fs *FS) resize(ctx context.Context, op meta.SetAttr) error {
	if op.SizeBytes > file.Capacity {
		return syscall.EFBIG
	}
	c, err := fs.join(op.ID)
	if err != nil {
		return err
	}
	if err = c.confirm(ctx); err == nil {
		err = c.open(ctx, true, false)
	}
	if err == nil {
		err = (&handle{content: c, write: true, under: c.tenure.Load()}).resize(ctx, op)
	}
	return errors.Join(err, c.leave(true))
}

func (h *handle) resize(ctx context.Context, op meta.SetAttr) error {
	err := h.change(ctx, 0, func(f *file.File, nowNs int64) error {
		err := f.Resize(op.SizeBytes, nowNs)
		if err == nil && op.Set&meta.AttrMtime != 0 {
			f.SetMtime(op.MtimeNs)
			err = f.Save()
		}
		return err
	})
	if op.Set &^= timesOfContent; op.Set == 0 || err != nil {
		return err
	}
	return h.fs.setAttr(ctx, op)
}
