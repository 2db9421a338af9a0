package table

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/fs/volume"
	"scstore/propagate"
)

const (
	listBatch = 4096                         // extents that one call reads from the store
	lackBatch = 64 << 20 / scstore.BlockSize // blocks that EachLack checks at a time
	lackGrow  = 16                           // factor of the next step, if nothing was missing
)

// Blocks returns all blocks of the volume.
func (t *Table) Blocks() scstore.Extent {
	return scstore.Extent{Count: uint64(t.SizeBytes()) / scstore.BlockSize}
}

// Above reports whether the head holds more than the mark of a position shows.
func (t *Table) Above(at scstore.Position) (bool, error) {
	if t.Marked(at) { // also the zero position, which may have blocks of a former base
		return t.above(Tag(at))
	}
	return t.above(since(at))
}

func (t *Table) above(tag scstore.Tag) (bool, error) {
	list, err := t.Changed(context.Background(), tag, scstore.Tag{}, 0, 1)
	return len(list) > 0, err
}

// Since lists the blocks that were written since a position.
func (t *Table) Since(ctx context.Context, at scstore.Position) ([]scstore.Extent, error) {
	direct := func(at scstore.Position) ([]scstore.Extent, error) {
		return volume.Changed(ctx, t, since(at), scstore.Tag{}, t.Blocks())
	}
	if t.onlyInBackfill(at) {
		return t.across(ctx, at, t.Blocks(), direct)
	}
	return direct(at)
}

// StoredSince returns how many bytes were written since a position, without remote blocks. Holes count only as one block,
// if nothing else has changed. If the position has no mark here,
// it counts from the newest older one that has, and atMost is true. So it is if the map cannot be read.
func (t *Table) StoredSince(ctx context.Context, at scstore.Position) (bytes int64, atMost bool) {
	from := scstore.Position{}
	for _, mark := range t.Marks() {
		if mark.Compare(at) <= 0 && mark.Compare(from) > 0 {
			from = mark
		}
	}
	if t.Marked(at) {
		from = at
	}
	list, err := t.Since(ctx, from)
	if err != nil {
		return t.SizeBytes(), true
	}
	remote, err := t.RemoteIn(ctx, t.Blocks())
	list = propagate.Subtract(list, remote)
	blocks := scstore.CountBlocks(list)
	for i := 0; i < len(list) && err == nil; i++ {
		err = EachPiece(t, list[i], func(p scstore.Piece) error {
			if p.State == scstore.PieceHole {
				blocks -= p.Count
			}
			return nil
		})
	}
	return int64(max(blocks, min(uint64(len(list)), 1))) * scstore.BlockSize, from != at || err != nil
}

// BytesSince returns how many bytes were written since a position. It stops counting at limit; 0
// means no limit.
func (t *Table) BytesSince(ctx context.Context, at scstore.Position, limit int64) (n int64, err error) {
	if t.onlyInBackfill(at) {
		list, err := t.Since(ctx, at)
		return int64(scstore.CountBlocks(list)) * scstore.BlockSize, err
	}
	for start := scstore.BlockIndex(0); ; {
		part, err := t.Changed(ctx, since(at), scstore.Tag{}, start, listBatch)
		if err != nil {
			return 0, err
		}
		n += int64(scstore.CountBlocks(part)) * scstore.BlockSize
		if len(part) < listBatch || limit > 0 && n >= limit {
			return n, nil
		}
		start = part[len(part)-1].End()
	}
}

// Between lists the blocks of a window that may differ between two marks. The order of the marks
// in the table decides, not that of the positions: a copy may fetch an older position after a newer
// one. Errors: ErrNotFound.
func (t *Table) Between(ctx context.Context, from, to scstore.Position, window scstore.Extent) ([]scstore.Extent, error) {
	if t.onlyInBackfill(from) {
		from, to = to, from
	}
	if b := t.holder(to); t.onlyInBackfill(to) && b != t {
		if t.onlyInBackfill(from) {
			return b.Between(ctx, from, to, window)
		}
		return t.across(ctx, to, window, func(anchor scstore.Position) ([]scstore.Extent, error) {
			return t.Between(ctx, from, anchor, window)
		})
	}
	older, newer, err := t.order(from, to)
	if err != nil {
		return nil, err
	}
	return volume.Changed(ctx, t, older, newer, window)
}

// Next lists blocks from start on that may differ between two marks, in at most limit extents. The
// list ends when there are fewer. Errors: ErrNotFound.
func (t *Table) Next(ctx context.Context, from, to scstore.Position, start scstore.BlockIndex, limit int) ([]scstore.Extent, error) {
	if end := t.Blocks().End(); t.onlyInBackfill(from) || t.onlyInBackfill(to) {
		list, err := t.Between(ctx, from, to, scstore.Extent{First: min(start, end), Count: uint64(end - min(start, end))})
		return list[:min(len(list), limit)], err
	}
	older, newer, err := t.order(from, to)
	if err != nil {
		return nil, err
	}
	return t.Changed(ctx, older, newer, start, limit)
}

