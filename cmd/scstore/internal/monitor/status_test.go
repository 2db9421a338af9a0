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
