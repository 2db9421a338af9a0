package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"scstore"
)

// Defaults of a run on an aged disk, and those of a quick one.
const (
	DefaultDiskBytes = 16 << 30
	QuickDiskBytes   = 2 << 30
	// leastDiskBytes leaves a store some room beside its reserve.
	leastDiskBytes = 512 << 20
)

// The metrics of Aged.
const (
	metricFull      = "full-disk"
	metricRestart   = "restart"
	metricAged75    = "overwrite-75"
	metricSkewed    = "overwrite-75-skewed"
	metricAged50    = "overwrite-50"
	metricColdRead  = "cold-read"
	metricIdleRead  = "idle-read"
	metricBursts    = "bursts"
	metricFlush4k   = "flush-4k"
	metricFlush8k   = "flush-8k"
	metricSmall     = "small-writes"
	metricLarge     = "large-reads"
	metricNeighbour = "neighbour"
)

// AgedMetricNames returns the names of all metrics of Aged.
func AgedMetricNames() []string {
	var names []string
	for _, s := range situations() {
		names = append(names, s.metric)
	}
	return names
}

// inTurns maps the metrics of Aged that need no disk of their own to those of a round.
func inTurns() map[string]string {
	return map[string]string{
		metricFlush4k: "randwrite-4k-qd1-flush1", metricFlush8k: "randwrite-8k-qd1-flush1",
		metricSmall: "randwrite-512-qd32", metricLarge: "seqread-1m-qd8", metricNeighbour: metricNeighbour,
	}
}

// AgedOptions configures Aged. Metrics are some of AgedMetricNames. WriteTime limits each
// overwrite of a peer, which does not age. fio and the bare loop take no part.
type AgedOptions struct {
	Options
	DiskBytes int64 // of the device with the file system; default DefaultDiskBytes
}

func (o AgedOptions) withDefaults() AgedOptions {
	if o.Quick {
		o.DiskBytes = cmp.Or(o.DiskBytes, QuickDiskBytes)
	} else {
		o.WriteTime = cmp.Or(o.WriteTime, setTime)
	}
	o.DiskBytes = cmp.Or(o.DiskBytes, DefaultDiskBytes) / fillUnit * fillUnit
	o.WorkingSetBytes = cmp.Or(o.WorkingSetBytes, o.DiskBytes/8)
	o.ReadSetBytes = cmp.Or(o.ReadSetBytes, min(o.DiskBytes/8, DefaultReadSetBytes))
	if len(o.Metrics) == 0 {
		o.Metrics = AgedMetricNames()
	}
	o.NoBare, o.NoFio = true, true
	o.QEMU = o.QEMU && installed("qemu-img")
	o.Options = o.Options.withDefaults()
	return o
}

// Validate checks the options. Errors: ErrInvalid; ErrDenied if a metric needs root.
func (o AgedOptions) Validate() error {
	if o.DiskBytes != 0 && o.DiskBytes < leastDiskBytes {
		return fmt.Errorf("check the benchmark's options: a disk of %d bytes, want at least %s: %w", o.DiskBytes, gib(leastDiskBytes), scstore.ErrInvalid)
	}
	if o.QEMU && o.wants(metricIdleRead) {
		if err := needQEMU("measure " + metricIdleRead); err != nil {
			return err
		}
	}
	o = o.withDefaults()
	for _, name := range o.Metrics {
		if !slices.Contains(AgedMetricNames(), name) {
			return fmt.Errorf("check the benchmark's options: metric %q, want some of %q: %w", name, AgedMetricNames(), scstore.ErrInvalid)
		}
	}
	common := o.Options
	common.Metrics = nil
	if err := common.Validate(); err != nil {
		return err
	}
	if len(o.trials()) > 0 && os.Geteuid() != 0 {
		return scstore.Hint(fmt.Errorf("make a disk to age: only root may mount a loop device: %w", scstore.ErrDenied),
			"run the benchmark as root, or add --metric flush-4k,flush-8k,small-writes,large-reads,neighbour")
	}
	return nil
}

func (o AgedOptions) wants(metric string) bool { return slices.Contains(o.Metrics, metric) }

// plan is one use of the empty disk, which measures some metrics of a target.
type plan struct {
	metrics []string
	run     func(t *trial, ctx context.Context) error
}

// trials returns the plans for the chosen metrics that need the disk.
func (o AgedOptions) trials() []plan {
	overwrite := func(a ageing) func(*trial, context.Context) error {
		return func(t *trial, ctx context.Context) error { return t.age(ctx, a) }
	}
	all := []plan{
		{[]string{metricFull}, (*trial).fullDisk},
		{[]string{metricRestart}, (*trial).restart},
		{[]string{metricAged75, metricColdRead, metricIdleRead}, overwrite(ageing{
			metric: metricAged75, livePercent: 75, read: o.wants(metricColdRead), idleRead: o.QEMU && o.wants(metricIdleRead),
		})},
		{[]string{metricSkewed, metricBursts}, overwrite(ageing{
			metric: metricSkewed, livePercent: 75, pick: skewed, bursts: o.wants(metricBursts),
		})},
		{[]string{metricAged50}, overwrite(ageing{metric: metricAged50, livePercent: 50})},
	}
	return slices.DeleteFunc(all, func(p plan) bool { return !slices.ContainsFunc(p.metrics, o.wants) })
}

