package protocol

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// upkeep compares a copy with the applied state, and decides all the regular work on it. core.Retain says what the host should have. The
// steps after it give up the rest, tell the log what is here, and fetch what is missing.
//
// Each step notes in s what its actions are about to change, so that the later steps see the copy as it will be.
func (c *Copy) upkeep(state CopyState) {
	s, facts := &state, *state.Here.Facts
	s.Here.Facts = &facts

	c.followRecord(s)
	c.noteInvitation(s.View)
	c.noteRoom(s)
	c.retention = c.Retain(c.now, s.View, &s.Here, s.Pressure)

	c.endObsoleteTail(s)
	c.giveUpPositions(s)
	c.followBase(s)
	c.keepReadPins(s)
	c.leaveIfUnwanted(s)

	reported := c.report(s)
	c.completeEpochs(s)
	c.endJumpPins(s)
	c.fetch(s)

	if !reported || !c.settled(s) {
		c.emit(StayActive{})
	}
}

// followRecord draws the consequences of the volume's record that do not depend on what the host keeps.
func (c *Copy) followRecord(s *CopyState) {
	v, h := s.View, &s.Here
	for _, at := range h.Reading {
		if p, known := v.Point(at); known && p.Line != 0 && !v.IsRoot(at) {
			c.emit(EndReads{at})
		}
	}
	if h.Table && s.SizeBytes < v.Record.SizeBytes {
		c.emit(Grow{v.Record.SizeBytes})
	}
	// A copy of an earlier release comes under the rule of one for each site once its site is about to get a second one to replace it.
	// So only one of the two stays if this host does.
	hasNeighbour := slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Site == v.Site && m.Disk != v.Disk })
	if h.Table && !h.OnePerSite && v.Transient && len(v.Choices) > 1 && !hasNeighbour && v.Current() {
		h.OnePerSite = true
		c.emit(ShareSite{})
	}
	if s.Reserved && !c.awaitsArrival(s) {
		s.Reserved = false
		c.emit(EndReservation{})
	}
	for _, at := range core.Abandoned(v, h) {
		h.Holds = without(h.Holds, at)
		c.emit(Abandon{at})
	}
}

// awaitsArrival reports whether the volume, or some of its blocks, may still come to this host by a move or a restore.
func (c *Copy) awaitsArrival(s *CopyState) bool {
	v, h := s.View, &s.Here
	if h.Fence != 0 && (v.Record.InTrash || h.Partial == scstore.Position{} && s.BaseComplete()) {
		return false
	}
	return h.Target || v.Expected() || v.Owns() || c.now < s.ReservedUntil
}

// noteInvitation makes this host fetch a copy from an invitation on, for as long as it has a pin. The copy then stays until the hand-off
// has had time to begin. An announced move is an invitation to follow the head.
func (c *Copy) noteInvitation(v *core.View) {
	c.expected = v.Expected() && v.Current()
	pins := jumpPins(v)
	for _, pin := range pins {
		if pin.ID == core.Invitation(v.ID, pin.Position, v.Disk).ID {
			c.invited = pin.Position
		}
	}
	mine, _ := v.Mine()
	if c.invited != (scstore.Position{}) && (len(pins) == 0 || mine.Complete.Compare(c.invited) >= 0) {
		c.invited = scstore.Position{}
		c.KeepForNow(c.now)
	}
}

// noteRoom ends the pause after a fetch that did not fit as soon as there is room for it, because flushes may be waiting for this copy.
func (c *Copy) noteRoom(s *CopyState) {
	if c.tooFull && !s.TooFull {
		c.fetchAfter = c.now
	}
	c.tooFull = s.TooFull
}

// followBase frees the table from a base that the log has dropped, or else says how much of the base it needs.
func (c *Copy) followBase(s *CopyState) {
	if flatteningDue(s) {
		c.emit(Flatten{})
	}
	if !s.View.Record.Base.IsZero() {
		c.emit(NeedBase{c.retention.Base})
	}
}

