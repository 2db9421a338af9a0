package levels

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

var self, other = scstore.StoreID{1}.Disk(), scstore.StoreID{2}.Disk()

// fake is a namespace that applies each command at once, and the one other host.
type fake struct {
	state *meta.State
	knows meta.Level
	down  bool
}

func newFake(t *testing.T, knows meta.Level) (*Raiser, *fake) {
	t.Helper()
	f := &fake{state: meta.NewGroup(meta.GroupNamespace), knows: knows}
	f.apply(t, meta.SetSite{Name: "a"})
	f.apply(t, meta.AddHost{Disk: self, Name: "self", Site: "a"})
	f.apply(t, meta.AddHost{Disk: other, Name: "other", Site: "a"})
	return New(self, f, f, slog.New(slog.DiscardHandler)), f
}

func (f *fake) apply(t *testing.T, op meta.Op) {
	t.Helper()
	if _, err := f.Propose(t.Context(), meta.GroupNamespace, op); err != nil {
		t.Fatalf("%T: %v", op, err)
	}
}

func (f *fake) View(_ meta.GroupID, read func(*meta.State)) error {
	read(f.state)
	return nil
}

func (f *fake) Read(_ context.Context, g meta.GroupID, read func(*meta.State)) error {
	return f.View(g, read)
}

func (f *fake) Propose(_ context.Context, _ meta.GroupID, op meta.Op) (meta.Result, error) {
	r := f.state.Apply(meta.Command{Op: op})
	return r, r.Err()
}

func (f *fake) Hears(meta.HostID) bool { return !f.down }

func (f *fake) Hello(_ context.Context, host meta.HostID) (meta.Level, error) {
	if f.down || host != other {
		return 0, scstore.ErrUnreachable
	}
	return f.knows, nil
}

func TestRaise_NeedsEveryHostThatWasNotRemoved(t *testing.T) {
	r, f := newFake(t, meta.MaxLevel-1)
	if _, err := r.Raise(t.Context(), meta.GroupNamespace, meta.MaxLevel); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("with a host of an earlier release: %v", err)
	}
	f.apply(t, meta.RemoveDisk{Disk: other})
	for _, want := range []bool{true, false} {
		raised, err := r.Raise(t.Context(), meta.GroupNamespace, meta.MaxLevel)
		if err != nil || raised != want || f.state.Level() != meta.MaxLevel {
			t.Errorf("raised to %d: %v, %v, want %v", f.state.Level(), raised, err, want)
		}
	}
}

func TestCanRaise_TheLastAnswerCountsOnlyForHistoryAndForThatStart(t *testing.T) {
	r, f := newFake(t, meta.MaxLevel)
	r.Poll(t.Context())
	f.down = true
	if !r.CanRaise(t.Context(), meta.LevelHistory) {
		t.Error("the last answer does not count")
	}
	if r.CanRaise(t.Context(), meta.LevelVoters) {
		t.Error("the last answer counts for another level")
	}
	if _, err := r.Raise(t.Context(), meta.GroupNamespace, meta.LevelHistory); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("Raise takes the last answer: %v", err)
	}
	f.apply(t, meta.Boot{Disk: other, N: 1, Nonce: [16]byte{1}})
	if r.CanRaise(t.Context(), meta.LevelHistory) {
		t.Error("the answer of an earlier start counts")
	}
}

func TestTryRaise_PausesAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, f := newFake(t, meta.LevelFirst)
		if r.TryRaise(t.Context(), meta.GroupNamespace, meta.MaxLevel) {
			t.Error("raised with a host of an earlier release")
		}
		f.knows = meta.MaxLevel
		if r.TryRaise(t.Context(), meta.GroupNamespace, meta.MaxLevel) {
			t.Error("the hosts were asked again at once")
		}
		time.Sleep(raiseAgain)
		if !r.TryRaise(t.Context(), meta.GroupNamespace, meta.MaxLevel) {
			t.Error("not raised after the pause")
		}
	})
}
