package block

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// Holdings says which views of a table keep how much of its stored data. Each version of a
// block is shown by consecutive generations, and possibly by the head. So the caller can compute
// what any removal would free: the parts whose generations are all removed.
type Holdings struct {
	Moments []Generation // the oldest first
	Parts   []Holding
}

// Generation is a past state of a table that something keeps.
type Generation struct {
	Tags    []scstore.Tag // its marks
	Clones  int           // tables that are based on it
	Readers int           // open views
}

// Holding is the stored data that exactly Moments[From:To] show, and the head if Head is set.
type Holding struct {
	From, To int
	Head     bool
	Bytes    int64
}

// Holdings counts the table's stored data by the views that show it. Holes, remote blocks and
// the blocks of its base do not count. It reads the table's part of the map, and no data.
//
// Errors: ErrCorrupt if the map is unreadable, ctx's.
func (t *Table) Holdings(ctx context.Context) (Holdings, error) {
	s := t.store
	s.mapMu.RLock()
	pins, generations := t.generations()
	keeps := tableKeep{exists: true, dead: t.dead, pins: pins}
	s.mapMu.RUnlock()
	keep, bytes := &retention{table: func(uint32) tableKeep { return keeps }}, map[Holding]int64{}
	for rest := blocksOf(t.no, 0, maxBlock); !rest.empty(); {
		w, n := t.walker(), 0
		err := w.visit(rest, func(versions []entry) bool {
			countHoldings(bytes, keep.keep(versions), pins)
			n++
			return n%entriesPerPage != 0 || ctx.Err() == nil
		})
		if errors.Is(err, errMoved) { // go on with the new layout
			err = nil
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return Holdings{}, fmt.Errorf("count the data of volume %s: %w", t.id, err)
		}
		rest.from = w.reached
	}
	h := Holdings{Moments: generations}
	for part, n := range bytes {
		part.Bytes = n
		h.Parts = append(h.Parts, part)
	}
	return h, nil
}

// walker returns a walker over the runs and the table's part of the memtables, as they are now.
func (t *Table) walker() *mapWalker {
	s := t.store
	s.mapMu.Lock()
	defer s.mapMu.Unlock()
	above := s.mem.copyOf(t.no).sourcesOf(t.no)
	if s.frozen != nil {
		above = append(above, s.frozen.sourcesOf(t.no)...)
	}
	return s.newMapWalker(s.layout, above...)
}

// countHoldings adds the retained versions of one interval, newest first, to bytes.
func countHoldings(bytes map[Holding]int64, versions []entry, pins []uint32) {
	to := len(pins)
	for i, e := range versions {
		from, _ := slices.BinarySearch(pins, e.gen)
		if e.loc.stored() {
			bytes[Holding{From: from, To: to, Head: i == 0}] += int64(e.count) * scstore.BlockSize
		}
		to = from
	}
}

// generations returns the pinned generations, ascending, and what keeps each.
func (t *Table) generations() ([]uint32, []Generation) {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	gens := make([]uint32, 0, len(t.pins))
	for gen := range t.pins {
		gens = append(gens, gen)
	}
	slices.Sort(gens)
	generations := make([]Generation, len(gens))
	for _, m := range t.sortedMarks() {
		i, _ := slices.BinarySearch(gens, m.gen)
		generations[i].Tags = append(generations[i].Tags, m.tag)
	}
	for i, gen := range gens {
		generations[i].Clones = t.clones[gen]
		generations[i].Readers = t.pins[gen] - t.clones[gen] - len(generations[i].Tags)
	}
	return gens, generations
}

// Clones returns the number of tables that are based on this one.
func (t *Table) Clones() int {
	t.store.mapMu.RLock()
	defer t.store.mapMu.RUnlock()
	return t.based
}

// ClonesAt returns the number of tables that are based on a mark.
func (t *Table) ClonesAt(at scstore.Tag) int {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	if gen, marked := t.marks[at]; marked {
		return t.clones[gen]
	}
	return 0
}

// Moment is the name that Generation has in releases up to 0.5.
//
// Deprecated: Use Generation.
type Moment = Generation
