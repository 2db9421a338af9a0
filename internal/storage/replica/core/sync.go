package core

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
)

// Mirror is a member of the in-sync set: one disk. Without a disk it is a site as a whole, of which any disk may
// confirm a flush. That is the owner's own site, and any other one that has joined below meta.LevelPromises.
type Mirror struct {
	Site meta.SiteID
	Disk meta.DiskID
}

// Join returns the operation by which a mirror joins the set.
func (m Mirror) Join(id scstore.VolumeID, f scstore.Fence) meta.Op {
	if m.Disk == "" {
		return meta.JoinInSync{ID: id, Fence: f, Site: m.Site}
	}
	return meta.SyncDisk{ID: id, Fence: f, Disk: m.Disk, Synced: true}
}

// Leave returns the operation by which a mirror leaves the set.
func (m Mirror) Leave(id scstore.VolumeID, f scstore.Fence) meta.Op {
	if m.Disk == "" {
		return meta.LeaveInSync{ID: id, Fence: f, Site: m.Site}
	}
	return meta.SyncDisk{ID: id, Fence: f, Disk: m.Disk}
}

// Reached returns the disk of a mirror that has the newest complete position, by the log or by its own word.
// The disk is empty if the log knows no copy there.
func (v *View) Reached(m Mirror, told Confirmed) (disk meta.DiskID, at scstore.Position) {
	for _, r := range v.Replicas {
		if has := told.has(r); r.Site == m.Site && (m.Disk == "" || r.Disk == m.Disk) && has.Compare(at) > 0 {
			disk, at = r.Disk, has
		}
	}
	return disk, at
}

// Mirrors returns the members of the in-sync set for which flushes wait.
func (v *View) Mirrors() (list []Mirror) {
	for _, site := range v.InSync {
		before := len(list)
		for _, r := range v.Replicas {
			if r.Site == site && r.Synced {
				list = append(list, Mirror{site, r.Disk})
			}
		}
		if len(list) == before && site != v.Site {
			list = append(list, Mirror{Site: site})
		}
	}
	return list
}

// Unjoined returns those of some sites that a sync placement names, and that have no member of the in-sync set.
func (v *View) Unjoined(sites []meta.SiteID) (list []meta.SiteID) {
	members := v.Mirrors()
	for _, site := range sites {
		named := v.Placement.Mode == meta.ModeSync && slices.Contains(v.Placement.Sites, site)
		if named && !slices.ContainsFunc(members, func(m Mirror) bool { return m.Site == site }) {
			list = append(list, site)
		}
	}
	return list
}

// wanted returns the mirror that a site of a sync placement should have; ok is false if it has no other copy than the
// owner's. The owner's site needs one only if the placement names no other site.
func (v *View) wanted(site meta.SiteID, told Confirmed) (m Mirror, ok bool) {
	if !v.Promises {
		return Mirror{Site: site}, site != v.Site
	}
	copies := slices.DeleteFunc(slices.Clone(v.Replicas), func(r meta.Replica) bool { return r.Site != site || r.Disk == v.Disk || len(r.Holds) == 0 })
	if len(copies) == 0 || site == v.Site && len(v.Placement.Sites) > 1 {
		return m, false
	}
	best := slices.MinFunc(copies, func(a, b meta.Replica) int {
		rank := cmp.Or(order.TrueFirst(!a.Unreliable, !b.Unreliable), order.TrueFirst(a.Synced, b.Synced))
		if rank != 0 || a.Synced { // two members that are ahead in turn would both be told to leave
			return rank
		}
		return told.has(b).Compare(told.has(a))
	})
	return Mirror{site, best.Disk}, true
}

// Joiners returns the mirrors that a sync placement wants, and that are not in the set.
func (v *View) Joiners(told Confirmed) (list []Mirror) {
	if v.Placement.Mode != meta.ModeSync {
		return nil
	}
	in := v.Mirrors()
	for _, site := range v.Placement.Sites {
		if m, ok := v.wanted(site, told); ok && !slices.Contains(in, m) {
			list = append(list, m)
		}
		if site == v.Site && !slices.Contains(v.InSync, site) {
			list = append(list, Mirror{Site: site})
		}
	}
	return list
}

