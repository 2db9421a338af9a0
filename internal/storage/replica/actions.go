package replica

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/internal/base/invariant"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/transfer"
)

// This file carries out the actions of package protocol that change a replica. If one fails, a later review asks for it again.

// tell passes an event that brings no state to the copy's machine. mu is held.
func (r *Replica) tell(event protocol.CopyEvent) { r.carryOut(nil, r.copy.Step(r.set.now(), event)) }

// carryOut carries out the actions that a machine has returned for a view. mu is held.
func (r *Replica) carryOut(v *core.View, actions []protocol.Action) {
	for _, action := range actions {
		r.do(v, action)
	}
}

func (r *Replica) do(v *core.View, action protocol.Action) {
	known := r.schedule(action) || r.changeFacts(action) || r.tellLog(v, action) || r.startWork(v, action) || r.giveUp(v, action)
	invariant.Check(known, "volume %s: nothing carries out %T", r.id, action)
}

// schedule carries out the actions about reviews. Like the functions below, it reports whether the action is one of its own.
func (r *Replica) schedule(action protocol.Action) bool {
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
func (r *Replica) changeFacts(action protocol.Action) bool {
	switch a := action.(type) {
	case protocol.ForgetCommitted:
		r.facts.ForgetCommitted(a.View)
	case protocol.Abandon:
		r.facts.DropComplete(a.At)
	case protocol.SaveFacts:
		r.saveAndReview()
	case protocol.SaveDuty:
		r.facts.Waits, r.facts.Leased, r.facts.Awaited = a.Waits, a.Leased, a.Awaited
		r.saveAndReview()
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
func (r *Replica) saveAndReview() {
	if r.save() == nil {
		r.scheduleReview()
	}
}

// tellLog carries out the actions that propose something.
func (r *Replica) tellLog(v *core.View, action protocol.Action) bool {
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
		r.reportLost(v, a)
	default:
		return false
	}
	return true
}

// reportLost tells the log that no host may rely on this one for a position. mu is held.
func (r *Replica) reportLost(v *core.View, a protocol.ReportLost) {
	if a.Missing {
		r.set.log.Error("a position that this host is said to have is not in its store", "volume", r.id, "position", a.At.String())
	}
	r.set.proposer.Release(v.Group, r.id, a.At, true)
}

// startWork carries out the actions that bring data to this host.
func (r *Replica) startWork(v *core.View, action protocol.Action) bool {
	f := &r.follower
	submit := func(kind transfer.Kind, run func(context.Context)) {
		r.set.fetcher.Submit(transfer.Job{Volume: r.id, Kind: kind, Priority: int(r.copy.Retention().Priority), Run: run})
	}
	switch a := action.(type) {
	case protocol.Fetch:
		f.next = jumpPlan{Fetch: a, sources: r.set.sources(v, a.Holders...)}
		submit(transfer.KindJump, f.jump)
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
		r.readers.renewLoans()
	default:
		return false
	}
	return true
}

// giveUp carries out the actions that free space or end work.
func (r *Replica) giveUp(v *core.View, action protocol.Action) bool {
	switch a := action.(type) {
	case protocol.Unmark:
		r.unmark(a)
	case protocol.Demote:
		r.demote(a)
	case protocol.PruneBackfill:
		r.backfill.prune(v)
	case protocol.EndReads:
		r.readers.endAt(a.At, fmt.Errorf("position %s of volume %s was left out by a promote: %w", a.At, r.id, scstore.ErrFenced))
	case protocol.StopChange:
		r.head.interrupt()
	case protocol.DiscardStaged:
		r.head.discardStaged(a.From)
	case protocol.StopWaitingForSpace:
		r.follower.setLack(nil)
	case protocol.EndReservation:
		r.arrival.end()
	case protocol.RemoveCopy:
		if err := r.removeCopy(); err != nil && !errors.Is(err, scstore.ErrBusy) { // ErrBusy says that a clone is here.
			r.set.log.Warn("a copy that is not needed any more can't be removed", "volume", r.id, "err", err)
		}
	default:
		return false
	}
	return true
}

// unmark removes the mark of a position, unless a clone here is based on it.
func (r *Replica) unmark(a protocol.Unmark) {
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
func (r *Replica) demote(a protocol.Demote) {
	r.facts.DropComplete(a.At)
	if a.Shown {
		r.facts.Partial = a.At
	}
	_ = r.save()
	r.follower.cache.empty.Store(false)
	r.set.log.Info("a copy gives up a position, because this host needs the space", "volume", r.id, "position", a.At.String())
}

// removeCopy removes the copy of a volume that other hosts keep. The facts stay, with the fence that this host refuses.
func (r *Replica) removeCopy() error {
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
