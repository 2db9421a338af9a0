package rules

import (
	"testing"

	"scstore/consensus/meta"
)

func TestWrittenWithin_LeavesOutIdleTime(t *testing.T) {
	points := []meta.RestorePoint{{}, {ClockMs: 599_000}, {ClockMs: 609_000}, {ClockMs: 1_000_000}}
	for i, want := range []int64{1000, 10_000, 10_000, 1000} {
		if got := WrittenWithinMs(points, i); got != want {
			t.Errorf("point %d has the writes of %d ms, want %d", i, got, want)
		}
	}
}
