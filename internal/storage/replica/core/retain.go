package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// Keep is one reason to have a position on this host. The position may still have to be fetched.
type Keep struct {
	At       scstore.Position
	Whole    bool // all its blocks should be here; otherwise its map is enough
	Priority Priority
	Reason   Reason
	Disk     meta.DiskID // the other host for which it is kept, if there is one
	Anchors  bool        // the reason is the backfill, which needs only some of its blocks
}

// BaseNeed says how much of a clone's base has to be on the clone's host.
type BaseNeed uint32

// The needs, in ascending order.
const (
	NeedNothing BaseNeed = iota
	NeedMap
	NeedAll
)

// Retention is everything that a host should have of one volume, and what it has to do to get there.
type Retention struct {
	Keeps   []Keep // a position may have several
	GivenUp []Keep // these would be among Keeps if there were space, or if the placement still named their host

	Wanted   bool // something needs the copy; otherwise it goes as soon as the log allows
	Lazy     bool // only maps are needed, for a lazy placement or for the base of a lazy clone
	Follows  bool // the lazy copy's map follows the head
	Mirrors  bool // see MirrorsSource
	OnDemand bool // missing blocks are fetched only for reads
	Base     BaseNeed

	Next      scstore.Position   // the position to fetch now; zero for none
	Priority  Priority           // of that fetch, and of missing blocks
	Neighbour meta.DiskID        // a host of this site that will soon have Next, and is worth waiting for
	Backfill  []scstore.Position // older positions to fetch, the newest first

	Unpin   []meta.PinID       // leases to end: this host's own, and those of absent hosts
	Release []scstore.Position // complete positions to give up, if the log agrees
	Revoke  []scstore.Position // complete positions that only absent or stuck copies need, to be reported as lost
	Unmark  []scstore.Position // marks to remove
	Evict   []scstore.Position // maps whose blocks are a cache
}

// Retain decides what a host keeps of a volume. It is the only place where that is decided: protocol.Copy
// turns the result into actions, and volume info and df show its reasons.
func Retain(v *View, h *Here, pressure Pressure) Retention {
	var r Retention
	r.chooseForm(v, h, pressure)
	r.chooseNext(v, h)
	for _, k := range r.reasons(v, h) {
		if r.givesUp(v, h, k, pressure) {
			r.GivenUp = append(r.GivenUp, k)
		} else {
			r.Keeps = append(r.Keeps, k)
		}
	}
	if v.Current() { // an old state may lack a root that exists now
		r.chooseRemovals(v, h, pressure)
	}
	return r
}

// Kept returns the set of the positions in Keeps. A volume with a thousand snapshots has as many.
func (r *Retention) Kept() map[scstore.Position]bool {
	kept := make(map[scstore.Position]bool, len(r.Keeps))
	for _, k := range r.Keeps {
		kept[k.At] = true
	}
	return kept
}

// OnlyAnchors reports whether a position is kept for nothing but the backfill that is based on it.
func (r *Retention) OnlyAnchors(at scstore.Position) (yes bool) {
	for _, k := range r.Keeps {
		if k.At == at && !k.Anchors {
			return false
		}
		yes = yes || k.At == at
	}
	return yes
}

// Grows reports whether the host still has to store blocks for a copy or a branch, and so can lack space for them.
func (r *Retention) Grows(h *Here) bool {
	return len(h.Left) > 0 || !r.Lazy && r.Next != scstore.Position{} || !r.OnDemand && h.Partial != scstore.Position{}
}

// FollowsOnly reports whether this host only copies the writes of another one, and no promote waits for it.
func (h *Here) FollowsOnly() bool { return (h.Role == Copy || h.Role == Absent) && !h.Owes }

