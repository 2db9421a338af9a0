package replica

import (
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// Role is a host's relation to a volume, as users see it. Package core has more roles.
type Role string

// The roles.
const (
	RoleOwner   Role = "owner"   // it writes
	RoleTarget  Role = "target"  // the owner hands the volume over to it
	RoleReplica Role = "replica" // it has a complete copy
	RolePartial Role = "partial" // it has a map and some of the data
	RoleNone    Role = "none"
)

// Info has what only this host knows about its copy of a volume.
type Info struct {
	Role Role
	// Data that only the owner has, and since when. Only the owner knows them.
	OnlyBytes     int64
	OnlyAtMost    bool // OnlyBytes is an upper bound
	OnlyAtSite    bool // Local copies may have these data too, but no other site has them.
	OnlyFor       time.Duration
	OnlyForLonger bool  // OnlyFor is a lower bound
	Lazy          *Lazy // nil if there is no lazy copy here
	Tether        *Tether
	Doubt         error // why this host does not serve the volume; nil if it is not in doubt
}

// Lazy describes a lazy copy here.
type Lazy struct {
	Position     scstore.Position // of its map; zero for none yet
	BehindFor    time.Duration    // since this host heard of a newer position; 0: it has the newest
	HereBytes    int64            // data of that position that are here
	MissingBytes int64            // data that only other hosts have, those of its bases included
}

// Tether describes the data that an owner still has to fetch.
type Tether struct {
	Source       meta.DiskID // a host that has the data; empty: no host has them
	MissingBytes int64
	ETA          time.Duration // 0: not known
}

// Info describes a volume. Errors: ErrNotFound.
func (s *Set) Info(id scstore.VolumeID) (Info, error) {
	g, err := s.groupOf(id)
	if err != nil {
		return Info{}, fmt.Errorf("volume info: %w", err)
	}
	r := s.replica(id)
	lackID, lackAt := r.firstLack()
	var v, lacking core.View
	err = s.o.Log.View(g, func(st *meta.State) { v, lacking = core.ViewOf(st, s.self(), id), core.ViewOf(st, s.self(), lackID) })
	if err == nil && !v.Live {
		err = fmt.Errorf("volume %s: %w", id, scstore.ErrNotFound)
	}
	if err != nil {
		return Info{}, fmt.Errorf("volume info: %w", err)
	}
	return r.describe(&v, lacking.Sources(lackAt, s.rtt)), nil
}

// firstLack returns the volume whose blocks are missing here, which is the volume itself or its
// nearest incomplete base, and the position that shows them.
func (r *Replica) firstLack() (scstore.VolumeID, scstore.Position) {
	id, at := r.id, scstore.Position{}
	for range maxChain {
		r.mu.Lock()
		partial, base, baseAt := r.facts.Partial, r.facts.Base, r.facts.BasePosition
		whole := at == (scstore.Position{}) || r.facts.IsComplete(at)
		r.mu.Unlock()
		if at == (scstore.Position{}) && partial != (scstore.Position{}) {
			return id, partial
		}
		if !whole || base.IsZero() {
			return r.id, at
		}
		next, ok := r.set.lookup(base)
		if !ok {
			return base, baseAt
		}
		r, at = next, baseAt
	}
	return id, at
}

// describe returns the Info. holders have the blocks that are missing here.
func (r *Replica) describe(v *core.View, holders []meta.DiskID) (out Info) {
	s := r.set
	missing := r.missingBytes()
	r.mu.Lock()
	if h := r.here(); core.PlacedLazily(v, &h) {
		out.Lazy = &Lazy{Position: h.NewestMap(v), BehindFor: r.copy.BehindFor(s.now())}
	}
	r.mu.Unlock()
	if out.Lazy != nil {
		out.Lazy.MissingBytes, out.Lazy.HereBytes = missing, r.dataHere(out.Lazy.Position)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	out.Doubt = r.doubt
	switch {
	case r.facts.Fence != 0:
		out.Role = RoleOwner
	case r.target != nil:
		out.Role = RoleTarget
	case r.facts.Newest(v) != scstore.Position{}:
		out.Role = RoleReplica
	case r.table != nil:
		out.Role = RolePartial
	default:
		out.Role = RoleNone
	}
	if missing > 0 {
		out.Tether = &Tether{MissingBytes: missing}
		if len(holders) > 0 {
			out.Tether.Source = holders[0]
		}
		if rate := r.follower.fillRate(); rate > 0 {
			out.Tether.ETA = time.Duration(float64(missing) / rate * float64(time.Second))
		}
	}
	if out.Role == RoleOwner && r.table != nil {
		out.OnlyAtSite = v.HasLocalAndDistantCopies()
		if out.OnlyBytes, out.OnlyAtMost = r.table.StoredSince(s.ctx, v.NewestDistant()); r.writer.exposed.since != 0 {
			out.OnlyFor, out.OnlyForLonger = s.now()-r.writer.exposed.since, r.writer.exposed.earlier
		}
	}
	return out
}

// dataHere returns how many bytes of a position's data are here, 0 if they can't be counted.
func (r *Replica) dataHere(at scstore.Position) int64 {
	r.mu.Lock()
	t := r.table
	r.mu.Unlock()
	if t == nil {
		return 0
	}
	list, err := t.Data(at, t.Blocks())
	if err != nil {
		return 0
	}
	return int64(scstore.CountBlocks(list)) * scstore.BlockSize
}

// Kept returns the reasons for which this host has positions of a volume. It leaves out that the log lists a position,
// unless there is no other reason for it.
func (s *Set) Kept(id scstore.VolumeID) []core.Keep {
	r, ok := s.lookup(id)
	if !ok {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil || r.doubt != nil || r.table == nil {
		return nil
	}
	if !v.Live {
		return r.keptAfterRemoval()
	}
	_, now := r.retain(&v)
	if r.facts.Fence != 0 && r.facts.Head == (scstore.Position{}) { // a volume that was never sealed has data, but no position
		return []core.Keep{{Whole: true, Priority: core.PriorityGuest, Reason: core.ReasonOwner}}
	}
	explained, seen := map[scstore.Position]bool{}, map[core.Keep]bool{}
	list := slices.DeleteFunc(now.Keeps, func(k core.Keep) bool { // reports come last
		reason := core.Keep{At: k.At, Reason: k.Reason, Disk: k.Disk}
		redundant := seen[reason] || k.Reason == core.ReasonReported && explained[k.At]
		explained[k.At], seen[reason] = true, true
		return redundant || k.At != now.Next && !r.table.Shows(k.At)
	})
	isBase := slices.ContainsFunc(v.Roots, func(root meta.Root) bool { return root.Kind == meta.RootClone })
	if r.table.HasClones() && !r.table.HasBranch() && !isBase {
		// The records know of no clone any more, but this host has yet to flatten or to delete its copy of one.
		whole := r.facts.Partial == scstore.Position{}
		list = append(list, core.Keep{Whole: whole, Priority: core.PriorityPromised, Reason: core.ReasonClone})
	}
	return list
}

// keptAfterRemoval says why the table of a removed volume is still here. mu is held.
func (r *Replica) keptAfterRemoval() (list []core.Keep) {
	marks := append([]scstore.Position{{}}, r.table.Marks()...)
	add := func(applies bool, priority core.Priority, why core.Reason) {
		if applies {
			list = append(list, core.Keep{At: marks[len(marks)-1], Whole: r.facts.Partial == scstore.Position{}, Priority: priority, Reason: why})
		}
	}
	add(len(r.facts.Left) > 0, core.PriorityGuest, core.ReasonBranch)
	add(r.table.HasClones(), core.PriorityPromised, core.ReasonClone)
	add(r.readers.Count() > 0, core.PriorityInUse, core.ReasonReader)
	return list
}
