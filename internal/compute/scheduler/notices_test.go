package scheduler

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/compute/notice"
)

var noticeTestTime = time.Date(2020, 1, 1, 0, 0, 0, 123e6, time.UTC)

func TestNotices_AFailureThatLastsIsAFindingUntilItEnds(t *testing.T) {
	var s noticeState
	down := errors.New("status 503")
	for _, c := range []struct {
		second time.Duration
		err    error
		want   int
	}{{0, down, 0}, {29, down, 0}, {30, down, 1}, {31, nil, 0}, {32, down, 0}, {62, down, 1}} {
		now := noticeTestTime.Add(c.second * time.Second)
		s.record(c.err, now)
		if got := s.problems("a1", now); len(got) != c.want || c.want > 0 && !strings.Contains(got[0].Hint, "503") {
			t.Errorf("in second %d: %+v", c.second, got)
		}
	}
}

// Only the mark passes from one step to the next, as after a restart.
func TestNotices_AWithdrawalLeavesAManualDrain(t *testing.T) {
	now := noticeTestTime
	drain := meta.Mark{Kind: meta.MarkLeaving, Why: "asked by ann, of ops", ByMs: now.Add(time.Hour).UnixMilli()}
	for _, first := range []meta.Mark{drain, {}} {
		m := first
		for _, left := range []time.Duration{2 * time.Hour, 10 * time.Minute, 2 * time.Minute} {
			m = markAfter(m, notice.Notice{Leaves: true, By: now.Add(left), Why: "taken"}, now, time.Second)
			want := now.Add(left).UnixMilli()
			if first == drain {
				want = min(want, drain.ByMs)
			}
			if got := markAfter(m, notice.Notice{}, now, time.Second); m.ByMs != want || got != first {
				t.Errorf("%+v, a notice of %v: %+v, and after its withdrawal %+v", first, left, m, got)
			}
		}
		if got := markAfter(m, notice.Notice{Why: "a warning"}, now, time.Second); first == drain && got != drain || first != drain && got.Kind != meta.MarkRisk {
			t.Errorf("%+v, after a warning: %+v", first, got)
		}
	}
}

func TestEvictions_AreTheLogsDepartures(t *testing.T) {
	at := noticeTestTime.Add(-time.Hour).UnixMilli()
	got := evictions([]schedules.Decision{
		{Host: "d1", Cause: schedules.ForLeaving, AtMs: at}, {Host: "d2", Cause: schedules.ForCost, AtMs: at}, {Host: "removed", Cause: schedules.ForLeaving, AtMs: at},
	}, map[string]meta.HostID{"a1": "d1", "b1": "d2"}, noticeTestTime)
	if !reflect.DeepEqual(got, map[string][]time.Duration{"a1": {time.Hour}}) {
		t.Errorf("got %v", got)
	}
}

func TestNotices_AManualDrainDoesNotPostponeANotice(t *testing.T) {
	notice := meta.Mark{Kind: meta.MarkLeaving, Noticed: true, Why: "taken", ByMs: noticeTestTime.Add(time.Minute).UnixMilli()}
	late := meta.Mark{Kind: meta.MarkLeaving, Why: "asked by ann", ByMs: noticeTestTime.Add(time.Hour).UnixMilli()}
	if m := besideNotice(besideNotice(notice, late), late); m.ByMs != notice.ByMs || !m.Noticed || manualDrain(m) != late {
		t.Errorf("with a later deadline: %+v", m)
	}
	early := meta.Mark{Kind: meta.MarkLeaving, Why: "asked by ann", ByMs: noticeTestTime.UnixMilli()}
	if m := besideNotice(notice, early); m != early {
		t.Errorf("with an earlier deadline: %+v", m)
	}
}
