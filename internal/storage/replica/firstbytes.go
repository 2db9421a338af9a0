package replica

import (
	"context"
	"errors"
	"fmt"
	"io"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/table"
)

// Fill writes the content of a new branch.
type Fill func(io.WriterAt) error

// KeepFirstBytes makes a branch of what this host has written to a file before that had a volume. op gets its digest here.
// After a crash the next start removes a branch that the log does not have. Errors: those of meta.KeepFirstBytes.
func (s *Set) KeepFirstBytes(ctx context.Context, g meta.GroupID, op meta.KeepFirstBytes, sizeBytes int64, fill Fill) error {
	if v, err := s.view(g, op.Branch); err != nil || v.Known {
		return err
	}
	t, err := table.Find(s.o.Blocks, op.Branch)
	if err != nil { // else an earlier attempt does not know whether the log has got its entry
		if t, err = s.fillBranch(ctx, g, op.Branch, sizeBytes, fill); err != nil {
			return fmt.Errorf("branch %s: %w", op.Branch, err)
		}
	}
	extents, err := t.Between(ctx, scstore.Position{}, meta.FirstBytesPosition(), t.Blocks())
	if err == nil {
		op.Bytes = bytesOf(extents)
		op.Digest, err = t.Digest(ctx, meta.FirstBytesPosition(), extents)
	}
	if err == nil {
		err = s.adopt(ctx, g, t, meta.FirstBytesPosition(), op)
	}
	if err != nil {
		return fmt.Errorf("branch %s: %w", op.Branch, err)
	}
	return nil
}

// fillBranch creates the table of such a branch, which never changes afterwards.
func (s *Set) fillBranch(ctx context.Context, g meta.GroupID, id scstore.VolumeID, sizeBytes int64, fill Fill) (*table.Table, error) {
	if err := s.Reserve(g, id, sizeBytes); err != nil {
		return nil, err
	}
	t, err := table.Create(s.o.Blocks, id, sizeBytes, scstore.VolumeID{}, scstore.Position{})
	if err == nil {
		err = writeOneEpoch(ctx, t, fill)
	}
	if err == nil {
		err = t.Freeze()
	}
	if err != nil {
		return nil, errors.Join(err, s.Abandon(id))
	}
	return t, nil
}

func writeOneEpoch(ctx context.Context, t *table.Table, fill Fill) error {
	v, err := t.OpenToWrite(meta.FirstBytesPosition().Fence, scstore.Position{})
	if err != nil {
		return err
	}
	if err = fill(writerAt(v.WriteAt)); err == nil {
		_, err = v.SealUnhashed(ctx)
	}
	return errors.Join(err, v.Close())
}

// writerAt is the io.WriterAt of a function that writes all or nothing.
type writerAt func(p []byte, off int64) error

func (write writerAt) WriteAt(p []byte, off int64) (int, error) {
	if err := write(p, off); err != nil {
		return 0, err
	}
	return len(p), nil
}
