package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// InBackfill reports whether a position is in the volume's backfill.
func (h *Here) InBackfill(at scstore.Position) bool {
	_, found := slices.BinarySearchFunc(h.Backfilled, at, scstore.Position.Compare)
	return found
}

// Has reports whether this host has all blocks of a position, in the table or in its backfill.
func (h *Here) Has(at scstore.Position) bool { return h.IsComplete(at) || h.InBackfill(at) }

// HasAll reports whether Has is true for all of some positions.
func (h *Here) HasAll(list []scstore.Position) bool {
	return !slices.ContainsFunc(list, func(at scstore.Position) bool { return !h.Has(at) })
}

// claimed returns the positions of the backfill that the log may know. It leaves out the head, which
// is there only after a promote went back to it: who is said to have the head must be able to write
// above it.
func (h *Here) claimed(v *View) []scstore.Position {
	return slices.DeleteFunc(slices.Clone(h.Backfilled), func(at scstore.Position) bool { return at == v.Record.Head })
}

// Kept returns the positions of the snapshots, the restore points and the bases of clones, ascending, each once.
func (v *View) Kept() []scstore.Position {
	return v.positions(func(root meta.Root) bool { return keeps(root) || root.Kind.IsPoint() })
}

func (v *View) positions(of func(meta.Root) bool) (list []scstore.Position) {
	for _, root := range v.Roots {
		if of(root) {
			list = append(list, root.Position)
		}
	}
	return slices.Compact(list)
}

// HeldElsewhere reports whether another disk has a position completely.
func (v *View) HeldElsewhere(at scstore.Position) bool {
	return slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Disk != v.Disk && holds(m, at) })
}

func holds(m meta.Replica, at scstore.Position) bool {
	_, found := slices.BinarySearchFunc(m.Holds, at, scstore.Position.Compare)
	return found
}

// Backfills returns the snapshots and bases of clones that this host should have, that another one
// has, and that no jump will bring: all that an owner lacks, and those that a copy has passed. The
// newest comes first, because it differs least from what is here.
func Backfills(v *View, h *Here) (list []scstore.Position) {
	owner := h.Fence != 0
	if !v.Live || !h.Table || !owner && (h.Role != Copy || !PlacedWhole(v, h)) {
		return nil
	}
	shown, kept := h.Newest(v), v.Kept()
	if !owner && v.pointsAfter(shown) > closeBehind { // the link is needed for the newest writes
		kept = v.positions(keeps)
	}
	for _, at := range slices.Backward(kept) {
		if h.Has(at) || !v.HeldElsewhere(at) {
			continue
		}
		passed := !v.InHistory(at) || at.Compare(shown) < 0 && !h.Marked(at)
		if owner && at != h.Head && at != h.Partial || !owner && passed {
			list = append(list, at)
		}
	}
	return list
}

// Anchor returns the complete position on which a new backfill for a position is based. A source can
// list the differences only if it has both. So the first choice is the nearest later position that
// a source has. The second is the newest one, which other hosts keep for this one's next jump. Zero
// stands for the volume as it was created.
func Anchor(v *View, h *Here, to scstore.Position) scstore.Position {
	var shared scstore.Position
	for _, at := range h.Holds { // rising
		both := func(m meta.Replica) bool { return m.Disk != v.Disk && holds(m, at) && holds(m, to) }
		if shared.Compare(to) < 0 && v.InHistory(at) && slices.ContainsFunc(v.Replicas, both) {
			shared = at
		}
	}
	if shared != (scstore.Position{}) {
		return shared
	}
	return h.Newest(v)
}

// Unheld counts the positions that this host lacks, or that the log does not know it to have. With
// whole these are at or a later position of the history, and all kept ones that any host has.
// Otherwise it is at alone.
func Unheld(v *View, h *Here, at scstore.Position, whole bool) (n int) {
	mine, _ := v.Mine()
	held := func(at scstore.Position) bool { return h.Has(at) && holds(mine, at) }
	if !whole {
		if held(at) {
			return 0
		}
		return 1
	}
	if head := v.Record.Head; head.Compare(at) < 0 { // a promote went back
		at = head
	}
	if at != (scstore.Position{}) && (mine.Complete.Compare(at) < 0 || !h.IsComplete(mine.Complete)) {
		n++
	}
	// A guest makes new restore points all the time, so nobody can wait for those.
	for _, kept := range v.positions(func(root meta.Root) bool { return keeps(root) || root.Kind.IsPoint() && root.Position.Compare(at) <= 0 }) {
		if !held(kept) && (h.Has(kept) || v.HeldElsewhere(kept)) {
			n++
		}
	}
	return n
}

// OnlyStable reports whether this disk is not transient, and no other such disk has a complete copy.
func (v *View) OnlyStable() bool {
	return !v.Transient && !slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool {
		return m.Disk != v.Disk && !m.Transient && m.Complete != scstore.Position{}
	})
}
