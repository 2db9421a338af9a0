package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// elsewhere reports whether another disk of this site owns the volume, or has a copy for which has
// returns true. One copy at each site is enough, unless its disk may be gone soon and this one stays.
func (v *View) elsewhere(has func(m meta.Replica) bool) bool {
	return slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool {
		return m.Site == v.Site && m.Disk != v.Disk && (v.Transient || !m.Transient) && (m.Disk == v.Tenure.Holder || has(m))
	})
}

// PlacedWhole reports whether the placement wants a complete copy on this host, or a caller does. Of
// each site these are the chosen disks, but none begins a copy while the one that it would replace may still return.
// Another copy there goes on following while its host is transient, if an earlier release has made it, and until the
// chosen ones have all its writes.
func PlacedWhole(v *View, h *Here) bool {
	switch {
	case h.Asked:
		return true
	case len(v.Choices) == 0, v.Expendable && len(h.Holds) == 0:
		return false
	case v.isKeeper():
		return len(h.Holds) > 0 || v.Owns() || slices.Index(v.Choices, v.Disk)+v.Resting <= v.ExtraKeepers
	case len(h.Holds) == 0:
		return false
	}
	mine, _ := v.Mine()
	isBehind := func(d meta.DiskID) bool { return h.leads(v, d) }
	return mine.Synced || v.Transient || !h.OnePerSite || slices.ContainsFunc(v.Keepers(), isBehind)
}

// KeepsPlace reports whether the copy of a host that is away is worth waiting for, instead of being replaced at once. It is not if flushes
// are blocked until then, or if the volume was taken from that host and this site has no other copy to spare.
func (v *View) KeepsPlace(away meta.Replica) bool {
	if away.Site != v.Site || away.Disk == v.Disk || away.Disk == v.Tenure.Holder || away.Transient || len(away.Holds) == 0 {
		return false
	}
	hasStandIn := slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Site == v.Site && m.Synced && !m.Away })
	blocksFlushes := away.Synced && v.Protection.DegradeMs == 0 && !hasStandIn
	wasOwner := slices.ContainsFunc(v.Forks, func(f meta.Fork) bool { return f.Waiting && f.Owner == away.Disk })
	return !blocksFlushes && (!wasOwner || v.Placement.CountsHosts())
}

// Dispensable reports whether this host can give its copy up without making a loss worse that may have happened
// already. The log says who has the head, and not whether that host is still there. So one of them has to answer.
// A copy that a placement wants at this site also stays until another host, which answers, has taken its part. A copy at a site
// that the volume has left stays until the new site has a local one.
func (v *View) Dispensable(hears func(meta.DiskID) bool) bool {
	other := func(d meta.DiskID) bool { return d != v.Disk && hears(d) }
	if v.Record.Head != (scstore.Position{}) && !slices.ContainsFunc(v.CompleteHolders(v.Record.Head), other) {
		return false
	}
	if v.Transient {
		return true
	}
	ownerIsEnough := v.Placement.CopiesAt(v.Site, v.Site) == 0
	cannotReplace := func(d meta.DiskID) bool { return !other(d) || d == v.Tenure.Holder && !ownerIsEnough }
	return !slices.ContainsFunc(v.Keepers(), cannotReplace) && !slices.ContainsFunc(v.Unfilled, hears)
}

// leads reports whether this host has a newer position than the log knows of another disk. Pushed
// positions count: a flush may rely on them.
func (h *Here) leads(v *View, other meta.DiskID) bool {
	var theirs scstore.Position
	if i := slices.IndexFunc(v.Replicas, func(m meta.Replica) bool { return m.Disk == other }); i >= 0 {
		theirs = v.Replicas[i].Complete
	}
	return h.Tail != nil && h.Tail.Base.Compare(theirs) >= 0 || slices.ContainsFunc(h.Holds, func(at scstore.Position) bool {
		return at.Compare(theirs) > 0 && (v.InHistory(at) || v.Ahead(at))
	})
}

// PlacedLazily reports whether the placement wants a lazy copy on this host.
func PlacedLazily(v *View, h *Here) bool {
	if !v.Live || !v.lazyHere() || v.Owns() || h.Asked {
		return false
	}
	return len(h.Holds) > 0 || len(h.Marks) > 1 || !v.elsewhere(func(m meta.Replica) bool { return NewestOf(m) != scstore.Position{} })
}

// Followed reports whether the placement, or an announced move, wants a copy at another host.
func (v *View) Followed() bool {
	return v.Destination != "" || v.Placement.Mode != 0 && slices.ContainsFunc(v.Placement.Sites, func(site meta.SiteID) bool { return site != v.Site || v.Transient || len(v.Choices) > 1 })
}

// Follows reports whether the placement keeps a copy at a site up to date.
func (v *View) Follows(site meta.SiteID) bool {
	return v.Placement.Mode != 0 && slices.Contains(v.Placement.Sites, site)
}

