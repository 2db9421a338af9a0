package leases

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"scstore/consensus"
	"scstore/consensus/meta"
)

// fakeLog applies each command at once.
type fakeLog struct{ state *meta.State }

func (l fakeLog) View(_ meta.GroupID, f func(*meta.State)) error {
	f(l.state)
	return nil
}

func (l fakeLog) Propose(_ context.Context, _ meta.GroupID, op meta.Op) (meta.Result, error) {
	r := l.state.Apply(meta.Command{Op: op})
	return r, r.Err()
}

func TestExpire_CountsOnlyTheTimeOfThisLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := fakeLog{meta.NewGroup(meta.GroupNamespace)}
		token := meta.AddToken{Hash: meta.TokenHash{1}, Site: "a", LeaseMs: 3000}
		for _, op := range []meta.Op{meta.SetSite{Name: "a"}, token} {
			if _, err := log.Propose(t.Context(), meta.GroupNamespace, op); err != nil {
				t.Fatal(err)
			}
		}
		var leader consensus.Leader
		e := New(log, func(meta.GroupID) (consensus.Leader, error) { return leader, nil }, slog.New(slog.DiscardHandler))
		for second, step := range []struct {
			term   uint64
			here   bool
			tokens int
		}{
			{1, false, 1}, {1, false, 1}, {1, false, 1}, {1, false, 1},
			{2, true, 1}, {2, true, 1}, {2, true, 1},
			{3, true, 1}, {3, true, 1}, {3, true, 1}, {3, true, 0},
		} {
			leader = consensus.Leader{Replica: 1, Term: step.term, Here: step.here}
			e.Expire(t.Context(), meta.GroupNamespace)
			if n := len(log.state.Tokens()); n != step.tokens {
				t.Fatalf("second %d: %d tokens, want %d", second, n, step.tokens)
			}
			time.Sleep(time.Second)
		}
	})
}
