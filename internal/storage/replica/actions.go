package replica

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/internal/base/invariant"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/readers"
	"scstore/internal/storage/replica/transfer"
)

// executor carries out the actions of package protocol that change a replica. If one fails, a later review asks for it again. Replica.mu is
// held throughout.
type executor struct {
	r *Replica
	v *core.View // The machine has decided on this view. It is nil after an event without one.
}

// tell passes an event that brings no state to the copy's machine. mu is held.
func (r *Replica) tell(event protocol.CopyEvent) { r.carryOut(nil, r.copy.Step(r.set.now(), event)) }

// carryOut carries out the actions that a machine has returned for a view. mu is held.
func (r *Replica) carryOut(v *core.View, actions []protocol.Action) {
	for _, action := range actions {
		executor{r, v}.do(action)
	}
}

func (x executor) do(action protocol.Action) {
	if !x.schedule(action) && !x.changeFacts(action) && !x.tellLog(action) && !x.startWork(action) && !x.giveUp(action) {
		invariant.Check(false, "volume %s: nothing carries out %T", x.r.id, action)
	}
}

// schedule carries out the actions about reviews. Like the functions below, it reports whether the action is one of its own.
func (x executor) schedule(action protocol.Action) bool {
	r := x.r
	switch action.(type) {
	case protocol.StayActive:
		r.markActive()
	case protocol.ReviewNow:
		r.scheduleReview()
	case protocol.ReviewLater:
		r.reviewLater()
	default:
		return false
	}
	return true
}

// changeFacts carries out the actions that change only the facts. If these cannot be written, the next save repeats that.
func (x executor) changeFacts(action protocol.Action) bool {
	r := x.r
	switch a := action.(type) {
	case protocol.ForgetCommitted:
		r.facts.ForgetCommitted(a.View)
	case protocol.Abandon:
		r.facts.DropComplete(a.At)
	case protocol.SaveFacts:
		x.saveAndReview()
	case protocol.SaveDuty:
		r.facts.Waits, r.facts.Leased, r.facts.Awaited = a.Waits, a.Leased, a.Awaited
		x.saveAndReview()
	case protocol.EndTail:
		_ = r.head.endTail()
	case protocol.ShareSite:
		r.facts.OnePerSite = true
		_ = r.save()
	case protocol.ChooseMap:
		r.facts.Partial = a.At
		_ = r.save()
	case protocol.CompleteEpochs:
		r.holdMarked(scstore.Position{})
		r.facts.CompletePending()
		_ = r.save()
	default:
		return false
	}
	return true
}

// saveAndReview writes the facts. The owner's machine has held back what depends on them, so it gets another review.
func (x executor) saveAndReview() {
	r := x.r
	if r.save() == nil {
		r.scheduleReview()
	}
}

// tellLog carries out the actions that propose something.
func (x executor) tellLog(action protocol.Action) bool {
	r, v := x.r, x.v
	s := r.set
	switch a := action.(type) {
	case protocol.Propose:
		s.propose(a)
	case protocol.Pin:
		if s.propose(a.Proposal(r.groupID(), r.id, s.o.Disk)) {
			r.tell(protocol.PinSent{Pin: a})
		}
	case protocol.Unpin:
		s.propose(a.Proposal(v.Group, r.id))
	case protocol.Report:
		if s.proposer.Hold(v.Group, r.id, a.Items) {
			s.reviewer.wakeUp()
		}
		if a.Urgent {
			s.proposer.ReportNow(v.Group, v.Reported)
		}
	case protocol.Release:
		s.proposer.Release(v.Group, r.id, a.At, false)
	case protocol.ReportLost:
		x.reportLost(a)
	default:
		return false
	}
	return true
}

// reportLost tells the log that no host may rely on this one for a position. mu is held.
func (x executor) reportLost(a protocol.ReportLost) {
	r, v := x.r, x.v
	if a.Missing {
		r.set.log.Error("a position that this host is said to have is not in its store", "volume", r.id, "position", a.At.String())
	}
	r.set.proposer.Release(v.Group, r.id, a.At, true)
}