// Surplus returns the disks of the set that another one has replaced, or that no mirror is wanted for any more.
func (v *View) Surplus(told Confirmed) []Mirror {
	in := v.Mirrors()
	return slices.DeleteFunc(slices.Clone(in), func(m Mirror) bool {
		better, ok := v.wanted(m.Site, told)
		return m.Disk == "" || ok && (better == m || !slices.Contains(in, better))
	})
}

// Lacking returns the members of the in-sync set that do not have a position yet.
func (v *View) Lacking(at scstore.Position, told Confirmed) []Mirror {
	return slices.DeleteFunc(v.Mirrors(), func(m Mirror) bool {
		_, has := v.Reached(m, told)
		return has.Compare(at) >= 0
	})
}

// Flushed reports whether the owner may answer a flush whose writes are in the epoch at. The epoch must be
// committed: then no disk can join the set without it. The position that a member has confirmed must be committed
// too. A push may have skipped at, and a successor discards what the log does not know.
func (v *View) Flushed(at scstore.Position, told Confirmed) bool {
	if !v.Current() || !v.Owns() {
		return false
	}
	if v.Placement.Mode != meta.ModeSync {
		return true
	}
	return v.Record.Head.Compare(at) >= 0 && len(v.Lacking(at, told.committed(v))) == 0 && !v.Borrows(told)
}

// Borrows reports whether the owner lacks data of a hand-off that only one site has. A flush covers these too, and the
// owner could not go on without that site. After a promote there is no second site to wait for. The owner's own word
// counts, so that the first flush after a move does not wait for its report.
func (v *View) Borrows(told Confirmed) bool {
	if v.Restoring || slices.ContainsFunc(v.Forks, func(f meta.Fork) bool { return f.Fence == v.Tenure.Fence-1 }) {
		return false
	}
	return slices.ContainsFunc(v.Tethers, func(at scstore.Position) bool {
		sites := map[meta.SiteID]bool{}
		for _, r := range v.Replicas {
			if slices.Contains(r.Holds, at) || r.Disk == v.Disk && told.Newest(r.Disk).Compare(at) >= 0 {
				sites[r.Site] = true
			}
		}
		return len(sites) < 2
	})
}

// MirrorsSource reports whether the target of a hand-off still follows the source like any other copy. In mode sync it
// must, until RELEASE has come: the source waits for its last flushes before it sends that, and these wait for the target.
func MirrorsSource(v *View, h *Here) bool {
	return h.Role == Target && !h.Landed && v.Placement.Mode == meta.ModeSync && !v.Owns() && PlacedWhole(v, h)
}

// Outruns reports whether one more epoch after at could make the log forget a position that a member of the
// in-sync set has and has not reported. A successor could not continue from it then.
func (v *View) Outruns(at scstore.Position, told Confirmed) bool {
	const lead = meta.MaxRecent / 2
	return at.Epoch > lead && slices.ContainsFunc(v.Mirrors(), func(m Mirror) bool {
		_, has := v.Reached(m, told)
		return has.Epoch <= at.Epoch-lead
	})
}

// Outside returns the sites of a sync placement that are not in the in-sync set.
func (v *View) Outside() []meta.SiteID {
	return slices.DeleteFunc(slices.Clone(v.Placement.Sites), func(site meta.SiteID) bool {
		return v.Placement.Mode != meta.ModeSync || slices.Contains(v.InSync, site)
	})
}

// NextPush returns where a push from a position ends: at head, or at a snapshot or base of a clone on the way.
func (v *View) NextPush(from, head scstore.Position) scstore.Position {
	for _, root := range v.Roots { // rising
		if keeps(root) && root.Position.Compare(from) > 0 && v.InHistory(root.Position) {
			return root.Position
		}
	}
	return head
}

// Ahead reports whether a position that the owner has pushed may still enter the history.
func (v *View) Ahead(at scstore.Position) bool {
	return at.Compare(v.Record.Head) > 0 && at.Fence >= v.Tenure.Fence
}

// Abandoned returns the positions of a copy that were pushed and will never enter the history.
func Abandoned(v *View, h *Here) (list []scstore.Position) {
	if h.Role != Copy || !v.Current() {
		return nil
	}
	newest := h.Newest(v)
	for _, at := range h.Holds {
		if _, known := v.Point(at); !known && at.Compare(newest) > 0 && !v.Ahead(at) {
			list = append(list, at)
		}
	}
	return list
}
