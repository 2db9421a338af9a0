package block

import (
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// Evict is the inverse of Fill: it makes the stored blocks that a mark shows within an extent remote
// again, and returns their number. Each entry is replaced in its own generation. So every view that shows
// it now reports the block as remote, no other view changes, and no block counts as changed between two
// marks. Holes stay holes. The caller must know that another host has the content.
//
// Blocks that the head does not show are evicted only with hidden, because release 0.3 cannot read their record.
//
// The space is free after the next census, like that of overwritten blocks.
//
// Durability: as for WriteBlocks. A crash may leave any of the blocks stored.
// Errors: ErrNotFound if there is no such mark, ErrBusy (retry), and as for WriteBlocks.
func (t *Table) Evict(at scstore.Tag, e scstore.Extent, hidden bool) (evicted uint64, err error) {
	if err := t.check(e.First, e.Count); err != nil {
		return 0, fmt.Errorf("evict: %w", err)
	}
	pin, err := t.At(at)
	if err != nil {
		return 0, fmt.Errorf("evict: %w", err)
	}
	defer pin.Release()
	l := newLookup(t, pin.gen)
	defer l.release()
	for done := uint64(0); done < e.Count; done += resolveBlocks {
		l.selectBlocks(uint64(e.First)+done, int(min(e.Count-done, resolveBlocks)))
		n, err := t.evictPart(l, hidden)
		if evicted += n; err != nil {
			return evicted, fmt.Errorf("evict blocks of volume %s: %w", t.id, err)
		}
	}
	return evicted, nil
}

// evictPart evicts the blocks that l has selected. It looks them up again whenever one has changed
// between the lookup and the append.
func (t *Table) evictPart(l *lookup, hidden bool) (evicted uint64, err error) {
	first, n, shown, head := l.first, l.count, l.shown, l.head
	for range MaxMoves {
		err = l.resolve()
		for i := 0; i < n && err == nil; {
			run, kept := matchingRun(shown, head, i, n, loc.stored)
			if shown.locs[i].stored() && (hidden || !kept) {
				r := record{kind: flattenKind(false, kept), gen: shown.gens[i], table: t.no, first: first + uint64(i), count: uint64(run)}
				var got uint64
				got, err = t.replaceEntries(r, nil, l, loc.stored)
				evicted += got
			}
			i += run
		}
		if !errors.Is(err, errSuperseded) {
			return evicted, err
		}
	}
	return evicted, fmt.Errorf("blocks %d+%d change too fast: %w", first, n, scstore.ErrBusy)
}

// EvictExclusive is Evict for those blocks of a mark that no other view of the table shows, and neither does its head.
// It ignores clones and readers of the mark itself. Release 0.3 cannot read its records.
func (t *Table) EvictExclusive(at scstore.Tag, e scstore.Extent) (evicted uint64, err error) {
	list, err := t.exclusive(at, e)
	for i := 0; i < len(list) && err == nil; i++ {
		var n uint64
		n, err = t.Evict(at, list[i], true)
		evicted += n
	}
	return evicted, err
}

// exclusive lists the stored blocks of a mark that were written after the view before it, and that the view after it has
// replaced. That stays so, because a new view is one of a mark or of the head.
func (t *Table) exclusive(at scstore.Tag, e scstore.Extent) (list []scstore.Extent, err error) {
	if err := t.check(e.First, e.Count); err != nil {
		return nil, fmt.Errorf("evict: %w", err)
	}
	pin, err := t.At(at)
	if err != nil {
		return nil, fmt.Errorf("evict: %w", err)
	}
	defer pin.Release()
	gens, generations := t.generations()
	i, _ := slices.BinarySearch(gens, pin.gen)
	if len(generations[i].Tags) > 1 || i == len(gens)-1 { // the newest mark identifies the content of the head
		return nil, nil
	}
	own, next := newLookup(t, pin.gen), newLookup(t, gens[i+1])
	defer own.release()
	defer next.release()
	for done := uint64(0); done < e.Count; done += resolveBlocks {
		own.selectBlocks(uint64(e.First)+done, int(min(e.Count-done, resolveBlocks)))
		next.selectBlocks(own.first, own.count)
		if err := errors.Join(own.resolve(), next.resolve()); err != nil {
			return nil, err
		}
		for b := range own.count {
			added := own.shown.locs[b].stored() && (i == 0 || own.shown.gens[b] > gens[i-1])
			if added && next.shown.locs[b] != 0 && next.shown.gens[b] > pin.gen {
				list = appendBlock(list, scstore.BlockIndex(own.first+uint64(b)))
			}
		}
	}
	return list, nil
}

func appendBlock(list []scstore.Extent, b scstore.BlockIndex) []scstore.Extent {
	if n := len(list); n > 0 && list[n-1].End() == b {
		list[n-1].Count++
		return list
	}
	return append(list, scstore.Extent{First: b, Count: 1})
}
