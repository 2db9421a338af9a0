package block

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// indexWriteBytes must be free before the index is written: on a full disk badger dies of
// SIGBUS.
const indexWriteBytes = 32 << 20

// capture is the state that a checkpoint describes. It is kept until a checkpoint of it is
// in force, so that a retry after a failure describes the same state.
type capture struct {
	replay      replayPoint
	tables      []rootTable // by number
	nextTable   uint32
	logBytes    int64
	nextSegment uint64
	retired     []*segment // since the capture before; replay does not need them
	active      []tally
}

// chores is what a checkpoint does besides saving the changes.
type chores struct {
	// quick leaves out merges that can wait.
	quick bool
	// last records that the store is closed after it.
	last bool
	// move, if not nil, copies blocks to other segments.
	move *relocation
	// sweep, if not nil, is advanced.
	sweep *sweep
}

// Checkpoint writes the map's changes and the state of all tables to the map stream and
// puts them in force. A restart then replays only later records.
//
//	K1 close the log's group; its end is where replay will begin
//	K2 sync the log up to there, so that nothing durable refers to data that is not
//	K3 write the changes as a run, copy what the cleaner asks for, do some of the merges that are due
//	K4 sync the map stream, write the root twice, sync again
//	K5 commit the root to the index, synced: the checkpoint is in force
//	K6 only now recycle the segments that the root does not list
//
// Errors: ErrNoSpace (retried later), ErrPoisoned.
func (s *Store) Checkpoint() error { return s.checkpointWith(chores{}) }

// checkpointWith is Checkpoint with chores. If these fail for lack of space or for damage, or
// yield, it puts a checkpoint without them in force, and returns their error.
func (s *Store) checkpointWith(todo chores) error {
	s.ckptMu.Lock()
	defer s.ckptMu.Unlock()
	if err := s.spaceForIndex(); err != nil {
		return err
	}
	if err := s.captureState(); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	if err := s.Sync(); err != nil { // step K2
		return fmt.Errorf("checkpoint: %w", err)
	}
	d, failed := s.draftWith(todo) // step K3
	if failed != nil {
		if !errors.Is(failed, scstore.ErrNoSpace) && !errors.Is(failed, scstore.ErrCorrupt) && !errors.Is(failed, errYield) {
			return fmt.Errorf("checkpoint: write map: %w", failed)
		}
		var err error
		if d, err = s.bareDraft(); err != nil {
			return fmt.Errorf("checkpoint: write map: %w", err)
		}
	}
	doomed, err := s.commitRoot(d, todo.last)
	if err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	s.install(d, doomed)
	switch {
	case failed == nil && todo.sweep != nil:
		*todo.sweep = d.sweep
	case todo.move == nil && todo.sweep == nil:
		return nil // the merges wait for a later checkpoint
	}
	return failed
}

// captureState is step K1. It keeps a capture whose checkpoint failed.
func (s *Store) captureState() error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	if s.capture != nil {
		return nil
	}
	if s.poison != nil {
		return s.poison
	}
	if err := s.log.closeGroup(); err != nil {
		return s.poisonLocked(err)
	}
	c := &capture{logBytes: s.logBytes, nextSegment: s.pool.peekID(), active: s.activeTallies()}
	c.replay = replayPoint{seq: s.log.seq, chain: s.log.chain}
	if s.log.seg != nil {
		c.replay.segment, c.replay.slot = s.log.seg.id, s.log.seg.next
	}
	s.mapMu.Lock()
	defer s.mapMu.Unlock()
	c.nextTable = s.nextTable
	for _, t := range s.tables {
		c.tables = append(c.tables, t.capture())
	}
	slices.SortFunc(c.tables, func(a, b rootTable) int { return cmp.Compare(a.no, b.no) })
	for _, g := range s.segments {
		if g.stream == streamLog && g.retired.Load() && !g.covered.Load() {
			c.retired = append(c.retired, g)
		}
	}
	s.frozen, s.mem = s.mem, newMemtable()
	s.capture = c
	return nil
}

// capture returns what a root says of the table, and its pins. logMu and mapMu are held.
func (t *Table) capture() rootTable {
	pins := t.pinned()
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	return rootTable{
		no: t.no, id: t.id, sizeBytes: t.SizeBytes(), gen: t.gen.Load(), frozen: t.Frozen(),
		quarantined: t.quarantined.Load(), base: t.base, baseGen: t.baseGen,
		remote: t.remote.Load(), marks: t.sortedMarks(), dead: t.dead, pins: pins,
	}
}

