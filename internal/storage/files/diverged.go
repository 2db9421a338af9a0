package files

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"scstore"
	"scstore/fs/file"
	"scstore/fs/fusefs"
)

// A file can be promoted while its first bytes are at a host that does not answer. When that host returns, they are treated like any
// writes under a lost fence: they never enter the file, its handles fail (I4), and they become a branch.

// divergedSuffix follows the id in the name of a stage that has yet to become a branch.
const divergedSuffix = ".diverged"

var errOvertaken = errors.New("another host has given the file its volume")

// yield ends a stage whose file has got another volume. After a crash the next start finds the stage under either name.
func (c *content) yield(s *staging) error {
	c.turn.Lock()
	defer c.turn.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	f, mark := c.file.Load(), c.fs.markPath(c.id)
	if c.changes.Load() == s.changesBefore && !s.resumed || f.Trailer().Length == 0 && storedIn(f) == scstore.BlockSize {
		if err := c.fs.unmark(c.id); err != nil { // nothing was acknowledged, so nothing is lost
			return err
		}
	} else {
		if err := errors.Join(c.fs.sums.Forget(mark), os.Rename(mark, mark+divergedSuffix), syncPath(c.fs.o.Dir)); err != nil {
			return fmt.Errorf("keep the first bytes of a file: %w", err)
		}
		s.overtaken.Store(true)
		c.attributes.Store(nil)
		c.fs.lasting.Go(func() { c.fs.keepDiverged(c.fs.life, c.id) })
	}
	c.marks.Add(1)
	c.marked.Store(false)
	c.durable.Store(false)
	defer c.arrived()
	return c.setUse(nil, nil)
}

// keepDiverged makes a branch of such a stage, however long that takes, and removes it.
func (fs *FS) keepDiverged(ctx context.Context, id fusefs.ID) {
	told := false
	again := func(err error) bool {
		if !told {
			fs.o.Logger.Warn("what was first written to a file here is not a branch yet", "file", id.String(), "err", err)
		}
		told = true
		return true
	}
	_ = persist(ctx, again, func(ctx context.Context) error { return fs.makeBranch(ctx, id) }) // if this process ends, the next one goes on
}

func (fs *FS) makeBranch(ctx context.Context, id fusefs.ID) error {
	if err := fs.o.Catalog.CatchUp(ctx); err != nil {
		return err
	}
	path := fs.markPath(id) + divergedSuffix
	inode, err := fs.o.Catalog.Inode(id)
	if err == nil {
		err = fs.o.Volumes.KeepFirstBytes(ctx, inode, func(to io.WriterAt) error { return copyStage(path, to) })
	} else if errors.Is(err, scstore.ErrNotFound) { // a removal ends all versions of a file
		err = nil
	}
	if err != nil {
		return err
	}
	return os.Remove(path)
}

// copyStage writes the blocks that a volume with the content of a stage has.
func copyStage(path string, to io.WriterAt) error {
	from, err := openStage(path, 0)
	if err != nil {
		return err
	}
	defer from.f.Close()
	f, err := file.Open(from)
	if err != nil {
		return err
	}
	for off := int64(0); ; {
		run, err := f.Data(off)
		if err != nil {
			return err
		}
		if run.Length == 0 {
			return copyDevice(from, to, scstore.Range{Offset: file.MaxBytes, Length: trailerBytes})
		}
		if err := copyDevice(from, to, run); err != nil {
			return err
		}
		off = run.Offset + run.Length
	}
}

func copyDevice(from stage, to io.WriterAt, r scstore.Range) error {
	_, err := io.Copy(io.NewOffsetWriter(to, r.Offset), io.NewSectionReader(from.f, place(r.Offset), r.Length))
	return err
}
