package protocol

import (
	"errors"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// A fetch takes five round trips: the commit, the pin, the manifest, the blocks and the report. That is too long for a flush. So in mode
// sync the owner pushes each epoch while it is being committed, and the copy answers when it has it. This file has both ends of a push.

// PushPause is how long the owner waits after a failed push, and how long a copy waits for the next push before it fetches.
const PushPause = 200 * time.Millisecond

// flight is a push that has no answer yet.
type flight struct {
	from, to scstore.Position
	began    time.Duration
}

// push sends the sealed epochs to the mirrors that lack them.
func (o *Owner) push(s *OwnerState, known copies) {
	v, h := s.View, &s.Here
	if !s.Serving || h.Fence <= h.Floor || h.Draining != nil || s.Unsaved {
		return
	}
	served := []meta.DiskID{"", v.Disk}
	for _, to := range slices.Concat(o.set.joiners, known.members()) {
		disk, from := known.reached(to)
		if slices.Contains(served, disk) || to == (Mirror{Site: v.Site}) { // One disk may stand for its site too.
			continue
		}
		served = append(served, disk)
		if o.streamsSoon(to, disk) {
			continue
		}
		if from.Fence < h.Fence && !h.Marked(from) && !slices.Contains(o.set.joiners, to) {
			from = likelyAfterMove(h)
		}
		o.pushTo(s, to, disk, from)
	}
}

// streamsSoon reports whether a copy follows the journal, or can do so when its last push has ended.
func (o *Owner) streamsSoon(m Mirror, disk meta.DiskID) bool {
	f, pushing := o.stream.follower(disk), o.set.peer(m).pushing
	if f == nil || len(pushing) == 0 {
		return f != nil && f.attached()
	}
	_, follows := o.stream.after(pushing[len(pushing)-1].to)
	return follows && !o.stream.pace.movesOn
}

// pushesTo reports whether a push to a disk has no answer yet.
func (set *inSync) pushesTo(disk meta.DiskID) bool {
	for _, p := range set.peers {
		if p.disk == disk && len(p.pushing) > 0 {
			return true
		}
	}
	return false
}

// pushTo sends one mirror the changes after the position that it has, or will have after the pushes in flight. Only a mirror that keeps up
// gets the next push before it has answered.
func (o *Owner) pushTo(s *OwnerState, to Mirror, disk meta.DiskID, from scstore.Position) {
	p, head := o.set.peer(to), s.Here.Head
	p.disk = disk
	inFlight := len(p.pushing)
	if inFlight > 0 && (!p.keepsUp || inFlight >= maxRounds) {
		return
	}
	if inFlight > 0 && p.pushing[inFlight-1].to.Compare(from) > 0 {
		from = p.pushing[inFlight-1].to
	}
	fetchedSince := p.tooLargeFrom != scstore.Position{} && from.Compare(p.tooLargeFrom) > 0
	if from.Compare(head) >= 0 || o.now < p.pushAfter && !fetchedSince {
		return
	}
	end := nextStop(s.View, from, head)
	p.pushing = append(p.pushing, flight{from, end, o.now})
	o.emit(Push{Mirror: to, Disk: disk, Fence: o.set.fence, From: from, To: end, SizeBytes: s.SizeBytes})
}

// nextStop returns where a push from a position ends: at the head, or at a snapshot or the base of a clone on the way.
func nextStop(v *core.View, from, head scstore.Position) scstore.Position {
	for _, root := range v.Roots { // They are in ascending order.
		lasting := root.Kind == meta.RootSnapshot || root.Kind == meta.RootClone
		if lasting && root.Position.Compare(from) > 0 && v.InHistory(root.Position) {
			return root.Position
		}
	}
	return head
}

// likelyAfterMove returns where the first push to a member begins after a move, or the head if there is no such position. The member has
// confirmed its last positions only to the former owner, and the one in the log is gone here. A wrong guess does no harm: a copy takes only
// a push that begins at its position, and always answers with that.
func likelyAfterMove(h *core.Here) scstore.Position {
	for _, at := range slices.Backward(h.Holds) {
		if at.Fence < h.Fence && at != h.Head {
			return at
		}
	}
	return h.Head
}

// probe checks that a host which has reported the head still answers, before it joins. A lost host may have the head too, and the next
// flush would wait for it.
func (o *Owner) probe(joiner Mirror, disk meta.DiskID, head scstore.Position) {
	p := o.set.peer(joiner)
	if len(p.pushing) > 0 || o.now < p.pushAfter {
		return
	}
	p.pushing, p.disk = []flight{{to: head, began: o.now}}, disk
	o.emit(Push{Mirror: joiner, Disk: disk, Fence: o.set.fence, To: head, Probe: true})
}

// pushEnded records a copy's confirmation. After anything else, the next push to that copy has to wait.
func (o *Owner) pushEnded(e PushEnded) {
	o.emit(ReviewNow{})
	if e.Push.Fence != o.set.fence {
		return
	}
	p := o.set.peer(e.Push.Mirror)
	began := o.set.forgetPush(e.Push)
	if e.Err == nil && e.Has.Compare(e.Push.From) > 0 && e.Has.Compare(o.tenure.head) <= 0 {
		p.keepsUp = o.now-began < joinPatience/2+o.options.Peers.RoundTrip(e.Push.Disk)
		o.set.confirmed.Add(e.Push.Disk, e.Has, o.set.committed)
		return
	}
	p.pushAfter, p.keepsUp, p.tooLargeFrom = o.now+PushPause, false, scstore.Position{}
	if errors.Is(e.Err, scstore.ErrAbsent) {
		p.tooLargeFrom = e.Push.From
	}
}

// forgetPush removes a push from those in flight, and returns when it began.
func (set *inSync) forgetPush(push Push) (began time.Duration) {
	p := set.peers[push.Mirror]
	if p == nil || push.Fence != set.fence {
		return 0
	}
	i := slices.IndexFunc(p.pushing, func(f flight) bool { return f.from == push.From && f.to == push.To })
	if i < 0 {
		return 0
	}
	began = p.pushing[i].began
	p.pushing = slices.Delete(p.pushing, i, i+1)
	return began
}

// Pushing returns the positions from or to which the owner is pushing, which its host has to keep. A push to a host that does not answer
// only waits for its timeout, and needs none.
func (o *Owner) Pushing() (list []scstore.Position) {
	for _, p := range o.set.peers {
		if len(p.pushing) == 0 || !o.options.Peers.Hears(p.disk) {
			continue
		}
		for _, f := range p.pushing {
			list = append(list, f.from, f.to)
		}
	}
	slices.SortFunc(list, scstore.Position.Compare)
	return list
}

// pushArrived stores a push if it begins at the copy's newest complete position. Otherwise the answer names that position.
func (c *Copy) pushArrived(e PushArrived) {
	h := &e.Here
	if err := c.refusalOf(e); err != nil {
		c.emit(AnswerPush{Err: err})
		return
	}
	has, tooLarge := h.NewestHeld(), e.From == e.To
	if tooLarge && has == e.From && c.failures == 0 {
		c.fetchAfter = c.now
	}
	onlyMapped := h.Landed && h.Partial == e.To // The end of a hand-off has overtaken the push of its last epoch.
	if has == e.From && !tooLarge && (!h.Marked(e.To) || onlyMapped) {
		c.emit(StorePush{From: e.From, To: e.To})
		return
	}
	if e.Unsaved {
		c.emit(SaveFacts{})
	}
	c.emit(AnswerPush{Has: has})
}

// refusalOf returns why the copy takes no push at all now, or nil.
func (c *Copy) refusalOf(e PushArrived) error {
	switch h := &e.Here; {
	case h.Role != core.Copy && h.Role != core.Target, !h.Table, c.leaving, len(h.Holds) == 0:
		return errNotFollowing
	case e.Fence <= h.Floor: // This is invariant P4.
		return scstore.ErrFenced
	case !e.HasRoom:
		return scstore.ErrNoSpace
	}
	return nil
}

// pushStored confirms a push. The next epoch will probably be pushed too, so the copy does not begin to fetch it at once.
func (c *Copy) pushStored(e PushStored) {
	c.fetchAfter = c.now + PushPause
	c.emit(AnswerPush{Has: e.At})
}
