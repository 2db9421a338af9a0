package block

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"scstore"
)

// writtenTables has the tables with data that TakeWritten has not returned yet. With it a reader follows all
// writes of a host without looking at idle tables, and without a mark, which would keep overwritten blocks.
// It is in memory only. A table enters it once between two takes, so the other writes only load a flag.
type writtenTables struct {
	mu    sync.Mutex        // a leaf
	since map[*Table]uint32 // the oldest generation with such data
}

// note records that a table has new data in a generation, or in later ones.
func (w *writtenTables) note(t *Table, gen uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if t.deleted.Load() || t.id == notesID {
		return
	}
	if w.since == nil {
		w.since = map[*Table]uint32{}
	}
	if old, ok := w.since[t]; !ok || gen < old {
		w.since[t] = gen
	}
	t.noted.Store(true)
}

// take removes a table, and returns its generation.
func (w *writtenTables) take(t *Table) (since uint32, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	since, ok = w.since[t]
	delete(w.since, t)
	t.noted.Store(false)
	return since, ok
}

// noteWrite is called before data are appended in a generation. logMu is held.
func (t *Table) noteWrite(gen uint32) {
	if !t.noted.Load() && t.unnoted.Load() == 0 {
		t.store.written.note(t, gen)
	}
}

// AnyWritten reports whether WrittenTables would return any.
func (s *Store) AnyWritten() bool {
	s.written.mu.Lock()
	defer s.written.mu.Unlock()
	return len(s.written.since) > 0
}

// WrittenTables returns the tables that got data by WriteBlocks or by flattening since their last TakeWritten, or
// since the store was opened. The list has no order, and its cost does not depend on the other tables.
func (s *Store) WrittenTables() []*Table {
	s.written.mu.Lock()
	defer s.written.mu.Unlock()
	return slices.Collect(maps.Keys(s.written.since))
}

// NoteAll makes all data of the table count as written.
func (t *Table) NoteAll() { t.store.written.note(t, 0) }

// Unnoted makes writes not count as written until end is called, once. It is for a writer that tells the
// reader of WrittenTables about its blocks itself.
func (t *Table) Unnoted() (end func()) {
	t.unnoted.Add(1)
	return func() { t.unnoted.Add(-1) }
}

// DropWritten removes the table from WrittenTables. Unlike TakeWritten it writes nothing, so the next take
// may include earlier data.
func (t *Table) DropWritten() { t.store.written.take(t) }

// Written is the data of a table from one of its generations on. It keeps no block from being freed.
type Written struct {
	table *Table
	after int64
}

// TakeWritten removes the table from WrittenTables, and returns what was written. It ends the current
// generation, so that the next take leaves these blocks out. Cost: one record.
// Errors: ErrNotFound if nothing was written; those of WriteBlocks, after which the table is still listed.
func (t *Table) TakeWritten() (Written, error) {
	// The generation ends first. Otherwise a write in between would list all of it a second time.
	if !t.Frozen() {
		if err := t.store.appendLog(t, record{kind: recordSeal, table: t.no}, reserveDiscards); err != nil {
			return Written{}, fmt.Errorf("take the writes of volume %s: %w", t.id, err)
		}
	}
	// A write that is noted and not yet in the map holds logMu, so none of them is missed.
	t.store.logMu.Lock()
	since, ok := t.store.written.take(t)
	t.store.logMu.Unlock()
	if !ok {
		return Written{}, fmt.Errorf("take the writes of volume %s: %w", t.id, scstore.ErrNotFound)
	}
	return Written{t, int64(since) - 1}, nil
}

// Extents returns those of the blocks whose data the head still shows, and blocks that were written since the
// take. Order, limit and errors are as for Changed.
func (w Written) Extents(ctx context.Context, start scstore.BlockIndex, limit int) ([]scstore.Extent, error) {
	newer := func(gen uint32, at loc) bool { return at.stored() && int64(gen) > w.after }
	sel := selection{table: w.table, view: headGen, after: w.after, want: newer, shown: newer}
	out, err := sel.extents(ctx, start, limit)
	if err != nil {
		return nil, fmt.Errorf("list the writes of volume %s: %w", w.table.id, err)
	}
	return out, nil
}
