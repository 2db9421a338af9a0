package meta_test

import (
	"testing"
	"time"

	"scstore/consensus/meta"
)

// TestLease_NoClockOfAProposerMatters: whatever hosts with other clocks propose, a lease
// lasts as long as the leader measures, and a renewal wins over an entry that was on its
// way.
func TestLease_NoClockOfAProposerMatters(t *testing.T) {
	s := volumeGroup(t)
	var timer meta.LeaseTimer
	apply(t, s, intent(1, diskA, diskB, 1), meta.CodeOK) // for 60 s
	due := func(now time.Duration, want int) []meta.Lapse {
		t.Helper()
		got := timer.Due(s, 1, now)
		if len(got) != want {
			t.Fatalf("at %v: due %+v, want %d", now, got, want)
		}
		return got
	}
	due(time.Hour, 0) // the leader's clock may stand anywhere when it begins
	due(time.Hour+59*time.Second, 0)
	late := due(time.Hour+60*time.Second, 1)
	apply(t, s, intent(1, diskA, diskB, 1), meta.CodeOK)
	if r := apply(t, s, meta.Expire{Lapses: late}, meta.CodeOK); r.Number != 0 || len(s.Moves()) != 1 {
		t.Fatalf("an entry from before the renewal ended %d", r.Number)
	}
	due(time.Hour+61*time.Second, 0) // the renewed one, seen now
	due(time.Hour+120*time.Second, 0)
	if r := apply(t, s, meta.Expire{Lapses: due(time.Hour+121*time.Second, 1)}, meta.CodeOK); r.Number != 1 || len(s.Moves()) != 0 {
		t.Fatalf("%d ended, moves %+v", r.Number, s.Moves())
	}
}

func TestLeaseTimer_ANewLeaderMeasuresWhatTheOldOneNoted(t *testing.T) {
	s := namespace(t)
	apply(t, s, meta.AddToken{Hash: meta.TokenHash{1}, Site: siteA, LeaseMs: time.Hour.Milliseconds()}, meta.CodeOK)
	var first, second meta.LeaseTimer
	first.Due(s, 1, 0)
	for now := time.Minute; now <= 45*time.Minute; now += time.Minute {
		if due := first.Due(s, 1, now); len(due) > 0 {
			apply(t, s, meta.Expire{Lapses: due}, meta.CodeOK)
		}
	}
	if left := s.Tokens()[0].LeaseMs; left != (20 * time.Minute).Milliseconds() {
		t.Errorf("after 45 min the state says that %d ms are left, want those noted after 40 min", left)
	}
	second.Due(s, 2, 0)
	if due := second.Due(s, 2, 19*time.Minute); len(due) != 1 || due[0].LeftMs == 0 {
		t.Errorf("the new leader after 19 min: %+v", due)
	}
	if due := second.Due(s, 2, 20*time.Minute); len(due) != 1 || due[0].LeftMs != 0 {
		t.Errorf("the new leader after 20 min: %+v", due)
	}
	if due := second.Due(s, 3, time.Hour); len(due) != 0 {
		t.Errorf("in another term: %+v", due)
	}
}

func TestExpire_BoundsWhatItNames(t *testing.T) {
	lapse := meta.Lapse{Kind: meta.LeaseMove, Move: moveID(1), Renewal: 1}
	many := meta.Expire{}
	for range meta.MaxLapses + 1 {
		many.Lapses = append(many.Lapses, lapse)
	}
	other, unnumbered, backwards := lapse, lapse, lapse
	other.Token[0], unnumbered.Renewal, backwards.LeftMs = 1, 0, -1
	for _, o := range []meta.Expire{many, {}, {Lapses: []meta.Lapse{{}}}, {Lapses: []meta.Lapse{other}}, {Lapses: []meta.Lapse{unnumbered}}, {Lapses: []meta.Lapse{backwards}}} {
		if err := (meta.Command{Op: o}).Validate(); err == nil {
			t.Errorf("%d leases, %+v: accepted", len(o.Lapses), o.Lapses[:min(1, len(o.Lapses))])
		}
	}
	if err := (meta.Command{Op: meta.Expire{Lapses: many.Lapses[1:]}}).Validate(); err != nil {
		t.Error(err)
	}
}
