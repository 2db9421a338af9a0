package core

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
)

// Tail describes what a copy has got from an owner's stream, and what the log may not know: its newest position, and the writes after
// that. Flushes may have been answered on the strength of it. So the copy keeps it until it has a later position of the history, and a
// successor adopts it.
type Tail struct {
	Fence   scstore.Fence    `json:"fence"`
	Writer  meta.DiskID      `json:"writer"`
	Base    scstore.Position `json:"base"`
	Written bool             `json:"written,omitempty"` // Writes follow Base. The table's head has them, or else the mark of the tail.
}

// Adoptable returns the base of a copy's tail if a successor should continue from that tail, and otherwise zero.
func Adoptable(v *View, f *Facts) scstore.Position {
	if f.Tail == nil || Obsolete(v, f) {
		return scstore.Position{}
	}
	return f.Tail.Base
}

// Obsolete reports whether no flush relies on a copy's tail. Either a position of the history that is here has all its flushes, or the
// history has gone on without it.
func Obsolete(v *View, f *Facts) bool {
	t := f.Tail
	if later := f.Newest(v).Compare(t.Base); later > 0 || later == 0 && !t.Written {
		return true
	}
	// An owner that gets the next fence itself keeps its writes, although that fence begins at the committed head.
	return slices.ContainsFunc(v.Grants, func(g meta.Grant) bool {
		return g.Fence > t.Fence && g.Holder != "" && g.Holder != t.Writer && g.Start.Compare(t.Base) <= 0
	})
}

// AdoptedTail returns the position that the log has made of this host's tail, if the host has yet to mark it. Otherwise it returns zero.
func AdoptedTail(v *View, h *Here) scstore.Position {
	if h.Tail == nil {
		return scstore.Position{}
	}
	mine, _ := v.Mine()
	for _, g := range v.Grants {
		if g.Adopted() && g.Fence > h.Tail.Fence && holds(mine, g.Start) && !h.IsComplete(g.Start) {
			return g.Start
		}
	}
	return scstore.Position{}
}

// Adoption returns the disk whose tail a successor adopts, or the empty one if the chosen position has all that counts. tails has the
// result of [Adoptable] for each host that has answered.
//
// Each member has every flush, so any one will do, and a successor that is a member needs no other host. Without a member, the newest
// tail is the best that is left. No tail follows a moment, because it would part the volume from the other disks of its VM.
func Adoption(v *View, chosen Choice, tails map[meta.DiskID]scstore.Position, successor meta.DiskID) meta.DiskID {
	at := chosen.At
	answered := slices.DeleteFunc(slices.Clone(v.Replicas), func(r meta.Replica) bool {
		_, has := tails[r.Disk]
		return !has
	})
	if len(answered) == 0 || at == (scstore.Position{}) || chosen.Moment {
		return ""
	}
	best := slices.MinFunc(answered, func(a, b meta.Replica) int {
		if a.Synced || b.Synced {
			return cmp.Or(order.TrueFirst(a.Synced, b.Synced), order.TrueFirst(a.Disk == successor, b.Disk == successor))
		}
		return cmp.Or(tails[b.Disk].Compare(tails[a.Disk]),
			order.TrueFirst(slices.Contains(v.InSync, a.Site), slices.Contains(v.InSync, b.Site)),
			order.TrueFirst(a.Disk == successor, b.Disk == successor))
	})
	if tails[best.Disk].Compare(at) < 0 {
		return ""
	}
	return best.Disk
}

// TailName stands for a host's tail in the request for a damaged block, which is then recognised by its checksum. No position has epoch 0.
var TailName = scstore.Position{Fence: 1}

// AnsweringMembers returns the members of the in-sync set that are keys of tails, for [meta.Adopt].
func AnsweringMembers(v *View, tails map[meta.DiskID]scstore.Position) (members []meta.DiskID) {
	for _, r := range v.Replicas {
		if _, answered := tails[r.Disk]; answered && r.Synced {
			members = append(members, r.Disk)
		}
	}
	return members
}

// IsMember reports whether a takeover would count on this host for every flush.
func (v *View) IsMember() bool {
	mine, _ := v.Mine()
	wholeSite := slices.Contains(v.InSync, v.Site) && !slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool {
		return r.Site == v.Site && (r.Synced || r.Disk == v.Tenure.Holder)
	})
	return mine.Synced || wholeSite && mine.Complete != scstore.Position{}
}
