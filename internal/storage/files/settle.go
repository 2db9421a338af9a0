package files

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/fs/fusefs"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/retry"
)

// The first bytes of a new file are written to a file on this machine (stage) and acknowledged.
// So unpacking an archive does not wait for the log, whose leader may be far away. The volume is
// created after a while, or when the file becomes large; if there are other hosts, also when it is
// closed or synced. A file that is removed before that never gets a volume.
//
// Changes pause from the copy into the volume until the log names that volume. So the stage never has more than what other hosts see.

const (
	settleAfter    = time.Second
	maxStagedBytes = 4 << 20 // larger files wait for the volume
	// MaxStaged is the maximum of new files without a volume; the next one waits.
	MaxStaged     = 2048
	closePatience = 10 * time.Second
)

// errWait means that a change waits until the file has its volume.
var errWait = errors.New("the stage takes no more changes")

// staging is a file whose volume does not exist yet.
type staging struct {
	once  sync.Once
	hurry chan struct{}         // closed once a caller waits
	done  chan struct{}         // closed when the content is in its volume, or is abandoned
	last  atomic.Pointer[error] // why the latest attempt to create the volume failed

	begun         time.Time
	resumed       bool        // an earlier process has begun it
	changesBefore uint64      // content.changes when it began
	paused        atomic.Bool // changes wait for the volume; set while content.changing is held
	overtaken     atomic.Bool // its bytes are lost to another host's volume
}

func newStaging(takesChanges bool) *staging {
	s := &staging{hurry: make(chan struct{}), done: make(chan struct{}), begun: time.Now()}
	s.paused.Store(!takesChanges)
	return s
}

// lost is Use.Lost for the stage.
func (s *staging) lost() error {
	if s.overtaken.Load() {
		return errOvertaken
	}
	return nil
}

// mayBeOvertaken reports whether there was time for a promote, of which this host may know nothing.
func (s *staging) mayBeOvertaken() bool { return s.resumed || time.Since(s.begun) > 2*settleAfter }

// isPaused reports whether a change has to wait for the volume. Precondition: this is a request of c.try.
func (c *content) isPaused() bool {
	s := c.staging.Load()
	_, staged := c.use.Device.(stage)
	return staged && s != nil && s.paused.Load()
}

// hasten is called when a program has closed or synced a new file. If only this host can see the file, its volume has
// time: programs that write many files come first, and the file may be removed soon.
func (fs *FS) hasten(id fusefs.ID, s *staging) {
	if inode, err := fs.o.Catalog.Inode(id); err != nil || inode.Links == 0 || !fs.o.Catalog.Alone() {
		s.now()
	}
}

func (s *staging) now() { s.once.Do(func() { close(s.hurry) }) }

// hurried reports whether a caller waits.
func (s *staging) hurried() bool {
	select {
	case <-s.hurry:
		return true
	default:
		return false
	}
}

// wait returns when the file has its volume. ctx is that of a command. Errors: ErrNoMajority,
// ErrBusy.
func (c *content) wait(ctx context.Context) error {
	s := c.staging.Load()
	if s == nil {
		return nil
	}
	s.now()
	waiting, end := retry.Wait(ctx, retry.For{What: "the volume of a new file", Err: scstore.ErrNoMajority})
	defer end()
	select {
	case <-s.done:
		return nil
	case <-waiting.Done():
	}
	if last := s.last.Load(); last != nil {
		return fmt.Errorf("%v: %w", *last, context.Cause(waiting))
	}
	return context.Cause(waiting)
}

// Settle waits until the content of a new file is in its volume. Errors: ErrNoMajority,
// ErrBusy.
func (fs *FS) Settle(ctx context.Context, id fusefs.ID) error {
	c := fs.opened(id)
	if c == nil {
		return nil
	}
	return c.wait(ctx)
}

