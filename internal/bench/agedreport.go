package bench

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"scstore/internal/base/plural"
)

// AgedReport is the result of Aged.
type AgedReport struct {
	Started         time.Time `json:"started"`
	Seconds         float64   `json:"seconds"`
	Quick           bool      `json:"quick"`
	Setup           Setup     `json:"setup"`
	FileSystemBytes int64     `json:"file_system_bytes"` // of the aged disk, of which shares are given; 0 if none was needed
	Machine         Machine   `json:"machine"`
	Targets         []Target  `json:"targets"`
	Rows            []AgedRow `json:"rows"`
	Series          []Series  `json:"series"`
	Failures        []Failure `json:"failures"`

	values map[[2]string]map[string]float64 // by metric and measure, then by target
}

// AgedRow is one figure of all targets.
type AgedRow struct {
	Metric    string             `json:"metric"`
	Situation string             `json:"situation"` // the metric in words
	Measure   string             `json:"measure"`
	Words     string             `json:"words"`  // the measure in words
	Unit      string             `json:"unit"`   // "yes/no" has the values 1 and 0
	Values    map[string]float64 `json:"values"` // by target; without those that did not get so far
	Goal      *Goal              `json:"goal,omitempty"`
}

// Goal is the limit for scstore's value in a row.
type Goal struct {
	Words  string  `json:"words"`
	Limit  float64 `json:"limit"`
	AtMost bool    `json:"at_most"` // else at least
	OK     bool    `json:"ok"`
}

// Series is the course of one target's writes while its volume is overwritten.
type Series struct {
	Metric string  `json:"metric"`
	Target string  `json:"target"`
	Points []Point `json:"points"`
}

// Point describes the writes that were answered in one interval.
type Point struct {
	Seconds float64 `json:"seconds"` // from the first write to the end of the interval
	Rate    float64 `json:"ops_per_second"`
	P50     float64 `json:"p50_us"`
	P99     float64 `json:"p99_us"`
	Max     float64 `json:"max_us"`
}

// Failure says why a target did not get through some metrics.
type Failure struct {
	Metrics []string `json:"metrics"`
	Target  string   `json:"target"`
	Error   string   `json:"error"`
}

const unitYesNo = "yes/no"

// situation is a metric of Aged with its figures.
type situation struct {
	metric, words string
	measures      []measure
}

// measure is one figure of a situation.
type measure struct {
	name, words, unit string
	goal              *Goal // may be nil
}

func atMost(limit float64) *Goal {
	return &Goal{Words: fmt.Sprintf("at most %g", limit), Limit: limit, AtMost: true}
}

func atLeast(limit float64) *Goal {
	return &Goal{Words: fmt.Sprintf("at least %g", limit), Limit: limit}
}

