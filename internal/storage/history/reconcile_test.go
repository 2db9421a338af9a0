package history_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/control/controltest"
)

const hourMs = int64(time.Hour / time.Millisecond)

func keep(hours int64) api.HistoryPolicy { return api.HistoryPolicy{KeepMs: hours * hourMs} }

func locked(hours int64) api.HistoryPolicy {
	return api.HistoryPolicy{KeepMs: hours * hourMs, LockMs: hourMs}
}

func TestPolicies_AreInheritedByTheseRules(t *testing.T) {
	type policies map[string]api.HistoryPolicy
	for name, row := range map[string]struct {
		set   policies
		hours int64
		from  string
	}{
		"the nearest folder counts, even if shorter": {policies{"/": keep(9), "prod/": keep(2), "data/": keep(1)}, 2, "prod/"},
		"the folder of the VM's own name counts":     {policies{"prod/": keep(9), "prod/db/": keep(2)}, 9, "prod/"},
		"an own policy replaces those of folders":    {policies{"/": keep(9), "prod/db/first": keep(2)}, 2, "prod/db/first"},
		"a locked folder holds in addition":          {policies{"/": locked(9), "prod/db/first": keep(2)}, 9, "/"},
		"a further disk can only extend":             {policies{"prod/db/first": keep(5), "data/second": keep(2)}, 5, "prod/db/first"},
		"the longer one of two disks holds":          {policies{"prod/db/first": keep(2), "data/second": keep(5)}, 5, "data/second"},
		"the folder of a further disk counts":        {policies{"prod/": keep(2), "data/": keep(5)}, 5, "data/"},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newHost(t)
			h.create("prod/db/first", "data/second")
			h.cluster.CreateVM("prod/m", "prod/db/first", "data/second")
			for holder, p := range row.set {
				h.set(holder, p)
			}
			if got := h.history("prod/m"); got.Policy.KeepMs != row.hours*hourMs || got.From != row.from {
				t.Errorf("%s: got %+v from %q, want %d hours from %q", name, got.Policy, got.From, row.hours, row.from)
			}
		})
	}
}

func TestRecorder_MakesAPointInEachSecondWithAWriteAndNoneOtherwise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("prod/v", "other")
		theirs := h.cluster.CreateVolume("prod/theirs", "b1")
		h.set("prod/", keep(1))
		id := h.cluster.ID("prod/v")
		if got := len(h.points(id)); got != 1 {
			t.Fatalf("the command has returned with %d points", got)
		}
		controltest.Pass(10 * time.Minute)
		for range 30 {
			h.write("prod/v")
			h.write("other")
			controltest.Pass(100 * time.Millisecond)
		}
		controltest.Pass(10 * time.Minute)
		if got := len(h.points(id)); got < 4 || got > 5 {
			t.Errorf("writes for three seconds have left %d points", got)
		}
		if got := len(h.points(h.cluster.ID("other"))) + len(h.points(theirs)); got != 0 {
			t.Errorf("a volume without a policy and one of another host have %d points", got)
		}
	})
}

func TestRecorder_AFailureIsAProblemOnlyIfItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("v")
		h.set("v", keep(1))
		for _, lasts := range []time.Duration{20 * time.Second, time.Minute} {
			h.fail(scstore.ErrBusy)
			h.write("v")
			controltest.Pass(lasts)
			h.fail(nil)
			controltest.Pass(2 * time.Second)
		}
		h.wantAlerts("begun restore-points-fail v", "ended restore-points-fail v")
		if got := len(h.points(h.cluster.ID("v"))); got != 3 {
			t.Errorf("got %d points, want one for the policy and one after each failure", got)
		}
	})
}

func TestRecorder_APauseExcludesAnotherOneWhileTheLogChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("v")
		id := h.cluster.ID("v")
		slowly := func(context.Context) error {
			h.cluster.Apply(controltest.Group, meta.Resize{ID: id, SizeBytes: 1 << 30})
			time.Sleep(time.Minute)
			return nil
		}
		first, err := h.Recorder.Pause(t.Context(), id, controltest.Group, "", slowly)
		if err != nil {
			t.Fatal(err)
		}
		defer first.End()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := h.Recorder.Pause(ctx, id, controltest.Group, "", nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a second pause: %v", err)
		}
	})
}

