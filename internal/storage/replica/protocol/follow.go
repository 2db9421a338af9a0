package protocol

import (
	"time"

	"scstore"
	"scstore/internal/storage/replica/core"
)

// A copy waits for a neighbour to fetch its next position for neighbourStart, and for neighbourPatience if the neighbour is fetching. Then
// it gets the blocks over the WAN itself.
const (
	neighbourStart    = 3 * time.Second
	neighbourPatience = 30 * time.Second
)

// fetch starts the transfers that bring the copy closer to its retention: step W8.
func (c *Copy) fetch(s *CopyState) {
	v, h, keep := s.View, &s.Here, &c.retention
	if !keep.Grows(h) && !flatteningDue(s) {
		c.stopWaitingForSpace(h)
	}
	switch {
	case h.Fence != 0 || !h.Table || h.NewestMap(v) == v.Record.Head:
		c.behind = 0
	case c.behind == 0:
		c.behind = max(c.now, 1)
	}
	if s.Changing {
		c.renewJumpPin(v, s.ChangingTo)
	} else {
		c.jump(s)
	}
	if c.FillDue(c.now, h, s.Work) {
		c.emit(Fill{})
	} else if c.refetchDue(s) {
		c.emit(Refetch{})
	}
	// The head comes before older positions, and so do the messages of a hand-off.
	busy := h.Partial != scstore.Position{} || h.Source || h.Target
	if len(keep.Backfill) > 0 && !busy && v.Current() && !s.BackfillRest && s.BaseComplete() {
		c.emit(Backfill{})
	}
}

// jump starts the fetch of the copy's next position, once the other hosts keep that position for it.
func (c *Copy) jump(s *CopyState) {
	v, h, keep := s.View, &s.Here, &c.retention
	j := h.Jump
	if keep.Follows && j != nil && !j.Map && j.To != (scstore.Position{}) && v.Current() && !v.HeldElsewhere(j.To) {
		c.discardStaged(h) // The copy was jumping when it became lazy, and no host has that target any more.
	}
	to := keep.Next
	if to == (scstore.Position{}) || c.leaving || !c.MayFetch(c.now) {
		return
	}
	if c.cannotVouch(v, h) { // With its position back it would seem whole, and its tail would still be lost.
		return
	}
	if !keep.Lazy && c.fillsInstead(s, to) {
		return
	}
	// A copy that shows a map moves that map on. Its missing blocks are then fetched at the new position, and the present ones stay.
	from, shown := h.Newest(v), h.NewestMap(v)
	mapOnly := keep.Lazy || shown.Compare(from) > 0 && to.Compare(shown) > 0
	holders := v.Sources(to, c.options.Peers.RoundTrip)
	if mapOnly && !c.pinAllReads(s) || len(holders) == 0 || !c.pinJump(s, to) {
		return
	}
	record := v.Record
	if !mapOnly && (!s.HasBase(record.Base, record.BasePosition) || c.awaitsNeighbour(v, to)) {
		return
	}
	c.emit(Fetch{
		From: from, To: to, MapOnly: mapOnly, Holders: holders, Later: core.LaterStops(v, h, to),
		SizeBytes: record.SizeBytes, Base: record.Base, BaseAt: record.BasePosition,
	})
}

// fillsInstead reports whether a map that is here gets its missing blocks before the copy jumps to a position.
func (c *Copy) fillsInstead(s *CopyState, to scstore.Position) bool {
	v, h := s.View, &s.Here
	partial := h.Partial
	if partial != (scstore.Position{}) && !core.PlacedLazily(v, h) && (partial == to || v.HeldElsewhere(partial) && c.failures == 0) {
		return true
	}
	if !h.Marked(to) {
		return false
	}
	h.Partial = to // The map is filled where it is, because a branch may be based on it.
	c.emit(ChooseMap{to})
	return true
}

// awaitsNeighbour reports whether the jump to a position should wait until another host of this site has it. That host needs fewer bytes
// over the WAN, and this one then needs none.
func (c *Copy) awaitsNeighbour(v *core.View, to scstore.Position) bool {
	if c.neighbour.at != to {
		c.neighbour = timedPosition{to, c.now}
	}
	disk, patience := c.retention.Neighbour, neighbourStart
	if hasPins(v, disk) {
		patience = neighbourPatience
	}
	return disk != "" && c.now-c.neighbour.since < patience
}

// FillDue reports whether the blocks that the copy's map lacks should be fetched now.
func (c *Copy) FillDue(now time.Duration, h *core.Here, w Work) bool {
	needed := c.retention.Wanted && !c.retention.OnDemand && h.Table && h.Partial != scstore.Position{}
	busy := c.HandOffComesFirst(h.Doing) || w.Filling || w.Flattening || w.Changing
	return needed && !busy && c.MayFetch(now)
}

// HandOffComesFirst reports whether a hand-off to this host stops jumps and fills, behind which its messages would wait.
func (c *Copy) HandOffComesFirst(d core.Doing) bool {
	return d.Target && (d.Landed || !c.retention.Mirrors)
}

func (c *Copy) refetchDue(s *CopyState) bool {
	return c.retention.Lazy && s.Refetches && s.Here.Partial != scstore.Position{}
}
