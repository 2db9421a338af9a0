package files

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"scstore"
	"scstore/fs/file"
	"scstore/fs/fusefs"
)

// After a takeover or a promote, the volume of a file goes on without the latest writes of this host. A program that
// has the file open knows nothing of that. If it could go on, its fsync would confirm writes that are gone, and its next
// write would take the volume from the new owner. So its handle fails from then on (I4).

// tenure is what handles were opened under. It outlasts hand-offs, which lose nothing, and ends with a lost fence.
type tenure struct {
	use atomic.Pointer[Use] // the latest; it stays once it is lost
}

// lost returns why the tenure has ended, or nil.
func (t *tenure) lost() error {
	if use := t.use.Load(); use != nil && use.Lost != nil {
		return use.Lost()
	}
	return nil
}

// state returns what the handles of the tenure show.
func (t *tenure) state() fusefs.FileState {
	use := t.use.Load()
	if use == nil {
		return fusefs.FileState{}
	}
	return fusefs.FileState{Fence: use.Fence, Position: use.Position, Lost: t.lost() != nil}
}

// setUse continues with another use of the volume, or with none, and ends the previous one. Precondition: c.turn and
// c.mu are held.
func (c *content) setUse(use *Use, f *file.File) error {
	if c.tenure.Load().lost() != nil {
		c.tenure.Store(&tenure{})
		c.outdated.Store(true)
	}
	c.tenure.Load().use.Store(use)
	old := c.use
	c.use = use
	c.file.Store(f)
	c.report()
	if use != nil && use.Lost != nil {
		context.AfterFunc(use.Revoked, func() {
			if use.Lost() != nil { // the kernel has pages with writes that are gone
				c.report()
				c.fs.Invalidate(c.id)
			}
		})
	}
	if old == nil {
		return nil
	}
	return old.Release()
}

// Fenced is that of fusefs.FencedFile. Unless it is stale, a handle for reading goes on with the content of the new owner.
func (h *handle) Fenced() error {
	if !h.write && !h.stale {
		return nil
	}
	return h.lost()
}

// lost returns an error if the fence was lost under which the handle was opened. Errors: ErrFenced.
func (h *handle) lost() error {
	if why := h.under.lost(); why != nil {
		return fmt.Errorf("this host lost file %s while it was open, so close it and open the file again: %v: %w", h.id, why, scstore.ErrFenced)
	}
	return nil
}

// WriteBack is that of fusefs.FencedFile. All programs share the pages, and the kernel sends them through any handle
// that has mapped the file. So none is accepted while a fenced writer may have changed it.
func (h *handle) WriteBack(ctx context.Context, p []byte, off int64) (err error) {
	h.writing.Range(func(other, _ any) bool {
		err = other.(*handle).lost()
		return err == nil
	})
	if err == nil {
		err = h.WriteAt(ctx, p, off)
	}
	if errors.Is(err, scstore.ErrFenced) {
		h.fs.Invalidate(h.id) // else the page stays, and is taken for written
	}
	return err
}
