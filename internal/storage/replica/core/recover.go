package core

import (
	"fmt"

	"scstore"
	"scstore/consensus/meta"
)

// Unknown returns the newest position of a copy if it is from before a recovery and after the state's head of that
// time, and the copy has no position of the history; else zero.
func Unknown(v *View, h *Here) scstore.Position {
	n := len(h.Holds)
	if n == 0 || h.Role != Copy || !v.Current() || v.Owns() || v.Record.Kind != meta.KindVolume || h.Newest(v) != (scstore.Position{}) {
		return scstore.Position{}
	}
	at := h.Holds[n-1]
	mine, _ := v.Mine()
	if _, known := v.Point(at); known || at.Compare(mine.Complete) <= 0 || !meta.Reincarnated(at.Fence, v.Tenure.Fence) {
		return scstore.Position{}
	}
	return at
}

// Contradiction says how the applied state proves that an owner's facts are too old, and is empty if it does not. The
// proof is an entry that only this host can have caused, and that the facts do not mention. An old state is enough for
// that. hasStart says whether the store shows the position at which the tenure begins.
func Contradiction(v *View, f *Facts, hasStart bool) string {
	head, t := v.Record.Head, v.Tenure
	committed := head.Fence == t.Fence && head != v.Start // an epoch of this tenure is committed, which only this host can do
	mine, _ := v.Mine()
	switch {
	case t.Holder != v.Disk || t.Phase == meta.PhaseRevoked:
	case f.Fence == t.Fence && committed && head.Compare(f.Head) > 0:
		return fmt.Sprintf("the log has position %s of this host, whose store knows only %s", head, f.Head)
	case f.Fence != 0 || t.Fence <= f.Floor || len(f.Left) > 0:
	case committed:
		return fmt.Sprintf("the log has position %s of this host, whose store does not know that it wrote the volume", head)
	case f.Tail != nil && f.Tail.Fence < v.Start.Fence && v.Start.Fence == t.Fence: // this host has yet to name its tail
	case holds(mine, v.Start) && v.Start != scstore.Position{} && !hasStart:
		return fmt.Sprintf("the log says that this host has position %s, and its store does not have it", v.Start)
	}
	return ""
}
