package health

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster"
	"scstore/internal/control/problem"
)

func TestLosses_RememberWhenAMajorityWasLost(t *testing.T) {
	l := Losses{}
	t0 := time.Unix(1000, 0)
	groups := func(first, second bool) []cluster.GroupStatus {
		return []cluster.GroupStatus{{Group: 1, Majority: first}, {Group: 2, Majority: second}}
	}
	if lost := l.See(groups(true, true), t0); len(lost) != 0 {
		t.Errorf("got %v", lost)
	}
	l.See(groups(true, false), t0.Add(time.Second))
	if lost := l.See(groups(false, false), t0.Add(time.Minute)); lost[2] != t0.Add(time.Second) || lost[1] != t0.Add(time.Minute) {
		t.Errorf("got %v", lost)
	}
	l.See(groups(true, true), t0.Add(2*time.Minute))
	if lost := l.See(groups(true, false), t0.Add(3*time.Minute)); lost[2] != t0.Add(3*time.Minute) {
		t.Errorf("got %v", lost)
	}
}

func TestClockProblems_NameTheHostThatIsOff(t *testing.T) {
	status := func(skews ...time.Duration) (st cluster.Status) {
		st.Hosts = []cluster.HostStatus{
			{Name: "here", State: meta.HostActive, Here: true},
			{Name: "silent", State: meta.HostActive, Skew: time.Hour},
		}
		for i, skew := range skews {
			st.Hosts = append(st.Hosts, cluster.HostStatus{Name: string(rune('b' + i)), State: meta.HostActive, Heard: true, Skew: skew})
		}
		return st
	}
	for _, c := range []struct {
		skews []time.Duration
		want  string
	}{
		{nil, ""},
		{[]time.Duration{time.Second, -time.Second}, ""},
		{[]time.Duration{0, time.Hour}, "the clock of host c is 1h0m0s ahead of this host's"},
		{[]time.Duration{-30 * 24 * time.Hour, 0}, "the clock of host b is 720h0m0s behind this host's"},
		{[]time.Duration{-time.Hour, -time.Hour}, "the clock of this host is 1h0m0s ahead of those of the other hosts"},
		{[]time.Duration{time.Hour, time.Hour + time.Second}, "the clock of this host is 1h0m1s behind those of the other hosts"},
		{[]time.Duration{time.Hour}, "the clock of host b is 1h0m0s ahead of this host's"}, // of two nobody knows which
		{[]time.Duration{time.Hour, 2 * time.Hour}, "the clock of host b is 1h0m0s ahead of this host's; the clock of host c is 2h0m0s ahead of this host's"},
	} {
		if got := strings.Join(messages(clockProblems(status(c.skews...))), "; "); got != c.want {
			t.Errorf("%v: got %q, want %q", c.skews, got, c.want)
		}
	}
}

func TestHostProblems_NameHostsThatDoNotAnswer(t *testing.T) {
	st := cluster.Status{Hosts: []cluster.HostStatus{
		{Name: "a", State: meta.HostActive, Here: true},
		{Name: "b", Site: "fra", State: meta.HostActive, LastErr: scstore.ErrUnreachable},
		{Name: "c", State: meta.HostActive, Reachable: true, Heard: true, Skew: -3 * time.Second},
		{Name: "d", State: meta.HostRemoved, LastErr: scstore.ErrUnreachable},
		{Name: "e", State: meta.HostActive}, // nobody needed a connection
		{Name: "f", State: meta.HostJoining, Reachable: true},
		{Name: "g", Site: "waw", State: meta.HostActive, Reachable: true, Quiet: true},
	}}
	got := strings.Join(messages(hostProblems(st)), "; ")
	want := "host b of site fra is not reachable: unreachable; host f of site  is still joining; " +
		"host g of site waw is not reachable: it has stopped answering"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSpace_WarnsByWhatTheDiskIs(t *testing.T) {
	for _, c := range []struct {
		free, total int64
		warns       bool
	}{
		{1007 << 20, 1341 << 20, false}, {200 << 20, 1341 << 20, true}, {1 << 30, 1 << 40, true}, {100 << 30, 1 << 40, false},
		{115 << 20, 560 << 20, true}, // only the reserve is left
	} {
		if got := lowSpace("h", "d", c.free, 0, c.total); len(got) > 0 != c.warns {
			t.Errorf("%d of %d: %v", c.free, c.total, got)
		}
	}
}

func TestLowSpace_CountsReclaimableSpaceAsFree(t *testing.T) {
	for _, c := range []struct {
		free, reclaimable int64
		want              string // in the message and the hint
	}{
		{120 << 20, 2000 << 20, ""}, {120 << 20, 100 << 20, "220 MiB of 4096 MiB"}, {50 << 20, 2000 << 20, "scstore gc"},
	} {
		got := lowSpace("h", "d", c.free, c.reclaimable, 4<<30)
		if len(got) > 0 != (c.want != "") || len(got) > 0 && !strings.Contains(got[0].Message+got[0].Hint, c.want) {
			t.Errorf("%d free and %d reclaimable: got %v, want %q", c.free, c.reclaimable, got, c.want)
		}
	}
}

// electing is a cluster that has no leader until some time.
type electing struct {
	Cluster
	until time.Time
}

func (e electing) Status() cluster.Status {
	return cluster.Status{Groups: []cluster.GroupStatus{{Majority: time.Now().After(e.until)}}}
}

func TestDoctor_AnElectionIsNoLostMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for lasts, want := range map[time.Duration]bool{4 * time.Second: true, time.Minute: false} {
			h := &Health{o: Options{Cluster: electing{until: time.Now().Add(lasts)}}}
			if got := h.afterElections(t.Context()).Groups[0].Majority; got != want {
				t.Errorf("no leader for %s: majority %v", lasts, got)
			}
		}
	})
}

// messages returns the text of each problem.
func messages(problems []problem.Problem) (list []string) {
	for _, p := range problems {
		list = append(list, p.Message)
	}
	return list
}

func TestHostProblems_AdviseToFailOverASiteOnlyIfAllOfItIsSilent(t *testing.T) {
	st := cluster.Status{Hosts: []cluster.HostStatus{
		{Name: "b1", Site: "b", State: meta.HostActive, LastErr: scstore.ErrUnreachable},
		{Name: "b2", Site: "b", State: meta.HostActive},
	}}
	for neighbourAnswers, want := range map[bool]string{true: "site failover b/b1;", false: "site failover b;"} {
		st.Hosts[1].Reachable = neighbourAnswers
		if got := problem.Findings(hostProblems(st))[0].Hint; !strings.Contains(got, want) {
			t.Errorf("the remedy is %q, want one with %q", got, want)
		}
	}
}

func TestHostProblems_TellALostHostFromOneThatJoins(t *testing.T) {
	st := cluster.Status{Hosts: []cluster.HostStatus{{Name: "b1", Site: "b", State: meta.HostJoining}}}
	if st.Incarnation = 1; hostProblems(st)[0].Kind != problem.HostJoining {
		t.Errorf("before a recovery: %q", messages(hostProblems(st)))
	}
	if st.Incarnation = 2; hostProblems(st)[0].Kind != problem.HostNotRejoined {
		t.Errorf("after a recovery: %q", messages(hostProblems(st)))
	}
	if st.Hosts[0].LastErr = scstore.ErrUnreachable; hostProblems(st)[0].Kind != problem.HostNotRejoined {
		t.Errorf("after an attempt to connect: %q", messages(hostProblems(st)))
	}
}
