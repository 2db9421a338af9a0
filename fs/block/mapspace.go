package block

import (
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// The map stream has segments of its own. Their number stays below a claim that follows from the
// size of the map, and guests leave enough spare segments for that claim. So a full disk always
// has room for the next checkpoint and the next merge. All of this file needs Store.ckptMu.

// appendPages appends pages of a run or a root to the map stream, and returns their places. r is
// the record for them, without a count.
func (s *Store) appendPages(r record, pages []byte) (places []pageExtent, err error) {
	for len(pages) > 0 {
		r.count = uint64(min(len(pages)/scstore.BlockSize, maxGroupBlocks))
		n, at, err := s.appendTo(s.mapLog, r, pages, reserveNone)
		if err != nil {
			return nil, err
		}
		if r.kind == recordMapPage {
			s.metrics.mapBytes.Add(float64(n * scstore.BlockSize))
		}
		places = append(places, pageExtent{uint32(r.first), uint32(n), at})
		r.first, pages = r.first+uint64(n), pages[n*scstore.BlockSize:]
	}
	return places, nil
}

// appendTo appends to a stream other than the log, and gives it a segment if it needs one.
func (s *Store) appendTo(a *appender, r record, data []byte, reserve int) (int, loc, error) {
	for {
		n, at, err := a.append(r, data)
		if !errors.Is(err, errNeedSegment) {
			return n, at, err
		}
		g, err := s.pool.take(reserve)
		switch {
		case errors.Is(err, errNeedSegment):
			s.pool.wait(reserve)
			continue
		case err != nil:
			return 0, 0, err
		}
		s.adopt(g, a.stream)
		a.taken = append(a.taken, g)
		if err := a.use(g); err != nil {
			return 0, 0, err
		}
	}
}

// usableSlots returns how many blocks or pages fit into a segment, if each has a record.
func (s *Store) usableSlots() int { return blocksIn(s.slots - tableSlots(s.slots) - 2) }

// segmentsFor returns how many segments the blocks or pages need.
func (s *Store) segmentsFor(slots int) int { return (slots + s.usableSlots() - 1) / s.usableSlots() }

// memtableEntries is the size of the memtable at which a checkpoint begins. At twice that size,
// writers wait for it.
func (s *Store) memtableEntries() int { return min(s.slots/8*entriesPerPage, 1<<17) }

// changePages estimates the run that the frozen memtable makes.
func (s *Store) changePages() int { return 2*s.frozen.runs()/entriesPerPage + 2 }

// rootPages returns an upper bound of the slots for both copies of a root.
func (s *Store) rootPages(l *layout) int {
	s.mapMu.RLock()
	bytes := 128 + 17*(len(s.segments)+spareTarget) + 57*len(s.tables) + markSize*s.marks
	s.mapMu.RUnlock()
	for _, r := range l.runs() {
		bytes += 20 + 16*len(r.places)
	}
	return 2 * (bytes/rootPagePayload + 3)
}

// mapHasRoom reports whether the map stream is sure to get the slots.
func (s *Store) mapHasRoom(slots int) bool {
	slots -= s.mapLog.room()
	return slots <= 0 || s.pool.has(s.segmentsFor(slots))
}

// mergeRoom returns the pages that a merge may write. It leaves room for the root, and the
// spares of the cleaner and of discards, unless the checkpoint frees segments for them.
func (d *draft) mergeRoom() int {
	s := d.store
	spare := max(s.pool.available()-max(reserveDiscards-reserveCheckpoint-len(d.emptied), 0), 0)
	return s.mapLog.room() + spare*s.usableSlots() - s.rootPages(d.layout)
}

// mapShare returns how many segments the map stream may keep: those for one and a half times its
// runs, and if it has several partitions, one more so that it is compacted less often.
func (s *Store) mapShare(l *layout) int {
	return s.segmentsFor(pagesOf(l.runs())*3/2+1) + min(len(l.parts)-1, 1)
}

// mapExceedsShare reports whether the map stream has more segments than it may keep. It takes ckptMu itself.
func (s *Store) mapExceedsShare() bool {
	s.ckptMu.Lock()
	defer s.ckptMu.Unlock()
	return len(s.mapPages(s.layout)) > s.mapShare(s.layout)
}

// mapClaim returns how many segments the map stream may have during a checkpoint: its share, and
// those for the largest memtable, merge and root.
func (s *Store) mapClaim(l *layout) int {
	changes := 2 * s.memtableEntries() / entriesPerPage
	return s.mapShare(l) + s.segmentsFor(changes+withMargin(l.largestStep())+s.rootPages(l))
}

// withMargin returns the pages that a merge is expected to write if it reads so many. It may still
// be more, if entries cut each other to pieces.
func withMargin(pages int) int { return pages + pages/8 + 2 }

// mapPages returns, for each segment that the map stream needs, the pages of a layout in it.
func (s *Store) mapPages(l *layout) map[uint64]int {
	pages := map[uint64]int{}
	if g := s.mapLog.seg; g != nil {
		pages[g.id] = 0
	}
	for _, r := range l.runs() {
		for _, x := range r.places {
			pages[x.at.segment()] += int(x.count)
		}
	}
	return pages
}

// compact copies the pages out of the emptiest segments of the map stream, while it has more than
// its share. A page does not depend on its place, so it is copied as it is.
func (d *draft) compact() error {
	s := d.store
	for range 2 { // more than a checkpoint adds
		pages := s.mapPages(d.layout)
		if len(pages) <= s.mapShare(d.layout) {
			return nil
		}
		var emptiest uint64
		for id, n := range pages {
			if (s.mapLog.seg == nil || id != s.mapLog.seg.id) && (emptiest == 0 || n < pages[emptiest] || n == pages[emptiest] && id < emptiest) {
				emptiest = id
			}
		}
		// This frees more than it takes, so it may use the last spare.
		if n := pages[emptiest]; n > s.usableSlots()*7/8 || !s.mapHasRoom(n+s.rootPages(d.layout)) {
			return nil
		}
		var err error
		d.layout = d.layout.withEach(func(r *run) *run {
			if err == nil {
				r, err = s.evacuate(r, s.segment(emptiest))
			}
			return r
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// evacuate returns a run with the same pages as r, none of which is in g.
func (s *Store) evacuate(r *run, g *segment) (*run, error) {
	if !slices.ContainsFunc(r.places, func(x pageExtent) bool { return x.at.segment() == g.id }) {
		return r, nil
	}
	moved := &run{id: r.id, entries: r.entries, pages: r.pages, addresses: r.addresses, flagged: r.flagged}
	moved.unreadable.Store(r.unreadable.Load())
	moved.wasted.Store(r.wasted.Load())
	if r.complete { // then newest does not change
		moved.newest, moved.complete = r.newest, true
	}
	for _, x := range r.places {
		places := []pageExtent{x}
		if x.at.segment() == g.id {
			buf := make([]byte, int(x.count)*scstore.BlockSize)
			err := readFull(g.file, buf, int64(x.at.slot())*scstore.BlockSize)
			if err == nil {
				places, err = s.appendPages(record{kind: recordMapPage, table: r.id, first: uint64(x.first)}, buf)
			}
			if err != nil {
				return r, fmt.Errorf("move pages of run %d: %w", r.id, err)
			}
		}
		moved.places = append(moved.places, places...)
	}
	return moved, s.mapLog.publish()
}
