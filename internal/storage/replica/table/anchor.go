package table

import (
	"context"
	"slices"

	"scstore"
	"scstore/fs/block"
	"scstore/propagate"
)

// The anchor of a backfill stays as long as any position of the backfill. Once a guest has overwritten the volume, the
// anchor may keep far more than these positions show of it: a snapshot of the empty disk would keep a whole content.

// covered returns the blocks among some extents that no position of the backfill takes from the anchor. Its first
// position decides, because the later ones are written above that.
func (t *Table) covered(extents []scstore.Extent) ([]scstore.Extent, error) {
	b := t.backfill.Load()
	marks := b.Marks()
	if len(marks) < 2 {
		return nil, nil
	}
	shown, err := b.pieces(marks[1], scstore.PieceAbsent, extents)
	return propagate.Subtract(extents, shown), err
}

// TrimAnchor evicts the blocks among some extents that only the anchor keeps, and that the backfill does not show.
// Precondition: nothing but the backfill uses the anchor, and it does not count as complete.
func (t *Table) TrimAnchor(anchor scstore.Position, extents []scstore.Extent) (blocks uint64, err error) {
	covered, err := t.covered(extents)
	for i := 0; i < len(covered) && err == nil; i++ {
		var n uint64
		n, err = t.EvictExclusive(Tag(anchor), covered[i])
		blocks += n
	}
	return blocks, err
}

// WithoutBackfill changes the count of the table into one in which the backfill does not keep its anchor. Instead, the
// data of the anchor that TrimAnchor would leave count as those of the head. After an error the count stays as it is.
func (t *Table) WithoutBackfill(ctx context.Context, counted block.Holdings) block.Holdings {
	anchor, ok := t.Anchor()
	i := slices.IndexFunc(counted.Moments, func(m block.Moment) bool { return slices.Contains(m.Tags, Tag(anchor)) })
	if !ok || i < 0 {
		return counted
	}
	left, err := t.trimmableBytes(ctx, anchor)
	if err != nil {
		return counted
	}
	out := block.Holdings{Moments: slices.Clone(counted.Moments)}
	out.Moments[i].Clones--
	for _, p := range counted.Parts {
		if !p.Head && p.From == i && i < p.To && left > 0 {
			trimmed := min(p.Bytes, left)
			out.Parts = append(out.Parts, block.Holding{From: p.From, To: p.To, Bytes: trimmed})
			p.Bytes -= trimmed
			left -= trimmed
		}
		p.Head = p.Head || p.From <= i && i < p.To
		out.Parts = append(out.Parts, p)
	}
	return out
}

// trimmableBytes counts the data of the anchor that neither the head nor the backfill shows.
func (t *Table) trimmableBytes(ctx context.Context, anchor scstore.Position) (int64, error) {
	list, err := t.Since(ctx, anchor)
	if err == nil {
		list, err = t.Data(anchor, list...)
	}
	if err == nil {
		list, err = t.covered(list)
	}
	return int64(scstore.CountBlocks(list)) * scstore.BlockSize, err
}

// HasClones reports whether another volume in the store is based on a position of this one.
func (t *Table) HasClones() bool {
	if b := t.backfill.Load(); b != nil {
		return t.Clones() > 1 || b.Clones() > 0
	}
	return t.Clones() > 0
}

// Anchoring returns the anchor of a backfill, and the positions in it.
func Anchoring(backfill *block.Table) (anchor scstore.Position, positions []scstore.Position) {
	if marks := (&Table{Table: backfill}).Marks(); len(marks) > 0 {
		return marks[0], marks[1:]
	}
	return anchor, nil
}
