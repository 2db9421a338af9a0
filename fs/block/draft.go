package block

import (
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// mergeCredit is how many entries a checkpoint may merge for each new one. It is above what an
// entry costs in all its merges, so the merges keep up, and no checkpoint does them all.
const mergeCredit = 10

// draft is the map of a checkpoint while it is written: step K3. Nothing of it is visible or
// durable until the root is. Store.ckptMu is held.
type draft struct {
	store  *Store
	layout *layout
	fresh  uint64 // entries that the checkpoint adds
	merged uint64 // entries that its merges have read
	inputs []*run // of its merges, including runs that it has made itself

	sweep   sweep
	swept   map[uint32]genRanges // by table: dead generations of which no trace is left
	emptied []*segment           // to which the layout refers no more
	vacated map[uint64]uint64    // by segment: slots whose blocks were copied elsewhere
}

func (s *Store) newDraft() *draft {
	s.mapLog.taken, s.cold.taken = nil, nil
	return &draft{store: s, layout: s.layout} // the layout changes only under ckptMu
}

// draftWith writes the map with the chores of a checkpoint. If merges make it fail, it tries
// again without those that can wait.
func (s *Store) draftWith(todo chores) (*draft, error) {
	d, err := s.tryDraft(todo)
	if (errors.Is(err, scstore.ErrNoSpace) || errors.Is(err, scstore.ErrCorrupt)) && d.merged > 0 && !todo.quick {
		todo.quick = true
		return s.tryDraft(todo)
	}
	return d, err
}

func (s *Store) tryDraft(todo chores) (*draft, error) {
	d := s.newDraft()
	err := d.saveChanges(true)
	if err == nil && todo.move != nil {
		err = todo.move.run(d)
	}
	if err == nil {
		err = d.compact()
	}
	if err == nil && todo.sweep != nil {
		err = d.advance(*todo.sweep)
	}
	if err == nil && !todo.quick {
		if err = d.mergeDue(); err == nil {
			err = d.compact()
		}
	}
	return d, d.finish(err)
}

// bareDraft writes only the changes. For that it may use the space that is kept free on the
// file system. Errors: ErrNoSpace, with a hint.
func (s *Store) bareDraft() (*draft, error) {
	for {
		d := s.newDraft()
		err := d.finish(d.saveChanges(false))
		if !errors.Is(err, scstore.ErrNoSpace) {
			return d, err
		}
		if !s.pool.borrow() {
			return nil, s.pool.lack(err, s.segmentsFor(s.changePages()+s.rootPages(s.layout))+reserveDiscards)
		}
	}
}

// finish checks that the root will fit. After an error it frees the segments of the draft, or
// a failure on a full disk would leave less space for the next attempt.
func (d *draft) finish(err error) error {
	s := d.store
	if err == nil && !s.mapHasRoom(s.rootPages(d.layout)) {
		err = fmt.Errorf("no room for the root: %w", scstore.ErrNoSpace)
	}
	if err == nil {
		return nil
	}
	taken := append(s.mapLog.abandon(), s.cold.abandon()...)
	s.mapMu.Lock()
	for _, g := range taken {
		delete(s.segments, g.id)
	}
	s.mapMu.Unlock()
	s.pool.give(taken)
	return err
}

// saveChanges writes the frozen memtable as a run. If merging is allowed, a small map is merged
// with it at once.
func (d *draft) saveChanges(merging bool) error {
	s, runs := d.store, d.layout.runs()
	if d.fresh = uint64(s.frozen.runs()); d.fresh == 0 {
		return nil
	}
	n := 0
	switch {
	case !merging || slices.ContainsFunc(runs, func(r *run) bool { return r.unreadable.Load() }):
	case s.opts.pick != nil:
		n = s.opts.pick(len(runs))
	case s.planner.small(d.layout, d.fresh):
		n = len(runs)
	}
	whole := merging && n == len(runs)
	if !whole {
		n = min(n, len(d.layout.wide))
	}
	d.inputs = append(d.inputs, runs[:n]...)
	cursors := s.frozen.sources()
	m := newMerger(append(cursors, s.runCursors(runs[:n])...))
	keep := &retention{table: s.retained(), bottom: whole, dropHoles: whole}
	if !whole {
		made, err := s.writeRuns(m, allAddresses, keep, unlimitedEntries)
		d.layout = d.layout.withWide(n, made)
		return err
	}
	made, err := s.writeRuns(m, allAddresses, keep, s.planner.runEntries)
	d.layout = arrange(nil).withBases(0, 1, made)
	d.swept = s.capture.deadWithin(allAddresses)
	return err
}

// mergeDue does merges that are due and have room, as long as the new entries pay for them.
func (d *draft) mergeDue() error {
	for d.merged <= mergeCredit*d.fresh+d.store.planner.runEntries {
		step, ok := d.nextStep()
		if !ok {
			break
		}
		if err := d.merge(step); err != nil {
			return err
		}
	}
	return nil
}

func (d *draft) nextStep() (mergeStep, bool) {
	room := d.mergeRoom()
	for step := range d.store.planner.steps(d.layout) {
		if d.pagesFor(step) <= room && !slices.ContainsFunc(step.inputs, func(r *run) bool { return r.unreadable.Load() }) {
			return step, true
		}
	}
	return mergeStep{}, false
}

// pagesFor estimates what a merge writes.
func (d *draft) pagesFor(step mergeStep) int {
	if step.kind == mergeSpread {
		return withMargin(pagesOf(step.inputs) + len(d.layout.parts))
	}
	return withMargin(pagesOf(step.inputs))
}

// merge does one merge.
func (d *draft) merge(step mergeStep) error {
	s, l := d.store, d.layout
	entries := entriesOf(step.inputs)
	d.merged += entries + 1
	d.inputs = append(d.inputs, step.inputs...)
	m, keep := newMerger(s.runCursors(step.inputs)), &retention{table: s.retained()}
	switch step.kind {
	case mergeWide:
		made, err := s.writeRuns(m, allAddresses, keep, unlimitedEntries)
		d.layout = l.withWide(len(step.inputs), made)
		return err
	case mergeUpper:
		p := l.parts[step.first]
		made, err := s.writeRuns(m, allAddresses, keep, unlimitedEntries)
		d.layout = l.withParts(step.first, step.end, []partition{{p.from, slices.Concat(made, p.runs[len(step.inputs):])}})
		return err
	case mergeBase:
		keep.bottom, keep.dropHoles = true, !slices.ContainsFunc(l.wide, func(r *run) bool { return r.flagged })
		made, err := s.writeRuns(m, allAddresses, keep, s.planner.baseEntries(step))
		d.layout = l.withBases(step.first, step.end, made)
		return err
	case mergeSpread:
	}
	parts := make([]partition, len(l.parts))
	for i, p := range l.parts {
		made, err := s.writeRuns(m, l.addresses(i, i+1), keep, unlimitedEntries)
		if err != nil {
			return err
		}
		parts[i] = partition{p.from, slices.Concat(made, p.runs)}
	}
	d.layout = &layout{parts: parts}
	return nil
}