// targets returns the servers to measure, without their versions.
func (o AgedOptions) targets() (all []Target) {
	if o.Binary != "" {
		all = append(all, Target{Name: StoreName, Kind: KindStore})
	}
	if o.Other != "" {
		all = append(all, Target{Name: OtherName, Kind: KindOther})
	}
	for _, name := range o.Peers {
		all = append(all, Target{Name: name, Kind: KindPeer})
	}
	return all
}

// Aged measures the targets on a disk that is full, overwritten and shared. The metrics that
// need a disk of a known size have it to themselves, one target after the other. The others
// run in rounds, as in Run. A target that fails on the disk is a result and not an error:
// the report names the failure, and the run continues.
//
// Errors: those of Validate, ErrNoSpace if the folder is too small, errors of making the
// disk, and those of Run. The report has the measurements before an error.
func Aged(ctx context.Context, o AgedOptions) (AgedReport, error) {
	if err := o.Validate(); err != nil {
		return AgedReport{}, err
	}
	o = o.withDefaults()
	m, err := machine(o.Dir)
	if err != nil {
		return AgedReport{}, err
	}
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return AgedReport{}, err
	}
	start, r := time.Now(), newAgedReport(o, m)
	if len(o.trials()) > 0 && uint64(o.DiskBytes) > m.FreeBytes {
		return AgedReport{}, scstore.Hint(fmt.Errorf("measure in %q: %d bytes free, %d needed: %w", o.Dir, m.FreeBytes, o.DiskBytes, scstore.ErrNoSpace),
			"choose a smaller --disk-size or another directory")
	}
	if err = r.measureInTurns(ctx, o); err == nil {
		err = r.measureOnDisk(ctx, o)
	}
	r.Seconds = time.Since(start).Seconds()
	r.finish(o.Metrics)
	return *r, err
}

// measureInTurns measures the metrics that need no disk of their own.
func (r *AgedReport) measureInTurns(ctx context.Context, o AgedOptions) error {
	rounds := &run{o: o.Options, start: time.Now(), report: newReport(o.Options, r.Machine)}
	rounds.o.QEMU = false // Run has these rows
	names := map[string]string{}
	for _, m := range append(metrics(), neighbourMetric()) {
		for name, inRound := range inTurns() {
			if inRound == m.name && o.wants(name) {
				rounds.metrics, names[m.name] = append(rounds.metrics, m), name
			}
		}
	}
	if len(rounds.metrics) == 0 {
		return nil
	}
	need := o.Options
	need.WorkingSetBytes += o.ReadSetBytes // of the streams
	if err := checkSpace(need, r.Machine); err != nil {
		return err
	}
	err := rounds.measure(ctx)
	rounds.report.finish()
	for _, t := range rounds.report.Targets {
		r.met(t)
	}
	for _, row := range rounds.report.Rows {
		r.addRounds(names[row.Metric], row, rounds.report.best(row.Metric, ToolLoad))
	}
	return err
}

// addRounds records the medians of a target's rounds. best is the row of the best peer, or nil.
func (r *AgedReport) addRounds(metric string, row Row, best *Row) {
	set := func(measure string, value float64) { r.set(metric, measure, row.Target, value) }
	if metric != metricNeighbour {
		set("rate", row.Median)
		if best != nil {
			set("of_best_peer", ratio(row.Median, best.Median))
		}
		return
	}
	var alone, beside, stream, device []float64
	for _, s := range row.Samples {
		alone, beside, stream = append(alone, s.neighbour.alone), append(beside, s.neighbour.beside), append(stream, s.neighbour.streamRate)
		device = append(device, s.neighbour.deviceRate)
	}
	set("alone", median(alone))
	set("beside", median(beside))
	set("slowdown", row.Median)
	set("stream_rate", median(stream))
	if rate := median(device); rate > 0 { // not every file system has a device with statistics
		set("device_rate", rate)
	}
}

// measureOnDisk makes the disk and runs each plan for each target on it.
func (r *AgedReport) measureOnDisk(ctx context.Context, o AgedOptions) (err error) {
	plans, targets, start := o.trials(), o.targets(), time.Now()
	if len(plans) == 0 {
		return nil
	}
	done := 0
	say := func(step string) {
		if o.Progress != nil {
			o.Progress(Progress{Step: step, Done: done, Total: len(plans) * len(targets), Took: time.Since(start)})
		}
	}
	say("make a disk of " + gib(o.DiskBytes))
	d, err := newDisk(ctx, o.Dir, o.DiskBytes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.remove()) }()
	r.FileSystemBytes = d.sizeBytes
	runDir, err := os.MkdirTemp("", "scb") // a socket's path may have 107 bytes
	if err != nil {
		return fmt.Errorf("make a directory for the sockets: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(runDir)) }()
	for _, p := range plans {
		for _, as := range targets {
			t := &trial{o: o, disk: d, runDir: runDir, as: as, report: r}
			t.say = func(step string) { say(p.metrics[0] + ": " + as.Name + ": " + step) }
			failure := p.run(t, ctx)
			if err := errors.Join(t.clear(), ctx.Err()); err != nil {
				return err
			}
			if failure != nil {
				t.say("failed")
				r.Failures = append(r.Failures, Failure{Metrics: p.metrics, Target: as.Name, Error: failure.Error()})
			}
			done++
		}
	}
	return nil
}
