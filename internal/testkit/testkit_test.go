package testkit

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// recorder is a test that keeps its failure to itself.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Errorf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }
func (r *recorder) FailNow()                          { runtime.Goexit() }

func TestWait_EndsWithTheConditionOrEndsTheTest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		Eventually(t, "a minute has passed", func() bool { return time.Since(start) >= time.Minute })
		if late := time.Since(start) - time.Minute; late < 0 || late > maxPause {
			t.Errorf("the wait ended %v after its condition", late)
		}
		r, explained := &recorder{TB: t}, false
		var test sync.WaitGroup
		test.Go(func() {
			Wait{Explain: func() { explained = true }}.Until(r, "the end", func() bool { return false })
			t.Error("the test goes on after a hang")
		})
		test.Wait()
		if r.failure != "not within 3m0s: the end" || !explained {
			t.Errorf("failure %q, explained: %v", r.failure, explained)
		}
	})
}

func TestHealthy_IgnoresOnlyTheMachinesFreeSpace(t *testing.T) {
	const space = "little space: 9 MiB of 900 MiB are free"
	for problem, want := range map[string]bool{"": true, space: true, space + " (and 1 more)": false, "no majority": false} {
		if got := NoProblem(problem); got != want {
			t.Errorf("NoProblem(%q) = %v", problem, got)
		}
	}
	for _, c := range []struct {
		output string
		want   bool
	}{
		{"checked 0B, 0 findings\n", true},
		{"checked 0B, 1 finding\nwarning: d: " + space + "\n  hint: free space\n", true},
		{"checked 0B, 2 findings\nwarning: d: " + space + "\nerror: v: damaged\n", false},
		{"checked 0B, 1 finding\nerror: v: damaged\n", false},
		{"", false},
		{`{"findings": []}`, true},
		{`{"findings": [{"message": "` + space + `"}]}`, true},
		{`{"findings": [{"message": "damaged"}]}`, false},
		{`{"findings": null}`, false},
	} {
		if got := NoFindings(c.output); got != c.want {
			t.Errorf("NoFindings(%q) = %v", c.output, got)
		}
	}
}
