package bench

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/nbd"
)

func TestAged_RefusesBadOptions(t *testing.T) {
	dir := t.TempDir()
	for name, o := range map[string]AgedOptions{
		"no folder":          {},
		"a tiny disk":        {Options: Options{Dir: dir}, DiskBytes: 1 << 20},
		"a metric of rounds": {Options: Options{Dir: dir, Metrics: []string{"randread-4k-qd1"}}},
	} {
		if _, err := Aged(t.Context(), o); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%s: %v, want %v", name, err, scstore.ErrInvalid)
		}
	}
}

func TestAgedReport_JudgesGoals(t *testing.T) {
	r := newAgedReport(AgedOptions{Binary: "new", Other: "old", Peers: []string{"nbdkit"}}, Machine{})
	r.set(metricRestart, "time", StoreName, 1.5)
	r.set(metricRestart, "memory", StoreName, 300)
	r.set(metricColdRead, "aged", StoreName, 240)
	r.set(metricColdRead, "aged", OtherName, 40)
	r.set(metricAged75, "rate", StoreName, 1) // measured on the way to the cold read, but not chosen
	r.Failures = []Failure{{Metrics: []string{metricAged50}, Target: StoreName, Error: "no space left"}}
	r.finish([]string{metricRestart, metricColdRead, metricAged50})
	if r.StoreFailure() == nil {
		t.Error("a failure of scstore counts as a success")
	}
	var got []string
	for _, row := range r.Rows {
		if row.Goal != nil {
			got = append(got, row.Measure+" "+verdict(row.Goal.OK))
		}
		if row.Metric == metricAged75 {
			t.Errorf("a row that was not chosen: %+v", row)
		}
	}
	if want := []string{"time met", "memory NOT MET", "of_fresh NOT MET", "aged_of_other met"}; !slices.Equal(got, want) {
		t.Errorf("goals %q, want %q", got, want)
	}
	var text bytes.Buffer
	check(t, r.WriteText(&text))
	for _, want := range []string{"at most 256: NOT MET", "restart after kill -9", "scstore failed in overwrite-50: no space left"} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("the text lacks %q:\n%s", want, text.String())
		}
	}
}

func TestTimeline_ShowsAStallAndIsDrawn(t *testing.T) {
	line, start := newTimeline(false), time.Now()
	write := func(at, took time.Duration) {
		line.answered(&request{Cmd: nbd.CmdWrite, start: start.Add(at)}, took)
	}
	write(0, time.Millisecond)
	write(time.Millisecond, time.Millisecond)
	write(500*time.Millisecond, 2*time.Second)
	write(3*time.Second, time.Millisecond)
	points := line.finish()
	if len(points) != 3 || points[0].Rate != 2 || points[1].Rate != 0 || points[2].Max < 2e6 {
		t.Fatalf("points %+v", points)
	}
	r := AgedReport{Targets: []Target{{Name: "a<b"}}, Series: []Series{{Metric: metricAged75, Target: "a<b", Points: points}, {Metric: metricAged50}}}
	var svg bytes.Buffer
	check(t, r.WritePlot(&svg))
	check(t, xml.Unmarshal(svg.Bytes(), new(struct{})))
	if s := svg.String(); strings.Count(s, "<polyline") != 4 || strings.Contains(s, "NaN") || strings.Contains(s, "Inf") {
		t.Errorf("plot:\n%s", s)
	}
}

func TestPicks_ScatterAndSkew(t *testing.T) {
	const blocks = 2000
	pick, seen := scattered(), map[int64]bool{}
	for range blocks / 2 {
		block := pick(nil, blocks)
		if seen[block] || block%2 != 0 || block >= blocks {
			t.Fatalf("block %d is taken twice, has a neighbour or is outside", block)
		}
		seen[block] = true
	}
	rng, hot := rand.New(rand.NewPCG(1, 2)), 0
	for range 10000 {
		if skewed(rng, blocks) < blocks/10 {
			hot++
		}
	}
	if hot < 8800 || hot > 9200 {
		t.Errorf("%d of 10000 writes are hot, want about 9000", hot)
	}
}

//test:slow
func TestAged_MeasuresAPeerAndLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	report, err := Aged(t.Context(), AgedOptions{DiskBytes: leastDiskBytes,
		Dir: dir, Peers: []string{"nbdkit"}, Quick: true, Rounds: 1, WriteTime: 300 * time.Millisecond, ReadTime: 100 * time.Millisecond,
		QEMU: true})
	if os.Geteuid() != 0 {
		if !errors.Is(err, scstore.ErrDenied) {
			t.Errorf("without root: %v, want %v", err, scstore.ErrDenied)
		}
		return
	}
	check(t, err)
	for _, name := range AgedMetricNames() {
		if !slices.ContainsFunc(report.Rows, func(r AgedRow) bool { return r.Metric == name && r.Values["nbdkit"] > 0 }) {
			t.Errorf("%s has no figure", name)
		}
	}
	if len(report.Failures) > 0 || len(report.Series) != 3 {
		t.Errorf("%d series, failures %+v", len(report.Series), report.Failures)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("left %v behind, %v", left, err)
	}
	if _, err := json.Marshal(report); err != nil {
		t.Error(err)
	}
}
