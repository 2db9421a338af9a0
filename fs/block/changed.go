package block

import (
	"context"
	"errors"
	"fmt"

	"scstore"
)

// allGens, as selection.after, excludes no generation.
const allGens = int64(-1)

// selection is a set of blocks of a view of a table, found by walking the map.
type selection struct {
	table *Table
	view  uint32
	// after excludes this generation and all older ones. Runs with nothing newer are not
	// read.
	after int64
	// want says whether a version makes its block a candidate, whichever view shows the
	// version. Every block in the set has such a version.
	want func(gen uint32, at loc) bool
	// shown says whether a block is in the set, judged by the version that the view shows.
	shown func(gen uint32, at loc) bool
}

// Changed returns the blocks that were written, zeroed, discarded or marked remote after
// the mark from and up to the mark to: the difference between the two contents. The zero
// tag means the table's beginning as from, and its head as to. Extents are in ascending
// order, from start on, at most limit of them. If limit are returned, continue at the last
// one's End. Memory use does not depend on the volume's size.
//
// The answer is exact, because it comes from the map. It includes a block that was written
// and then zeroed, as long as from is marked: a replica at a position in between still
// needs the zeros. Only a list from the table's beginning may omit such blocks, and only if
// the table has no base.
//
// Errors: ErrNotFound for a mark, ErrInvalid, ErrCorrupt if the map is unreadable.
func (t *Table) Changed(ctx context.Context, from, to scstore.Tag, start scstore.BlockIndex, limit int) ([]scstore.Extent, error) {
	after, view := allGens, headGen
	// Both marks are pinned, so that no merge drops the versions that tell them apart.
	if !from.IsZero() {
		pin, err := t.At(from)
		if err != nil {
			return nil, fmt.Errorf("list changes: %w", err)
		}
		defer pin.Release()
		after = int64(pin.gen)
	}
	if !to.IsZero() {
		pin, err := t.At(to)
		if err != nil {
			return nil, fmt.Errorf("list changes: %w", err)
		}
		defer pin.Release()
		view = pin.gen
	}
	newer := func(gen uint32, at loc) bool { return at != 0 && int64(gen) > after }
	sel := selection{table: t, view: view, after: after, want: newer, shown: newer}
	out, err := sel.extents(ctx, start, limit)
	if err != nil {
		return nil, fmt.Errorf("list changes of volume %s: %w", t.id, err)
	}
	return out, nil
}

// extents returns up to limit extents of the selection, in ascending order from start. The
// last one is complete.
func (sel *selection) extents(ctx context.Context, start scstore.BlockIndex, limit int) ([]scstore.Extent, error) {
	t := sel.table
	end := uint64(t.SizeBytes()) / scstore.BlockSize
	switch {
	case limit <= 0:
		return nil, fmt.Errorf("%d extents: %w", limit, scstore.ErrInvalid)
	case t.quarantined.Load():
		return nil, t.quarantineError()
	}
	var out []scstore.Extent
	full := false
	for at := uint64(start); at < end && !full; {
		candidate, found, err := sel.next(ctx, at, end)
		if err != nil || !found {
			return out, err
		}
		at = candidate
		err = t.walk(sel.view, candidate, end, func(first, count uint64, gen uint32, where loc) bool {
			b := scstore.BlockIndex(first)
			at = first + count
			switch last := len(out) - 1; {
			case !sel.shown(gen, where):
				return at-candidate < resolveBlocks // continue at the next candidate
			case last >= 0 && out[last].End() == b:
				out[last].Count += count
			case len(out) == limit:
				full = true
			default:
				out = append(out, scstore.Extent{First: b, Count: count})
			}
			return !full && ctx.Err() == nil
		})
		if err = errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// next returns the first candidate of [first, end). It retries when the cleaner has
// recycled a map page meanwhile.
func (sel *selection) next(ctx context.Context, first, end uint64) (block uint64, found bool, err error) {
	for range MaxMoves {
		if block, found, err = sel.find(ctx, first, end); !errors.Is(err, errMoved) {
			break
		}
	}
	return block, found, err
}

func (sel *selection) find(ctx context.Context, first, end uint64) (block uint64, found bool, err error) {
	s, t := sel.table.store, sel.table
	s.mapMu.RLock()
	dead := t.dead
	for _, m := range [2]*memtable{s.mem, s.frozen} {
		if m == nil {
			continue
		}
		for _, gen := range m.gens[t.no] {
			if int64(gen) <= sel.after || dead.has(gen) {
				continue
			}
			m.layers[layerKey{t.no, gen}].scan(first, end, func(from, _ uint64, at loc) bool {
				if sel.want(gen, at) {
					end, found = from, true
				}
				return !found || from < end
			})
		}
	}
	l := s.layout
	s.mapMu.RUnlock()
	within := blocksOf(t.no, first, end)
	for r := range l.over(&within) {
		newer, err := s.newerThan(r, t.no, sel.after)
		if err != nil || !newer {
			if err != nil {
				return 0, false, err
			}
			continue
		}
		n := 0
		_, err = s.scan(r, t.no, first, end, headGen, false, func(e entry) verdict {
			if n++; n%entriesPerPage == 0 && ctx.Err() != nil {
				return scanStop
			}
			switch {
			case int64(e.gen) <= sel.after: // so are all older versions
				return scanBeyond
			case dead.has(e.gen) || !sel.want(e.gen, e.loc):
				return scanOn
			}
			end, found = max(e.first, first), true
			return scanStop
		})
		if err = errors.Join(err, ctx.Err()); err != nil {
			return 0, false, err
		}
		within.to.block = end
	}
	return end, found, nil
}

// resolveAll is resolve that waits for the device and retries when map pages were moved.
func (s *Store) resolveAll(t *Table, view uint32, first uint64, locs []loc, gens []uint32) (err error) {
	for range MaxMoves {
		if _, err = s.resolve(t, view, first, locs, gens, false); !errors.Is(err, errMoved) {
			break
		}
	}
	return err
}