// situations returns all that Aged reports, with the goals.
func situations() []situation {
	overwrites := func(ofFresh, deviceBytes, worstWait *Goal) []measure {
		return []measure{
			{"fresh_rate", "rate when fresh", "ops/s", nil},
			{"rate", "rate of the last overwrite", "ops/s", nil},
			{"of_fresh", "as a share of the fresh rate", "", ofFresh},
			{"fresh_cpu", "CPU time for each write when fresh", "µs", nil},
			{"cpu", "CPU time for each write of the last overwrite", "µs", nil},
			{"device_bytes_overall", "device bytes for each byte of all overwrites", "", nil},
			{"device_bytes", "device bytes for each byte of the last overwrite", "", deviceBytes},
			{"map_share", "the block index's share of them", "%", nil},
			{"worst_wait", "worst wait", "ms", worstWait},
		}
	}
	besidePeers := func(unit string) []measure {
		return []measure{{"rate", "rate", unit, nil}, {"of_best_peer", "as a share of the best peer's", "", atLeast(1)}}
	}
	return []situation{
		{metricFull, "the disk fills up with random 4k writes, and the server is killed", []measure{
			{"live", "share of the disk that was live", "%", nil},
			{"restarts", "starts again", unitYesNo, &Goal{Words: "yes", Limit: 1}},
			{"restart_time", "time until it answers", "s", nil},
			{"writes_again", "takes writes after a trim or a removal", unitYesNo, &Goal{Words: "yes", Limit: 1}},
			{"trim_suffices", "a trim of half the volume suffices", unitYesNo, nil},
			{"free_time", "time to free space and write 5 % of the disk", "s", nil},
		}},
		{metricRestart, "restart after kill -9 with many extents", []measure{
			{"extents", "extents", "", nil},
			{"time", "time until a read and a write are served", "s", atMost(2)},
			{"cpu", "CPU time until the server is idle", "s", atMost(2)},
			{"memory", "peak of anonymous memory until then", "MiB", atMost(256)},
		}},
		{metricAged75, "random 4k writes, 75 % of the disk live, overwritten 2.5 times", overwrites(nil, atMost(2.8), atMost(250))},
		{metricSkewed, "the same with 90 % of the writes to 10 % of the blocks", overwrites(nil, atMost(2), atMost(250))},
		{metricAged50, "random 4k writes, 50 % of the disk live, overwritten 2.5 times", overwrites(atLeast(0.7), nil, nil)},
		{metricColdRead, "cold sequential read of a volume that takes 75 % of the disk", []measure{
			{"fresh", "when fresh", "MiB/s", nil},
			{"aged", "after 2.5 overwrites", "MiB/s", nil},
			{"aged_of_other", "as a multiple of the other build's", "", &Goal{Words: "at least 5 beside release 0.3", Limit: 5}},
			{"gc_time", "duration of gc", "s", nil},
			{"after_gc", "after gc", "MiB/s", nil},
			{"after_gc_of_fresh", "as a share of the fresh rate", "", atLeast(0.5)},
		}},
		{metricIdleRead, "the same through QEMU's client, without gc", []measure{
			{"at_once", "after 2.5 overwrites", "MiB/s", nil},
			{"rest_time", "idle time until the store has nothing left to do", "s", nil},
			{"rest_bytes", "device bytes in that time, for each live byte", "", nil},
			{"after_rest", "after that time", "MiB/s", nil},
			{"of_nbdkit", "as a share of nbdkit's", "", atLeast(1)},
		}},
		{metricBursts, "bursts of skewed writes with idle time between them, 75 % of the disk live", []measure{
			{"rate", "rate", "ops/s", nil},
			{"qemu_rate", "rate through QEMU's client", "ops/s", nil},
			{"of_nbdkit", "as a share of nbdkit's", "", atLeast(1)},
			{"worst_wait", "worst wait", "ms", atMost(250)},
		}},
		{metricFlush4k, "4k write and flush, one at a time", besidePeers("ops/s")},
		{metricFlush8k, "8k write and flush, one at a time", besidePeers("ops/s")},
		{metricSmall, "random 512-byte writes", besidePeers("ops/s")},
		{metricLarge, "sequential 1 MiB reads", besidePeers("MB/s")},
		{metricNeighbour, "a volume that flushes, beside one that streams writes", []measure{
			{"alone", "median time of a write and its flush, alone", "µs", nil},
			{"beside", "beside the stream", "µs", nil},
			{"slowdown", "as a multiple", "", atMost(2)},
			{"stream_rate", "rate of the stream", "MB/s", nil},
			{"device_rate", "rate at which the device has written", "MB/s", nil},
		}},
	}
}

func newAgedReport(o AgedOptions, m Machine) *AgedReport {
	common := newReport(o.Options, m)
	return &AgedReport{
		Started: common.Started, Quick: o.Quick, Setup: common.Setup, Machine: m, Targets: o.targets(),
		Series: []Series{}, Failures: []Failure{}, values: map[[2]string]map[string]float64{},
	}
}

// StoreFailure returns an error if scstore itself has failed in a measurement. The failure of a peer is only a result.
func (r *AgedReport) StoreFailure() error {
	for _, f := range r.Failures {
		if f.Target == StoreName {
			return fmt.Errorf("%s could not be measured, perhaps because --disk-size is too small: %s",
				strings.Join(f.Metrics, " or "), f.Error)
		}
	}
	return nil
}

// met records the version and the command of a target that was started.
func (r *AgedReport) met(t Target) {
	if i := slices.IndexFunc(r.Targets, func(other Target) bool { return other.Name == t.Name }); i >= 0 {
		r.Targets[i] = t
	}
}

