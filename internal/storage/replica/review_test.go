package replica

import (
	"testing"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// TestReview_ARefusalWakesNoReplica: its review would propose the same again.
func TestReview_ARefusalWakesNoReplica(t *testing.T) {
	remove := meta.Command{Op: meta.Remove{ID: scstore.VolumeID{1}}}
	for code, want := range map[meta.Code]int{meta.CodeOK: 1, meta.CodeInUse: 0} {
		woken := concerned(consensus.Event{Command: remove, Result: meta.Result{Code: code}})
		if woken == nil || len(woken) != want {
			t.Errorf("%v: %v are reviewed, want %d", code, woken, want)
		}
	}
}
