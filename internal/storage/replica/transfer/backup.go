package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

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

// EachUnreadable calls f, in order, with the blocks that have neither arrived nor been overwritten.
func (r Restoring) EachUnreadable(f func(scstore.Extent)) error {
	t := r.target.Table
	return table.EachPiece(t.Table, t.Blocks(), func(p scstore.Piece) error {
		if p.State == scstore.PieceRemote {
			f(p.Extent)
		}
		return nil
	})
}

// AdoptOverwrites ends a restore from a damaged backup, once all blocks that have not arrived are overwritten. The restored
// position gets their new content, because only a complete position can be copied. The overwrites are made durable
// first. After a crash in between, the next attempt comes here again. Errors: ErrAbsent if a block is not overwritten.
func (r Restoring) AdoptOverwrites(ctx context.Context) error {
	t, buffer := r.target.Table, make([]byte, SpanBlocks*scstore.BlockSize)
	if err := t.Sync(ctx); err != nil {
		return err
	}
	return t.EachLack(r.target.At, func(missing []scstore.Extent) error {
		for _, m := range missing {
			for first := m.First; first < m.End(); first += SpanBlocks {
				blocks := min(uint64(m.End()-first), SpanBlocks)
				if err := r.adopt(first, buffer[:blocks*scstore.BlockSize]); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

func (r Restoring) adopt(first scstore.BlockIndex, p []byte) error {
	if err := r.mayGoOn(); err != nil {
		return err
	}
	clear(p)
	gaps, _, err := r.target.Table.ReadBlocks(first, p, nil, false)
	if err != nil {
		return err
	} else if slices.ContainsFunc(gaps, func(gap scstore.Piece) bool { return gap.State == scstore.PieceRemote }) {
		return fmt.Errorf("the blocks from %d on are not all overwritten: %w", first, scstore.ErrAbsent)
	}
	return r.WriteBlocks(first, p)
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