// NewestMap returns the newest position of the history whose map is here, zero for none: all
// marks of a host that does not write the volume are complete maps.
func (h *Here) NewestMap(v *View) (newest scstore.Position) {
	for _, at := range slices.Backward(h.Marks) {
		if at.Compare(newest) > 0 && v.InHistory(at) {
			newest = at
		}
	}
	return newest
}

// LastMap returns the position of the history whose map has arrived last, zero for none. The next map is built on it. It
// is older than NewestMap after a reader or a clone has asked for a snapshot.
func (h *Here) LastMap(v *View) scstore.Position {
	for _, at := range slices.Backward(h.Marks) {
		if v.InHistory(at) {
			return at
		}
	}
	return scstore.Position{}
}

// Stays reports whether other hosts keep a position while this one jumps to it. They keep
// snapshots, bases of clones, the newest restore points, positions that this disk leases, its next moment, and all positions of images and
// branches.
func (v *View) Stays(at scstore.Position) bool {
	return v.Record.Kind != meta.KindVolume || slices.ContainsFunc(v.Roots, func(r meta.Root) bool {
		return r.Position == at && (keeps(r) || r.Kind == meta.RootPoint && v.pointsAfter(at) < closeBehind || (r.Kind == meta.RootJump || r.Kind == meta.RootMoment) && r.Disk == v.Disk)
	})
}

// keeps reports whether a root keeps its position until somebody removes it.
func keeps(r meta.Root) bool { return r.Kind == meta.RootSnapshot || r.Kind == meta.RootClone }

// closeBehind is how many restore points a copy may lack and still fetch each one in turn. One that is further behind
// skips all but the milestones, so that a block that is written again and again crosses a slow link only once a minute.
// The backfill brings the others when the copy has caught up.
const closeBehind = 8

// pointsAfter counts the positions of restore points that are newer than one.
func (v *View) pointsAfter(at scstore.Position) (n int) {
	for _, root := range v.Roots { // rising
		if root.Kind.IsPoint() && root.Position.Compare(at) > 0 {
			n, at = n+1, root.Position
		}
	}
	return n
}

// NextCopy returns the next position of a copy, zero for none, and the leases that it releases.
// wanted lists the positions that clones on this host need. A copy that is waiting for space
// keeps only the leases on complete positions that the log does not know yet.
func NextCopy(v *View, h *Here, wanted []scstore.Position, waiting bool) (to scstore.Position, unpin []meta.PinID) {
	shown := h.Newest(v)
	mine, _ := v.Mine()
	for _, pin := range v.Pins {
		at := pin.Position
		switch {
		case pin.Kind != meta.PinJump || pin.Disk != v.Disk:
		case h.IsComplete(at) && v.InHistory(at) && mine.Complete.Compare(at) < 0:
			// The lease stays until the log has this host's report. Otherwise others could drop
			// the position, and then can't list the changes since.
		case waiting, h.IsComplete(at), !v.InHistory(at), at.Compare(shown) < 0 && !slices.Contains(wanted, at):
			unpin = append(unpin, pin.ID)
		default:
			to = at
		}
	}
	if to == (scstore.Position{}) {
		to = nextStop(v, h, wanted)
	}
	return to, unpin
}

// nextStop returns the next position to fetch. Positions that clones on this host need come first.
// Then comes the oldest snapshot or base of a clone that is newer than the copy, or of which the
// copy has only a map, or that another copy at this site is fetching. One that no host has any more is no stop. The
// last one is the head, or the next moment of a VM. A moment that did not fit is skipped, because the guest may have
// discarded data since. The log names a later one when the copy has passed it.
func nextStop(v *View, h *Here, wanted []scstore.Position) scstore.Position {
	for _, at := range wanted {
		if _, known := v.Point(at); known && !h.Has(at) {
			return at
		}
	}
	if !PlacedWhole(v, h) {
		return scstore.Position{}
	}
	shown, last := h.Newest(v), v.Record.Head
	if mine, _ := v.Mine(); len(v.Together) > 0 && v.InHistory(mine.Next) && !h.Asked && !h.LacksSpace {
		last = mine.Next
	}
	near := v.pointsAfter(shown) <= closeBehind
	for _, root := range v.Roots { // rising
		at := root.Position
		stop := keeps(root) && (at.Compare(shown) > 0 || h.Marked(at)) || at.Compare(shown) > 0 && v.neighbourFetches(root)
		if root.Kind.IsPoint() { // the target of a move gets the head first, and the history afterwards
			stop = at.Compare(shown) > 0 && (near || root.Kind == meta.RootMilestone && len(v.Choices) > 0 && !h.LacksSpace)
		}
		if stop && at.Compare(last) <= 0 && v.InHistory(at) && !h.Has(at) && v.HeldElsewhere(at) {
			return at
		}
	}
	if !h.IsComplete(last) && (last == v.Record.Head || last.Compare(shown) > 0) {
		return last
	}
	return scstore.Position{}
}

