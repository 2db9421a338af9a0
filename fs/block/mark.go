package block

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// Marks are pins that survive a restart: a tag names a generation of a table, and the
// content that this generation shows is kept until the tag is removed. Marks are part of
// the log's order: a crash leaves those of the surviving prefix.
//
// Replicas depend on two operations. A replica serves the view of one mark while the data
// of the next position arrive above it, in a later generation, as ordinary writes. Advance
// then moves the mark over that data in one record. Rollback drops everything above a mark,
// also in one record: it declares the generations in between dead, and no view shows them
// from then on. Merges leave out dead entries; after a sweep of the table, no trace
// of the dead generations is left.

const (
	// MaxMarks bounds the marks of one store, because every checkpoint contains them.
	MaxMarks = 1 << 20
	// MaxRollbacks bounds the ranges of dead generations of one table. At the limit, a
	// rollback first has the table's part of the map merged.
	MaxRollbacks = 32
)

// errManyRollbacks requests a sweep of the table.
var errManyRollbacks = errors.New("too many rollbacks since the map was merged")

// Mark ends the current generation and keeps it under tag: until Unmark, At returns the
// content that the table had at this point of its write order. Cost: one record.
//
// Durability: like a write made at this point. After Sync the mark and the content that it
// shows are durable.
// Errors: ErrExists if the tag is in use, ErrBusy if MaxPins generations are pinned,
// ErrNoSpace (also at MaxMarks), ErrInvalid for the zero tag, ErrPoisoned.
func (t *Table) Mark(tag scstore.Tag) error {
	return t.appendMarks("mark", recordMark, tag, marking{mark: mark{tag: tag}})
}

// Alias gives the generation of the mark of a second tag. Durability and errors are as for
// Mark; ErrNotFound if there is no such mark.
func (t *Table) Alias(of, tag scstore.Tag) error {
	if of.IsZero() {
		return fmt.Errorf("mark volume %s: %w", t.id, scstore.ErrInvalid)
	}
	return t.appendMarks("mark", recordMark, tag, marking{mark: mark{tag: tag}, from: mark{tag: of}})
}

// Unmark removes a tag. Merges and the cleaner reclaim the blocks that only this tag kept.
// Durability is as for Mark. Errors: ErrNotFound, ErrBusy while a clone is based on the
// mark, ErrPoisoned.
func (t *Table) Unmark(tag scstore.Tag) error {
	return t.appendMarks("unmark", recordUnmark, tag, marking{mark: mark{tag: tag}})
}

// Advance ends the current generation, marks it with to and removes from, in one record. A
// replica moves from one position to the next with it. from and to may be equal.
//
// Durability: durable when it returns, with the content that to shows. A crash before that
// leaves from or to, never both or neither.
// Errors: ErrNotFound for from, otherwise as for Mark and Unmark.
func (t *Table) Advance(from, to scstore.Tag) error {
	err := t.appendMarks("advance", recordAdvance, to, marking{mark: mark{tag: to}, from: mark{tag: from}})
	if err != nil || t.store.planted(plantAdvanceUnsynced) {
		return err
	}
	return t.store.Sync()
}

// Rollback drops everything that was written after the mark to, and all marks made after
// it: the head again shows what the mark shows. The size does not change.
//
// Durability: durable when it returns; a crash before that leaves all of it or nothing.
// Errors: ErrNotFound, ErrBusy while a view or a clone of the dropped content is in use,
// ErrReadOnly for a frozen table, ErrNoSpace, ErrPoisoned.
func (t *Table) Rollback(to scstore.Tag) error {
	for range 3 { // a checkpoint that failed earlier comes first and may not merge all
		err := t.appendMarks("roll back", recordRollback, to, marking{from: mark{tag: to}})
		if err == nil {
			return t.store.Sync()
		}
		if !errors.Is(err, errManyRollbacks) {
			return err
		}
		if err := t.store.mergeAll(context.Background(), blocksOf(t.no, 0, maxBlock)); err != nil {
			return err
		}
	}
	return fmt.Errorf("roll back volume %s to %s: %w", t.id, to, scstore.ErrBusy)
}

func (t *Table) appendMarks(verb string, kind recordKind, tag scstore.Tag, m marking) error {
	if m.mark.tag.Kind == 0 && kind != recordRollback {
		return fmt.Errorf("%s volume %s: no tag: %w", verb, t.id, scstore.ErrInvalid)
	}
	if err := t.store.appendLog(t, record{kind: kind, table: t.no, marks: &m}, reserveCleaner); err != nil {
		return fmt.Errorf("%s volume %s, %s: %w", verb, t.id, tag, err)
	}
	return nil
}

// Marks returns the table's tags, the oldest generation first.
func (t *Table) Marks() []scstore.Tag {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	var tags []scstore.Tag
	for _, m := range t.sortedMarks() {
		tags = append(tags, m.tag)
	}
	return tags
}

// Marked reports whether the tag marks a generation.
func (t *Table) Marked(tag scstore.Tag) bool {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	_, ok := t.marks[tag]
	return ok
}

// At returns a view of the content that the table had when it was marked with tag. The view
// does not change until Release, even if the tag is removed. Errors: ErrNotFound.
func (t *Table) At(tag scstore.Tag) (*Pin, error) {
	// logMu orders this against rollbacks: one of the two sees the other.
	t.store.logMu.Lock()
	defer t.store.logMu.Unlock()
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	gen, ok := t.marks[tag]
	if !ok {
		return nil, fmt.Errorf("view of volume %s at %s: %w", t.id, tag, scstore.ErrNotFound)
	}
	t.pins[gen]++
	return &Pin{table: t, gen: gen}, nil
}

