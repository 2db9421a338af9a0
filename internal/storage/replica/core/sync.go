package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// Confirmed has the newest position that each disk has told the owner it has on stable storage.
type Confirmed map[meta.DiskID]scstore.Position

// Mirror returns the disk of a site that has the newest complete position, by the log or by its own word.
// The disk is empty if the log knows no copy there.
func (v *View) Mirror(site meta.SiteID, told Confirmed) (disk meta.DiskID, at scstore.Position) {
	for _, m := range v.Replicas {
		has := m.Complete
		if told[m.Disk].Compare(has) > 0 {
			has = told[m.Disk]
		}
		if m.Site == site && has.Compare(at) > 0 {
			disk, at = m.Disk, has
		}
	}
	return disk, at
}

// Lacking returns the other sites of the in-sync set that do not have a position yet.
func (v *View) Lacking(at scstore.Position, told Confirmed) (sites []meta.SiteID) {
	for _, site := range v.InSync {
		if _, has := v.Mirror(site, told); site != v.Site && has.Compare(at) < 0 {
			sites = append(sites, site)
		}
	}
	return sites
}

// Flushed reports whether the owner may answer a flush whose writes are in the epoch at. The epoch must be
// committed: then no site can join the set without it.
func (v *View) Flushed(at scstore.Position, told Confirmed) bool {
	return v.Current() && v.Owns() && (v.Placement.Mode != meta.ModeSync || v.Record.Head.Compare(at) >= 0 && len(v.Lacking(at, told)) == 0)
}

// Outruns reports whether one more epoch after at could make the log forget a position that a site of the
// in-sync set has and has not reported. A successor could not continue from it then.
func (v *View) Outruns(at scstore.Position, told Confirmed) bool {
	const lead = meta.MaxRecent / 2
	return at.Epoch > lead && slices.ContainsFunc(v.InSync, func(site meta.SiteID) bool {
		_, has := v.Mirror(site, told)
		return site != v.Site && has.Epoch <= at.Epoch-lead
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

// Lossless reports whether the newest position among the hosts that have replied has every flushed write of
// an owner: all copies at another site of the in-sync set are among them.
func (v *View) Lossless(owner meta.DiskID, replied []meta.DiskID) bool {
	return slices.ContainsFunc(v.InSync, func(site meta.SiteID) bool {
		copies := slices.DeleteFunc(slices.Clone(v.Replicas), func(m meta.Replica) bool { return m.Site != site })
		return len(copies) > 0 && !slices.ContainsFunc(copies, func(m meta.Replica) bool { return m.Disk == owner || !slices.Contains(replied, m.Disk) })
	})
}
