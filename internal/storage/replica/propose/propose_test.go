package propose

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

const group meta.GroupID = 2

// host is a log that records what is proposed to it, on a clock that the test moves.
type host struct {
	now   time.Duration
	state *meta.State
	taken []meta.Op
	busy  bool // proposals do not end
	says  meta.Code
	fails error
	later []func(context.Context)
}

func (h *host) ProposeSoon(_ context.Context, _ meta.GroupID, op meta.Op) (meta.Result, error) {
	h.taken = append(h.taken, op)
	return meta.Result{Code: h.says}, h.fails
}

func (h *host) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return h.ProposeSoon(ctx, g, op)
}

func (h *host) View(_ meta.GroupID, f func(*meta.State)) error {
	f(h.state)
	return nil
}

func newProposer() (*host, *Proposer) {
	h := &host{state: meta.NewGroup(group), says: meta.CodeOK}
	return h, New(Options{
		Disk: "d1", Boot: 3, Groups: []meta.GroupID{group}, Log: h, Logger: slog.New(slog.DiscardHandler),
		Now: func() time.Duration { return h.now },
		Spawn: func(f func(context.Context)) bool {
			if h.busy {
				h.later = append(h.later, f)
			} else {
				f(context.Background())
			}
			return true
		},
	})
}

func TestPropose_OnceInAnInterval(t *testing.T) {
	h, p := newProposer()
	for _, step := range []struct {
		wait time.Duration
		want bool
	}{{0, true}, {Interval - 1, false}, {1, true}} {
		h.now += step.wait
		if got := p.Propose("key", group, meta.Forget{}); got != step.want {
			t.Errorf("at %s: made %t, want %t", h.now, got, step.want)
		}
	}
	if !p.Propose("other", group, meta.Forget{}) || len(h.taken) != 3 {
		t.Errorf("%d proposals were made, want 3", len(h.taken))
	}
}

// TestPropose_RefusalsAreRepeatedLessAndLess: reviews ask for the same thing four times a second.
func TestPropose_RefusalsAreRepeatedLessAndLess(t *testing.T) {
	h, p := newProposer()
	const minute, tick = time.Minute, 250 * time.Millisecond
	inAMinute := func() int {
		before := len(h.taken)
		for end := h.now + minute; h.now < end; h.now += tick {
			p.Propose("key", group, meta.Forget{})
		}
		return len(h.taken) - before
	}
	for _, step := range []struct {
		says     meta.Code
		min, max int
	}{{meta.CodeOK, 100, 150}, {meta.CodeFenced, 12, 18}, {meta.CodeOK, 100, 150}} {
		h.says = step.says
		if got := inAMinute(); got < step.min || got > step.max {
			t.Errorf("%v: %d proposals in a minute, want %d to %d", step.says, got, step.min, step.max)
		}
	}
}

func TestPropose_IsBounded(t *testing.T) {
	h, p := newProposer()
	h.busy = true
	made := 0
	for i := range 3 * maxKeys {
		h.now += Interval / 4
		if p.Propose(fmt.Sprint(i), group, meta.Forget{}) {
			made++
		}
	}
	if made != MaxAtOnce || len(p.made) > maxKeys+1 {
		t.Errorf("%d proposals are under way, and %d keys remembered; want %d, and at most %d", made, len(p.made), MaxAtOnce, maxKeys+1)
	}
	for _, f := range h.later {
		f(t.Context())
	}
	if !p.Propose("next", group, meta.Forget{}) {
		t.Error("nothing is proposed after the others have ended")
	}
}

// TestReport_NamesWhatIsHeld: a volume with too many positions for one report gets the rest with
// the next. All of them count as reported until the log has applied a later report.
func TestReport_NamesWhatIsHeld(t *testing.T) {
	h, p := newProposer()
	id := scstore.VolumeID{1}
	items := make([]meta.AckItem, meta.MaxAcks+1)
	for i := range items {
		items[i] = meta.AckItem{ID: id, Position: scstore.Position{Fence: 1, Epoch: scstore.Epoch(i + 1)}}
	}
	if !p.Hold(group, id, items) || p.Hold(group, id, items) {
		t.Error("what is new is said twice, or never")
	}
	for i, want := range []int{meta.MaxAcks, 1} {
		p.Report()
		p.Report() // within the interval
		h.now += Interval
		if len(h.taken) != i+1 {
			t.Fatalf("%d reports, want %d", len(h.taken), i+1)
		}
		if ack := h.taken[i].(meta.Ack); len(ack.Items) != want || ack.Seq != 3<<32|uint64(i+1) {
			t.Errorf("report %d of number %#x has %d items, want %d", i, ack.Seq, len(ack.Items), want)
		}
	}
	for _, step := range []struct {
		latest uint64
		want   int
	}{{3 << 32, len(items)}, {3<<32 | 1, 1}, {3<<32 | 2, 0}} {
		if got := p.Reported(group, id, step.latest); len(got) != step.want {
			t.Errorf("after report %#x: %d positions may still be applied, want %d", step.latest, len(got), step.want)
		}
	}
}

func TestReport_IsSentSoonAfterALongTimeWithoutALeader(t *testing.T) {
	h, p := newProposer()
	id := scstore.VolumeID{1}
	items := make([]meta.AckItem, 100)
	for i := range items {
		items[i] = meta.AckItem{ID: id, Position: scstore.Position{Fence: 1, Epoch: scstore.Epoch(i + 1)}}
	}
	review := func() []meta.Op {
		h.now += Interval
		h.taken = nil
		p.Hold(group, id, items)
		p.Report()
		return h.taken
	}
	h.fails = scstore.ErrNoMajority
	for h.now < time.Hour {
		review()
	}
	if kept := len(p.Reported(group, id, 0)); kept > maxReported {
		t.Errorf("%d positions are remembered, want at most %d", kept, maxReported)
	}

	h.fails = nil
	first := review()
	if len(first) != 1 {
		t.Fatalf("the new leader gets %d reports in the first interval, want 1", len(first))
	}
	p.Reported(group, id, first[0].(meta.Ack).Seq) // as a review does once the report is applied
	if second := review(); len(second) != 1 || len(second[0].(meta.Ack).Items) != len(items) {
		t.Errorf("the next report does not have the positions: %v", second)
	}
}

// Volumes are reviewed side by side, each with its own view of the group.
func TestReported_HasWhatAnOlderViewLacks(t *testing.T) {
	h, p := newProposer()
	id, at := scstore.VolumeID{1}, scstore.Position{Fence: 1, Epoch: 1}
	apply := func(op meta.Op) {
		t.Helper()
		if result := h.state.Apply(meta.Command{Op: op}); result.Code != meta.CodeOK {
			t.Fatalf("%+v: %v", op, result.Err())
		}
	}
	apply(meta.AdmitDisk{Disk: "d1", Site: "a"})
	apply(meta.AdmitDisk{Disk: "d2", Site: "b"})
	apply(meta.CreateVolume{ID: id, SizeBytes: scstore.BlockSize})
	apply(meta.OpenFence{ID: id, Holder: "d2"})
	apply(meta.CommitEpoch{ID: id, Fence: at.Fence, Epoch: at.Epoch})
	older := h.state.Reported("d1")
	apply(p.ReportOf(group, []meta.AckItem{{ID: id, Position: at, Complete: true}}))

	p.Reported(group, scstore.VolumeID{2}, h.state.Reported("d1"))
	if got := p.Reported(group, id, older); len(got) != 1 || got[0] != at {
		t.Errorf("got %v, so this host would delete position %v, on which the log relies", got, at)
	}
}
