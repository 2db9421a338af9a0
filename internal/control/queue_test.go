package control_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/control"
	"scstore/internal/control/controltest"
	"scstore/internal/control/problem"
)

// runs records when each key was reconciled.
type runs struct {
	begun time.Time

	mu    sync.Mutex
	times map[string][]time.Duration
}

func newRuns() *runs { return &runs{begun: time.Now(), times: map[string][]time.Duration{}} }

// note records a run, and returns how many that key has had.
func (r *runs) note(key string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.times[key] = append(r.times[key], time.Since(r.begun))
	return len(r.times[key])
}

func (r *runs) of(key string) []time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.times[key])
}

func (r *runs) want(t *testing.T, key string, seconds ...time.Duration) {
	t.Helper()
	for i := range seconds {
		seconds[i] *= time.Second
	}
	if got := r.of(key); !slices.Equal(got, seconds) {
		t.Errorf("%s ran at %v, want %v", key, got, seconds)
	}
}

// taking returns a function for Task.Reconcile that takes some time.
func (r *runs) taking(d time.Duration) func(context.Context, string) (control.Result, error) {
	return func(_ context.Context, key string) (control.Result, error) {
		r.note(key)
		time.Sleep(d)
		return control.Result{}, nil
	}
}

func start(t *testing.T, task control.Task[string]) (*control.Queue[string], *controltest.Cluster, *controltest.Host) {
	c, h, q := controltest.NewCluster(t, "a1"), controltest.NewHost(), control.NewQueue(task)
	h.Run(t, c, q)
	return q, c, h
}

func keys(list ...string) func() []string { return func() []string { return slices.Clone(list) } }

func changeSetting(c *controltest.Cluster) {
	c.Apply(meta.GroupNamespace, meta.SetSetting{Of: scstore.RootFolder, Tag: meta.TagHistory, Value: "{}"})
}

func TestQueue_AKeyThatIsWokenDuringItsRunGetsExactlyOneMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRuns()
		q, _, _ := start(t, control.Task[string]{Keys: keys("a"), Reconcile: r.taking(5 * time.Second), Workers: 4})
		for range 3 {
			controltest.Pass(time.Second)
			q.Wake("a")
		}
		controltest.Pass(time.Hour)
		r.want(t, "a", 0, 5)
	})
}

func TestQueue_RunsNoMoreKeysAtOnceThanItHasWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRuns()
		start(t, control.Task[string]{Keys: keys("a", "b", "c"), Reconcile: r.taking(time.Second), Workers: 2})
		controltest.Pass(time.Hour)
		r.want(t, "a", 0)
		r.want(t, "b", 0)
		r.want(t, "c", 1)
	})
}

func TestQueue_ThePauseAfterAnErrorGrowsAndOnlyWakeEndsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRuns()
		reconcile := func(_ context.Context, key string) (control.Result, error) {
			if r.note(key) == 6 {
				return control.Result{}, nil
			}
			return control.Result{}, errors.New("it has failed")
		}
		q, _, _ := start(t, control.Task[string]{Keys: keys("a"), Reconcile: reconcile, LastRetry: 4 * time.Second})
		controltest.Pass(12 * time.Second)
		q.Ensure("a")
		controltest.Pass(time.Second)
		q.Wake("a")
		controltest.Pass(7 * time.Second)
		q.Ensure("a")
		controltest.Pass(time.Second)
		r.want(t, "a", 0, 1, 3, 7, 11, 13, 20, 21)
	})
}

func TestQueue_WorkFromTheLogTakesAFixedShareUnlessItIsUrgent(t *testing.T) {
	for urgent, want := range map[bool][2]int{false: {50, 130}, true: {1000, 1001}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRuns()
			concerns := func(meta.GroupID, meta.Op) control.Concern[string] {
				return control.Concern[string]{All: true, Urgent: urgent}
			}
			_, c, _ := start(t, control.Task[string]{Keys: keys("a", "b"), Concerns: concerns, Reconcile: r.taking(10 * time.Millisecond)})
			for range 1000 {
				controltest.Pass(100 * time.Millisecond)
				changeSetting(c)
			}
			lastChange := time.Since(r.begun)
			controltest.Pass(time.Minute)
			got := r.of("b")
			if len(got) < want[0] || len(got) > want[1] || got[len(got)-1] < lastChange {
				t.Errorf("urgent %v: %d passes, want %v; the last at %v, want one after %v",
					urgent, len(got), want, got[len(got)-1], lastChange)
			}
		})
	}
}