// chooseForm decides whether the host has a complete copy, a map, or nothing.
func (r *Retention) chooseForm(v *View, h *Here, pressure Pressure) {
	whole, lazily := PlacedWhole(v, h), PlacedLazily(v, h)
	free := h.FollowsOnly() && h.HasAll(h.Bases)
	r.Lazy = free && (lazily || h.BaseOfMaps && !whole)
	r.Follows = r.Lazy && lazily
	r.OnDemand = r.Lazy || free && v.Record.Kind == meta.KindVolume && !whole

	mayGo := h.Table && h.FollowsOnly() && v.Tenure.Holder != v.Disk && v.Current() && len(h.Bases) == 0 && !h.Mapping
	spare := len(v.Placement.Sites) == 0 && !v.SingleCopy && !h.Acquired && !pressure.Spare
	r.Wanted = !mayGo || whole || v.lazyHere() || requested(v, h) || spare

	mapOnly := h.FollowsOnly() && lazily || r.OnDemand && h.Table && len(h.Holds) == 0
	switch {
	case len(h.Bases) > 0, !mapOnly && (h.Table || h.Target || h.Fence != 0 || whole):
		r.Base = NeedAll
	case mapOnly, h.BaseOfMaps:
		r.Base = NeedMap
	}
	switch {
	case !h.FollowsOnly(), len(h.Bases) > 0, h.Asked:
		r.Priority = PriorityGuest
	case whole:
		r.Priority = PriorityPromised
	case !r.OnDemand:
		r.Priority = PrioritySpare
	}
}

// lazyHere reports whether the placement is lazy and names this host's site.
func (v *View) lazyHere() bool { return v.Placement.ModeAt(v.Site) == meta.ModeLazy }

// requested reports whether something other than a placement needs the copy.
func requested(v *View, h *Here) bool {
	switch {
	case v.Tenure.Phase == meta.PhaseRevoked: // the promote may continue from any copy, and the others may be lost
		return true
	case h.Asked, h.InDrive:
		return true
	case h.Acquired:
		return len(h.Holds) > 0 && v.OnlyStable()
	}
	return v.Record.Kind == meta.KindBranch
}

// chooseNext decides which positions the host fetches.
func (r *Retention) chooseNext(v *View, h *Here) {
	r.Backfill = Backfills(v, h)
	r.Mirrors = MirrorsSource(v, h)
	copies := h.Role == Absent || h.Role == Copy || r.Mirrors
	follower := copies && !v.Owns() && v.Record.Life == meta.Live && v.Record.Head != scstore.Position{}
	pushed := slices.ContainsFunc(h.Holds, v.Ahead) && h.HasAll(h.Bases)
	switch {
	case !follower, pushed, Relays(v, h), !v.Current(): // an old state could send the copy back
	case r.Follows:
		r.Next = NextMap(v, h)
		r.Unpin = MapUnpins(v, h, r.Next)
	case !r.Lazy:
		if r.Next, r.Unpin = NextCopy(v, h, h.Bases, h.WaitsForSpace); awaitsSite(v, h, r.Next) {
			r.Next = scstore.Position{}
		}
		r.Neighbour = neighbourFor(v, h, r.Next)
	}
}

// givesUp reports whether a reason does not count now.
func (r *Retention) givesUp(v *View, h *Here, k Keep, pressure Pressure) bool {
	switch {
	case !v.Current(), k.Disk == "":
		return false
	case k.Reason == ReasonFollower && h.Yields != scstore.Position{}:
		return true // this copy's own progress needs the space
	case (k.Reason == ReasonFollower || k.Reason == ReasonMoment) && pressure.Lagging:
		return !v.synced(k.Disk)
	case k.Reason == ReasonAbsentHost && v.unplaced(k.Disk):
		return true // that host deletes its copy when it returns
	}
	return k.Priority == PrioritySpare && pressure.Spare
}

// synced reports whether flushes wait for a disk.
func (v *View) synced(disk meta.DiskID) bool {
	return slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Disk == disk && m.Synced })
}

// unplaced reports whether a disk has a copy at a site that the placement leaves out.
func (v *View) unplaced(disk meta.DiskID) bool {
	return (len(v.Placement.Sites) > 0 || v.SingleCopy) && slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool {
		return m.Disk == disk && !slices.Contains(v.Placement.Sites, m.Site)
	})
}