// stage starts the content of a file on this machine. Precondition: c.turn is held, and the file has a
// mark and no content.
func (c *content) stage(ctx context.Context) error {
	inode, err := c.fs.o.Catalog.Inode(c.id)
	if err != nil {
		return err
	}
	waiting, end := retry.Wait(ctx, retry.For{What: "the volumes of other new files", Err: scstore.ErrNoMajority})
	defer end()
	select {
	case c.fs.staged <- struct{}{}:
	case <-waiting.Done():
		return context.Cause(waiting)
	}
	free := func() { <-c.fs.staged }
	s, err := c.fs.stageOf(c.id)
	if err != nil {
		free()
		return err
	}
	f, err := file.Create(s, file.Trailer{Length: inode.SizeBytes, MtimeNs: inode.MtimeNs})
	if err == nil {
		err = c.begin(s, f, newStaging(c.fs.fresh.take(c.id) || c.fs.o.Catalog.Alone()), free)
	}
	if err != nil {
		free()
		return errors.Join(err, s.f.Close())
	}
	return nil
}

// begin starts the creation of the volume from staged content, and then calls free.
// Precondition: c.turn is held.
func (c *content) begin(s stage, f *file.File, state *staging, free func()) error {
	state.changesBefore = c.changes.Load()
	c.staging.Store(state) // first, so that it has all changes
	if err := c.replace(&Use{Device: s, Revoked: context.Background(), Release: s.f.Close, Lost: state.lost}, f); err != nil {
		c.staging.Store(nil)
		return err
	}
	c.fs.mu.Lock()
	c.opens++
	c.fs.mu.Unlock()
	c.fs.settling.Go(func() {
		defer free()
		c.settle(c.fs.life)
	})
	return nil
}

// settle creates the volume, however long that takes, and ends one use of the content.
func (c *content) settle(ctx context.Context) {
	s := c.staging.Load()
	select {
	case <-s.hurry:
	case <-time.After(settleAfter):
	case <-ctx.Done(): // the mount was handed over, and the next process goes on
		return
	}
	failpoint.Hit("files:settling")
	again := func(err error) bool {
		c.fs.o.Logger.Debug("a new file has no volume yet", "file", c.id.String(), "err", err)
		s.last.Store(&err)
		return !c.removed()
	}
	err := persist(ctx, again, c.makeVolume)
	if err == nil || c.removed() {
		err = persist(ctx, again, c.publish)
	}
	if err != nil { // its bytes stay on the stage
		if !c.fs.abandoned.Load() {
			c.fs.o.Logger.Warn("a new file gets its volume at the next mount", "file", c.id.String(), "err", err)
		}
		return
	}
	close(s.done)
	if err := c.leave(true); err != nil {
		c.fs.o.Logger.Warn("a file's length may be old until it is opened", "file", c.id.String(), "err", err)
	}
}

// persist repeats a step until it succeeds, again returns false for its error, or ctx ends.
func persist(ctx context.Context, again func(error) bool, step func(context.Context) error) error {
	wait := retry.For{What: "a quorum", Err: scstore.ErrNoMajority}
	return retry.Do(ctx, wait, again, func(ctx context.Context) error { return step(retry.Share(command(ctx))) })
}

// removed reports whether the file was removed. An absent volume does not prove that: after a crash,
// this host removes the unfinished volume before it creates a new one.
func (c *content) removed() bool {
	_, err := c.fs.o.Catalog.Inode(c.id)
	return errors.Is(err, scstore.ErrNotFound)
}

// makeVolume creates the volume, and moves the content there once other hosts can find it.
// Errors: ErrNotFound if the file was removed.
func (c *content) makeVolume(ctx context.Context) error {
	s := c.staging.Load()
	closed := c.fs.uses(c) == 1 // first: a file without a name can get one only while it is open
	if s.resumed {
		if err := c.fs.o.Catalog.CatchUp(ctx); err != nil {
			return err
		}
	}
	inode, err := c.fs.o.Catalog.Inode(c.id)
	if err != nil || inode.Links == 0 && closed {
		return err
	}
	if err := c.fs.o.Catalog.Await(ctx, c.id, s.hurried()); err != nil {
		return err
	}
	if inode, err = c.fs.o.Catalog.Inode(c.id); err != nil {
		return err
	}
	if inode.Group == 0 {
		if inode.Group, err = c.fs.o.Volumes.Create(ctx, c.id); err != nil {
			return err
		}
		return c.moveTo(ctx, inode, true)
	}
	switch original, err := c.isOriginal(ctx, inode); {
	case err != nil:
		return err
	case original: // an earlier attempt has ended here
		return c.moveTo(ctx, inode, false)
	}
	return c.yield(s)
}

