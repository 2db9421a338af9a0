package block

import (
	"cmp"
	"slices"
)

// merger merges several cursors, newest source first. It splits their entries where any of
// them begins or ends, and returns all versions of each interval.
type merger struct {
	sources  []source
	rest     addressRange // not yet returned
	versions []entry      // newest generation first; within a generation, newest source first
}

// source is a cursor with a copy of its current interval, which is compared often.
type source struct {
	cursor
	current addressRange // empty at endAddress when the cursor is at its end
}

func (s *source) update() {
	s.current = addressRange{endAddress, endAddress}
	if cur := s.peek(); len(cur) > 0 {
		s.current = cur[0].addresses()
	}
}

// newMerger returns a merger that returns nothing before the first call of enter.
func newMerger(cursors []cursor) *merger {
	m := &merger{sources: make([]source, len(cursors))}
	for i, c := range cursors {
		m.sources[i].cursor = c
	}
	return m
}

// enter makes next return the intervals within a range, cut at its ends. The range begins at or
// after the end of the previous one.
func (m *merger) enter(within addressRange) error {
	m.rest = within
	for i := range m.sources {
		if s := &m.sources[i]; !within.from.before(s.current.to) {
			if err := s.seek(within.from); err != nil {
				return err
			}
			s.update()
		}
	}
	return nil
}

// next returns the versions of the next interval, valid until the next call, or nothing at
// the end of the range.
func (m *merger) next() ([]entry, error) {
	from := endAddress
	for i := range m.sources {
		from = earlier(from, m.sources[i].current.from)
	}
	if from = later(from, m.rest.from); !from.before(m.rest.to) {
		return nil, nil
	}
	to := m.rest.to
	for i := range m.sources {
		if c := &m.sources[i].current; from.before(c.from) {
			to = earlier(to, c.from)
		} else {
			to = earlier(to, c.to)
		}
	}
	m.versions, m.rest.from = m.versions[:0], to
	for i := range m.sources {
		s := &m.sources[i]
		if from.before(s.current.from) {
			continue
		}
		for _, e := range s.peek() {
			m.versions = append(m.versions, e.clip(from.block, to.block))
		}
		if s.current.to == to {
			if err := s.next(); err != nil {
				return nil, err
			}
			s.update()
		}
	}
	if len(m.versions) > 1 {
		slices.SortStableFunc(m.versions, func(a, b entry) int { return cmp.Compare(b.gen, a.gen) })
	}
	return m.versions, nil
}

// mapWalker merges all sources of the map, one partition after the other.
type mapWalker struct {
	store   *Store
	layout  *layout
	above   []cursor // of memtables and wide runs
	part    int
	merger  *merger
	reached address // every interval before it was visited
}

// newMapWalker returns a walker over the runs of a layout, and over newer sources above them.
func (s *Store) newMapWalker(l *layout, above ...cursor) *mapWalker {
	return &mapWalker{store: s, layout: l, above: slices.Concat(above, s.runCursors(l.wide))}
}

// visit calls fn with the versions of each interval within a range, as merger.next returns
// them, until fn returns false. The ranges of consecutive calls ascend and do not overlap.
// Errors: ErrCorrupt; errMoved if a checkpoint has replaced the layout.
func (w *mapWalker) visit(within addressRange, fn func(versions []entry) bool) error {
	for w.reached = within.from; w.reached.before(within.to); {
		if w.merger == nil || !w.reached.before(w.layout.addresses(w.part, w.part+1).to) {
			w.part = w.layout.find(w.reached)
			w.merger = newMerger(slices.Concat(w.above, w.store.runCursors(w.layout.parts[w.part].runs)))
		}
		to := earlier(within.to, w.layout.addresses(w.part, w.part+1).to)
		if err := w.merger.enter(addressRange{w.reached, to}); err != nil {
			return err
		}
		for {
			versions, err := w.merger.next()
			if err != nil {
				return err
			}
			if len(versions) == 0 {
				break
			}
			if w.reached = w.merger.rest.from; !fn(versions) {
				return nil
			}
		}
		w.reached = to
	}
	return nil
}

// writeRuns writes the versions within a range that keep retains, or all if it is nil. It
// joins neighbours that continue each other, and begins another run when one has limit entries.
func (s *Store) writeRuns(m *merger, within addressRange, keep *retention, limit uint64) ([]*run, error) {
	if err := m.enter(within); err != nil {
		return nil, err
	}
	w := runWriter{store: s, limit: limit}
	var held []entry
	for {
		versions, err := m.next()
		if err != nil {
			return nil, err
		}
		if len(versions) == 0 {
			break
		}
		if keep != nil {
			versions = keep.keep(versions)
		}
		if joins(held, versions) {
			for i := range held {
				held[i].count += versions[i].count
			}
			continue
		}
		if err := w.add(held); err != nil {
			return nil, err
		}
		held = append(held[:0], versions...)
	}
	if err := w.add(held); err != nil {
		return nil, err
	}
	if err := w.finish(); err != nil {
		return nil, err
	}
	return w.made, nil
}

// unlimitedEntries is the limit with which writeRuns writes at most one run.
const unlimitedEntries = ^uint64(0)

// runWriter writes ascending intervals to one run after the other.
type runWriter struct {
	store   *Store
	limit   uint64
	builder *runBuilder // nil between two runs
	made    []*run
}

func (w *runWriter) add(versions []entry) error {
	if len(versions) == 0 {
		return nil
	}
	if w.builder == nil {
		w.builder = w.store.newRunBuilder()
	}
	if err := w.builder.add(versions); err != nil || w.builder.run.entries < w.limit {
		return err
	}
	return w.finish()
}

func (w *runWriter) finish() error {
	if w.builder == nil {
		return nil
	}
	r, err := w.builder.finish()
	if err != nil {
		return err
	}
	w.builder, w.made = nil, append(w.made, r)
	return nil
}

// joins reports whether each version of next continues the same one of held.
func joins(held, next []entry) bool {
	if len(held) == 0 || len(held) != len(next) {
		return false
	}
	for i, h := range held {
		if !h.continuedBy(next[i]) {
			return false
		}
	}
	return true
}

// continuedBy reports whether one entry can stand for both.
func (e entry) continuedBy(n entry) bool {
	return e.loc.follows(e.count, n.loc) && e.end() == n.first && e.table == n.table && e.gen == n.gen && e.count+n.count <= maxEntryBlocks
}