// neighbourFetches reports whether a root is the target of another host of this site. If this host stops there, the
// blocks cross the WAN only once. The view does not have the site of a host that has nothing yet, so that one counts too.
func (v *View) neighbourFetches(root meta.Root) bool {
	far := slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Disk == root.Disk && m.Site != v.Site })
	return (root.Kind == meta.RootJump || root.Kind == meta.RootMoment) && root.Disk != v.Disk && root.Disk != "" && !far
}

// neighbourFor returns a host of this site that lacks a position, and will fetch fewer bytes over the WAN for it than this
// one, because it is further. Of two that are equally far, the chosen one goes first. So no two hosts wait for each other.
func neighbourFor(v *View, h *Here, to scstore.Position) meta.DiskID {
	shown := h.Newest(v)
	if len(v.Choices) == 0 || v.SyncHere() && shown != (scstore.Position{}) { // flushes must not wait for a detour
		return ""
	}
	var best meta.Replica
	for _, m := range v.Replicas {
		further := m.Complete.Compare(shown) > 0 || m.Complete == shown && m.Disk == v.Choices[0]
		switch {
		case m.Site != v.Site || m.Disk == v.Disk || !h.hears(m.Disk):
		case holds(m, to):
			return ""
		case further && m.Complete.Compare(to) < 0 && m.Complete.Compare(best.Complete) > 0:
			best = m
		}
	}
	return best.Disk
}

// awaitsSite reports whether one of several copies at a site leaves it to another host there to bring a position over the WAN. That host
// is the owner while it lacks blocks, and otherwise the first keeper until the site has anything.
func awaitsSite(v *View, h *Here, to scstore.Position) bool {
	if !v.Placement.CountsHosts() || h.Asked || len(h.Bases) > 0 || len(v.Choices) == 0 || v.IsMember() {
		return false
	}
	neighbours := slices.DeleteFunc(slices.Clone(v.Replicas), func(m meta.Replica) bool { return m.Site != v.Site || !h.hears(m.Disk) })
	if slices.ContainsFunc(neighbours, func(m meta.Replica) bool { return m.Disk == v.Tenure.Holder }) {
		return len(v.Tethers) > 0 && !slices.ContainsFunc(neighbours, func(m meta.Replica) bool { return holds(m, to) })
	}
	isEmpty := !slices.ContainsFunc(neighbours, func(m meta.Replica) bool { return len(m.Holds) > 0 })
	return isEmpty && v.Choices[0] != v.Disk && h.hears(v.Choices[0])
}

// NextMap is NextCopy for a lazy copy. It returns the oldest position, newer than the copy, that is
// a snapshot, the base of a clone, or leased by this disk; otherwise the head. The head may advance
// before this disk has a lease on it. If a jump was running when the copy became lazy, its target comes
// first, so that the staged blocks are used.
func NextMap(v *View, h *Here) scstore.Position {
	shown := h.NewestMap(v)
	if j := h.Jump; j != nil && !j.Map && v.InHistory(j.To) && j.To.Compare(shown) > 0 && v.HeldElsewhere(j.To) {
		return j.To
	}
	for _, root := range v.Roots { // rising
		mine := root.Kind == meta.RootJump && root.Disk == v.Disk
		if (keeps(root) || mine) && root.Position.Compare(shown) > 0 && v.InHistory(root.Position) {
			return root.Position
		}
	}
	if v.Record.Head != shown {
		return v.Record.Head
	}
	return scstore.Position{}
}

// MapUnpins returns the leases that a lazy copy releases while it moves to a position: those on
// positions that the log already keeps for this host, and those on abandoned targets.
func MapUnpins(v *View, h *Here, to scstore.Position) (unpin []meta.PinID) {
	mine, _ := v.Mine()
	for _, pin := range v.Pins {
		if pin.Kind != meta.PinJump || pin.Disk != v.Disk || pin.Position == to {
			continue
		}
		here := h.Marked(pin.Position) && v.InHistory(pin.Position)
		if !here || NewestOf(mine).Compare(pin.Position) >= 0 { // else others would drop it before the log knows the map
			unpin = append(unpin, pin.ID)
		}
	}
	return unpin
}

// LaterStops returns the snapshots, the bases of clones and the head that a placed copy has to fetch after a position,
// if it is new or that position is a snapshot. It returns none for a copy that just follows the writes of a guest.
func LaterStops(v *View, h *Here, to scstore.Position) []scstore.Position {
	stops := v.positions(keeps)
	if !PlacedWhole(v, h) || len(h.Holds) > 0 && !slices.Contains(stops, to) {
		return nil
	}
	passed := func(at scstore.Position) bool { return at.Compare(to) <= 0 || !v.InHistory(at) }
	return slices.Compact(slices.DeleteFunc(append(stops, v.Record.Head), passed))
}