// startWork carries out the actions that bring data to this host.
func (x executor) startWork(action protocol.Action) bool {
	r, v := x.r, x.v
	f := &r.follower
	submit := func(kind transfer.Kind, run func(context.Context)) {
		r.set.fetcher.Submit(transfer.Job{Volume: r.id, Kind: kind, Priority: int(r.copy.Retention().Priority), Run: run})
	}
	switch a := action.(type) {
	case protocol.Fetch:
		f.next = jumpPlan{Fetch: a, sources: r.set.sources(v, a.Holders...), rebuilds: isRebuild(v, a, r.copy.Retention().Priority)}
		if f.next.rebuilds { // The volumes with the fewest copies come first.
			r.set.fetcher.Submit(transfer.Job{Volume: r.id, Kind: transfer.KindRebuild, Priority: -v.CountReliable(), Run: f.jump})
		} else {
			submit(transfer.KindJump, f.jump)
		}
	case protocol.FollowChanges:
		if tap := r.writer.tap; tap != nil {
			tap.Follow(a)
		}
	case protocol.Fill:
		submit(transfer.KindFill, f.fillAll)
	case protocol.Refetch:
		submit(transfer.KindFill, f.cache.refresh)
	case protocol.Backfill:
		submit(transfer.KindBackfill, r.backfill.run)
	case protocol.Flatten:
		r.flattening.start()
	case protocol.Grow:
		if err := r.grow(a.SizeBytes); err != nil {
			r.set.log.Error("a volume does not grow", "volume", r.id, "err", err)
		}
	case protocol.NeedBase:
		r.tellBase(v, a.Need)
	case protocol.RenewLoans:
		r.views().renewLoans()
	default:
		return false
	}
	return true
}

// giveUp carries out the actions that free space or end work.
func (x executor) giveUp(action protocol.Action) bool {
	r, v := x.r, x.v
	switch a := action.(type) {
	case protocol.Unmark:
		x.unmark(a)
	case protocol.Demote:
		x.demote(a)
	case protocol.PruneBackfill:
		r.backfill.prune(v)
	case protocol.EndReads:
		cause := fmt.Errorf("position %s of volume %s was left out by a promote: %w", a.At, r.id, scstore.ErrFenced)
		r.readers.EndUnless(cause, func(reader readers.Reader) bool { return reader.At != a.At })
	case protocol.StopChange:
		r.head.interrupt()
	case protocol.DiscardStaged:
		r.head.discardStaged(a.From)
	case protocol.StopWaitingForSpace:
		r.follower.setLack(nil)
	case protocol.EndReservation:
		r.arrival.end()
	case protocol.RemoveCopy:
		if err := x.removeCopy(); err != nil && !errors.Is(err, scstore.ErrBusy) { // ErrBusy says that a clone is here.
			r.set.log.Warn("a copy that is not needed any more can't be removed", "volume", r.id, "err", err)
		}
	default:
		return false
	}
	return true
}

// unmark removes the mark of a position, unless a clone here is based on it.
func (x executor) unmark(a protocol.Unmark) {
	r := x.r
	s := r.set
	if err := r.table.Unmark(a.At); err != nil {
		s.log.Debug("a position is kept", "volume", r.id, "position", a.At.String(), "err", err)
		return
	}
	r.facts.DropComplete(a.At)
	if a.ForSpace {
		s.log.Info("an old position was given up", "volume", r.id, "position", a.At.String(), "reason", "this host needs the space")
		s.o.Blocks.Reclaim()
	}
	s.space.Freed()
}

// demote makes a released position count as a map. Nothing is evicted until the facts are written.
func (x executor) demote(a protocol.Demote) {
	r := x.r
	r.facts.DropComplete(a.At)
	if a.Shown {
		r.facts.Partial = a.At
	}
	_ = r.save()
	r.follower.cache.empty.Store(false)
	r.set.log.Info("a copy gives up a position, because this host needs the space", "volume", r.id, "position", a.At.String())
}

// removeCopy removes the copy of a volume that other hosts keep. The facts stay, with the fence that this host refuses.
func (x executor) removeCopy() error {
	r := x.r
	if err := r.deleteTable(); err != nil {
		return err
	}
	r.facts.Holds, r.facts.Jump, r.facts.Partial = nil, nil, scstore.Position{}
	r.facts.Acquired, r.follower.verified.spans = false, nil
	r.set.log.Info("a copy that is not needed any more was removed", "volume", r.id,
		"reason", "no placement, reader or clone needs it here, and another host has its data")
	r.set.o.Blocks.Reclaim()
	r.notifyWaiters()
	return r.save()
}
