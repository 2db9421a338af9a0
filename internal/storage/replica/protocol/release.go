package protocol

import (
	"slices"

	"scstore"
	"scstore/internal/storage/replica/core"
)

// A host gives up a position in two steps. First the log releases it, so that no other host relies on it. Only then does the host delete
// it. After a crash in between, the host reports the position again.

// giveUpPositions removes the marks that the retention does not keep, and gives up complete positions for space.
func (c *Copy) giveUpPositions(s *CopyState) {
	v, h, keep := s.View, &s.Here, &c.retention
	if h.IsComplete(c.yields) && !s.Changing && !core.MayYield(v, h) {
		c.yields = scstore.Position{} // The next attempt to jump weighs that again.
	}
	if h.Table {
		c.emit(PruneBackfill{})
	}
	for _, at := range keep.Unmark {
		givenUp := slices.ContainsFunc(keep.GivenUp, func(k core.Keep) bool { return k.At == at })
		c.emit(Unmark{At: at, ForSpace: givenUp || at == c.yields})
	}
	lastMap := h.LastMap(v)
	h.Marks, h.Holds = without(h.Marks, keep.Unmark...), without(h.Holds, keep.Unmark...)

	mine, _ := v.Mine()
	for _, at := range keep.Revoke {
		if slices.Contains(mine.Holds, at) {
			c.emit(ReportLost{At: at})
		}
	}
	for _, at := range keep.Release {
		switch {
		case slices.Contains(mine.Holds, at):
			c.emit(Release{at})
		case !slices.Contains(h.UnderWay, at): // Otherwise the log may still get a report of it.
			c.demote(h, Demote{At: at, Shown: at == lastMap && keep.Follows})
		}
	}
}

func (c *Copy) demote(h *core.Here, a Demote) {
	if h.Tail != nil { // It shares blocks with that position. The log releases no member, so no flush relies on it.
		h.Tail = nil
		c.emit(EndTail{})
	}
	h.Holds = without(h.Holds, a.At)
	if a.Shown {
		h.Partial = a.At
	}
	c.fetchAfter = 0
	c.emit(a)
	c.emit(ReviewNow{})
}

// leaveIfUnwanted gives up a copy that nothing needs. It stops the jump, ends its pin, asks the log to release this host, and removes the
// copy once the log has done that.
func (c *Copy) leaveIfUnwanted(s *CopyState) {
	v, h := s.View, &s.Here
	c.leaving = false
	if c.retention.Wanted || !h.Table {
		return
	}
	c.stopWaitingForSpace(h)
	if s.Changing {
		s.Changing = false
		c.emit(StopChange{})
	}
	if j := h.Jump; j != nil && j.To != (scstore.Position{}) && !j.Map {
		c.discardStaged(h)
	}
	if pins := jumpPins(v); len(pins) > 0 {
		c.emit(Unpin{Kind: pins[0].Kind, ID: pins[0].ID})
		return
	}
	if c.KeptForNow(c.now) || core.FeedsOwner(v, h) || len(s.Reads) > 0 || s.HasClones || !v.Superseded() {
		return
	}
	_, listed := v.Mine()
	if listed && !v.Dispensable(c.options.Peers.Hears) {
		c.emit(ReviewLater{}) // Nothing in the log says when a host answers again.
		return
	}
	c.leaving = true
	switch {
	case len(h.UnderWay) > 0: // The log may still get a report of this copy.
	case listed:
		c.emit(Release{})
	case !s.Filling:
		c.emit(RemoveCopy{})
	}
}

func (c *Copy) discardStaged(h *core.Here) {
	c.emit(DiscardStaged{h.Jump.From})
	h.Jump = nil
}

func (c *Copy) stopWaitingForSpace(h *core.Here) {
	if h.LacksSpace {
		h.LacksSpace = false
		c.emit(StopWaitingForSpace{})
	}
}