// order returns the tags of two marks in the order of the table.
func (t *Table) order(from, to scstore.Position) (older, newer scstore.Tag, err error) {
	marks := t.Marks()
	i, j := slices.Index(marks, from), slices.Index(marks, to)
	if i < 0 && from != (scstore.Position{}) || j < 0 {
		return older, newer, fmt.Errorf("changes of volume %s from %s to %s: %w", t.ID(), from, to, scstore.ErrNotFound)
	}
	if i > j {
		i, j = j, i
	}
	if i >= 0 {
		older = since(marks[i])
	}
	return older, Tag(marks[j]), nil
}

// Staged lists the blocks of a window that are staged above a position, without remote ones.
func (t *Table) Staged(ctx context.Context, from scstore.Position, window scstore.Extent) ([]scstore.Extent, error) {
	after := Tag(from)
	if tag := restoredTag(from); t.Table.Marked(tag) {
		after = tag
	}
	list, err := volume.Changed(ctx, t, after, scstore.Tag{}, window)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	remote, err := t.RemoteIn(ctx, window)
	if err != nil {
		return nil, err
	}
	return propagate.Subtract(list, remote), nil
}

// RemoteIn lists the remote blocks of a window, as the head shows them.
func (t *Table) RemoteIn(ctx context.Context, window scstore.Extent) (list []scstore.Extent, err error) {
	if t.RemoteBlocks() == 0 {
		return nil, nil
	}
	for start := window.First; start < window.End(); {
		part, err := t.Remote(ctx, start, listBatch)
		if err != nil {
			return nil, err
		}
		for _, e := range part {
			if e = e.Clamp(window); e.Count > 0 {
				list = append(list, e)
			}
		}
		if len(part) < listBatch {
			break
		}
		start = part[len(part)-1].End()
	}
	return list, nil
}

// Lacks returns the blocks within extents that are remote at a position.
func (t *Table) Lacks(at scstore.Position, extents ...scstore.Extent) ([]scstore.Extent, error) {
	if t.RemoteBlocks() == 0 {
		return nil, nil
	}
	return t.pieces(at, scstore.PieceRemote, extents)
}

// Data returns the blocks within extents whose data are in this table at a position. It ignores the
// bases.
func (t *Table) Data(at scstore.Position, extents ...scstore.Extent) ([]scstore.Extent, error) {
	return t.pieces(at, scstore.PieceData, extents)
}

// pieces returns the blocks within extents that have a state at a position.
func (t *Table) pieces(at scstore.Position, state scstore.PieceState, extents []scstore.Extent) (list []scstore.Extent, err error) {
	pin, err := t.At(at)
	if err != nil {
		return nil, err
	}
	defer pin.Release()
	for _, e := range extents {
		if err := EachPiece(pin, e.Clamp(t.Blocks()), func(p scstore.Piece) error {
			if p.State == state {
				list = append(list, p.Extent)
			}
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// EachPiece calls f with the pieces of an extent, in order, until f returns an error.
func EachPiece(r Map, e scstore.Extent, f func(scstore.Piece) error) (err error) {
	var pieces []scstore.Piece
	for e.Count > 0 {
		if pieces, err = r.Status(e, pieces[:0]); err != nil {
			return err
		}
		for _, p := range pieces {
			if err := f(p); err != nil {
				return err
			}
		}
		end := pieces[len(pieces)-1].End()
		e = scstore.Extent{First: end, Count: uint64(e.End() - end)}
	}
	return nil
}

// EachLack calls f with the remote blocks of a position, in order, until f returns an error. It
// checks about 64 MiB of the volume at a time, and more where nothing is missing.
func (t *Table) EachLack(at scstore.Position, f func(missing []scstore.Extent) error) error {
	rest, step := t.Blocks(), uint64(lackBatch)
	for rest.Count > 0 && t.RemoteBlocks() > 0 {
		window := scstore.Extent{First: rest.First, Count: min(rest.Count, step)}
		missing, err := t.Lacks(at, window)
		if err != nil {
			return err
		}
		if scstore.CountBlocks(missing) > 2*lackBatch { // too much for one step
			step = lackBatch
			continue
		}
		step *= lackGrow
		if len(missing) > 0 {
			if err := f(missing); err != nil {
				return err
			}
			step = lackBatch
		}
		rest = scstore.Extent{First: window.End(), Count: uint64(rest.End() - window.End())}
	}
	return nil
}

// LackedBytes counts the remote blocks of a position.
func (t *Table) LackedBytes(at scstore.Position) (bytes int64, err error) {
	err = t.EachLack(at, func(missing []scstore.Extent) error {
		bytes += int64(scstore.CountBlocks(missing)) * scstore.BlockSize
		return nil
	})
	return bytes, err
}

// Map is a table or a view without its blocks.
type Map interface {
	Status(e scstore.Extent, dst []scstore.Piece) ([]scstore.Piece, error)
}
