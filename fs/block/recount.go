package block

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
)

// A write looks nothing up, so nobody knows which slot it makes dead. A census finds out: it
// reads the map, writes nothing, and counts the live slots of each segment. It is taken when so
// much has changed since the last one that each changed block pays for reading a few entries.
const (
	// minCensusCost and maxCensusCost bound these entries. The fuller the disk is, the more a
	// good choice of victims saves, and the more often it is counted.
	minCensusCost = 4
	maxCensusCost = 24
	// censusRemovalBlocks of removed volumes are worth a census of any map.
	censusRemovalBlocks = 1 << 18
)

// census has what decides when the live slots are counted again.
type census struct {
	entries atomic.Int64 // of the map's runs
	changed atomic.Int64 // blocks written or discarded since the last census
	// stale: something may have died since, however little.
	stale atomic.Bool
	// wanted: a caller has reason to expect that much has died.
	wanted atomic.Bool
	// active has the segments that were being written at the checkpoint in force. Guarded by Store.mapMu.
	active []tally
}

// note records that some blocks were replaced, or that an unknown number may have died.
func (c *census) note(blocks uint64) {
	c.changed.Add(int64(blocks))
	if !c.stale.Load() {
		c.stale.Store(true)
	}
}

// due reports whether a census is worth its cost, given how many slots are known to be dead.
func (c *census) due(deadSlots int64) bool {
	entries := c.entries.Load()
	worth := min(max(deadSlots/4, entries/maxCensusCost), entries/minCensusCost)
	return c.stale.Load() && (c.wanted.Load() || c.changed.Load() > worth)
}

// tally is the count of a segment's live slots below end.
type tally struct {
	segment *segment
	end     int
	was     int64 // the count for these slots so far
	live    int64
}

// activeTallies returns the tallies for the segments that are being written, up to now. logMu
// and ckptMu are held.
func (s *Store) activeTallies() (out []tally) {
	for _, g := range []*segment{s.log.seg, s.cold.seg} {
		if g != nil {
			out = append(out, tally{segment: g, end: g.next, was: g.live.Load()})
		}
	}
	return out
}

// Recount makes the figures of Stats exact, for what was written before the call. It
// reads the whole map, unless nothing has changed since it was last read.
// Errors: those of Checkpoint, ErrCorrupt if the map is unreadable, ctx's.
func (s *Store) Recount(ctx context.Context) error {
	s.censusMu.Lock()
	defer s.censusMu.Unlock()
	c := &s.census
	if !c.stale.Swap(false) {
		return nil
	}
	c.changed.Store(0)
	c.wanted.Store(false)
	err := s.Checkpoint()
	if err == nil {
		err = s.countLive(ctx)
	}
	if err != nil {
		c.stale.Store(true)
		return fmt.Errorf("count the live blocks: %w", err)
	}
	return nil
}

// countLive is the census. Checkpoints go on meanwhile: they only move blocks out of the
// segments that it counts, so each count is an upper bound.
func (s *Store) countLive(ctx context.Context) error {
	live := map[uint64]*tally{}
	s.mapMu.Lock()
	for id, g := range s.segments {
		if g.covered.Load() {
			live[id] = &tally{segment: g, end: g.slots}
		}
	}
	for _, t := range s.census.active {
		live[t.segment.id] = &t
	}
	s.census.active = nil
	s.mapMu.Unlock()
	for from := (address{}); from != endAddress; {
		var err error
		if from, err = s.countFrom(ctx, from, live); err != nil && (!errors.Is(err, errMoved) || ctx.Err() != nil) {
			return err
		}
	}
	for _, t := range live {
		if t.end == t.segment.slots {
			t.segment.live.Store(t.live)
		} else { // later slots have been counted as they were written
			t.segment.live.Add(t.live - t.was)
		}
	}
	return nil
}

// keepsNow returns what a table needs at this moment. That is enough to count or to choose, but not to drop anything.
func (s *Store) keepsNow(no uint32) tableKeep {
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	if t := s.tables[no]; t != nil {
		return t.keeps()
	}
	return tableKeep{}
}

// countFrom counts with the current layout, from an address on, and returns how far it came. It
// also marks the partitions whose merge would drop most of their entries.
func (s *Store) countFrom(ctx context.Context, from address, live map[uint64]*tally) (address, error) {
	s.mapMu.RLock()
	l := s.layout
	s.mapMu.RUnlock()
	keep := &retention{table: s.keepsNow}
	w := s.newMapWalker(l)
	for i := l.find(from); i < len(l.parts); i++ {
		whole, needed := l.addresses(i, i+1), uint64(0)
		err := w.visit(addressRange{later(from, whole.from), whole.to}, func(versions []entry) bool {
			for _, e := range keep.keep(versions) {
				needed++
				if t := live[e.loc.segment()]; t != nil && e.loc.stored() {
					t.live += min(int64(e.count), int64(max(t.end-e.loc.slot(), 0)))
				}
			}
			return true
		})
		if err = errors.Join(err, ctx.Err()); err != nil {
			return w.reached, err
		}
		if runs := l.parts[i].runs; !whole.from.before(from) && 2*needed < entriesOf(runs) {
			runs[len(runs)-1].wasted.Store(true)
		}
	}
	return endAddress, nil
}
