package files

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/fs/fusefs"
	"scstore/internal/base/receipt"
	"scstore/internal/base/retry"
)

// A mount can outlive the process. Each handle reports which content it shows, and the next process lets it go on only
// with that same content (I5).

const (
	// reopenPatience is how long a program waits after a start until the volume of its open file is ready.
	reopenPatience = time.Minute
	// abandonPatience limits Abandon, whose work only spares the next process some.
	abandonPatience = 500 * time.Millisecond
)

var (
	_ fusefs.ResumableTree = (*WithPast)(nil)
	_ fusefs.ResumableFile = (*handle)(nil)

	errChanged    = errors.New("it was moved, changed or removed while this host was down")
	errLostBefore = errors.New("writes were lost before this host restarted")
)

// hold counts the uses of the inherited files until Reopen. It comes before recover, which would take a file without a
// name for one that nobody needs.
func (fs *FS) hold(inherited []fusefs.InheritedFile) {
	for _, f := range inherited {
		if fs.open[f.ID] == nil {
			fs.open[f.ID] = fs.newContent(f.ID, fs.o.Catalog.Hold(f.ID))
		}
		c := fs.open[f.ID]
		c.opens++
		c.handles.Add(1)
		c.reopenBy = time.Now().Add(reopenPatience)
		if f.Write {
			c.expected.Add(1)
		}
	}
}

// NewID is that of fusefs.ResumableTree.
func (fs *FS) NewID() fusefs.ID { return fs.o.Volumes.NewID() }

// Barrier is that of fusefs.ResumableTree.
func (fs *FS) Barrier(ctx context.Context) error { return fs.o.Catalog.Barrier(command(ctx)) }

// Redeem tells package fusefs whether a change of an earlier process has taken effect.
func (fs *FS) Redeem(ctx context.Context, r receipt.Receipt) (receipt.Outcome, error) {
	return fs.o.Catalog.Redeem(command(ctx), r)
}

// Reopen is that of fusefs.ResumableTree, for one of Options.Inherited.
func (fs *FS) Reopen(ctx context.Context, f fusefs.InheritedFile) fusefs.File {
	c := fs.opened(f.ID)
	return c.reopened(f, c.awaitReopen(ctx, func(ctx context.Context) error { return c.reopen(ctx, f.State) }))
}

// awaitReopen repeats an attempt until it succeeds, or fails for good.
func (c *content) awaitReopen(ctx context.Context, attempt func(context.Context) error) error {
	again := func(err error) bool { return !errors.Is(err, errChanged) && !errors.Is(err, errLostBefore) }
	ctx = retry.Begin(ctx, max(time.Until(c.reopenBy), time.Second), nil)
	return retry.Do(ctx, retry.For{What: "the volume of an open file", Err: scstore.ErrUnreachable}, again, attempt)
}

// reopen opens the volume as it was open before. It never claims it.
func (c *content) reopen(ctx context.Context, was fusefs.FileState) error {
	if was.Lost {
		return errLostBefore
	}
	if err := c.checkUnmoved(ctx, was); err != nil {
		return err
	}
	if err := c.prepare(ctx, was.Fence != 0, false); err != nil {
		return err
	}
	if now := c.tenure.Load().state(); now.Fence < was.Fence || was.Position != (scstore.Position{}) && now.Position != was.Position {
		return errChanged
	}
	return c.checkUnmoved(ctx, was) // this host may have caught up with the log only now
}

// checkUnmoved returns errChanged if the file is known to be removed, or to have left this host.
func (c *content) checkUnmoved(ctx context.Context, was fusefs.FileState) error {
	if c.removed() { // or this host does not know all names yet
		if err := c.fs.o.Catalog.CatchUp(ctx); err != nil {
			return err
		}
	}
	inode, err := c.fs.o.Catalog.Inode(c.id)
	switch volumes := c.fs.o.Volumes; {
	case errors.Is(err, scstore.ErrNotFound):
		return errChanged
	case err != nil || was.Position != (scstore.Position{}):
		return err
	case was.Fence != 0 && inode.Group == 0:
		return fmt.Errorf("this host does not know the volume of the file yet: %w", scstore.ErrBusy)
	case was.Fence != 0 && volumes.Displaced(inode, was.Fence), was.Fence == 0 && inode.Group != 0 && volumes.Elsewhere(inode):
		return errChanged
	}
	return nil
}

// reopened turns a use that hold has counted into a handle. It is a stale one if there is a reason for that.
func (c *content) reopened(f fusefs.InheritedFile, why error) *handle {
	h := &handle{content: c, write: f.Write, under: c.tenure.Load(), limits: c.fs.limitsOf(c.id), stale: why != nil}
	if h.stale {
		h.under = &tenure{}
		h.under.use.Store(&Use{Lost: func() error { return why }})
		c.staleUsers.Add(1)
	}
	if f.Write {
		c.writers.Add(1)
		c.expected.Add(-1)
		c.writing.Store(h, nil)
	}
	if f.State.Outdated || h.stale {
		c.setOutdated()
	}
	c.fs.Invalidate(c.id)
	return h
}

// HasStaleUser is that of fusefs.ResumableFile.
func (c *content) HasStaleUser() bool { return c.staleUsers.Load() > 0 }

// Watch is that of fusefs.ResumableFile.
func (h *handle) Watch(report func(fusefs.FileState)) {
	h.reporting.Lock()
	defer h.reporting.Unlock()
	h.watchers[h] = report
	report(h.state())
}

func (h *handle) unwatch() {
	h.reporting.Lock()
	defer h.reporting.Unlock()
	delete(h.watchers, h)
}

func (h *handle) state() fusefs.FileState {
	state := h.under.state()
	state.Outdated = h.outdated.Load()
	return state
}

// report reports the states of all handles.
func (c *content) report() {
	c.reporting.Lock()
	defer c.reporting.Unlock()
	for h, report := range c.watchers {
		report(h.state())
	}
}

// Abandon is Close for a mount that goes on in the next process. Like a crash, it leaves all files open and their marks in
// place. It only saves the times that a crash would lose.
func (fs *FS) Abandon() {
	fs.abandoned.Store(true)
	fs.feed.Close()
	ctx, cancel := context.WithTimeout(context.Background(), abandonPatience)
	defer cancel()
	fs.mu.Lock()
	open := slices.Collect(maps.Values(fs.open))
	fs.mu.Unlock()
	go func() { // a request that waits for another host may hold the lock of its file
		defer cancel()
		_ = fs.o.Catalog.CloseDrafts(ctx) // else the next process reads their journals
		fs.end()
		fs.settling.Wait()
		for _, c := range open {
			if f := c.file.Load(); f != nil && c.marked.Load() {
				_ = f.Save() // the length is saved already
			}
		}
	}()
	<-ctx.Done()
	fs.end()
}
