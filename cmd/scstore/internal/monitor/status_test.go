package monitor

import (
	"strings"
	"testing"

	"scstore/internal/api"
)

func TestStatus_ShowsOneProblemOfEachKind(t *testing.T) {
	const more = "also\tmore problems, which scstore doctor lists\n"
	for codes, want := range map[string]string{
		"a":           "problem\ta\n",
		"a b":         "problem\ta\nalso\tb\n",
		"a a b":       "problem\ta\nalso\tb\n" + more,
		"a b c d e f": "problem\ta\nalso\tb\nalso\tc\nalso\td\nalso\te\n" + more,
	} {
		var s state
		for code := range strings.FieldsSeq(codes) {
			s.Alerts = append(s.Alerts, api.Finding{Code: code, Message: code})
		}
		s.Cluster.Problem = s.Alerts[0].Message
		var got strings.Builder
		printProblem(&got, s)
		if got.String() != want {
			t.Errorf("the problems %s are shown as\n%s\nwant\n%s", codes, got.String(), want)
		}
	}
}

// The problems are asked for before the cluster, so an election may end between the two answers.
func TestStatus_WaitsUntilNoProblemSpeaksOfAnElection(t *testing.T) {
	var s state
	s.Cluster.Majority = true
	if err := notReady(s); err != nil {
		t.Fatal(err)
	}
	s.Alerts = []api.Finding{{Code: noMajorityCode}}
	if notReady(s) == nil {
		t.Error("the host counts as ready, although status would print that it has no quorum")
	}
}

func TestStatus_SaysHealthyOnlyIfNothingNeedsAttention(t *testing.T) {
	const healthy = "healthy\tall hosts answer, and none reports a problem"
	const more = "; scstore status there says more\n"
	for name, c := range map[string]struct {
		change func(*state)
		want   string
	}{
		"all is well":             {func(*state) {}, healthy + "\n"},
		"a removed host is gone":  {func(s *state) { s.Cluster.Hosts[1] = api.Peer{State: "removed"} }, healthy + "\n"},
		"no copy":                 {func(s *state) { s.Safety.Undecided = 2 }, healthy + ", but 2 volumes have no second copy\n"},
		"a host is silent":        {func(s *state) { s.Cluster.Hosts[1].Reachable = false }, ""},
		"another host knows more": {func(s *state) { s.figures[1].Problem = "copy-lags" }, "elsewhere\thost b reports copy-lags" + more},
		"it has not said so":      {func(s *state) { s.figures[1].Figures = nil }, "elsewhere\thost b has not answered" + more},
		"it could not be asked":   {func(s *state) { s.figures = nil }, ""},
		"no quorum":               {func(s *state) { s.Cluster.Majority = false }, ""},
		"an alert":                {func(s *state) { s.Alerts = []api.Finding{{}} }, ""},
		"a volume is down":        {func(s *state) { s.Safety.DownCount = 1 }, ""},
		"a block is damaged":      {func(s *state) { s.Store.DamagedBlocks = 1 }, ""},
	} {
		s := state{Safety: &api.Safety{}}
		s.Cluster.Majority = true
		s.Cluster.Hosts = []api.Peer{{State: activeState, Here: true}, {State: activeState, Reachable: true}}
		s.figures = []api.Peer{{Here: true}, {Name: "b", State: activeState, Figures: &api.Figures{}}}
		c.change(&s)
		var got strings.Builder
		printHealth(&got, s)
		if got.String() != c.want {
			t.Errorf("%s: status begins with %q, want %q", name, got.String(), c.want)
		}
	}
}
