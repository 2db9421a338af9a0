package replica

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// upkeep does the regular work of a replica, apart from its role. It proposes sealed epochs, lets core.Retain decide
// what this host keeps, carries that out, and reports new positions. The replica stays idle if there is nothing to do
// or to wait for. mu is held.
func (r *Replica) upkeep(v *core.View) {
	w, f := &r.writer, &r.follower
	r.facts.ForgetCommitted(v)
	w.followTiming(v)
	w.commitPending() // before the work on the disk: a flush may wait for it
	inSync := w.mirrors.keepInSync(v)
	r.readers.endLeftOut(v)
	if err := r.grow(v.Record.SizeBytes); err != nil {
		r.set.log.Error("a volume does not grow", "volume", r.id, "err", err)
	}
	f.noteReplaced(v)
	f.noteInvitation(v)
	r.reviewArrival(v)
	h := r.here()
	for _, at := range core.Abandoned(v, &h) {
		r.facts.DropComplete(at)
	}

	h, r.retention = r.retain(v)
	keep := &r.retention
	if h.IsComplete(f.yields) && r.head.holder == nil && !core.MayYield(v, &h) {
		f.yields = scstore.Position{} // the next attempt to jump weighs again
	}
	r.prune(v, &h)
	r.flattening.review(v)
	r.tellBase(v, keep.Base)
	r.readers.renewPins(v)
	r.readers.renewLoans()
	r.readers.pinLongReads(v, &h)
	if f.leaving = false; !keep.Wanted && r.table != nil {
		f.leave(v, &h)
	}

	uses := h.Uses
	h = r.here() // the table may have changed
	h.Uses = uses
	reported := r.report(v, &h)
	r.tellLost(v, &h)
	w.catchUp()
	f.review(v, &h)
	w.exposed = w.exposure(v)
	r.show()
	going := len(keep.Release)+len(keep.Revoke) > 0 || f.leaving || len(keep.GivenUp) > 0 && len(keep.Unpin) > 0
	pressed := r.pressure.at(r.set.now()) != core.Pressure{} // the log does not say when a host turns out to be absent
	if !reported || !inSync || going || pressed || !r.settled(v, &h) {
		r.markActive()
	}
}

// retain asks package core what this host keeps of the volume. It also returns the description on which that is
// based. mu is held.
func (r *Replica) retain(v *core.View) (core.Here, core.Retention) {
	s, f, h := r.set, &r.follower, r.here()
	h.Uses = core.Uses{
		Reading: r.readers.positions(), Using: slices.Concat(r.keptByMoves(), r.writer.mirrors.using(), r.backfill.using(), r.writer.recorded.kept), Lent: r.writer.lentNow(),
		UnderWay: s.proposer.Reported(v.Group, r.id, v.Reported), InDrive: v.Record.Kind == meta.KindImage && h.Table && s.o.Wanted(r.id),
		LacksSpace: f.lacking() != nil, WaitsForSpace: f.waitsForSpace(), Yields: f.yields, Confirmed: r.writer.mirrors.told, Hears: s.o.Hears,
	}
	if j := r.head.holder; j != nil {
		h.Using, h.Mapping = append(h.Using, j.from, j.to), !j.copies
	}
	h.Anchor, _ = r.table.Anchor()
	_, h.Bases = f.demands()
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
	return h, core.Retain(v, &h, r.pressure.at(s.now()))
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

// report adds the positions of this host that the log does not know yet to the next report. It
// returns false if there are any. mu is held.
func (r *Replica) report(v *core.View, h *core.Here) (reported bool) {
	keep := &r.retention
	var items []meta.AckItem
	if keep.Follows {
		items = core.UnreportedMap(v, h)
	}
	items = slices.DeleteFunc(append(items, core.Unreported(v, h)...), func(i meta.AckItem) bool {
		going := i.Position == r.follower.yields || slices.Contains(keep.Release, i.Position) || slices.Contains(keep.Revoke, i.Position)
		return r.follower.leaving || i.Complete && going
	})
	if !r.unsaved && r.set.proposer.Hold(v.Group, r.id, items) {
		r.set.reviewer.wakeUp()
	}
	if r.follower.jumped && !r.unsaved {
		r.follower.jumped = false
		if v.Placement.Mode == meta.ModeSync && len(items) > 0 { // the owner learns of a push from its answer
			r.set.proposer.ReportNow(v.Group, v.Reported)
		}
	}
	return len(items) == 0
}

// settled reports whether a replica has nothing to do and nothing to wait for. Then only an event
// of the log, or an action of this host, can change that. mu is held.
func (r *Replica) settled(v *core.View, h *core.Here) bool {
	w, f, keep, none := &r.writer, &r.follower, &r.retention, scstore.Position{}
	working := r.unsaved || r.head.holder != nil || f.filling || f.lacking() != nil || r.forks.reports || r.flattening.due(v)
	missing := h.Partial != none && !keep.OnDemand || !h.HasAll(h.Bases) || len(keep.Backfill) > 0
	leasing := !keep.Follows && len(r.readers.incomplete()) > 0 || slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.Disk == v.Disk })
	if working || missing || leasing || len(r.readers.borrowed) > 0 || len(h.Pending) > 0 || h.Jump != nil {
		return false
	}
	head := v.Record.Head
	switch h.Role {
	case core.Target, core.Source, core.InDoubt, core.Keeper:
		return false
	case core.Owner, core.Fenced:
		due := w.device == nil || (w.device.written.Load() != 0 || w.needsFirstEpoch() || v.MomentDue()) && v.Followed()
		return !due && (h.Head == none || h.IsComplete(h.Head))
	case core.Absent, core.Making, core.Copy, core.Learner, core.Doubtful:
	}
	if keep.Lazy {
		return (!keep.Follows || head == none || h.NewestMap(v) == head) && !f.cache.refreshDue()
	}
	return head == none || h.IsComplete(head) || !core.PlacedWhole(v, h)
}