// commitRoot is steps K4 and K5. It returns the segments that the root does not list.
func (s *Store) commitRoot(d *draft, clean bool) (doomed map[uint64]bool, err error) {
	c := s.capture
	doomed = s.doomed(d)
	// A root that fails may be whole on disk, so the next one must not have its number.
	s.checkpoint++
	r := &root{
		checkpoint: s.checkpoint, incarnation: s.incarnation, clean: clean, replay: c.replay,
		nextTable: c.nextTable, nextRun: s.nextRun, nextSegment: c.nextSegment, tables: c.tables, runs: d.layout.runs(),
		segments: s.rootSegments(doomed),
	}
	// Recovery uses any root that is whole on disk, in force or not. So everything it
	// refers to must be durable first.
	if err := s.mapLog.sync(); err != nil {
		return nil, err
	}
	pages := rootPages(s.id, r.encode())
	var places []pageExtent
	for range 2 { // twice, so that damage to one copy loses nothing
		if places, err = s.appendPages(record{kind: recordRootPage, seq: r.checkpoint}, pages); err != nil {
			return nil, fmt.Errorf("write root: %w", err)
		}
	}
	if err := s.mapLog.sync(); err != nil {
		return nil, err
	}
	if err := s.spaceForIndex(); err != nil {
		return nil, err
	}
	if err := s.index.commit(rootPointer{r.checkpoint, places}); err != nil {
		return doomed, err
	}
	s.inForce.Store(r.checkpoint)
	return doomed, nil
}

// rootSegments lists the segments in use, by id.
func (s *Store) rootSegments(doomed map[uint64]bool) []rootSegment {
	s.logMu.Lock()
	s.mapMu.RLock()
	out := make([]rootSegment, 0, len(s.segments))
	for _, g := range s.segments {
		if !doomed[g.id] {
			out = append(out, rootSegment{g.id, g.next, g.live.Load(), g.stream, g.damaged.Load()})
		}
	}
	s.mapMu.RUnlock()
	s.logMu.Unlock()
	slices.SortFunc(out, func(a, b rootSegment) int { return cmp.Compare(a.id, b.id) })
	return out
}

// spaceForIndex refuses checkpoints before badger runs into a full disk. The log has
// everything: it grows until there is space again. Errors: ErrNoSpace.
func (s *Store) spaceForIndex() error {
	if s.opts.index != nil {
		return nil // in memory
	}
	u, err := s.opts.FS.Usage()
	if err != nil {
		return fmt.Errorf("commit checkpoint: %w", err)
	}
	if u.FreeBytes >= indexWriteBytes {
		return nil
	}
	return scstore.Hint(fmt.Errorf("commit checkpoint: %d bytes free on the store's file system: %w", u.FreeBytes, scstore.ErrNoSpace),
		"free space on that file system; nothing is lost")
}

// doomed returns the segments that the next root does not list: map segments without a page
// of its runs, and those that the cleaner emptied.
func (s *Store) doomed(d *draft) map[uint64]bool {
	used := s.mapPages(d.layout)
	doomed := map[uint64]bool{}
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	for id, g := range s.segments {
		if _, ok := used[id]; g.stream == streamMap && !ok {
			doomed[id] = true
		}
	}
	for _, g := range d.emptied {
		doomed[g.id] = true
	}
	return doomed
}

// install is step K6: lookups use the new runs, and unlisted segments are recycled.
func (s *Store) install(d *draft, doomed map[uint64]bool) {
	c := s.capture
	for _, g := range c.retired {
		g.covered.Store(true)
	}
	var given []*segment
	s.logMu.Lock()
	s.logBytes -= c.logBytes
	s.capture = nil
	s.mapMu.Lock()
	for no, gone := range d.swept {
		if t := s.tables[no]; t != nil {
			t.dead = t.dead.without(gone)
		}
	}
	for id, n := range d.vacated {
		s.noteDead(makeLoc(id, 0), n)
	}
	s.layout, s.frozen, s.census.active = d.layout, nil, c.active
	for id := range doomed {
		given = append(given, s.segments[id])
		delete(s.segments, id)
	}
	s.mapMu.Unlock()
	s.logMu.Unlock()
	s.census.entries.Store(int64(entriesOf(d.layout.runs())))
	s.pool.reserveForMap(s.mapClaim(d.layout) - len(s.mapPages(d.layout)))
	s.pool.give(given)
	for _, r := range d.inputs {
		s.cache.drop(r.pages)
	}
	for _, g := range given {
		s.cache.drop(g.sums)
	}
	s.metrics.checkpoints.Inc()
	s.metrics.cleaned.Add(float64(len(d.emptied)))
}
