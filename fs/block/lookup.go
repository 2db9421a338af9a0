package block

// A lookup is what a view and the head of a table show for up to resolveBlocks blocks. Fill and
// Flattening use one to append a record only where nothing has been written meanwhile.
//
// A lookup may read from the disk, so it is made without the log's lock. Every later change is in the
// memtable of that time, and the caller checks that memtable under the lock. If a checkpoint has
// replaced it, the caller looks again. Checkpoints that follow each other closely could win this race
// any number of times, so a repeated lookup is confirmed under the lock instead, where no checkpoint
// can begin.
type lookup struct {
	table       *Table
	view        uint32
	first       uint64
	count       int
	shown, head *scratch

	// mem and dead are the memtable and the table's dead generations from before the blocks were resolved.
	mem  *memtable
	dead genRanges
	// attempts counts how often these blocks were resolved.
	attempts int
}

// newLookup returns a lookup in the view. The caller must release it.
func newLookup(t *Table, view uint32) *lookup {
	return &lookup{table: t, view: view, shown: scratches.Get().(*scratch), head: scratches.Get().(*scratch)}
}

func (l *lookup) release() {
	scratches.Put(l.shown)
	scratches.Put(l.head)
}

// selectBlocks sets the blocks that resolve looks up.
func (l *lookup) selectBlocks(first uint64, count int) {
	l.first, l.count, l.attempts = first, count, 0
}

// resolve looks the selected blocks up, in the view and at the head.
func (l *lookup) resolve() error {
	t, s := l.table, l.table.store
	l.attempts++
	s.mapMu.RLock()
	l.mem, l.dead = s.mem, t.dead
	s.mapMu.RUnlock()
	if err := s.resolveAll(t, l.view, l.first, l.shown.locs[:l.count], l.shown.gens[:l.count]); err != nil {
		return err
	}
	return s.resolveAll(t, headGen, l.first, l.head.locs[:l.count], l.head.gens[:l.count])
}

// coveredByMemtable reports whether every change to the blocks of r since the lookup is in the present
// memtable. The caller holds logMu, and not mapMu.
func (l *lookup) coveredByMemtable(r *record) (bool, error) {
	if l.table.store.mem == l.mem {
		return true, nil
	}
	if l.attempts == 1 { // guests do not wait for a lookup unless the race was lost before
		return false, nil
	}
	now := newLookup(l.table, l.view)
	defer now.release()
	now.selectBlocks(r.first, int(r.count))
	if err := now.resolve(); err != nil {
		return false, err
	}
	offset := int(r.first - l.first)
	for i := range now.count {
		if !sameState(now.shown, i, l.shown, offset+i) || !sameState(now.head, i, l.head, offset+i) {
			return false, nil
		}
	}
	return true, nil
}

// sameState reports whether block i of a and block j of b are both unknown, both present, or both remote
// in one generation. Where a present block is stored does not matter, since the cleaner changes that.
func sameState(a *scratch, i int, b *scratch, j int) bool {
	x, y := a.locs[i], b.locs[j]
	if x.isRemote() || y.isRemote() {
		return x.isRemote() && y.isRemote() && a.gens[i] == b.gens[j]
	}
	return (x == 0) == (y == 0)
}