func TestLoop_ARefusedCommandWakesNothingAndAGapWakesEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRuns()
		concerns := func(meta.GroupID, meta.Op) control.Concern[string] {
			return control.Concern[string]{Keys: []string{"a"}}
		}
		_, c, _ := start(t, control.Task[string]{Keys: keys("a", "b"), Concerns: concerns, Reconcile: r.taking(0)})
		controltest.Pass(time.Second)
		if _, err := c.Propose(t.Context(), meta.GroupNamespace, meta.Unlink{Folder: scstore.RootFolder, Name: "missing"}); err == nil {
			t.Fatal("a missing name was removed")
		}
		controltest.Pass(time.Second)
		changeSetting(c)
		controltest.Pass(time.Second)
		c.Publish(controltest.Group, consensus.Event{Gap: true})
		controltest.Pass(time.Second)
		r.want(t, "a", 0, 2, 3)
		r.want(t, "b", 0, 3)
	})
}

func TestQueue_AKeyThatIsNoLongerListedLosesItsProblemAtTheNextPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRuns()
		reconcile := func(_ context.Context, key string) (result control.Result, _ error) {
			if r.note(key) == 1 {
				result.Problems = append(result.Problems, problem.RollbackIncomplete.Of(key, nil))
			}
			return result, nil
		}
		q, _, h := start(t, control.Task[string]{Reconcile: reconcile, Resync: time.Minute})
		q.Wake("vm")
		controltest.Pass(time.Hour)
		r.want(t, "vm", 0, 60)
		if want := []string{"begun rollback-incomplete vm", "ended rollback-incomplete vm"}; !slices.Equal(h.Alerts(), want) {
			t.Errorf("got the alerts %q, want %q", h.Alerts(), want)
		}
	})
}

func TestLoop_ATaskThatNeedsTheCurrentStateWaitsForAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newRuns(), controltest.NewCluster(t, "a1")
		c.SetMajority(false)
		careful := control.NewQueue(control.Task[string]{Reconcile: r.taking(0), NeedsCurrentState: true})
		careful.Wake("careful")
		controltest.NewHost().Run(t, c, careful, control.NewQueue(control.Task[string]{Keys: keys("eager"), Reconcile: r.taking(0)}))
		controltest.Pass(9500 * time.Millisecond)
		c.SetMajority(true)
		controltest.Pass(time.Minute)
		r.want(t, "eager", 0)
		r.want(t, "careful", 10)
	})
}

func TestLoop_StoppingWaitsForTheRunsAndStartsNoMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRuns()
		q := control.NewQueue(control.Task[string]{Keys: keys("a", "b"), Reconcile: r.taking(5 * time.Second), Resync: time.Second})
		controltest.NewHost().Run(t, controltest.NewCluster(t, "a1"), q)()
		if took := time.Since(r.begun); took != 5*time.Second {
			t.Errorf("stopping took %v, want the 5s of the run", took)
		}
		q.Wake("b")
		controltest.Pass(time.Hour)
		r.want(t, "b")
	})
}

func TestEvery_KeepsItsIntervalWhateverTheCheckTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRuns()
		task := control.Every("check", 10*time.Second, func(context.Context) error {
			time.Sleep(time.Duration(r.note("check")) * 4 * time.Second)
			return errors.New("it has failed")
		})
		controltest.NewHost().Run(t, controltest.NewCluster(t, "a1"), control.NewQueue(task))
		controltest.Pass(59 * time.Second)
		r.want(t, "check", 0, 10, 20, 40)
	})
}

func TestQueue_KeysThatKeepFailingAreOneProblemUntilTheLastSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun, mendedAfter := time.Now(), map[string]time.Duration{"briefly": 5 * time.Second, "long": time.Minute, "longer": time.Hour}
		_, _, h := start(t, control.Task[string]{
			Name: "chores", Keys: keys("briefly", "long", "longer"),
			Reconcile: func(_ context.Context, key string) (control.Result, error) {
				if time.Since(begun) < mendedAfter[key] {
					return control.Result{}, scstore.ErrBusy
				}
				return control.Result{}, nil
			},
		})
		for _, step := range []struct {
			later time.Duration
			want  int
		}{{16 * time.Second, 0}, {20 * time.Second, 1}, {10 * time.Minute, 1}, {time.Hour, 0}} {
			if controltest.Pass(step.later); len(h.Problems()) != step.want {
				t.Errorf("after %v: got the problems %q", time.Since(begun), h.Problems())
			}
		}
		if got := h.Alerts(); len(got) != 2 {
			t.Errorf("got the alerts %q", got)
		}
	})
}