// isOriginal reports whether the volume of a file is the one that this host has made for the stage.
func (c *content) isOriginal(ctx context.Context, inode scstore.Inode) (bool, error) {
	if failpoint.Planted("first-bytes-have-no-fence") {
		_, err := c.fs.o.Volumes.Claim(ctx, inode)
		return true, err
	}
	return c.fs.o.Volumes.IsOriginal(ctx, inode)
}

// moveTo copies the stage to a volume, and continues with that. isNew says that it is not the file's content yet.
func (c *content) moveTo(ctx context.Context, inode scstore.Inode, isNew bool) error {
	use, err := c.fs.o.Volumes.Open(ctx, inode, true)
	if err != nil {
		return err
	}
	s := c.staging.Load()
	c.changing.Lock()
	wasPaused := s.paused.Swap(true)
	c.changing.Unlock()
	to, err := c.copyTo(ctx, use.Device, isNew)
	if err != nil { // the store may be full for long
		s.paused.Store(wasPaused)
	} else {
		err = c.announce(ctx, inode)
	}
	if err == nil {
		err = c.leaveStage(ctx, use, to)
	}
	if err != nil {
		return errors.Join(err, use.Release())
	}
	return nil
}

// announce makes a volume the content of its file, and gives it its placement before any flush. It can be repeated. The placement comes
// second, because a host with a copy of a volume that never becomes the content could not give the file another one.
func (c *content) announce(ctx context.Context, inode scstore.Inode) error {
	if err := c.fs.o.Catalog.SetContent(ctx, c.id, inode.Group); err != nil {
		return err
	}
	return c.fs.o.Volumes.Protect(ctx, inode)
}

// copyTo makes a volume equal to the stage, and as durable. Unless it is new, others may already read an earlier copy, so it never
// becomes shorter on the way.
func (c *content) copyTo(ctx context.Context, volume blockdev.Device, isNew bool) (to *file.File, err error) {
	from := c.file.Load()
	t := from.Trailer()
	if isNew {
		to, err = file.Create(volume, t)
	} else {
		to, err = file.OpenOrEmpty(volume)
	}
	if err == nil {
		err = copyRange(from, to, 0, t.Length)
	}
	if err == nil {
		err = to.Resize(t.Length, t.MtimeNs)
	}
	if err == nil && c.durable.Swap(false) {
		if err = to.Sync(ctx); err != nil {
			c.durable.Store(true)
		}
	}
	return to, err
}

// copyRange copies the bytes from off to end, and the holes between them.
func copyRange(from, to *file.File, off, end int64) error {
	mtimeNs := from.Trailer().MtimeNs
	p := make([]byte, max(0, min(end-off, 1<<20)))
	for off < end {
		run, err := from.Data(off)
		if err != nil {
			return err
		}
		if run.Length == 0 || run.Offset > end {
			run = scstore.Range{Offset: end}
		}
		if run.Offset > off { // there may have been data
			if err := to.Zero(off, run.Offset-off, mtimeNs); err != nil {
				return err
			}
		}
		n, err := from.ReadAt(p[:min(int64(len(p)), run.Length, end-run.Offset)], run.Offset)
		if err == nil && n > 0 {
			err = to.WriteAt(p[:n], run.Offset, mtimeNs)
		}
		if err != nil {
			return err
		}
		off = run.Offset + int64(n)
	}
	return nil
}

// leaveStage continues with a volume that has the content. From then on the stage is only a mark.
func (c *content) leaveStage(ctx context.Context, use *Use, to *file.File) error {
	c.turn.Lock()
	defer c.turn.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	to.SetMtime(c.file.Load().Trailer().MtimeNs) // which is no change
	err := to.Save()
	if err == nil && c.durable.Load() { // a host without others has synced the stage since the copy
		err = to.Sync(ctx)
	}
	if staged, ok := c.use.Device.(stage); err == nil && ok {
		c.emptied.Store(true)
		c.marks.Add(1)
		err = staged.empty()
	}
	if err != nil {
		return err
	}
	return c.setUse(use, to)
}
