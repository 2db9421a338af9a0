package files

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"scstore"
	"scstore/fs/file"
	"scstore/fs/fusefs"
)

// A file's volume goes to the host that writes the file. The kernel there may still have the length and the pages that
// it saw before.

// maxClaims is how often one call takes a volume over that other hosts keep taking back.
const maxClaims = 8

var _ fusefs.FencedFile = (*handle)(nil)

// confirm returns when it is sure that what this host has of a file has not been left behind by a promote.
func (c *content) confirm(ctx context.Context) error {
	if c.fs.o.Catalog.Alone() {
		return nil
	}
	if s := c.staging.Load(); s != nil && s.mayBeOvertaken() {
		if err := c.wait(ctx); err != nil {
			return err
		}
	}
	inode, err := c.fs.o.Catalog.Inode(c.id)
	if err != nil {
		return err
	}
	return c.fs.o.Volumes.Confirm(ctx, inode)
}

// open is prepare. For a writer it moves the volume to this host, and for a reader if only the owner can show it.
func (c *content) open(ctx context.Context, write, anew bool) error {
	before, err := c.fs.o.Catalog.Inode(c.id)
	if err != nil {
		return err
	}
	prepare := func() error { return c.prepare(ctx, write, anew) }
	if err = prepare(); write && errors.Is(err, scstore.ErrBusy) || errors.Is(err, scstore.ErrAbsent) {
		err = c.claiming(ctx, prepare)
	}
	if f := c.file.Load(); f != nil && (before.Group == 0 && !c.fs.o.Volumes.MadeHere(c.id) || before.Group != 0 && c.fs.o.Volumes.Elsewhere(before)) {
		c.setOutdated()
	}
	if f := c.file.Load(); err == nil && f != nil && before.Group != 0 && !c.marked.Load() && f.Trailer().Length != before.SizeBytes {
		c.setOutdated()
		c.correctLength(ctx)
	}
	return err
}

// correctLength gives an inode the length of its content, if this host owns that. They differ if the file was taken
// from a host that was writing it, by a move or a promote. Programs that have the file open see the content's length
// anyway, so an error can wait for the next one that opens it.
func (c *content) correctLength(ctx context.Context) {
	c.turn.Lock()
	defer c.turn.Unlock()
	if c.use == nil || c.marked.Load() || c.staging.Load() != nil || c.gone() {
		return
	}
	if inode, err := c.fs.o.Catalog.Inode(c.id); err != nil || inode.SizeBytes == c.file.Load().Trailer().Length {
		return // a writer here has just closed it
	}
	if err := c.publishLength(ctx); err != nil {
		c.fs.o.Logger.Warn("a file is listed with an old length", "file", c.id.String(), "err", err)
	}
}

// gone reports whether this host cannot write the volume that it has open. Precondition: as for borrowed.
func (c *content) gone() bool { return c.use.Revoked.Err() != nil || c.borrowed() }

// publishMoved is publishLength for a file that has gone to another host while it was being written here. That host
// knows of no writer, so it publishes nothing. If it has written the file since, the later time wins.
// Precondition: c.turn is held.
func (c *content) publishMoved(ctx context.Context) error {
	if c.writers.Load() == 0 {
		return nil // the mark is from before a restart, and the owner may have been writing for long
	}
	if err := c.find(ctx, false, true); errors.Is(err, scstore.ErrAbsent) || errors.Is(err, scstore.ErrNotFound) {
		return nil // see correctLength
	} else if err != nil {
		return err
	}
	f := c.file.Load()
	inode, err := c.fs.o.Catalog.Inode(c.id)
	if f == nil || err != nil || f.Trailer().Length == inode.SizeBytes || f.Trailer().MtimeNs < inode.MtimeNs {
		return nil //nolint:nilerr // a file that was removed needs no length
	}
	return c.fs.wrote(ctx, c.id, f.Trailer(), c.ctimeNs.Load())
}

// claiming calls try. While that fails because another host owns the volume, it moves the volume here and tries again.
func (c *content) claiming(ctx context.Context, try func() error) error {
	for claims := 0; ; claims++ {
		why := try()
		if claims == maxClaims || !errors.Is(why, scstore.ErrBusy) && !errors.Is(why, scstore.ErrAbsent) {
			return why
		}
		inode, err := c.fs.o.Catalog.Inode(c.id)
		if err != nil {
			return err
		}
		if claimed, err := c.fs.o.Volumes.Claim(ctx, inode); err != nil || !claimed {
			return cmp.Or(err, why)
		}
		c.setOutdated()
	}
}

// borrowed reports whether a read has opened the volume of another host, which a change has to claim first.
// Precondition: c.turn or c.mu is held, and there is a volume.
func (c *content) borrowed() bool { return c.use.Device.ReadOnly() }

// advancesTo reports whether the programs that read the volume of another host see other content with a new use. They cannot
// keep the old one, because the kernel has one length and one cache for a file. Precondition: c.turn is held.
func (c *content) advancesTo(next *Use) bool {
	return c.use != nil && c.borrowed() && next.Device.ReadOnly() && next.Position != c.use.Position
}

// arrived notes that the content of an open file came from another host.
func (c *content) arrived() {
	c.setOutdated()
	c.fs.Invalidate(c.id)
}

func (c *content) setOutdated() {
	if !c.outdated.Swap(true) {
		c.report()
	}
}

// Outdated is that of fusefs.SharedFile.
func (c *content) Outdated() bool { return c.outdated.Load() }

// Append writes at the end. Unless the file is outdated the kernel's offset counts: a program may have chosen it with
// RWF_NOAPPEND, which the request does not show.
func (h *handle) Append(ctx context.Context, p []byte, off int64) error {
	return h.AppendNoted(ctx, p, off, func(int64) error { return nil })
}

// AppendNoted is that of fusefs.ResumableFile.
func (h *handle) AppendNoted(ctx context.Context, p []byte, off int64, note func(at int64) error) error {
	if err := h.limits.await(ctx, int64(len(p))); err != nil {
		return err
	}
	return h.change(ctx, off+int64(len(p)), func(f *file.File, nowNs int64) error {
		if !h.outdated.Load() {
			if err := note(off); err != nil {
				return err
			}
			return f.WriteAt(p, off, nowNs)
		}
		end, err := f.AppendNoted(p, nowNs, note)
		if end != off {
			h.fs.Invalidate(h.id)
		}
		return err
	})
}

// Touched gives an open file the time of a write that has bypassed the mount, and makes the kernel read the file again.
func (fs *FS) Touched(id fusefs.ID, mtimeNs int64) {
	c := fs.opened(id)
	if c == nil {
		return
	}
	if f := c.file.Load(); f != nil {
		f.SetMtime(mtimeNs)
	}
	fs.Invalidate(id)
}

// Invalidate makes the kernel forget the pages and attributes of a file soon, if it is open. It does not wait.
func (fs *FS) Invalidate(id fusefs.ID) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.open[id] == nil {
		return
	}
	if fs.invalid[fusefs.Changed{ID: id}] = true; fs.wake != nil {
		fs.wake()
	}
}

// takeInvalid returns the files of Invalidate. The next one calls wake.
func (fs *FS) takeInvalid(wake func()) []fusefs.Changed {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	defer clear(fs.invalid)
	fs.wake = wake
	return slices.Collect(maps.Keys(fs.invalid))
}
