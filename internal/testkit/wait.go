package testkit

import (
	"cmp"
	"testing"
	"time"
)

const (
	// hangLimit is far above the time that a condition needs on a busy machine. It only detects a hang.
	hangLimit = 3 * time.Minute

	// The pause between two checks is a share of the time waited so far. So a quick condition is seen at once, and a
	// slow one, whose check may start a process, leaves the cores to the hosts.
	pauseShare = 4
	minPause   = 100 * time.Microsecond
	maxPause   = 200 * time.Millisecond
)

// Eventually waits until a condition holds, and ends the test if it never does.
func Eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	Wait{}.Until(t, what, holds)
}

// Wait is Eventually with options.
type Wait struct {
	// Limit is for work that takes minutes, and for virtual time, where a limit is exact. Default: three minutes.
	Limit time.Duration
	// Every is a constant pause between checks.
	Every time.Duration
	// Explain logs the state that helps to understand a hang.
	Explain func()
}

// Until waits until a condition holds, and ends the test at the limit.
func (w Wait) Until(t testing.TB, what string, holds func() bool) {
	t.Helper()
	if w.Holds(holds) {
		return
	}
	t.Errorf("not within %v: %s", cmp.Or(w.Limit, hangLimit), what)
	if w.Explain != nil {
		w.Explain()
	}
	t.FailNow()
}

// Holds reports whether a condition holds before the limit. It is for callers without a testing.TB.
func (w Wait) Holds(holds func() bool) bool {
	for start := time.Now(); !holds(); {
		waited := time.Since(start)
		if waited >= cmp.Or(w.Limit, hangLimit) {
			return false
		}
		time.Sleep(cmp.Or(w.Every, min(max(waited/pauseShare, minPause), maxPause)))
	}
	return true
}