// flatteningDue reports whether the log has freed the volume from its base, and this host has not.
func flatteningDue(s *CopyState) bool { return s.View.Record.Flattened() && s.Based }

// report gives the log the positions of this host that it does not know yet (step W9), and corrects it if it names one that is not here.
// It returns false if there is anything to report.
func (c *Copy) report(s *CopyState) (reported bool) {
	v, h, keep := s.View, &s.Here, &c.retention
	var items []meta.AckItem
	if keep.Follows {
		items = core.UnreportedMap(v, h)
	}
	items = slices.DeleteFunc(append(items, core.Unreported(v, h)...), func(item meta.AckItem) bool {
		going := item.Position == c.yields || slices.Contains(keep.Release, item.Position) || slices.Contains(keep.Revoke, item.Position)
		return c.leaving || item.Complete && going
	})
	if !s.Unsaved {
		// The owner learns of a push from its answer, but of a fetch only from this report.
		c.emit(Report{Items: items, Urgent: c.unreported && v.SyncHere() && len(items) > 0})
		c.unreported = false
	}
	if at := core.Lost(v, h); at != (scstore.Position{}) && !s.Changing {
		c.emit(ReportLost{At: at, Missing: true})
	}
	return len(items) == 0
}

// completeEpochs notices when the base has arrived that was missing while the owner sealed its last epochs.
func (c *Copy) completeEpochs(s *CopyState) {
	h, none := &s.Here, scstore.Position{}
	if h.Fence != 0 && h.Partial == none && h.Head != none && !h.IsComplete(h.Head) && !lacksHeadMark(h) && s.BaseComplete() {
		c.emit(CompleteEpochs{})
	}
}

// settled reports whether a copy has nothing to do and nothing to wait for. Then only an entry of the log, or an action of this host, can
// change that, and the host reviews the copy rarely.
func (c *Copy) settled(s *CopyState) bool {
	v, h, keep, none := s.View, &s.Here, &c.retention, scstore.Position{}
	switch {
	case s.Unsaved, s.Changing, s.Filling, s.Reserved, h.LacksSpace, h.Owes, h.Jump != nil, h.Tail != nil,
		len(h.Pending) > 0, flatteningDue(s):
		return false // Work is running, or waits for its next attempt.
	case h.Partial != none && !keep.OnDemand, !h.HasAll(h.Bases), len(keep.Backfill) > 0:
		return false // Blocks are missing.
	case s.Borrows, !keep.Follows && len(incompleteReads(s)) > 0, hasPins(v, v.Disk):
		return false // Loans or pins have to be renewed.
	case len(keep.Release)+len(keep.Revoke) > 0, c.leaving, len(keep.GivenUp) > 0 && len(keep.Unpin) > 0:
		return false // The log has yet to agree that something goes.
	case s.Pressure != core.Pressure{}:
		return false // The log does not say when a host turns out to be absent.
	}
	head := v.Record.Head
	switch h.Role {
	case core.Target, core.Source, core.InDoubt, core.Branching:
		return false
	case core.Owner, core.Fenced:
		return h.Head == none || h.IsComplete(h.Head)
	case core.Absent, core.Making, core.Copy, core.Learner, core.Doubtful:
	}
	if keep.Lazy {
		return (!keep.Follows || head == none || h.NewestMap(v) == head) && !c.refetchDue(s)
	}
	return head == none || h.IsComplete(head) || !core.PlacedWhole(v, h)
}

// without returns a list without some positions. The list itself belongs to the host, and stays as it is.
func without(list []scstore.Position, gone ...scstore.Position) []scstore.Position {
	if len(gone) == 0 {
		return list
	}
	isGone := make(map[scstore.Position]bool, len(gone))
	for _, at := range gone {
		isGone[at] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(at scstore.Position) bool { return isGone[at] })
}
