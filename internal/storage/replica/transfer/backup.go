package transfer

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
)

// ErrDamagedBackup says that waiting for some blocks will not help.
var ErrDamagedBackup = errors.New("the backup cannot be read")

// Backup is a source of blocks that is no host. It verifies what it delivers. Errors: ErrDamagedBackup, and others that may pass.
type Backup interface {
	// Read delivers some blocks for which a guest waits, or soon will.
	Read(ctx context.Context, extents []scstore.Extent, to propagate.Stage) error
	// ReadAll delivers all that a table lacks, in the order that suits the backup.
	ReadAll(ctx context.Context, to Restoring) error
}

// Restoring is a table that is being filled from a backup.
type Restoring struct {
	filling
	fetcher *Fetcher
	target  Target
	mayGoOn func() error
}

// Lacks counts the missing blocks of an extent.
func (r Restoring) Lacks(e scstore.Extent) (uint64, error) {
	missing, err := r.target.Table.Lacks(r.target.At, e)
	return scstore.CountBlocks(missing), err
}

// ZeroBlocks fills in zeros. It visits only the missing blocks, since a hole may have terabytes. Zeros take space where the
// guest has written or discarded since, so they go in steps.
func (r Restoring) ZeroBlocks(e scstore.Extent) error {
	const step = 16 * SpanBlocks
	missing, err := r.target.Table.Lacks(r.target.At, e)
	for _, m := range missing {
		for first := m.First; first < m.End() && err == nil; first += step {
			if err = r.mayGoOn(); err == nil {
				err = r.filling.ZeroBlocks(scstore.Extent{First: first, Count: step}.Clamp(m))
			}
		}
	}
	return err
}

// Await returns when the next blocks may be requested. Those of a boot go first.
func (r Restoring) Await(ctx context.Context) error {
	r.fetcher.yieldToPrefetches(ctx)
	return r.mayGoOn()
}

// Restore is Fill for a target with a Backup. It calls mayGoOn before each request.
func (f *Fetcher) Restore(ctx context.Context, t Target, mayGoOn func() error) error {
	if err := t.Backup.ReadAll(ctx, Restoring{filling{t.Table, table.Tag(t.At), t.Stored}, f, t, mayGoOn}); err != nil {
		return err
	}
	return t.Table.EachLack(t.At, func(missing []scstore.Extent) error {
		return fmt.Errorf("the backup has not delivered block %d: %w", missing[0].First, scstore.ErrAbsent)
	})
}
