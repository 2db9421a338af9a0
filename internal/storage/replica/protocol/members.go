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

// wanted returns the mirrors that a site with mode sync should have, as far as it has other copies than the owner's.
func (c copies) wanted(site meta.SiteID) (list []Mirror) {
	v := c.view
	if !v.Promises && site != v.Site {
		return []Mirror{{Site: site}}
	}
	there := slices.DeleteFunc(slices.Clone(v.Replicas), func(r meta.Replica) bool {
		return !v.Promises || r.Site != site || r.Disk == v.Disk || len(r.Holds) == 0
	})
	slices.SortStableFunc(there, c.compare)
	for _, r := range there[:min(len(there), v.Placement.CopiesAt(site, v.Site))] {
		list = append(list, Mirror{site, r.Disk})
	}
	return list
}

// compare puts the better of two copies at one site first.
func (c copies) compare(a, b meta.Replica) int {
	if v := c.view; a.Site == v.Site && v.Placement.CountsHosts() { // The disks of a VM then have the same members.
		if rank := order.TrueFirst(slices.Contains(v.Keepers(), a.Disk), slices.Contains(v.Keepers(), b.Disk)); rank != 0 {
			return rank
		}
	}
	rank := cmp.Or(order.TrueFirst(!a.Unreliable, !b.Unreliable), order.TrueFirst(a.Synced, b.Synced))
	if rank != 0 || a.Synced { // Two members that are ahead in turn would both be told to leave.
		return rank
	}
	return c.confirmed.Has(b).Compare(c.confirmed.Has(a))
}

// joiners returns the mirrors that the placement wants, and that are not in the set.
func (c copies) joiners() (list []Mirror) {
	v, members := c.view, c.members()
	for _, site := range v.Placement.Sites {
		if v.Placement.ModeAt(site) != meta.ModeSync {
			continue
		}
		list = append(list, slices.DeleteFunc(c.wanted(site), func(m Mirror) bool { return slices.Contains(members, m) })...)
		if site == v.Site && !slices.Contains(v.InSync, site) {
			list = append(list, Mirror{Site: site})
		}
	}
	return list
}

// surplus returns the members that other disks have replaced, or whose site needs no mirror any more.
func (c copies) surplus() []Mirror {
	members := c.members()
	return slices.DeleteFunc(slices.Clone(members), func(m Mirror) bool {
		better := c.wanted(m.Site)
		isJoining := func(other Mirror) bool { return !slices.Contains(members, other) }
		return m.Disk == "" || slices.Contains(better, m) || slices.ContainsFunc(better, isJoining)
	})
}

// anyLacks reports whether a member does not have a position yet.
func (c copies) anyLacks(at scstore.Position) bool {
	return slices.ContainsFunc(c.members(), func(m Mirror) bool {
		_, has := c.reached(m)
		return has.Compare(at) < 0
	})
}

// Unjoined returns those of some sites that have mode sync, and lack a member of the in-sync set. A site that is listed several times needs
// as many members, unless the placement asks for fewer. All its entries stay until it has them.
func Unjoined(v *core.View, sites []meta.SiteID) []meta.SiteID {
	lacking := map[meta.SiteID]int{}
	for _, site := range sites {
		lacking[site] = min(lacking[site]+1, max(v.Placement.CopiesAt(site, v.Site), 1))
	}
	for _, m := range (copies{view: v}).members() {
		lacking[m.Site]--
	}
	var list []meta.SiteID
	for _, site := range sites {
		if v.Placement.ModeAt(site) == meta.ModeSync && lacking[site] > 0 {
			list = append(list, site)
		}
	}
	return list
}
