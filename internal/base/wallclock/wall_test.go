package wallclock

import (
	"testing"
	"time"
)

func TestNow_IsTheTimeOfDayAlone(t *testing.T) {
	before := time.Now()
	got := Now()
	if got != got.Round(0) {
		t.Error("it has a monotonic reading, which a comparison would prefer")
	}
	if after := time.Now(); got.Before(before.Round(0)) || got.After(after.Round(0)) {
		t.Errorf("got %v, want %v to %v", got, before, after)
	}
}
