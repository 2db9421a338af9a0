package retry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
)

// words collects the reports of a command.
type words struct {
	mu   sync.Mutex
	list []string
}

func (w *words) say(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.list = append(w.list, what)
}

func (w *words) all() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Join(w.list, "; ")
}

func TestDo_EndsAtTheLimitAndSaysWhatItWaitedFor(t *testing.T) {
	for _, c := range []struct {
		last, want error
	}{
		{fmt.Errorf("propose: no leader: %w", scstore.ErrNoMajority), scstore.ErrNoMajority},
		{fmt.Errorf("too many: %w", scstore.ErrBusy), scstore.ErrNoMajority},
		{fmt.Errorf("no answer: %w", scstore.ErrIndeterminate), scstore.ErrIndeterminate},
	} {
		synctest.Test(t, func(t *testing.T) {
			var said words
			begun := time.Now()
			err := Do(Begin(t.Context(), 7*time.Second, said.say), Leader(3), Repeatable, func(context.Context) error { return c.last })
			if !errors.Is(err, c.want) || !strings.Contains(err.Error(), "waited 7s for a leader of group 3") {
				t.Errorf("after %v: got %v", c.last, err)
			}
			if took := time.Since(begun); took != 7*time.Second {
				t.Errorf("it took %v", took)
			}
			if said.all() != "a leader of group 3 to answer" {
				t.Errorf("said %q", said.all())
			}
		})
	}
}

func TestDo_TriesAgainWhatMayPassAndNothingElse(t *testing.T) {
	for _, sentinel := range scstore.Sentinels() {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			err := Do(Begin(t.Context(), 0, nil), Leader(1), Passing, func(context.Context) error {
				if tries++; tries == 3 {
					return nil
				}
				return fmt.Errorf("try %d: %w", tries, sentinel)
			})
			passes := errors.Is(sentinel, scstore.ErrNoMajority) || errors.Is(sentinel, scstore.ErrBusy) || errors.Is(sentinel, scstore.ErrUnreachable)
			if passes && (err != nil || tries != 3) || !passes && (!errors.Is(err, sentinel) || tries != 1) {
				t.Errorf("%v: %d tries, %v", sentinel, tries, err)
			}
		})
	}
}

// A command's waits share one limit; the work between them is not counted.
func TestWait_CountsWaitingAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var said words
		ctx := Begin(t.Context(), 10*time.Second, said.say)
		_, first := Wait(ctx, Leader(1))
		_, second := Wait(ctx, Leader(2)) // at the same time: counts once
		time.Sleep(1500 * time.Millisecond)
		first()
		second()
		time.Sleep(time.Hour) // work
		if left := Of(ctx).Left(); left != 8500*time.Millisecond || said.all() != "" {
			t.Errorf("left %v, said %q", left, said.all())
		}
		waiting, end := Wait(ctx, Host("b of site fra"))
		defer end()
		time.Sleep(600 * time.Millisecond)
		if said.all() != "host b of site fra" {
			t.Errorf("said %q", said.all())
		}
		<-waiting.Done()
		if err := context.Cause(waiting); !errors.Is(err, scstore.ErrUnreachable) || err.Error() != "waited 10s for host b of site fra: unreachable" {
			t.Errorf("got %v", err)
		}
	})
}

func TestDo_EndsWithTheCommandsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(scstore.ErrClosed) })
		err := Do(Ensure(ctx), Leader(1), Passing, func(context.Context) error { return scstore.ErrNoMajority })
		if !errors.Is(err, scstore.ErrClosed) {
			t.Errorf("got %v", err)
		}
	})
}

func TestFollow_HasNoLimitWhileThereIsProgress(t *testing.T) {
	what := For{What: "the data", Err: scstore.ErrBusy}
	for _, c := range []struct {
		until, least, want time.Duration // progress ends; how long it takes
	}{
		{0, 0, 7 * time.Second},
		{time.Hour, 0, time.Hour + 7*time.Second},
		{time.Minute, 20 * time.Second, time.Minute + 20*time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			var said words
			begun := time.Now()
			err := Follow(Begin(t.Context(), 7*time.Second, said.say), what, c.least, time.Second, func() (time.Duration, bool, error) {
				return min(time.Since(begun), c.until), false, nil
			})
			if took := time.Since(begun); took != c.want || !errors.Is(err, scstore.ErrBusy) || !strings.Contains(err.Error(), "for the data") {
				t.Errorf("progress until %v: after %v: %v", c.until, took, err)
			}
			if said.all() != "the data" {
				t.Errorf("said %q", said.all())
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		if err := Follow(t.Context(), what, 0, time.Second, func() (int, bool, error) { return 0, time.Since(begun) > 20*time.Second, nil }); err != nil {
			t.Errorf("done before the limit: %v", err)
		}
		if err := Follow(t.Context(), what, 0, time.Second, func() (int, bool, error) { return 0, false, scstore.ErrNotFound }); !errors.Is(err, scstore.ErrNotFound) {
			t.Errorf("an error of look: %v", err)
		}
	})
}

func TestPart_HasTheWholeLimitAndReportsToBoth(t *testing.T) {
	var whole, part words
	ctx := Begin(t.Context(), time.Hour, whole.say)
	Of(ctx).charge(time.Minute)
	ctx = Part(ctx, part.say)
	Tell(ctx, "a leader")
	if left := Of(ctx).Left(); left != time.Hour || whole.all() != "a leader" || part.all() != "a leader" {
		t.Errorf("got %v, and the reports %q and %q", left, whole.all(), part.all())
	}
}
