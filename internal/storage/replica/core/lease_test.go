package core

import (
	"testing"
	"time"

	"scstore/consensus/meta"
)

func leased(lease time.Duration) View {
	v := volume(other)
	v.Protection.LeaseMs, v.Protection.AcceptedMs = lease.Milliseconds(), lease.Milliseconds()
	return v
}

func TestHold_EndsBeforeASuccessorActsIfClocksDifferByAPercent(t *testing.T) {
	for _, lease := range []time.Duration{meta.MinLeaseMs * time.Millisecond, 20 * time.Second, meta.MaxLeaseMs * time.Millisecond} {
		v := leased(lease)
		v.Protection.LeaseMs *= 2 // which the successor does not know yet
		if slow, fast := Hold(v.Protection)/100*101, NeedOf(&v).Patience/101*100; slow <= 0 || slow >= fast {
			t.Errorf("lease %v: the owner answers for %v, and is replaced after %v", lease, slow, fast)
		}
	}
}

func TestSession_CountsFromTheLastRenewalThatItSaw(t *testing.T) {
	v, s := leased(10*time.Second), Session{}
	for _, step := range []struct {
		second  time.Duration
		renewal uint64
		over    bool
	}{{100, 1, false}, {110, 1, false}, {111, 1, true}, {112, 2, false}, {122, 2, false}, {123, 2, true}} {
		if l, over := s.Lapsed(NeedOf(&v), step.renewal, 0, step.second*time.Second); over != step.over || l.Last.N != step.renewal {
			t.Errorf("%+v: got %+v, %v", step, l, over)
		}
	}
}

func TestSession_GivesOwnersTimeAfterALostMajority(t *testing.T) {
	v, s := leased(10*time.Second), Session{}
	over := func(second time.Duration) bool {
		_, is := s.Lapsed(NeedOf(&v), 1, 0, second*time.Second)
		return is
	}
	over(1)
	r, _ := s.Next(0, time.Second, 2*time.Second)
	if over(59) {
		t.Error("over while this host can't renew either")
	}
	s.Renewed(r, time.Minute)
	if over(61) || !over(62) {
		t.Errorf("over one and two seconds after the majority is back: %v and %v", over(61), over(62))
	}
}
