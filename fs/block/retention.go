package block

import "slices"

// tableKeep has what decides which versions of a table's blocks are still needed.
type tableKeep struct {
	exists bool      // it was not deleted
	based  bool      // it has a base, which a hole hides
	pins   []uint32  // pinned generations, ascending
	dead   genRanges // dropped by rollbacks
}

// retention decides which versions of a block are still needed: which ones a merge keeps, the
// cleaner copies and a census counts.
type retention struct {
	table func(no uint32) tableKeep
	// bottom: no older run has these addresses.
	bottom bool
	// dropHoles is for a bottom merge, if no newer run has flagged entries. The hole that hides
	// one from later pins has to stay as long as it does.
	dropHoles bool

	last     tableKeep // of the table lastNo
	lastNo   uint32
	haveLast bool
}

// keep reduces versions (all of one interval, as merger returns them) in place to those
// that the head or a pin still shows. In a table with dead generations, the head may show a
// version again that was flagged as kept for pins. There the newest version that is not
// dead stays, and loses the flag in a bottom merge.
func (k *retention) keep(versions []entry) []entry {
	const none = uint64(1) << 33
	if no := versions[0].table; !k.haveLast || no != k.lastNo {
		k.last, k.lastNo, k.haveLast = k.table(no), no, true
	}
	st := &k.last
	out := versions[:0]
	newer := none // the generation that overwrote the current version
	for _, e := range versions {
		switch {
		case !st.exists, uint64(e.gen) == newer, st.dead.has(e.gen):
			continue
		case newer == none && len(st.dead) > 0:
			if k.bottom {
				e.loc &^= locKept
			}
			out = append(out, e)
		case newer == none && !e.loc.isKept(), pinned(st.pins, e.gen, newer):
			out = append(out, e)
		}
		newer = uint64(e.gen)
	}
	// Without a base, a hole as the oldest version is redundant, unless an older generation
	// is pinned: Changed must report data that was written under that pin and zeroed since.
	if n := len(out); k.dropHoles && !st.based && n > 0 && out[n-1].loc.isHole() && !heldBefore(st.pins, out[n-1].gen) {
		out = out[:n-1]
	}
	return out
}

// heldBefore reports whether a generation before gen is pinned.
func heldBefore(pins []uint32, gen uint32) bool { return len(pins) > 0 && pins[0] < gen }

// pinned reports whether a pin shows a version written in generation gen and
// overwritten in generation newer.
func pinned(pins []uint32, gen uint32, newer uint64) bool {
	i, _ := slices.BinarySearch(pins, gen)
	return i < len(pins) && uint64(pins[i]) < newer
}

// keeps returns what the table needs now. mapMu is held.
func (t *Table) keeps() tableKeep {
	return tableKeep{exists: true, based: t.base != 0, pins: t.pinned(), dead: t.dead}
}

// retained returns what each table needed at the capture, which step K2 made durable. The
// current state would be wrong: after a crash, a mark that was removed since may exist again,
// and a rollback may be undone. Pins that were made since show nothing of the runs that the
// captured head or a captured pin does not show.
func (s *Store) retained() func(uint32) tableKeep {
	c := s.capture
	return func(no uint32) tableKeep {
		i, ok := slices.BinarySearchFunc(c.tables, no, func(t rootTable, no uint32) int { return int(int64(t.no) - int64(no)) })
		if !ok {
			return tableKeep{}
		}
		t := &c.tables[i]
		return tableKeep{exists: true, based: t.base != 0, pins: t.pins, dead: t.dead}
	}
}
