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
		t.Error("the host counts as ready, although status would print that it has no majority")
	}
}
