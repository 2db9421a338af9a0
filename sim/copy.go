package sim

import (
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// This file is the host around protocol.Copy: it carries out that machine's actions, as package replica does on a real host.

// following is what a host knows of a volume that it stores. A crash clears it.
type following struct {
	copy      *protocol.Copy
	jump      *jump
	readers   []*reader
	toReport  []meta.AckItem
	reviewDue bool
}

// reader is a program that has a position open.
type reader struct {
	at      scstore.Position
	pinned  bool // Its host has applied a pin of the position.
	excused bool // A full host that did not hear this one has ended that pin, or the position is here in a mark without a name.
}

// reviewSoon reviews one volume after a moment.
func (h *host) reviewSoon(c *replica) {
	if c.reviewDue {
		return
	}
	c.reviewDue = true
	h.after(h.w.between(0, 2*time.Millisecond), func() {
		c.reviewDue = false
		if v := h.view(c.id); v.Known {
			h.reviewVolume(c, &v)
		}
	})
}

// upkeep passes the applied state to both machines.
func (h *host) upkeep(c *replica, v *core.View) {
	h.keepSession(v)
	h.tellOwner(c, protocol.Reviewed{OwnerState: h.ownerState(c, v)})
	for _, r := range c.readers {
		r.pinned = r.pinned || slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.ID == r.pin(h, c) })
	}
	if h.w.o.Bug == BugDroppedRoot {
		planted := *v
		planted.Roots, planted.Replicas = nil, nil
		v = &planted
	}
	h.tellCopy(c, v, protocol.CopyReviewed{CopyState: h.copyState(c, v)})
}

func (r *reader) pin(h *host, c *replica) meta.PinID {
	return core.NewPin(h.disk, c.id, r.at, meta.PinRead).Pin.ID
}

func (h *host) copyState(c *replica, v *core.View) protocol.CopyState {
	s := protocol.CopyState{
		View: v, Here: h.here(c), SizeBytes: sizeBytes, HasClones: v.Clones > 0,
		BaseComplete: func() bool { return true },
		HasBase:      func(scstore.VolumeID, scstore.Position) bool { return true },
	}
	here := &s.Here
	here.Hears = h.hears
	here.Confirmed, here.Using = c.owner.Confirmed(), append(here.Using, c.owner.Pushing()...)
	for _, item := range c.toReport {
		here.UnderWay = append(here.UnderWay, item.Position)
	}
	for _, r := range c.readers { // They have been reading for so long that they need a pin.
		s.Reads, here.Reading = append(s.Reads, protocol.Read{At: r.at, Since: h.leaseClock() - time.Minute}), append(here.Reading, r.at)
	}
	if j := c.jump; j != nil {
		s.Filling, s.Changing, s.ChangingTo = j.fills, !j.fills, j.to
	}
	// Here every host of a placed site keeps a copy, as after an upgrade. So sites have several to choose from. A placement that counts
	// hosts gets only those that it asks for.
	here.Asked = !v.Placement.CountsHosts() && v.Follows(h.site) && v.Placement.Mode != meta.ModeLazy && !core.PlacedWhole(v, here)
	s.Pressure = h.pressure(v, here)
	return s
}

// tellCopy passes an event to the copy's machine, and carries out its actions. v is nil for an event that has no view.
func (h *host) tellCopy(c *replica, v *core.View, event protocol.CopyEvent) {
	for _, action := range c.copy.Step(h.leaseClock(), event) {
		if !h.follow(c, v, action) && !h.giveUpData(c, v, action) {
			h.w.fail("%s cannot carry out %T", h.disk, action)
		}
	}
}

// follow carries out the actions that bring positions and report them. It reports whether the action is one of those.
func (h *host) follow(c *replica, v *core.View, action protocol.Action) bool {
	lazy := c.copy.Retention().Lazy // This model has no maps, so a lazy copy fetches nothing, and any other one all blocks at once.
	switch a := action.(type) {
	case protocol.Propose:
		h.ask(a.Key, a.Op)
	case protocol.Pin:
		if p := a.Proposal(v.Group, c.id, h.disk); (!lazy || a.Kind == meta.PinRead) && h.ask(p.Key, p.Op) {
			h.tellCopy(c, v, protocol.PinSent{Pin: a})
		}
	case protocol.Unpin:
		h.w.check.unpinned(h, c, v, a.ID)
		p := a.Proposal(v.Group, c.id)
		h.ask(p.Key, p.Op)
	case protocol.Fetch:
		if !lazy {
			h.beginJump(c, &jump{from: a.From, to: a.To, holders: a.Holders})
		}
	case protocol.ChooseMap:
		h.beginJump(c, &jump{to: a.At, fills: true})
	case protocol.Report:
		if c.toReport = a.Items; a.Urgent {
			delete(h.asked, "report")
			h.report()
		}
	case protocol.ReviewNow:
		h.reviewSoon(c)
	case protocol.ShareSite:
		c.OnePerSite = true
	case protocol.StayActive, protocol.ReviewLater, protocol.StopWaitingForSpace: // Every tick is a review here, and all data fit.
	case protocol.Fill, protocol.CompleteEpochs, protocol.Backfill, protocol.PruneBackfill, protocol.NeedBase: // See tickJump.
	default:
		return false
	}
	return true
}

