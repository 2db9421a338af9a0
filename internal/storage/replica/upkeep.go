package replica

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// upkeep passes the applied state to the two machines of package protocol, and carries out what they decide. The owner's comes first,
// because a flush may wait for it. It returns the seal that is due, which the caller starts when it has released mu. mu is held.
func (r *Replica) upkeep(v *core.View) (seal *protocol.SealByTime) {
	w := &r.writer
	for _, action := range r.owner.Step(protocol.Reviewed{OwnerState: w.stateWithLease(v)}) {
		if a, ok := action.(protocol.SealByTime); ok {
			seal = &a
		} else {
			executor{r, v}.do(action)
		}
	}
	w.checkLease()
	r.carryOut(v, r.copy.Step(r.set.now(), protocol.CopyReviewed{CopyState: r.copyState(v)}))

	r.traffic.degraded.Store(r.facts.Fence != 0 && len(v.Outside()) > 0)
	w.exposed = w.exposure(v)
	r.show()
	return seal
}

// copyState describes the replica for the copy's machine. mu is held.
func (r *Replica) copyState(v *core.View) protocol.CopyState {
	return protocol.CopyState{
		View: v, Here: r.hereWithUses(v), Pressure: r.pressure.at(r.set.now()), Work: r.work(),
		Unsaved: r.unsaved, SizeBytes: r.size(), Based: r.flattening.based(), HasClones: r.table != nil && r.table.HasClones(),
		Reads: r.readers.Reads(), Borrows: r.readers.Borrows(), Refetches: r.follower.cache.hasNewer(),
		TooFull: r.follower.tooFull(), Reserved: r.arrival.work != nil, ReservedUntil: r.arrival.until,
		BaseComplete: r.baseComplete, HasBase: r.set.hasBase,
	}
}

// work describes the work in the background. mu is held.
func (r *Replica) work() protocol.Work {
	w := protocol.Work{Filling: r.follower.filling, Flattening: r.flattening.running, BackfillRest: !r.backfill.retry.Ready(r.set.now())}
	if j := r.head.holder; j != nil {
		w.Changing, w.ChangingTo = true, j.to
	}
	if j := r.backfill.job; j != nil {
		w.Backfilling, w.BackfillFrom = true, j.from
	}
	return w
}

// hereWithUses describes this host's copy of the volume, with all that the host is doing with its positions. mu is held.
func (r *Replica) hereWithUses(v *core.View) core.Here {
	s, h := r.set, r.here()
	confirmed, pushing := r.owner.Copies()
	h.Asked, h.Bases = r.follower.demands()
	h.Reading, h.Lent, h.Confirmed, h.Hears = r.readers.Positions(), r.readers.Lent(s.now()), confirmed, s.o.Hears
	h.Using = slices.Concat(r.keptByMoves(), pushing, r.backfill.using(), r.writer.recorded.kept)
	h.UnderWay = s.proposer.Reported(v.Group, r.id, v.Reported)
	h.InDrive = v.Record.Kind == meta.KindImage && h.Table && s.o.Wanted(r.id)
	h.LacksSpace = r.follower.lacking() != nil
	h.Anchor, _ = r.table.Anchor()
	if j := r.head.holder; j != nil {
		h.Using, h.Mapping = append(h.Using, j.from, j.to), !j.copies
	}
	for _, root := range v.Roots {
		if root.Kind != meta.RootClone {
			continue
		}
		if clone, ok := s.lookup(root.Clone); ok {
			need := core.BaseNeed(clone.baseNeed.Load())
			if h.BaseOfMaps = h.BaseOfMaps || need == core.NeedMap; need == core.NeedAll {
				h.Bases = append(h.Bases, root.Position)
			}
		}
	}
	slices.SortFunc(h.Bases, scstore.Position.Compare)
	h.Bases = slices.Compact(h.Bases)
	return h
}

// retain returns what this host should keep of the volume now, and the description on which that is based. mu is held.
func (r *Replica) retain(v *core.View) (core.Here, core.Retention) {
	h, now := r.hereWithUses(v), r.set.now()
	keep := r.copy.Retain(now, v, &h, r.pressure.at(now))
	return h, keep
}

// tellBase records how much of the base must be here. If that has changed, the base is reviewed. mu is held.
func (r *Replica) tellBase(v *core.View, need core.BaseNeed) {
	if v.Record.Base.IsZero() || !v.BaseHere || v.Record.Kind == meta.KindBranch && need != core.NeedNothing {
		return
	}
	if r.baseNeed.Swap(uint32(need)) != uint32(need) {
		r.set.join(v.Record.Base, v.Group).scheduleReview()
	}
}
