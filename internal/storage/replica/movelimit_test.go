package replica

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api/job"
	"scstore/internal/base/retry"
	"scstore/propagate/quicnet"
)

// said collects what a command says.
type said struct {
	mu   sync.Mutex
	list []string
}

func (w *said) say(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.list = append(w.list, what)
}

func (w *said) has(part string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.list, func(s string) bool { return strings.Contains(s, part) })
}

// A move that gets no further ends at the command's limit, says what it waited for, and
// leaves the volume as it was.
func TestMove_WithoutProgressEndsAtTheLimit(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
		a.createSmall(vol)
		written := map[uint64]uint64{0: 1, 5: 2, 900: 3}
		a.write(vol, written)
		var decided atomic.Bool // from then on no data move
		w.losing(func(_, _ meta.DiskID, kind quicnet.Kind) bool { return decided.Load() && kind == quicnet.KindVolumes })
		w.refusing(func(_ meta.DiskID, op meta.Op) error {
			if _, ok := op.(meta.HandOff); ok {
				decided.Store(true)
			}
			return nil
		})
		w.moveTo(a, b)
		var words said
		begun := time.Now()
		_, err := b.set.Move(retry.Begin(t.Context(), 5*time.Second, words.say), vol, c.disk, MoveOptions{}, nil)
		if took := time.Since(begun); !errors.Is(err, scstore.ErrUnreachable) || !strings.Contains(err.Error(), "waited 5s for the blocks that are at another host only") || took > 30*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
		if !words.has("the blocks that are at another host only") {
			t.Errorf("it said %q", words.list)
		}
		if got := b.tenure(vol); got.Holder != b.disk {
			t.Errorf("the right is %+v", got)
		}
		w.losing(nil)
		w.moveTo(b, c)
		c.shows(vol, written)
	})
}

// In doubt a move has no limit: it says what it waits for, and goes on once the log does.
func TestMove_InDoubtSaysWhatItWaitsFor(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol)
		written := map[uint64]uint64{0: 1, 5: 2}
		a.write(vol, written)
		w.refusing(func(_ meta.DiskID, op meta.Op) error {
			switch op.(type) {
			case meta.HandOff, meta.Cancel:
				return scstore.ErrNoMajority
			}
			return nil
		})
		var words said
		jobs := job.NewRegistry("", slog.New(slog.DiscardHandler))
		ctx, move, err := jobs.Begin(t.Context(), "", "move", "")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() {
			_, err := a.set.Move(retry.Begin(ctx, 3*time.Second, words.say), vol, b.disk, MoveOptions{}, nil)
			done <- err
		}()
		w.eventually("it does not say that it is in doubt", func() bool { return words.has("in doubt") })
		time.Sleep(10 * time.Second) // more than the command's limit
		select {
		case err := <-done:
			t.Fatalf("it ended in doubt: %v", err)
		default:
		}
		if _, err := jobs.Cancel(t.Context(), move.ID()); !errors.Is(err, scstore.ErrBusy) {
			t.Errorf("cancel: got %v, want it refused", err)
		}
		w.refusing(nil)
		err = <-done
		owner := a
		if err == nil {
			owner = b
		}
		w.eventually("nobody writes it", func() bool { return owner.tryWrite(vol, map[uint64]uint64{7: 9}) == nil })
		owner.shows(vol, merged(written, map[uint64]uint64{7: 9}))
	})
}