// chooseRemovals decides what goes, from what is kept.
func (r *Retention) chooseRemovals(v *View, h *Here, pressure Pressure) {
	kept := r.Kept()
	// The newest mark always stays, because it identifies the content of the table's head.
	for _, at := range h.Marks[:max(len(h.Marks)-1, 0)] {
		decided := at.Compare(v.Record.Head) <= 0 || h.Fence == 0 && (!h.IsComplete(at) || !v.Ahead(at)) || at.Fence < h.Fence
		if decided && at != (scstore.Position{}) && !kept[at] {
			r.Unmark = append(r.Unmark, at)
		}
	}
	for _, k := range r.GivenUp {
		if k.Reason == ReasonAbsentHost {
			r.endLeases(v, k)
		}
		if k.Reason == ReasonAbsentHost || k.Reason == ReasonMoment {
			r.revoke(v, h, k)
		}
	}
	if h.IsComplete(h.Yields) && MayYield(v, h) {
		r.Release = append(r.Release, h.Yields)
	}
	if !h.FollowsOnly() || Relays(v, h) || v.Tenure.Phase == meta.PhaseRevoked || v.Record.Kind == meta.KindBranch || r.Wanted && !r.OnDemand {
		return
	}
	if r.Follows && pressure.Spare && v.Dispensable(h.hears) {
		r.Release = append(r.Release, slices.DeleteFunc(slices.Clone(h.Holds), func(at scstore.Position) bool { return h.relies(v, at) })...)
	}
	mine, _ := v.Mine()
	for _, at := range slices.Backward(h.Marks) { // earlier maps may share blocks with a complete position
		if at == (scstore.Position{}) || h.IsComplete(at) || holds(mine, at) {
			break
		}
		r.Evict = append(r.Evict, at)
	}
}

// endLeases ends the leases that an absent host has on a position. Any host may do that.
func (r *Retention) endLeases(v *View, k Keep) {
	for _, pin := range v.Pins {
		if pin.Disk == k.Disk && pin.Position == k.At && !slices.Contains(r.Unpin, pin.ID) {
			r.Unpin = append(r.Unpin, pin.ID)
		}
	}
}

// revoke ends the claim that the map or the next moment of another host has on a position. These are roots for as long as
// some host has the position, so this one reports it as lost.
func (r *Retention) revoke(v *View, h *Here, k Keep) {
	needed := slices.ContainsFunc(r.Keeps, func(o Keep) bool { return o.At == k.At && o.Reason != ReasonReported })
	rooted := slices.ContainsFunc(v.Roots, func(root meta.Root) bool {
		return root.Position == k.At && (root.Kind == meta.RootMap || root.Kind == meta.RootMoment)
	})
	// Such a report also takes this host, and sites that lack the head, out of the in-sync set.
	harmless := len(v.InSync) == 0 || v.Owns() && v.Placement.Local > 1 && v.Placement.Mode != meta.ModeSync && len(v.Tethers) == 0
	if rooted && !needed && h.Has(k.At) && harmless && !slices.Contains(r.Revoke, k.At) {
		r.Revoke = append(r.Revoke, k.At)
	}
}

// relies reports whether a reader, a clone or a transfer counts on all blocks of a position being here, or whether this
// is the last copy of a position that the log keeps.
func (h *Here) relies(v *View, at scstore.Position) bool {
	last := v.IsRoot(at) && !v.HeldElsewhere(at)
	return last || slices.Contains(h.Reading, at) || h.uses(at) || slices.ContainsFunc(v.Roots, func(root meta.Root) bool {
		return root.Position == at && (root.Kind == meta.RootClone || root.Kind == meta.RootTether || root.Kind == meta.RootFork)
	})
}

// MayYield reports whether a copy may give up the position Here.Yields, to make room for its next one.
func MayYield(v *View, h *Here) bool {
	arrives := h.Role == Target && !h.Owes && h.Partial.Compare(h.Yields) > 0 && !PlacedWhole(v, h)
	needed := v.IsRoot(h.Yields) || h.uses(h.Yields) || len(h.Reading) > 0
	return (h.FollowsOnly() || arrives) && !needed && v.HeldElsewhere(v.Record.Head)
}

// Outdated returns the complete position that a copy may give up for the newer one whose map it has, or zero. A copy
// that the placement asks for has none.
func Outdated(v *View, h Here) scstore.Position {
	h.Yields = h.Newest(v)
	if h.Partial.Compare(h.Yields) <= 0 || PlacedWhole(v, &h) || !MayYield(v, &h) {
		return scstore.Position{}
	}
	return h.Yields
}
