package e2e_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/internal/bench"
)

// How fast the volumes are does not belong into a test. But each row has to be measured.
//
//test:slow
func TestSync_HasItsRowsInTheBenchmark(t *testing.T) {
	dir := t.TempDir()
	metrics := slices.DeleteFunc(bench.MetricNames(), func(name string) bool { return !strings.HasPrefix(name, "sync-") })
	report, err := bench.Run(t.Context(), bench.Options{
		Dir: dir, Binary: program, Metrics: metrics, Rounds: 1, NoFio: true,
		WriteTime: 200 * time.Millisecond, WorkingSetBytes: 16 << 20, ReadSetBytes: 16 << 20,
	})
	check(t, err)
	for _, metric := range metrics {
		measured := func(r bench.Row) bool { return r.Metric == metric && r.Target == bench.StoreName && r.Median != 0 }
		if !slices.ContainsFunc(report.Rows, measured) {
			t.Errorf("%s was not measured: %q", metric, report.Notes)
		}
	}
	if len(report.Figures) != 3 || slices.ContainsFunc(report.Figures, func(f bench.Figure) bool { return f.Against != bench.QuorumName }) {
		t.Errorf("want three goals beside the quorum, got %+v", report.Figures)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("the benchmark has left %v behind, %v", left, err)
	}
}