// sortedMarks returns the marks by generation and tag, in a slice that is never changed.
// pinMu is held.
func (t *Table) sortedMarks() []mark {
	if t.sorted != nil {
		return t.sorted
	}
	out := make([]mark, 0, len(t.marks))
	for tag, gen := range t.marks {
		out = append(out, mark{tag, gen})
	}
	slices.SortFunc(out, func(a, b mark) int {
		return cmp.Or(cmp.Compare(a.gen, b.gen), cmp.Compare(a.tag.Kind, b.tag.Kind), slices.Compare(a.tag.ID[:], b.tag.ID[:]))
	})
	t.sorted = out
	return out
}

// admitMarks checks that a record may change the table's marks, and completes the record.
// logMu is held until the record is applied.
func (t *Table) admitMarks(r *record) error {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	m := r.marks
	switch r.kind {
	case recordMark:
		m.mark.gen = r.gen
		if !m.from.tag.IsZero() {
			gen, ok := t.marks[m.from.tag]
			if !ok {
				return fmt.Errorf("mark %s: %w", m.from.tag, scstore.ErrNotFound)
			}
			m.mark.gen = gen
		}
		return t.mayMark(m.mark, scstore.Tag{}, MaxPins)
	case recordUnmark:
		m.mark.gen = 0
		return t.mayUnmark(m.mark.tag)
	case recordAdvance:
		if err := t.mayUnmark(m.from.tag); err != nil {
			return err
		}
		m.mark.gen = r.gen
		room := MaxPins
		if t.pins[t.marks[m.from.tag]] == 1 {
			room++ // its generation is released
		}
		return t.mayMark(m.mark, m.from.tag, room)
	default: // recordRollback
		gen, ok := t.marks[m.from.tag]
		if !ok {
			return scstore.ErrNotFound
		}
		m.keep = gen
		return t.mayRollback(gen)
	}
}

// mayMark checks that m may be made and replace the mark from, while at most room
// generations are pinned.
func (t *Table) mayMark(m mark, from scstore.Tag, room int) error {
	_, taken := t.marks[m.tag]
	switch {
	case taken && m.tag != from:
		return scstore.ErrExists
	case t.pins[m.gen] == 0 && len(t.pins) >= room:
		return fmt.Errorf("%d generations are pinned: %w", len(t.pins), scstore.ErrBusy)
	case t.store.marks >= MaxMarks:
		return fmt.Errorf("%d marks: %w", t.store.marks, scstore.ErrNoSpace)
	}
	return nil
}

// mayUnmark checks that the mark exists, and that no clone needs it.
func (t *Table) mayUnmark(tag scstore.Tag) error {
	gen, ok := t.marks[tag]
	if !ok {
		return fmt.Errorf("mark %s: %w", tag, scstore.ErrNotFound)
	}
	if t.clones[gen] > 0 && t.marksAt(gen) == 1 {
		return fmt.Errorf("%d volumes are based on it: %w", t.clones[gen], scstore.ErrBusy)
	}
	return nil
}

// mayRollback checks that only marks pin generations after keep.
func (t *Table) mayRollback(keep uint32) error {
	for gen, holders := range t.pins {
		if gen > keep && holders != t.marksAt(gen) {
			return fmt.Errorf("what was written after it is in use: %w", scstore.ErrBusy)
		}
	}
	if len(t.dead.kill(keep, lastGen)) > MaxRollbacks {
		return errManyRollbacks
	}
	return nil
}

// marksAt counts the marks of a generation.
func (t *Table) marksAt(gen uint32) int {
	n := 0
	for _, g := range t.marks {
		if g == gen {
			n++
		}
	}
	return n
}

// applyMarks changes the table's marks, generation and dead generations as the
// record says. logMu and mapMu are held.
func (t *Table) applyMarks(r *record) {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	ends := true
	switch r.kind {
	case recordMark:
		t.setMark(r.marks.mark)
		ends = r.marks.mark.gen == r.gen
	case recordUnmark:
		t.dropMark(r.marks.mark.tag)
		ends = false
	case recordAdvance:
		t.dropMark(r.marks.from.tag)
		t.setMark(r.marks.mark)
	default: // recordRollback
		for tag, gen := range t.marks {
			if gen > r.marks.keep {
				t.dropMark(tag)
			}
		}
		t.dead = t.dead.kill(r.marks.keep, r.gen)
	}
	if ends {
		t.gen.Store(r.gen + 1)
	}
}

func (t *Table) setMark(m mark) {
	t.marks[m.tag], t.sorted = m.gen, nil
	t.pins[m.gen]++
	t.store.marks++
}

func (t *Table) dropMark(tag scstore.Tag) {
	if gen, ok := t.marks[tag]; ok {
		delete(t.marks, tag)
		t.sorted = nil
		t.unpin(gen)
		t.store.marks--
	}
}

// unpin releases one holder's pin of a generation. pinMu is held.
func (t *Table) unpin(gen uint32) {
	if t.pins[gen]--; t.pins[gen] == 0 {
		delete(t.pins, gen)
		t.store.census.note(0)
	}
}

// noteClone adds n, 1 or -1, to the number of tables that are based on a generation of this
// one.
func (t *Table) noteClone(gen uint32, n int) {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	if t.clones[gen] += n; t.clones[gen] == 0 {
		delete(t.clones, gen)
	}
	if n > 0 {
		t.pins[gen]++
	} else {
		t.unpin(gen)
	}
}