func TestCap_DropsTheOldestPointsAndSaysSoUntilTheHistoryIsWholeAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("v")
		h.set("v", api.HistoryPolicy{KeepMs: hourMs, MaxBytes: 1 << 20})
		id := h.cluster.ID("v")
		first := h.points(id)[0]
		h.locked(func() { h.pointBytes = 1 << 18 })
		for range 8 {
			h.write("v")
			controltest.Pass(time.Second)
		}
		if got := h.points(id); len(got) > 4 || got[0] == first {
			t.Errorf("the points are %v, and the first one was %d", got, first)
		}
		h.wantAlerts("begun history-short v")
		controltest.Pass(time.Hour)
		h.wantAlerts("begun history-short v", "ended history-short v")
	})
}

func TestLocks_AVolumeLeavesALockedPolicyOnlyAfterItsDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("prod/v")
		h.set("prod/", locked(9))
		h.cluster.Rename("prod/v", "v")
		controltest.Pass(59 * time.Minute)
		leaving := func(e api.Event) bool { return strings.Contains(e.Text, "volume v is leaving a locked history policy") }
		if p := h.history("v").Policy; p == nil || !slices.ContainsFunc(h.Events(), leaving) {
			t.Errorf("within the delay it has the policy %+v, and the events are %v", p, h.Events())
		}
		controltest.Pass(2 * time.Minute)
		if p := h.history("v").Policy; p != nil {
			t.Errorf("after the delay it has the policy %+v", p)
		}
	})
}

func TestSchedule_KeepsOneSnapshotForEachOfTheLastHoursWithAWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("v")
		h.set("v", api.HistoryPolicy{Hourly: 3})
		controltest.Pass(30 * time.Minute)
		for hour := range 7 {
			if hour < 5 {
				h.write("v")
			}
			controltest.Pass(time.Hour)
		}
		var got []string
		for _, s := range h.history("v").Snapshots {
			got = append(got, s.At.Format("15:04"))
		}
		slices.Sort(got)
		if want := []string{"03:00", "04:00", "05:00"}; !slices.Equal(got, want) {
			t.Errorf("got snapshots of %q, want %q", got, want)
		}
	})
}

func TestSchedule_AFailedSnapshotIsRepeatedAndReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("v")
		h.fail(scstore.ErrNoSpace)
		h.set("v", api.HistoryPolicy{Daily: 3})
		controltest.Pass(5 * time.Minute)
		h.fail(nil)
		controltest.Pass(time.Minute)
		h.wantAlerts("begun snapshots-fail v", "ended snapshots-fail v")
		if got := h.history("v").Snapshots; len(got) != 1 {
			t.Errorf("got the snapshots %v", got)
		}
	})
}

func TestSchedule_DrillsRunAtTheirIntervalOrAreOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("m")
		h.cluster.CreateVM("m", "m")
		h.set("m", api.HistoryPolicy{KeepMs: hourMs, DrillEveryMs: 2 * hourMs})
		controltest.Pass(5 * time.Hour)
		h.locked(func() {
			if h.drills != 3 {
				t.Errorf("%d drills in five hours, want 3", h.drills)
			}
		})
		h.fail(scstore.ErrUnreachable)
		controltest.Pass(119 * time.Minute)
		h.wantAlerts()
		controltest.Pass(3 * time.Minute)
		h.fail(nil)
		controltest.Pass(time.Minute)
		h.wantAlerts("begun drill-overdue m", "ended drill-overdue m")
	})
}

func TestSweeper_PurgesTheTrashWhenItsTimeIsOverByAllClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		id := h.cluster.CreateVolume("v", "a1")
		now := time.Now().UnixMilli()
		h.cluster.Remove("v", meta.Removal{AtMs: now, UntilMs: now + hourMs, Details: `{"name":"v"}`})
		for _, step := range []struct {
			skew, lasts time.Duration
			stays       bool
		}{{0, 59 * time.Minute, true}, {-time.Hour, 10 * time.Minute, true}, {0, 3 * time.Second, false}} {
			h.cluster.ChangeHost("b1", func(status *cluster.HostStatus) { status.Skew = step.skew })
			controltest.Pass(step.lasts)
			h.view(func(s *meta.State) {
				if _, stays := s.Past().Removal(id); stays != step.stays {
					t.Errorf("%+v: it is in the trash: %v", step, stays)
				}
			})
		}
	})
}

func TestSweeper_PointsWithoutAPolicyStayForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.create("v")
		h.set("v", keep(100))
		if _, err := h.SetHistory(t.Context(), api.SetHistory{Name: "v"}); err != nil {
			t.Fatal(err)
		}
		controltest.Pass(23 * time.Hour)
		before := h.points(h.cluster.ID("v"))
		controltest.Pass(70 * time.Minute)
		if after := h.points(h.cluster.ID("v")); len(before) != 1 || len(after) != 0 {
			t.Errorf("it has the points %v within the day, and %v after it", before, after)
		}
	})
}
