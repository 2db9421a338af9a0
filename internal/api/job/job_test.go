package job_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
)

// open opens a registry. Its log must stay empty.
func open(t testing.TB, path string) *job.Registry {
	t.Helper()
	var log bytes.Buffer
	t.Cleanup(func() {
		if log.Len() > 0 {
			t.Errorf("logged: %s", &log)
		}
	})
	return job.NewRegistry(path, slog.New(slog.NewTextHandler(&log, nil)))
}

func begin(t testing.TB, r *job.Registry, about string) (context.Context, *job.Job) {
	t.Helper()
	ctx, j, err := r.Begin(caller.With(t.Context(), "ann"), "", "move", about)
	if err != nil {
		t.Fatal(err)
	}
	return ctx, j
}

func TestRegistry_KeepsJobsOverARestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "jobs")
	r := open(t, path)
	ctx, done := begin(t, r, "web1")
	job.EnterPhase(ctx, "copy")
	done.Progress(5, 5)
	done.End(job.Done, json.RawMessage(`{"fence":7}`))
	_, runs := begin(t, r, "web2")
	_, passed := begin(t, r, "web3")
	passed.Elsewhere(true)
	if _, err := r.Wait(t.Context(), passed.ID()); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("a job of another host: got %v", err)
	}

	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteString(`{"id":"` + done.ID() + `","state":`); err != nil { // the host was killed here
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	r = open(t, path)
	list := r.List()
	if len(list) != 2 || list[0].ID != done.ID() || list[1].ID != runs.ID() {
		t.Fatalf("got %+v", list)
	}
	if i := list[0]; i.State != job.Done || i.Kind != "move" || i.About != "web1" || i.Caller != "ann" || i.DoneBytes != 5 || len(i.Phases) != 1 || i.Outcome != nil {
		t.Errorf("got %+v", i)
	}
	if i := list[1]; i.State != job.Broken || i.EndedAt == nil {
		t.Errorf("a job whose host was killed: got %+v", i)
	}
	if i, err := r.Wait(t.Context(), done.ID()); err != nil || string(i.Outcome) != `{"fence":7}` {
		t.Errorf("got %s, %v", i.Outcome, err)
	}
}

//test:slow
func TestRegistry_ManyJobsStayWithinTheLimits(t *testing.T) {
	path := filepath.Join(t.TempDir(), "jobs")
	r := open(t, path)
	check := func(r *job.Registry, outcomeBytes int) {
		t.Helper()
		list := r.List()
		if len(list) != min(job.MaxEnded, job.MaxOutcomesBytes/outcomeBytes) || list[len(list)-1].About != "2999" {
			t.Errorf("%d jobs, the last one %+v", len(list), list[len(list)-1])
		}
		if f, err := os.Stat(path); err != nil || f.Size() > 2*(job.MaxOutcomesBytes+job.MaxEnded*1024) {
			t.Errorf("the file has %d bytes, %v", f.Size(), err)
		}
	}
	for _, outcomeBytes := range []int{100, 16 << 10} {
		outcome := json.RawMessage(`"` + strings.Repeat("x", outcomeBytes-2) + `"`)
		for n := range 3000 {
			_, j := begin(t, r, fmt.Sprint(n))
			j.End(job.Done, outcome)
		}
		check(r, outcomeBytes)
		check(open(t, path), outcomeBytes)
	}
	_, j := begin(t, r, "large")
	j.End(job.Done, json.RawMessage(`"`+strings.Repeat("x", job.MaxOutcomeBytes)+`"`))
	if i, err := r.Wait(t.Context(), j.ID()); err != nil || i.State != job.Done || i.Outcome != nil {
		t.Errorf("a large outcome: got %s with %d bytes, %v", i.State, len(i.Outcome), err)
	}
	for range job.MaxRunning {
		begin(t, r, "")
	}
	if _, _, err := r.Begin(t.Context(), "", "gc", ""); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("too many at once: got %v", err)
	}
}

func TestRegistry_BackgroundJobsHaveALimitOfTheirOwn(t *testing.T) {
	r := open(t, "")
	var last *job.Job
	for range job.MaxBackground {
		var err error
		if _, last, err = r.BeginBackground(t.Context(), "create", "web"); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := r.BeginBackground(t.Context(), "create", "web"); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("too many at once: got %v", err)
	}
	for range job.MaxRunning {
		begin(t, r, "")
	}
	last.Discard()
	if n := len(r.List()); n != job.MaxBackground+job.MaxRunning-1 {
		t.Errorf("%d jobs are listed", n)
	}
	if _, _, err := r.BeginBackground(t.Context(), "create", "web"); err != nil {
		t.Errorf("after a discarded one: %v", err)
	}
}

