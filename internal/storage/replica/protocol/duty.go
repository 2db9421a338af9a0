package protocol

import (
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// followDuty makes an owner wait for other sites and for its lease, as the placement says. The facts have that before the log is told,
// because after a start the state is not known for a while.
func (o *Owner) followDuty(s *OwnerState) {
	v, h := s.View, &s.Here
	if h.Fence == 0 {
		return
	}
	duty := core.DutyOf(v, h.Facts, s.Renewal, s.LeaseNow)
	awaited := o.stillAwaited(s)
	if duty.Waits != h.Waits || duty.Leased != h.Leased || !slices.Equal(awaited, h.Awaited) {
		h.Waits, h.Leased, h.Awaited, s.Unsaved = duty.Waits, duty.Leased, awaited, true
		o.emit(SaveDuty{Waits: duty.Waits, Leased: duty.Leased, Awaited: awaited})
	}
	if duty.Until != 0 {
		duty.Until = o.keepBounds(s, duty.Until)
	}
	o.emit(Obey{Waits: duty.Waits, Leased: duty.Leased, Until: duty.Until})
	if duty.Accept && o.factsSaved(s) {
		accept := meta.AcceptLease{ID: o.options.Volume, Fence: h.Fence, Revision: v.Protection.Revision}
		o.emit(Propose{Key: o.options.key("accept"), Group: v.Group, Op: accept})
		o.emit(StayActive{})
	}
}

// keepBounds proposes new bounds on the lag of the copies. It returns the end of the lease, or the earlier time at which a copy would
// pass the bound that the log has.
func (o *Owner) keepBounds(s *OwnerState, until time.Duration) time.Duration {
	changes, left, limited := core.Bounds(s.View, func(has scstore.Position) time.Duration {
		if first := s.OldestWrite(has); first != 0 {
			return max(o.now-first, 0)
		}
		return 0
	})
	for _, op := range changes {
		o.emit(Propose{Key: o.options.key("bound", op.Disk, op.WithinMs, op.Renewal), Group: s.View.Group, Op: op, Urgent: true})
		o.emit(StayActive{})
	}
	if !limited {
		return until
	}
	return min(until, max(s.LeaseNow+left, 1))
}

// stillAwaited returns the sites for whose first copies flushes go on waiting.
//
// A site joins the in-sync set only when it has a copy, and a new volume has none yet. If flushes did not wait meanwhile, a new file that
// replaces a protected one would be unprotected. So the owner of a new volume treats the sites of its placement like members that are
// behind: flushes wait until they have joined, or for as long as the placement lets a member lag. The log is not told, because to it a site
// in the set is one that has the flushed writes.
func (o *Owner) stillAwaited(s *OwnerState) []meta.SiteID {
	v, awaited := s.View, s.Here.Awaited
	if len(awaited) == 0 || !v.Current() {
		return awaited
	}
	left, limit := Unjoined(v, awaited), degradeAfter(v)
	if limit == 0 && v.Placement.CountsHosts() && o.now-o.awaitedSince >= SparePatience {
		left = Unjoined(v, slices.Compact(left)) // One member at each site is the floor.
	}
	if len(left) > 0 && limit > 0 && o.now-o.awaitedSince >= limit {
		o.emit(FirstCopiesMissed{Sites: slices.Compact(left), Waited: limit})
		return nil
	}
	return left
}

// degradeAfter returns for how long flushes wait for a copy that lags. With 0 they wait for ever.
func degradeAfter(v *core.View) time.Duration {
	return time.Duration(v.Protection.DegradeMs) * time.Millisecond
}