// giveUpData carries out the actions that remove something. It reports whether the action is one of those.
func (h *host) giveUpData(c *replica, v *core.View, action protocol.Action) bool {
	switch a := action.(type) {
	case protocol.Unmark:
		if c.drop(a.At); a.ForSpace {
			h.w.count.GivenUp++
		}
	case protocol.Abandon:
		if c.Tail != nil && c.Tail.Base == a.At && !c.Tail.Written { // A real host keeps the mark.
			c.tail = tail{open: c.tailContent(), synced: c.tailContent(), aside: true}
			c.Tail.Written = true
		}
		for _, r := range c.readers { // It keeps the mark for these too, so they need no other host.
			r.excused = r.excused || r.at == a.At
		}
		c.drop(a.At)
	case protocol.EndTail:
		c.Tail, c.tail = nil, tail{}
	case protocol.Demote:
		c.drop(a.At)
	case protocol.Release:
		h.ask("release"+c.id.String(), meta.Release{Disk: h.disk, Seq: h.nextReport(), ID: c.id, Position: a.At})
	case protocol.ReportLost:
		h.ask("lost"+c.id.String(), meta.Release{Disk: h.disk, Seq: h.nextReport(), ID: c.id, Position: a.At, Lost: true})
	case protocol.RemoveCopy:
		if len(c.versions) > 0 {
			h.w.say("%s removes its copy of %x, which has fence %d", h.disk, c.id[0], v.Tenure.Fence)
			h.w.count.Removed++
		}
		c.versions, c.staged, c.Tail = nil, nil, nil
	case protocol.StopChange:
		c.jump = nil
	case protocol.EndReads:
		c.readers = slices.DeleteFunc(c.readers, func(r *reader) bool { return r.at == a.At })
	default:
		return false
	}
	return true
}

// takePush lets the machine decide about a push, and returns its answer.
func (h *host) takePush(c *replica, p protocol.Push, writes []put) (answer protocol.AnswerPush) {
	actions := c.copy.Step(h.leaseClock(), protocol.PushArrived{Fence: p.Fence, From: p.From, To: p.To, Here: h.here(c), HasRoom: true})
	for i := 0; i < len(actions); i++ {
		switch a := actions[i].(type) {
		case protocol.StorePush:
			next := version{at: a.To, image: c.complete(a.From).image}
			for _, w := range writes {
				next.write(w.block, w.number)
			}
			if c.jump != nil && !c.jump.fills {
				c.jump = nil
			}
			c.setAside()
			h.install(c, next)
			actions = append(actions, c.copy.Step(h.leaseClock(), protocol.PushStored{At: a.To})...)
		case protocol.AnswerPush:
			answer = a
		}
	}
	return answer
}

// holds lets the machine answer a host that has revoked a fence.
func (h *host) holds(c *replica, v *core.View, revoked scstore.Fence) (answer protocol.AnswerHolds) {
	for _, action := range c.copy.Step(h.leaseClock(), protocol.HoldsAsked{Revoked: revoked, View: v, Here: h.here(c)}) {
		switch a := action.(type) {
		case protocol.RefuseFence:
			h.refuse(c, a.Fence)
		case protocol.AnswerHolds:
			answer = a
		}
	}
	return answer
}

// openReader opens a position for some seconds. No host opens one twice, because the late end of the first pin could end the second.
func (h *host) openReader(c *replica, at scstore.Position) {
	if at.Compare(c.lastRead) <= 0 {
		return
	}
	r := &reader{at: at}
	c.lastRead, c.readers = at, append(c.readers, r)
	h.after(h.w.between(time.Second, 9*time.Second), func() {
		c.readers = slices.DeleteFunc(c.readers, func(o *reader) bool { return o == r })
	})
	h.reviewSoon(c)
}