func (r *AgedReport) set(metric, measure, target string, value float64) {
	key := [2]string{metric, measure}
	if r.values[key] == nil {
		r.values[key] = map[string]float64{}
	}
	r.values[key][target] = value
}

// finish makes the rows of the chosen metrics and judges the goals. A goal that scstore failed to
// reach a value for is not met.
func (r *AgedReport) finish(metrics []string) {
	if aged := r.values[[2]string{metricColdRead, "aged"}]; aged[StoreName] > 0 && aged[OtherName] > 0 {
		r.set(metricColdRead, "aged_of_other", StoreName, aged[StoreName]/aged[OtherName])
	}
	for metric, measure := range map[string]string{metricIdleRead: "after_rest", metricBursts: "qemu_rate"} {
		if rates := r.values[[2]string{metric, measure}]; rates[StoreName] > 0 && rates["nbdkit"] > 0 {
			r.set(metric, "of_nbdkit", StoreName, rates[StoreName]/rates["nbdkit"])
		}
	}
	for _, s := range situations() {
		failed := slices.ContainsFunc(r.Failures, func(f Failure) bool { return f.Target == StoreName && slices.Contains(f.Metrics, s.metric) })
		for _, m := range s.measures {
			row := AgedRow{Metric: s.metric, Situation: s.words, Measure: m.name, Words: m.words, Unit: m.unit, Values: r.values[[2]string{s.metric, m.name}]}
			value, measured := row.Values[StoreName]
			missed := failed && m.name != "aged_of_other" && m.name != "of_nbdkit" // these may take no part
			if g := m.goal; g != nil && (measured || missed) {
				row.Goal = g
				g.OK = measured && (g.AtMost && value <= g.Limit || !g.AtMost && value >= g.Limit)
			}
			if slices.Contains(metrics, s.metric) && (row.Values != nil || row.Goal != nil) {
				r.Rows = append(r.Rows, row)
			}
		}
	}
}

// WriteText writes the report for people.
func (r AgedReport) WriteText(w io.Writer) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	line := func(format string, args ...any) { fmt.Fprintf(tw, format+"\n", args...) }
	r.Machine.writeText(tw)
	if r.FileSystemBytes > 0 {
		line("aged disk\text4 of %s on a loop device with direct I/O; each overwrite of a peer ends after %gs", gib(r.FileSystemBytes), r.Setup.WriteSeconds)
	}
	line("setup\t%s over %s for rows without that disk, started %s, took %s",
		plural.Count(r.Setup.Rounds, "round"), gib(r.Setup.WorkingSetBytes),
		r.Started.Format(time.RFC3339), (time.Duration(r.Seconds) * time.Second).String())
	var names []string
	for _, t := range r.Targets {
		line("%s\t%s", t.Name, t.Version)
		names = append(names, t.Name)
	}
	last := ""
	for _, row := range r.Rows {
		if row.Metric != last {
			line("\n%s: %s\n\t%s\t\tGOAL", row.Metric, row.Situation, strings.Join(names, "\t"))
		}
		last = row.Metric
		line("  %s", strings.Join(row.cells(names), "\t"))
	}
	for _, f := range r.Failures {
		line("\n%s failed in %s: %s", f.Target, strings.Join(f.Metrics, " or "), f.Error)
	}
	if r.Quick {
		line("\nA quick run: the disk and the times are too small for a figure to be published.")
	}
	return tw.Flush()
}

// cells returns the row for a table with a column for each of the targets.
func (r AgedRow) cells(targets []string) []string {
	cells, unit := []string{r.Words}, r.Unit
	for _, name := range targets {
		value, ok := r.Values[name]
		switch {
		case !ok:
			cells = append(cells, "-")
		case r.Unit == unitYesNo:
			cells = append(cells, map[bool]string{true: "yes", false: "no"}[value != 0])
		default:
			cells = append(cells, number(value))
		}
	}
	if unit == unitYesNo {
		unit = ""
	}
	if r.Goal == nil {
		return append(cells, unit, "")
	}
	return append(cells, unit, r.Goal.Words+": "+verdict(r.Goal.OK))
}

// number formats a value with about three digits and no exponent.
func number(v float64) string {
	decimals := 2 - int(math.Log10(max(v, 1)))
	return strconv.FormatFloat(v, 'f', max(decimals, 0), 64)
}
