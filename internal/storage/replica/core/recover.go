package core

import (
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
