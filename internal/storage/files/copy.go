package files

import (
	"context"
	"errors"
	"syscall"

	"scstore"
	"scstore/fs/file"
	"scstore/fs/fusefs"
)

const (
	// minCloneBytes is the length from which the copy of a whole file is a clone. Less is
	// copied in less time than a clone takes.
	minCloneBytes = 4 << 20
	copyPart      = 1 << 20  // bytes, the size of one read and write
	maxCopyParts  = 64 << 20 // bytes copied by one call; the caller repeats it for the rest
)

// cloned records the file from which another one was cloned. It holds until one of them changes.
type cloned struct {
	from    *content
	changes uint64 // of from before it was cloned
}

// Copy makes the copy of a whole file into a new one a clone. Otherwise it copies the bytes
// and leaves out holes.
//
// cp copies a long file with several calls, because each one covers less than 4 GiB. The
// first one makes the clone, and the others only extend it.
func (fs *FS) Copy(ctx context.Context, from fusefs.File, fromOff int64, to fusefs.File, toOff, n int64) (int64, error) {
	source, ok := from.(*handle)
	target, too := to.(*handle)
	if !ok || !too {
		return 0, syscall.EXDEV // a snapshot: the program copies it
	}
	if err := errors.Join(source.Fenced(), target.Fenced()); err != nil {
		return 0, err
	}
	if fromOff == toOff && source.content != target.content {
		done, err := target.clone(command(ctx), source.content, toOff, n)
		if err != nil {
			fs.o.Logger.Debug("a file is copied instead of cloned", "file", source.id.String(), "err", err)
		}
		if done > 0 || ctx.Err() != nil {
			return done, context.Cause(ctx)
		}
	}
	return copyBytes(ctx, source, fromOff, target, toOff, n)
}

// clone makes h, which must be new, a clone of a file, or extends the clone at its end. It
// returns the number of bytes, or 0 if they have to be copied.
func (h *handle) clone(ctx context.Context, from *content, off, n int64) (int64, error) {
	h.turn.Lock()
	defer h.turn.Unlock()
	if err := h.mark(); err != nil {
		return 0, err
	}
	if off > 0 {
		if h.cloned.from != from || h.cloned.changes != from.changes.Load() {
			return 0, nil
		}
		return h.file.Load().Reveal(off, n, nowNs())
	}
	source := from.file.Load()
	if h.use != nil || source == nil || source.Trailer().Length < minCloneBytes || n < min(source.Trailer().Length, fusefs.MaxCopyBytes) {
		return 0, nil
	}
	if err := from.wait(ctx); err != nil {
		return 0, err
	}
	return h.cloneAll(ctx, from, n)
}

// cloneAll creates the volume of c as a clone that shows n bytes. Precondition: c.turn is
// held.
func (c *content) cloneAll(ctx context.Context, from *content, n int64) (int64, error) {
	if err := c.fs.o.Catalog.Await(ctx, c.id, true); err != nil {
		return 0, err
	}
	inode, err := c.fs.o.Catalog.Inode(c.id)
	source, missing := c.fs.o.Catalog.Inode(from.id)
	if err := errors.Join(err, missing); err != nil || inode.Group != 0 || inode.SizeBytes != 0 {
		return 0, err
	}
	now, changes := nowNs(), from.unchanging()
	if inode.Group, err = c.fs.o.Volumes.Clone(ctx, c.id, source); err != nil {
		return 0, err
	}
	use, err := c.fs.o.Volumes.Open(ctx, inode, true)
	if err != nil {
		return 0, err
	}
	f, err := file.Clone(use.Device, from.file.Load().Trailer().Length, n, now)
	if err == nil {
		c.unplaced.Store(true)
		err = c.fs.o.Catalog.SetContent(ctx, c.id, inode.Group)
	}
	if err == nil {
		err = c.replace(use, f)
	}
	if err != nil {
		return 0, errors.Join(err, use.Release())
	}
	c.cloned = cloned{from, changes}
	c.ctimeNs.Store(now)
	_ = c.place(ctx) // else the first sync tries again
	return f.Trailer().Length, nil
}

// place gives a clone its placement, unless it has it.
func (c *content) place(ctx context.Context) error {
	if !c.unplaced.Load() {
		return nil
	}
	inode, err := c.fs.o.Catalog.Inode(c.id)
	if err == nil && inode.Group != 0 {
		err = c.fs.o.Volumes.Protect(ctx, inode)
	}
	c.unplaced.Store(err != nil)
	return err
}

// copyBytes copies up to maxCopyParts bytes. Holes are free.
func copyBytes(ctx context.Context, from *handle, fromOff int64, to *handle, toOff, n int64) (done int64, err error) {
	inode, err := from.fs.Get(ctx, from.id)
	n = min(n, inode.Size-fromOff)
	p := make([]byte, max(0, min(n, copyPart)))
	for copied := 0; err == nil && done < n && copied < maxCopyParts; {
		var data scstore.Range
		if data, err = from.Data(ctx, fromOff+done); err != nil {
			break
		}
		hole := n - done
		if data.Length > 0 {
			hole = min(hole, data.Offset-fromOff-done)
		}
		if hole > 0 {
			if err = errors.Join(to.Zero(ctx, toOff+done, hole), to.Grow(ctx, toOff+done+hole)); err == nil {
				done += hole
			}
			continue
		}
		var got int
		if got, err = from.ReadAt(ctx, p[:min(copyPart, n-done, data.Length)], fromOff+done); err == nil && got > 0 {
			err = to.WriteAt(ctx, p[:got], toOff+done)
		}
		if err != nil || got == 0 {
			break
		}
		done, copied = done+int64(got), copied+got
	}
	if done > 0 {
		err = nil // the next call returns the error
	}
	return max(done, 0), err
}
