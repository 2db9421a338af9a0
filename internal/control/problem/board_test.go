package problem_test

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"scstore/internal/api"
	"scstore/internal/control"
	"scstore/internal/control/controltest"
	"scstore/internal/control/problem"
)

func newHost(t *testing.T) *controltest.Host {
	h := controltest.NewHost()
	h.Run(t, controltest.NewCluster(t, "a1"))
	return h
}

func want(t *testing.T, what string, got []string, wanted ...string) {
	t.Helper()
	if !slices.Equal(got, wanted) {
		t.Errorf("%s: got %q, want %q", what, got, wanted)
	}
}

func unreachable(host, reason string) problem.Problem {
	return problem.HostUnreachable.OfHost(host, "cluster", problem.Values{"here": "a1", "site": "b", "error": reason})
}

func TestBoard_AProblemIsShownAtOnceAndBecomesOneEventIfItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Board.Report("hosts", []problem.Problem{unreachable("b1", "refused"), unreachable("b2", "refused")})
		want(t, "at once", h.Problems(), "host-unreachable cluster", "host-unreachable cluster")
		controltest.Pass(5 * time.Second)
		h.Board.Report("hosts", []problem.Problem{unreachable("b1", "timeout")})
		controltest.Pass(time.Hour)
		h.Board.Report("hosts", []problem.Problem{unreachable("b1", "refused")})
		h.Board.Report("hosts", nil)
		controltest.Pass(time.Hour)
		want(t, "the alerts", h.Alerts(), "begun host-unreachable b1", "ended host-unreachable b1")
		if got := h.Events()[1].Text; got != "no longer: host a1 cannot reach host b1 of site b" {
			t.Errorf("the last event is %q", got)
		}
	})
}

func TestBoard_AProblemThatOutlastsARestartIsNoNewEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before, after := newHost(t), newHost(t)
		before.Board.Report("hosts", []problem.Problem{unreachable("b1", "refused")})
		controltest.Pass(time.Minute)
		after.Board.Inherit(before.Board.Announced())
		after.Board.Report("hosts", []problem.Problem{unreachable("b1", "timeout"), unreachable("b2", "timeout")})
		controltest.Pass(time.Minute)
		want(t, "after the restart", after.Alerts(), "begun host-unreachable b2")
		after.Board.Report("hosts", []problem.Problem{unreachable("b2", "timeout")})
		controltest.Pass(time.Minute)
		want(t, "at its end", after.Alerts(), "begun host-unreachable b2", "ended host-unreachable b1")
	})
}

func TestBoard_AProblemThatHasEndedDuringARestartGetsItsLastEvent(t *testing.T) {
	alert := func(host, state, subject, text string) api.Event {
		fields := map[string]string{"state": state, "code": problem.BackupLate.Code}
		return api.Event{Kind: api.EventAlert, Host: host, Subject: subject, Text: text, Fields: fields}
	}
	recorded := func(_ context.Context, _ api.EventFilter, each func(api.Event) error) error {
		for _, e := range []api.Event{
			alert("a1", "begun", "mended", "late"), alert("a1", "begun", "lasting", "late"), alert("b1", "begun", "foreign", "late"),
			alert("a1", "begun", "ended", "late"), alert("a1", "ended", "ended", "no longer: late"),
			alert("a1", "begun", "moved", "late"), alert("b1", "ended", "moved", "no longer: late"),
		} {
			if err := each(e); err != nil {
				return err
			}
		}
		return nil
	}
	synctest.Test(t, func(t *testing.T) {
		h := controltest.NewHost()
		task := control.EndFormerAlerts(h.Board, "a1", recorded)
		h.Run(t, controltest.NewCluster(t, "a1"), control.NewQueue(task))
		controltest.Pass(time.Minute)
		h.Board.Report("backups", problem.AnnouncedIf(false, problem.BackupLate.Of("lasting", nil)))
		controltest.Pass(time.Hour)
		want(t, "the alerts", h.Alerts(), "ended backup-late mended")
	})
}

func TestBoard_AProblemWithinItsGraceIsShownNowhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Board.Report("db", []problem.Problem{problem.RestorePointsFail.Of("db", nil)})
		controltest.Pass(problem.RestorePointsFail.Grace - time.Second)
		want(t, "within the grace", append(h.Problems(), h.Alerts()...))
		controltest.Pass(time.Second)
		want(t, "after it", append(h.Problems(), h.Alerts()...), "restore-points-fail db", "begun restore-points-fail db")
	})
}

func TestBoard_ANewOwnerAnnouncesOnlyTheEndOfAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		for _, owned := range []bool{false, true} {
			h.Board.Report("db", problem.AnnouncedIf(owned, problem.BackupLate.Of("db", nil)))
			controltest.Pass(time.Minute)
		}
		h.Board.Report("db", nil)
		controltest.Pass(time.Minute)
		want(t, "the alerts", h.Alerts(), "ended backup-late db")
	})
}

func TestBoard_ListsCausesBeforeTheirEffects(t *testing.T) {
	board := controltest.NewHost().Board
	space := problem.LittleSpace.OfHost("a1", "dir", nil)
	others := []problem.Problem{problem.HistoryShort.Of("db", nil), problem.DrillFailed.Of("vm", nil)}
	list := func() (codes []string) {
		board.Report("all", append(slices.Clone(others), space))
		for _, p := range board.List() {
			codes = append(codes, strings.TrimSuffix(p.Code+" from "+p.PossibleCause, " from "))
		}
		return codes
	}
	want(t, "on a full disk", list(), "little-space", "drill-failed", "history-short from little-space")
	space.Mild = true
	want(t, "before the disk is full", list(), "history-short", "drill-failed", "little-space")
}

func TestBoard_CurrentAsksTheProbes(t *testing.T) {
	board := controltest.NewHost().Board
	var present []problem.Problem
	board.AddProbe(func() []problem.Problem { return present })
	present = append(present, unreachable("b1", "refused"))
	if listed, current := len(board.List()), len(board.Current()); listed != 0 || current != 1 {
		t.Errorf("%d problems are listed and %d are current, want 0 and 1", listed, current)
	}
}

func TestKind_ANameThatLooksLikeAPlaceholderStaysText(t *testing.T) {
	got := problem.SnapshotsFail.Of("{error}", problem.Values{"error": "{name} is busy"}).Message
	if want := "the scheduled snapshots of {error} fail: {name} is busy"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

var guideRow = regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\| (error|warning) \\|")

func TestCatalogue_IsThatOfTheTroubleshootingGuide(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/recipes.md")
	if err != nil {
		t.Fatal(err)
	}
	var documented, declared []string
	for _, row := range guideRow.FindAllStringSubmatch(string(guide), -1) {
		documented = append(documented, row[1]+" "+row[2])
	}
	for _, k := range problem.Catalogue() {
		if k.Text == "" || k.Remedy == "" || slices.Contains(declared, k.Code+" "+string(k.Severity)) {
			t.Errorf("%s lacks a text or a remedy, or is declared twice", k.Code)
		}
		declared = append(declared, k.Code+" "+string(k.Severity))
	}
	want(t, "the rows of docs/recipes.md", documented, declared...)
}
