package table

import (
	"context"
	"fmt"
	"iter"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/volume"
)

// copySpan is the number of blocks that are copied at a time: 1 MiB.
const copySpan = volume.SpanBlocks

// Restore makes the head show an older mark: it copies the blocks that have changed since. Each
// step runs within do, and an error of do ends the copy. So the caller can stop it at any time.
// progress may be nil; it gets the bytes copied so far and in total. The head is durable after the
// next Sync.
func (t *Table) Restore(ctx context.Context, at scstore.Position, do func(func() error) error, progress func(done, total int64)) error {
	v, release, err := t.Open(at)
	if err != nil {
		return err
	}
	defer release()
	list, err := t.Since(ctx, at)
	if err != nil {
		return err
	}
	list, zeros, err := v.SplitZeros(list)
	if err != nil {
		return err
	}
	for _, e := range zeros {
		if err := do(func() error { return t.ZeroBlocks(e, false) }); err != nil {
			return fmt.Errorf("volume %s back to %s: %w", t.ID(), at, err)
		}
	}
	done, total := int64(0), int64(scstore.CountBlocks(list))*scstore.BlockSize
	buf := make([]byte, copySpan*scstore.BlockSize)
	for _, e := range list {
		for part := range parts(e) {
			err := context.Cause(ctx)
			if err == nil {
				err = do(func() error { return t.copyBack(v, part, buf[:part.Count*scstore.BlockSize]) })
			}
			if err != nil {
				return fmt.Errorf("volume %s back to %s: %w", t.ID(), at, err)
			}
			if done += int64(part.Count) * scstore.BlockSize; progress != nil {
				progress(done, total)
			}
		}
	}
	return nil
}

// RestoreBytes returns how much Restore would store.
func (t *Table) RestoreBytes(ctx context.Context, at scstore.Position) (int64, error) {
	v, release, err := t.Open(at)
	if err != nil {
		return 0, err
	}
	defer release()
	list, err := t.Since(ctx, at)
	bytes := int64(0)
	var ranges []scstore.Range
	for _, e := range list {
		for off := e.First.Offset(); off < e.End().Offset() && err == nil; {
			ranges, err = v.Status(off, e.End().Offset()-off, ranges[:0])
			for _, r := range ranges {
				if r.State == scstore.RangeData {
					bytes += r.Length
				}
				off += r.Length
			}
		}
	}
	return bytes, err
}

// RestoreToStage is Restore, followed by a restored mark, above which blocks can be staged.
func (t *Table) RestoreToStage(ctx context.Context, at scstore.Position, do func(func() error) error) error {
	if err := t.Restore(ctx, at, do, nil); err != nil {
		return err
	}
	return do(func() error { return t.Table.Mark(restoredTag(at)) })
}

// copyBack writes a part of a volume to the head. Holes stay holes.
func (t *Table) copyBack(v *volume.Volume, part scstore.Extent, buf []byte) error {
	off := part.First.Offset()
	holes, err := v.ReadAt(buf, off, nil)
	if err != nil {
		return err
	}
	at := off
	for _, hole := range append(holes, scstore.Range{Offset: off + int64(len(buf))}) {
		if hole.Offset > at {
			if err := t.WriteBlocks(scstore.BlockIndex(at/scstore.BlockSize), buf[at-off:hole.Offset-off]); err != nil {
				return err
			}
		}
		if at = hole.Offset + hole.Length; hole.Length > 0 {
			e := scstore.Extent{First: scstore.BlockIndex(hole.Offset / scstore.BlockSize), Count: uint64(hole.Length) / scstore.BlockSize}
			if err := t.ZeroBlocks(e, false); err != nil {
				return err
			}
		}
	}
	return nil
}

// CopyFrom copies some blocks of another table's mark to the head. Only data are copied: holes
// stay holes, and remote blocks stay remote.
func (t *Table) CopyFrom(ctx context.Context, from *Table, at scstore.Position, extents []scstore.Extent) error {
	pin, err := from.At(at)
	if err != nil {
		return err
	}
	defer pin.Release()
	buf := make([]byte, copySpan*scstore.BlockSize)
	for _, e := range extents {
		if err := EachPiece(pin, e, func(p scstore.Piece) error { return t.copyPiece(ctx, pin, p, buf) }); err != nil {
			return err
		}
	}
	return nil
}

func (t *Table) copyPiece(ctx context.Context, from *block.Pin, p scstore.Piece, buf []byte) error {
	switch p.State {
	case scstore.PieceHole:
		return t.ZeroBlocks(p.Extent, true)
	case scstore.PieceRemote:
		return t.MarkRemote([]scstore.Extent{p.Extent}, scstore.Tag{})
	case scstore.PieceAbsent: // the base has it
		return nil
	case scstore.PieceData:
	}
	for part := range parts(p.Extent) {
		if err := ctx.Err(); err != nil {
			return err
		}
		data := buf[:part.Count*scstore.BlockSize]
		if _, _, err := from.ReadBlocks(part.First, data, nil, false); err != nil {
			return err
		}
		if err := t.WriteBlocks(part.First, data); err != nil {
			return err
		}
	}
	return nil
}

// parts cuts an extent into parts of at most copySpan blocks, in order.
func parts(e scstore.Extent) iter.Seq[scstore.Extent] {
	return func(yield func(scstore.Extent) bool) {
		for e.Count > 0 {
			part := scstore.Extent{First: e.First, Count: min(e.Count, copySpan)}
			if !yield(part) {
				return
			}
			e.First, e.Count = part.End(), e.Count-part.Count
		}
	}
}
