package protocol

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
	"scstore/internal/storage/replica/core"
)

// Mirror is a member of the in-sync set, or a copy that should become one. Without a disk it is a site as a whole, of which any disk may
// confirm a flush. That is the owner's own site, and any other one that has joined below meta.LevelPromises.
type Mirror struct {
	Site meta.SiteID
	Disk meta.DiskID
}

// join returns the operation by which a mirror joins the set.
func (m Mirror) join(id scstore.VolumeID, f scstore.Fence) meta.Op {
	if m.Disk == "" {
		return meta.JoinInSync{ID: id, Fence: f, Site: m.Site}
	}
	return meta.SyncDisk{ID: id, Fence: f, Disk: m.Disk, Synced: true}
}

// leave returns the operation by which a mirror leaves the set.
func (m Mirror) leave(id scstore.VolumeID, f scstore.Fence) meta.Op {
	if m.Disk == "" {
		return meta.LeaveInSync{ID: id, Fence: f, Site: m.Site}
	}
	return meta.SyncDisk{ID: id, Fence: f, Disk: m.Disk}
}

// copies is what an owner knows about the copies of a volume: their reports in the log, and their answers to its pushes.
type copies struct {
	view      *core.View
	confirmed core.Confirmed
}

// reached returns the disk of a mirror that has the newest complete position, and that position. The disk is empty if the log knows no copy
// there.
func (c copies) reached(m Mirror) (disk meta.DiskID, at scstore.Position) {
	for _, r := range c.view.Replicas {
		if has := c.confirmed.Has(r); r.Site == m.Site && (m.Disk == "" || r.Disk == m.Disk) && has.Compare(at) > 0 {
			disk, at = r.Disk, has
		}
	}
	return disk, at
}

// members returns the members of the in-sync set for which flushes wait.
func (c copies) members() (list []Mirror) {
	v := c.view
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

// wanted returns the mirror that a site of a sync placement should have. ok is false if the site has no other copy than the owner's. The
// owner's site needs a mirror only if the placement names no other site.
func (c copies) wanted(site meta.SiteID) (m Mirror, ok bool) {
	v := c.view
	if !v.Promises {
		return Mirror{Site: site}, site != v.Site
	}
	there := slices.DeleteFunc(slices.Clone(v.Replicas), func(r meta.Replica) bool {
		return r.Site != site || r.Disk == v.Disk || len(r.Holds) == 0
	})
	if len(there) == 0 || site == v.Site && len(v.Placement.Sites) > 1 {
		return m, false
	}
	best := slices.MinFunc(there, func(a, b meta.Replica) int {
		rank := cmp.Or(order.TrueFirst(!a.Unreliable, !b.Unreliable), order.TrueFirst(a.Synced, b.Synced))
		if rank != 0 || a.Synced { // Two members that are ahead in turn would both be told to leave.
			return rank
		}
		return c.confirmed.Has(b).Compare(c.confirmed.Has(a))
	})
	return Mirror{site, best.Disk}, true
}

// joiners returns the mirrors that a sync placement wants, and that are not in the set.
func (c copies) joiners() (list []Mirror) {
	v := c.view
	if v.Placement.Mode != meta.ModeSync {
		return nil
	}
	members := c.members()
	for _, site := range v.Placement.Sites {
		if m, ok := c.wanted(site); ok && !slices.Contains(members, m) {
			list = append(list, m)
		}
		if site == v.Site && !slices.Contains(v.InSync, site) {
			list = append(list, Mirror{Site: site})
		}
	}
	return list
}

// surplus returns the members that another disk has replaced, or whose site needs no mirror any more.
func (c copies) surplus() []Mirror {
	members := c.members()
	return slices.DeleteFunc(slices.Clone(members), func(m Mirror) bool {
		better, ok := c.wanted(m.Site)
		return m.Disk == "" || ok && (better == m || !slices.Contains(members, better))
	})
}

// anyLacks reports whether a member does not have a position yet.
func (c copies) anyLacks(at scstore.Position) bool {
	return slices.ContainsFunc(c.members(), func(m Mirror) bool {
		_, has := c.reached(m)
		return has.Compare(at) < 0
	})
}

// Unjoined returns those of some sites that a sync placement names, and that have no member of the in-sync set.
func Unjoined(v *core.View, sites []meta.SiteID) (list []meta.SiteID) {
	members := copies{view: v}.members()
	for _, site := range sites {
		named := v.Placement.Mode == meta.ModeSync && slices.Contains(v.Placement.Sites, site)
		if named && !slices.ContainsFunc(members, func(m Mirror) bool { return m.Site == site }) {
			list = append(list, site)
		}
	}
	return list
}
