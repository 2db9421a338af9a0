package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// NewestOf returns the newest position that a disk shows, complete or as a map.
func NewestOf(m meta.Replica) scstore.Position {
	if m.Partial.Compare(m.Complete) > 0 {
		return m.Partial
	}
	return m.Complete
}

// Unreported returns the complete positions of this disk that the log does not know yet. It leaves
// out those that are neither the newest nor a root.
func Unreported(v *View, h *Here) (items []meta.AckItem) {
	mine, _ := v.Mine()
	newest := h.Newest(v)
	for _, at := range slices.Concat(h.Holds, h.claimed(v)) {
		if at != newest && !v.IsRoot(at) {
			continue
		}
		_, reported := slices.BinarySearchFunc(mine.Holds, at, scstore.Position.Compare)
		if _, known := v.Point(at); known && !reported {
			items = append(items, meta.AckItem{ID: v.ID, Position: at, Complete: true})
		}
	}
	return items
}

// UnreportedMap is Unreported for the map of a lazy copy.
func UnreportedMap(v *View, h *Here) []meta.AckItem {
	mine, _ := v.Mine()
	at := h.NewestMap(v)
	if at.Compare(h.Newest(v)) <= 0 || at == mine.Partial || at.Compare(mine.Complete) <= 0 {
		return nil
	}
	return []meta.AckItem{{ID: v.ID, Position: at}}
}

// Lost returns a position that this host lacks although the log says that it has it, zero for none.
// The log has to be corrected, so that no host relies on it. Only copies are checked: owners, hosts
// in a hand-off and branching hosts have their positions as long as their facts are reliable.
func Lost(v *View, h *Here) scstore.Position {
	if !v.Current() || h.Fence != 0 || h.Role == InDoubt || h.Role == Source || h.Role == Target || len(h.Left) > 0 {
		return scstore.Position{}
	}
	mine, _ := v.Mine()
	for _, at := range mine.Holds {
		if !h.IsComplete(at) && !h.Marked(at) && (!h.InBackfill(at) || at == v.Record.Head) {
			return at
		}
	}
	return scstore.Position{}
}

// OwesNothing returns the forks that wait for this host although it has no writes for them.
func OwesNothing(v *View, fence scstore.Fence, left []Leftover) (list []meta.Fork) {
	for _, f := range v.Forks {
		kept := slices.ContainsFunc(left, func(l Leftover) bool { return v.ForkOf(l) == f })
		if f.Waiting && f.Owner == v.Disk && (fence == 0 || fence > f.Fence) && !kept {
			list = append(list, f)
		}
	}
	return list
}

// ForkOf returns the fork that waits for a leftover, zero for none.
func (v *View) ForkOf(l Leftover) meta.Fork {
	for _, f := range v.Forks {
		if f.Waiting && f.Owner == v.Disk && f.Fence >= l.Fence {
			return f
		}
	}
	return meta.Fork{}
}
