package block

import (
	"scstore"
	"scstore/fs/block/disk"
)

// prefetchSlots is how much one hint asks for. Linux reads no more than its limit for readahead.
const prefetchSlots = 64

// prefetch has the device begin to read slots that will be needed in a moment. Hints for
// scattered blocks let it read them in parallel, although they are then read one after the other.
func prefetch(g *segment, slot, count int) {
	p, ok := g.file.(disk.Prefetcher)
	for ; ok && count > 0; slot, count = slot+prefetchSlots, count-prefetchSlots {
		p.Prefetch(int64(slot)*scstore.BlockSize, int64(min(count, prefetchSlots))*scstore.BlockSize)
	}
}

// prefetch prefetches a run of blocks and their checksums.
func (s *Store) prefetch(at loc, count int) {
	g := s.segment(at.segment())
	if g == nil {
		return
	}
	prefetch(g, at.slot(), count)
	prefetchSums(g, at.slot(), count)
}

// load reads a region into memory, and prefetches its checksums. It reports whether some of it is known to have come from the device.
func (s *Store) load(r region) (brought bool) {
	g := s.segment(r.segment())
	if g == nil || g.used() <= r.slot() {
		return false
	}
	count := min(regionSlots, g.used()-r.slot())
	prefetchSums(g, r.slot(), count)
	if l, ok := g.file.(disk.Loader); ok {
		if brought, err := l.Load(int64(r.slot())*scstore.BlockSize, int64(count)*scstore.BlockSize); err == nil {
			return brought
		}
	}
	prefetch(g, r.slot(), count)
	return false
}

// prefetchSums prefetches the checksums of some slots.
func prefetchSums(g *segment, slot, count int) {
	for page := slot / sumsPerPage; page <= (slot+count-1)/sumsPerPage; page++ {
		if g.sums[page].Load() == nil {
			prefetch(g, g.tableSlot+page, 1)
		}
	}
}

// prefetchAll prefetches the stored blocks among locs.
func (s *Store) prefetchAll(locs []loc) {
	for len(locs) > 0 {
		n := sameRun(locs)
		if !locs[0].stored() {
			locs = locs[n:]
			continue
		}
		slots := n
		for n < len(locs) && followsHeader(locs[0], slots, locs[n]) {
			more := sameRun(locs[n:])
			n += more
			slots += 1 + more
		}
		s.prefetch(locs[0], slots)
		locs = locs[n:]
	}
}

// followsHeader reports whether only one slot, usually a group's header, is between some slots and the next block.
func followsHeader(first loc, slots int, next loc) bool {
	return next.stored() && next.segment() == first.segment() && next.slot() == first.slot()+slots+1
}

// prefetchVictims prefetches whole segments, unless so little of one is live that single reads cost less.
func prefetchVictims(victims []*segment) {
	for _, g := range victims {
		if g.live.Load()*16 > int64(g.slots) && !g.gone.Load() {
			prefetch(g, 0, g.slots)
		}
	}
}

// prefetchUpcoming prefetches the likely victims of the cleaner's next round, so that the device
// reads them while this round copies.
func (c *cleaner) prefetchUpcoming() {
	if victims := c.upcoming.Swap(nil); victims != nil {
		prefetchVictims(*victims)
	}
}
