package core

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// MirrorsSource reports whether the target of a hand-off still follows the source like any other copy. In mode sync it
// must, until RELEASE has come: the source waits for its last flushes before it sends that, and these wait for the target.
func MirrorsSource(v *View, h *Here) bool {
	return h.Role == Target && !h.Landed && v.SyncHere() && !v.Owns() && PlacedWhole(v, h)
}

// SyncHere reports whether flushes should wait for the copies at this host's site. A host at a site outside a sync placement counts too,
// because it may be the target of a move.
func (v *View) SyncHere() bool {
	return cmp.Or(v.Placement.ModeAt(v.Site), v.Placement.Mode) == meta.ModeSync
}

// Outside returns the sites of a sync placement that are not in the in-sync set.
func (v *View) Outside() []meta.SiteID {
	return slices.DeleteFunc(slices.Clone(v.Placement.Sites), func(site meta.SiteID) bool {
		return v.Placement.ModeAt(site) != meta.ModeSync || slices.Contains(v.InSync, site)
	})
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
