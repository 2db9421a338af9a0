package core

import (
	"cmp"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// NewestFollower returns the newest position that another host has completely, if a placement keeps
// that copy up to date.
func (v *View) NewestFollower() (at scstore.Position, from meta.DiskID) {
	for _, m := range v.Replicas {
		if m.Disk != v.Tenure.Holder && m.Disk != v.Disk && v.Follows(m.Site) && v.InHistory(m.Complete) && m.Complete.Compare(at) > 0 {
			at, from = m.Complete, m.Disk
		}
	}
	return at, from
}

// StartHolders returns the other hosts that may have the map of the tenure's start: those with a complete copy, then
// the latest owners.
func (v *View) StartHolders() []meta.DiskID {
	list := v.CompleteHolders(v.Start)
	for _, g := range slices.Backward(v.Grants) {
		if g.Holder != "" && g.Fence < v.Tenure.Fence && g.Fence+2 >= v.Tenure.Fence && !slices.Contains(list, g.Holder) {
			list = append(list, g.Holder)
		}
	}
	return slices.DeleteFunc(list, func(d meta.DiskID) bool { return d == v.Disk })
}

// CopyProgress is the progress of another host's copy, by the log. Renewed leases count as progress.
type CopyProgress struct {
	Complete, Partial scstore.Position
	Renewals          uint64
}

// ProgressOf returns that of a disk.
func (v *View) ProgressOf(disk meta.DiskID) (now CopyProgress) {
	for _, m := range v.Replicas {
		if m.Disk == disk {
			now.Complete, now.Partial = m.Complete, m.Partial
		}
	}
	for _, p := range v.Pins {
		if p.Disk == disk {
			now.Renewals += p.Renewal
		}
	}
	return now
}

// Sources returns the other disks that have a position completely, the best first: those of this
// site, then the owner, then others, each by round trip.
func (v *View) Sources(at scstore.Position, rtt func(meta.DiskID) time.Duration) []meta.DiskID {
	rank := map[meta.DiskID]int{}
	for _, m := range v.Replicas {
		switch {
		case m.Disk == v.Disk || !slices.Contains(m.Holds, at):
		case m.Site == v.Site:
			rank[m.Disk] = 0
		case m.Disk == v.Tenure.Holder:
			rank[m.Disk] = 1
		default:
			rank[m.Disk] = 2
		}
	}
	list := make([]meta.DiskID, 0, len(rank))
	for disk := range rank {
		list = append(list, disk)
	}
	slices.SortFunc(list, func(a, b meta.DiskID) int {
		return cmp.Or(cmp.Compare(rank[a], rank[b]), cmp.Compare(rtt(a), rtt(b)), cmp.Compare(a, b))
	})
	return list
}

// AnySources returns the Sources of a position, followed by the disks that may have a part of it,
// the latest owners first.
func (v *View) AnySources(at scstore.Position, rtt func(meta.DiskID) time.Duration) []meta.DiskID {
	list := v.Sources(at, rtt)
	add := func(disk meta.DiskID) {
		if disk != "" && disk != v.Disk && !slices.Contains(list, disk) {
			list = append(list, disk)
		}
	}
	for _, g := range slices.Backward(v.Grants) {
		if g.Fence <= at.Fence+1 {
			add(g.Holder)
		}
	}
	for _, m := range v.Replicas {
		add(m.Disk)
	}
	return list
}

// RepairSource is a disk that may have a block, and the positions at which to ask it, the likeliest first.
type RepairSource struct {
	Disk      meta.DiskID
	Positions []scstore.Position
}

// RepairSources returns the other disks with a copy, the nearest first. read is the position at which a damaged block
// was read; zero if it is the newest one, or not known.
func RepairSources(v *View, read scstore.Position, told Confirmed, rtt func(meta.DiskID) time.Duration) (list []RepairSource) {
	mine, _ := v.Mine()
	for _, m := range v.Replicas {
		// An owner keeps what its copies show.
		all := append([]scstore.Position{read, told.Newest(m.Disk), m.Complete, mine.Complete}, m.Holds...)
		slices.Reverse(all[4:])
		s := RepairSource{Disk: m.Disk}
		for _, at := range all {
			if at != (scstore.Position{}) && !slices.Contains(s.Positions, at) {
				s.Positions = append(s.Positions, at)
			}
		}
		// A copy that has yet to fetch an adopted position has most of its blocks in its own tail.
		if slices.ContainsFunc(v.Grants, func(g meta.Grant) bool { return g.Adopted() && m.Complete.Compare(g.Start) < 0 }) {
			s.Positions = slices.Insert(s.Positions, 0, TailName)
		}
		if m.Disk != v.Disk && len(m.Holds) > 0 {
			list = append(list, s)
		}
	}
	slices.SortStableFunc(list, func(a, b RepairSource) int { return cmp.Compare(rtt(a.Disk), rtt(b.Disk)) })
	return list
}

// CountReliable returns how many hosts have a complete copy, and can be relied on.
func (v *View) CountReliable() (n int) {
	for _, m := range v.Replicas {
		if len(m.Holds) > 0 && !m.Unreliable {
			n++
		}
	}
	return n
}

// HasLocalAndDistantCopies reports whether the placement keeps complete copies both at the owner's site and at another.
func (v *View) HasLocalAndDistantCopies() bool {
	return v.Placement.Local >= 2 && len(v.Placement.Sites) >= 2 && v.Placement.Mode != meta.ModeLazy
}

// NewestDistant is NewestElsewhere without the local copies, if the placement also has distant ones. Local copies would hide their lag.
func (v *View) NewestDistant() (at scstore.Position) {
	if !v.HasLocalAndDistantCopies() {
		return v.NewestElsewhere()
	}
	for _, m := range v.Replicas {
		if m.Site != v.Site && m.Complete.Compare(at) > 0 {
			at = m.Complete
		}
	}
	return at
}

// NewestElsewhere returns the newest position that another disk has completely, or zero.
func (v *View) NewestElsewhere() (at scstore.Position) {
	for _, m := range v.Replicas {
		if m.Disk != v.Disk && m.Complete.Compare(at) > 0 {
			at = m.Complete
		}
	}
	return at
}