func TestStep_EndsWithItsJobAndChangesNothingInIt(t *testing.T) {
	r := open(t, "")
	ctx, j := begin(t, r, "web")
	step := job.Step(ctx)
	job.NoReturn(step)
	if _, err := r.Cancel(t.Context(), j.ID()); err != nil || step.Err() == nil || job.Of(step) != nil {
		t.Errorf("got %v, the step's end %v and its job %v", err, step.Err(), job.Of(step))
	}
}

func TestRegistry_ForgetsAJobAfterADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, "")
		_, runs := begin(t, r, "runs")
		_, old := begin(t, r, "old")
		old.End(job.Failed, nil)
		time.Sleep(job.MaxKept)
		if n := len(r.List()); n != 2 {
			t.Errorf("%d jobs after a day, want 2", n)
		}
		time.Sleep(time.Millisecond)
		if list := r.List(); len(list) != 1 || list[0].ID != runs.ID() {
			t.Errorf("got %+v", list)
		}
	})
}

func TestJob_SaysHowLongItTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, "")
		ctx, j := begin(t, r, "web1")
		time.Sleep(time.Hour)
		job.EnterPhase(ctx, "memory")
		j.Waiting("host b")
		time.Sleep(2 * time.Second)
		if i := r.List()[0]; i.Waiting != "host b" {
			t.Errorf("got %+v", i)
		}
		j.Progress(100, 300)
		if i := r.List()[0]; i.Waiting != "" || i.LeftMs != 4000 {
			t.Errorf("waits for %q, %d ms left; want 4000", i.Waiting, i.LeftMs)
		}
	})
}

func TestCancel_UpToThePointOfNoReturn(t *testing.T) {
	r := open(t, "")
	ctx, j := begin(t, r, "web1")
	if _, err := r.Cancel(caller.With(t.Context(), "bob"), j.ID()); err != nil {
		t.Fatal(err)
	}
	<-ctx.Done()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) || err.Error() != "it was cancelled by bob" {
		t.Errorf("got %v", err)
	}
	j.End(job.Cancelled, nil)
	j.End(job.Failed, nil)
	if i, err := r.Cancel(t.Context(), j.ID()); err != nil || i.State != job.Cancelled {
		t.Errorf("after its end: got %s, %v", i.State, err)
	}

	ctx, j = begin(t, r, "web2")
	job.NoReturn(ctx)
	if _, err := r.Cancel(t.Context(), j.ID()); !errors.Is(err, scstore.ErrBusy) || ctx.Err() != nil {
		t.Errorf("too late: got %v, and its work ended with %v", err, ctx.Err())
	}
	if _, err := r.Cancel(t.Context(), "nothing"); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("got %v", err)
	}
	job.NoReturn(t.Context()) // work that is no job
	job.EnterPhase(t.Context(), "copy")
}

func TestBegin_TakesAnIDOnce(t *testing.T) {
	r := open(t, "")
	id := job.NewID()
	if _, j, err := r.Begin(t.Context(), id, "gc", ""); err != nil || j.ID() != id {
		t.Fatal(err)
	}
	if _, _, err := r.Begin(t.Context(), id, "gc", ""); !errors.Is(err, scstore.ErrExists) {
		t.Errorf("again: got %v", err)
	}
	for _, id := range []string{"a", strings.ToUpper(id), id[:9] + "/", id + "a"} {
		if _, _, err := r.Begin(t.Context(), id, "gc", ""); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%q: got %v", id, err)
		}
	}
}

// Whatever is in the file, the host starts, and the next jobs are kept.
func FuzzNewRegistry(f *testing.F) {
	f.Add([]byte(`{"id":"aaaaaaaaaa","state":"done","ended_at":"2026-12-24T08:00:00Z"}` + "\n{\n\n{}"))
	f.Fuzz(func(t *testing.T, text []byte) {
		path := filepath.Join(t.TempDir(), "jobs")
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		_, j := begin(t, open(t, path), "web1")
		for _, i := range open(t, path).List() {
			if i.ID == j.ID() && i.State == job.Broken {
				return
			}
		}
		t.Error("the job is not there")
	})
}

// A waiter is sent on to the host that takes the job over meanwhile.
func TestWait_ForAJobThatGoesElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := job.NewRegistry("", slog.New(slog.DiscardHandler))
		_, j, err := r.Begin(t.Context(), "", "move", "v")
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, func() {
			j.Elsewhere(true)
			j.End(job.Done, nil)
		})
		if i, err := r.Wait(t.Context(), j.ID()); !errors.Is(err, scstore.ErrNotFound) {
			t.Errorf("got %+v, %v, want ErrNotFound", i, err)
		}
	})
}
