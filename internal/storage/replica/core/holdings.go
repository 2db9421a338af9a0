package core

import (
	"slices"

	"scstore"
	"scstore/internal/storage/space/plan"
)

// Pressure says which steps of a plan for space a replica is carrying out.
type Pressure struct {
	Spare   bool // positions and copies of PrioritySpare go
	Lagging bool // so do the position from which a slow copy continues, and the moment that it lacks
}

// Keepers has for each position at this host the kinds of holdings that keep it.
type Keepers map[scstore.Position][]plan.Kind

// Keepers returns those of the retention.
func (r *Retention) Keepers(v *View, h *Here) Keepers {
	keepers := Keepers{}
	for _, k := range r.Keeps {
		// The log forgets a report together with the last other reason.
		if kind := r.kindOf(h, k); k.Reason != ReasonReported && !slices.Contains(keepers[k.At], kind) && !k.Anchors {
			keepers[k.At] = append(keepers[k.At], kind)
		}
	}
	for i, at := range slices.Concat(h.Marks, h.Backfilled) {
		switch {
		case !v.Current(), at == scstore.Position{}, i == len(h.Marks)-1 && h.Fence == 0: // see chooseRemovals
			keepers[at] = []plan.Kind{plan.Promised}
		case len(keepers[at]) == 0:
			keepers[at] = []plan.Kind{plan.Unneeded}
		}
	}
	return keepers
}

func (r *Retention) kindOf(h *Here, k Keep) plan.Kind {
	follows := func(o Keep) bool { return o.At == k.At && o.Disk == k.Disk && o.Reason == ReasonFollower }
	switch {
	case k.Reason == ReasonOwner: // until the next seal
		return plan.Unneeded
	case k.Reason == ReasonHistory:
		return plan.RestorePoint
	case k.Reason == ReasonBackup:
		return plan.BackupBase
	case k.Priority == PrioritySpare && k.Disk != "":
		return plan.Spare
	case k.Reason == ReasonReader && !slices.ContainsFunc(r.Keeps, follows): // unlike the map of a lazy copy, it does not move on
		return plan.Promised
	case k.Priority == PriorityInUse, k.Reason == ReasonMoment && h.Fence != 0:
		return plan.Lagging
	}
	return plan.Promised
}

// Prospects is what only the running replica knows about the steps that it could take.
type Prospects struct {
	Seals    bool // it has unsealed writes, and may seal them now
	Unused   bool // nothing at this host uses the copy, or is about to
	Evicting bool // its cache has blocks, and no fetch relies on them
}

// Holdings describes what a host can give up of a volume by itself. Restore points, backups and the trash are records of
// the log, which other packages describe.
func Holdings(v *View, h *Here, p Prospects) (list []plan.Holding, keepers Keepers) {
	if !h.Table || !v.Current() {
		return nil, nil
	}
	now := Retain(v, h, Pressure{})
	keepers, kept := now.Keepers(v, h), map[plan.Kind][]plan.Ref{}
	for _, at := range slices.Concat(h.Marks, h.Backfilled) {
		if h.Fence != 0 && at.Compare(h.Head) >= 0 && !p.Seals {
			continue
		}
		for _, kind := range keepers[at] {
			kept[kind] = append(kept[kind], plan.Ref{Volume: v.ID, At: at})
		}
	}
	deleted := now.deletions(v, h, p)
	for _, kind := range []plan.Kind{plan.Unneeded, plan.Cache, plan.Spare, plan.Lagging} {
		one := plan.Holding{Kind: kind, Volume: v.ID, Keeps: kept[kind]}
		if from, ok := deleted[kind]; ok {
			one.Deletes = []plan.Ref{{Volume: v.ID, At: from}}
		}
		if len(one.Keeps)+len(one.Deletes) > 0 {
			list = append(list, one)
		}
	}
	return list, keepers
}

// deletions returns for each kind the position from which on a copy could delete all blocks; zero for the whole copy.
func (r *Retention) deletions(v *View, h *Here, p Prospects) map[plan.Kind]scstore.Position {
	if !h.FollowsOnly() {
		return nil
	}
	from := map[plan.Kind]scstore.Position{}
	if n := len(r.Evict); n > 0 && p.Evicting {
		from[plan.Cache] = r.Evict[n-1]
	}
	pressed, mayLeave := Retain(v, h, Pressure{Spare: true}), p.Unused && MayLeave(v, h)
	switch {
	case mayLeave && !r.Wanted:
		from[plan.Unneeded] = scstore.Position{}
	case mayLeave && !pressed.Wanted:
		from[plan.Spare] = scstore.Position{}
	case r.Follows: // the complete positions of a lazy copy become a cache
		for _, at := range slices.Backward(h.Holds) {
			if !slices.Contains(pressed.Release, at) {
				break
			}
			from[plan.Spare] = at
		}
	}
	return from
}

// MayLeave reports whether the other hosts can do without this host's copy.
func MayLeave(v *View, h *Here) bool {
	_, held := v.Mine()
	return v.Superseded() && !FeedsOwner(v, h) && (!held || v.Dispensable(h.hears))
}

// Superseded reports whether another host has the newest position, and the log would release this host's copy.
func (v *View) Superseded() bool {
	_, held := v.Mine()
	elsewhere := v.Record.Head == scstore.Position{} || v.HeldElsewhere(v.Record.Head)
	return elsewhere && (!held || v.Releasable)
}

// FeedsOwner reports whether the new owner still fetches blocks that this host has. The other copies may be down.
func FeedsOwner(v *View, h *Here) bool {
	return slices.ContainsFunc(v.Tethers, h.IsComplete) || Relays(v, h)
}

// MayRelay reports whether an owner that lacks blocks can hand over all the same. The next owner then asks it for all
// blocks, and it passes on those that it lacks from a host that has them.
func MayRelay(v *View) bool {
	lacksOnlyItsBase := len(v.Tethers) == 0
	return lacksOnlyItsBase || len(v.Tethers) == 1 && v.HeldElsewhere(v.Tethers[0]) && !v.Restoring
}

// Relays reports whether this host has handed such a volume over, and the new owner is still fetching it. Its map then
// has writes that no other host has.
func Relays(v *View, h *Here) bool {
	return h.Fence == 0 && h.Marked(h.Head) && slices.Contains(v.Tethers, h.Head) && !h.IsComplete(h.Head) && !v.HeldElsewhere(h.Head)
}
