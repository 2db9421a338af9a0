package block

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// Holdings says which views of a table keep how much of its stored data. Each version of a
// block is shown by consecutive moments, and possibly by the head. So the caller can compute
// what any removal would free: the parts whose moments are all removed.
type Holdings struct {
	Moments []Moment // the oldest first
	Parts   []Holding
}

// Moment is a generation of a table that something keeps.
type Moment struct {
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
// Errors: ErrCorrupt if the map is unreadable, ErrBusy (retry), ctx's.
func (t *Table) Holdings(ctx context.Context) (h Holdings, err error) {
	for range MaxMoves {
		if h, err = t.holdings(ctx); !errors.Is(err, errMoved) {
			return h, err
		}
	}
	return h, fmt.Errorf("count the data of volume %s: the map changes too fast: %w", t.id, scstore.ErrBusy)
}

func (t *Table) holdings(ctx context.Context) (Holdings, error) {
	s := t.store
	s.ckptMu.Lock()
	defer s.ckptMu.Unlock()
	var h Holdings
	m := &merger{}
	s.mapMu.Lock()
	for _, mem := range [2]*memtable{s.mem, s.frozen} {
		if mem != nil {
			m.cursors = append(m.cursors, mem.copyOf(t.no).sources()...)
		}
	}
	pins, moments := t.moments()
	keep := tableKeep{exists: true, based: true, dead: t.dead, pins: pins}
	runs := s.runs
	s.mapMu.Unlock()
	for _, r := range runs {
		c, err := s.newRunCursor(r)
		if err != nil {
			return h, err
		}
		m.cursors = append(m.cursors, c)
	}
	k := &retention{table: func(uint32) tableKeep { return keep }, dead: func(loc, uint64) {}}
	bytes := map[Holding]int64{}
	for ctx.Err() == nil {
		versions, err := m.next()
		if err != nil {
			return h, err
		}
		if len(versions) == 0 || versions[0].table > t.no {
			break
		}
		if versions[0].table == t.no {
			countHoldings(bytes, k.keep(versions), pins)
		}
	}
	h.Moments = moments
	for part, n := range bytes {
		part.Bytes = n
		h.Parts = append(h.Parts, part)
	}
	return h, ctx.Err()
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

// moments returns the pinned generations, ascending, and what keeps each.
func (t *Table) moments() ([]uint32, []Moment) {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	gens := make([]uint32, 0, len(t.pins))
	for gen := range t.pins {
		gens = append(gens, gen)
	}
	slices.Sort(gens)
	moments := make([]Moment, len(gens))
	for _, m := range t.sortedMarks() {
		i, _ := slices.BinarySearch(gens, m.gen)
		moments[i].Tags = append(moments[i].Tags, m.tag)
	}
	for i, gen := range gens {
		moments[i].Clones = t.clones[gen]
		moments[i].Readers = t.pins[gen] - t.clones[gen] - len(moments[i].Tags)
	}
	return gens, moments
}
