package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"scstore"
)

// Defaults of a run, and those of a quick one.
const (
	DefaultRounds          = 5
	DefaultWriteTime       = 60 * time.Second
	DefaultReadTime        = 5 * time.Second
	DefaultWorkingSetBytes = 8 << 30
	DefaultReadSetBytes    = 1 << 30

	QuickWriteTime       = 5 * time.Second
	QuickReadTime        = 3 * time.Second
	QuickWorkingSetBytes = 1 << 30
	QuickReadSetBytes    = 256 << 20

	// cachedTime is the duration of the short write test, most of which ends in memory.
	cachedTime = 3 * time.Second
	// setTime is the duration of the other write tests. They use a working set larger than
	// any cache, so they need not be longer.
	setTime = 20 * time.Second
	// fioTime limits fio's own run of a load.
	fioTime = 10 * time.Second
	// fillUnit is the unit to which sizes are rounded up, in bytes.
	fillUnit = 1 << 20
	// spaceFactor is the space for the store as a multiple of the volume. A log needs free
	// space for cleaning.
	spaceFactor = 2
)

// Options configures Run. Zero values mean the defaults above.
type Options struct {
	Dir    string   // an existing folder on the file system to measure; files that the run creates there are removed
	Binary string   // the scstore program; empty: measure only the peers
	Other  string   // another scstore program, such as an earlier release, to compare with; empty: none
	Peers  []string // default DefaultPeers; see KnownPeers
	// BareCommand starts a program that calls ServeBare. A socket's path and a size in
	// bytes are appended. If it is empty, the bare loop runs in this process and competes
	// with the load for CPU time.
	BareCommand []string
	NoBare      bool // leave the bare loop out
	NoFio       bool // leave fio's own figures out
	QEMU        bool // also measure through QEMU's client, and with it local files and the null server

	Rounds          int
	WriteTime       time.Duration // of random writes; of other writes setTime at most
	ReadTime        time.Duration // of each figure that reads
	WorkingSetBytes int64         // of the writes
	ReadSetBytes    int64         // of the reads; less than the memory, because they are warm
	Metrics         []string      // default all; see MetricNames
	Quick           bool          // the quick defaults, whose results should not be published
	Seed            uint64

	Progress func(Progress) // called from one goroutine; may be nil
}

// Progress describes the state of a run.
type Progress struct {
	Step   string // the current step
	Done   int    // measurements
	Total  int
	Took   time.Duration
	Remain time.Duration // an estimate
}

func (o Options) withDefaults() Options {
	writeTime, readTime, set, readSet := DefaultWriteTime, DefaultReadTime, int64(DefaultWorkingSetBytes), int64(DefaultReadSetBytes)
	if o.Quick {
		writeTime, readTime, set, readSet = QuickWriteTime, QuickReadTime, QuickWorkingSetBytes, QuickReadSetBytes
	}
	if o.Peers == nil {
		o.Peers = DefaultPeers()
	}
	if o.Rounds == 0 {
		o.Rounds = DefaultRounds
	}
	if o.WriteTime == 0 {
		o.WriteTime = writeTime
	}
	if o.ReadTime == 0 {
		o.ReadTime = readTime
	}
	if o.WorkingSetBytes == 0 {
		o.WorkingSetBytes = set
	}
	if o.ReadSetBytes == 0 {
		o.ReadSetBytes = readSet
	}
	o.WorkingSetBytes = (o.WorkingSetBytes + fillUnit - 1) / fillUnit * fillUnit
	o.ReadSetBytes = (o.ReadSetBytes + fillUnit - 1) / fillUnit * fillUnit
	if len(o.Metrics) == 0 {
		o.Metrics = MetricNames()
	}
	return o
}

// Validate checks the options. Errors: ErrInvalid.
func (o Options) Validate() error {
	o = o.withDefaults()
	switch {
	case o.Dir == "":
		return fmt.Errorf("check the benchmark's options: no directory: %w", scstore.ErrInvalid)
	case o.Rounds < 0 || o.WriteTime < 0 || o.ReadTime < 0 || o.WorkingSetBytes < 0 || o.ReadSetBytes < 0:
		return fmt.Errorf("check the benchmark's options: a negative count, time or size: %w", scstore.ErrInvalid)
	}
	for _, name := range o.Peers {
		if !slices.Contains(KnownPeers(), name) {
			return fmt.Errorf("check the benchmark's options: peer %q, want some of %q: %w", name, KnownPeers(), scstore.ErrInvalid)
		}
	}
	for _, name := range o.Metrics {
		if !slices.Contains(MetricNames(), name) {
			return fmt.Errorf("check the benchmark's options: metric %q, want some of %q: %w", name, MetricNames(), scstore.ErrInvalid)
		}
	}
	return nil
}

// metric is one load that is applied to all targets.
type metric struct {
	name   string
	unit   string // "ops/s" or "MB/s"
	load   LoadOptions
	once   bool // ends early once the working set was written completely
	aged   bool // reads the data of the write tests instead of the read set
	short  bool // cachedTime long
	long   bool // WriteTime long, not setTime
	cold   bool // reads the read set once, from the device
	empty  bool // writes an export of the size of the read set for the first time
	noFio  bool
	noQEMU bool
	// beside measures the load alone and beside a stream of writes to another export.
	beside bool
}

// metrics returns the metrics in the order of a round: reads of data that was not
// overwritten, then writes, then reads of their data.
func metrics() []metric {
	const mib = 1 << 20
	coldRead := func(name string, bytes int) metric {
		load := LoadOptions{ReadPercent: 100, QueueDepth: 1, BlockBytes: bytes, Sequential: true}
		return metric{name: name, unit: "MB/s", load: load, cold: true, short: true, noFio: true}
	}
	firstFill := LoadOptions{QueueDepth: 8, BlockBytes: mib, Sequential: true}
	return []metric{
		{name: "randread-4k-qd32", unit: "ops/s", load: LoadOptions{ReadPercent: 100, QueueDepth: 32}},
		{name: "randread-4k-qd1", unit: "ops/s", load: LoadOptions{ReadPercent: 100, QueueDepth: 1}},
		{name: "seqread-1m-qd8", unit: "MB/s", load: LoadOptions{ReadPercent: 100, QueueDepth: 8, BlockBytes: mib, Sequential: true}},
		coldRead("seqread-128k-qd1-cold", 128<<10),
		coldRead("seqread-1m-qd1-cold", mib),
		{name: "seqwrite-1m-qd8-first", unit: "MB/s", load: firstFill, empty: true, short: true, noFio: true},
		{name: "randwrite-4k-qd32", unit: "ops/s", load: LoadOptions{QueueDepth: 32}, long: true},
		{name: "randwrite-4k-qd32-3s", unit: "ops/s", load: LoadOptions{QueueDepth: 32}, short: true, noFio: true, noQEMU: true},
		{name: "randwrite-4k-qd32-flush32", unit: "ops/s", load: LoadOptions{QueueDepth: 32, FlushEvery: 32}, noFio: true},
		{name: "randwrite-4k-qd1-flush1", unit: "ops/s", load: LoadOptions{QueueDepth: 1, FlushEvery: 1, FlushBarrier: true}, short: true, noFio: true},
		{name: "randwrite-8k-qd1-flush1", unit: "ops/s", load: LoadOptions{QueueDepth: 1, BlockBytes: 8192, FlushEvery: 1, FlushBarrier: true}, short: true, noFio: true},
		{name: "randwrite-512-qd32", unit: "ops/s", load: LoadOptions{QueueDepth: 32, BlockBytes: 512}, short: true, noFio: true},
		{name: "seqwrite-1m-qd8", unit: "MB/s", load: LoadOptions{QueueDepth: 8, BlockBytes: mib, Sequential: true}, once: true},
		{name: "seqread-1m-qd8-aged", unit: "MB/s", load: LoadOptions{ReadPercent: 100, QueueDepth: 8, BlockBytes: mib, Sequential: true}, aged: true, noFio: true},
	}
}

// MetricNames returns the names of all metrics.
func MetricNames() []string {
	var names []string
	for _, m := range metrics() {
		names = append(names, m.name)
	}
	for _, m := range mirrorMetrics() {
		names = append(names, m.name)
	}
	return names
}

// options returns the load of the metric for one target.
func (m metric) options(o Options, t *target, round int) LoadOptions {
	l := m.load
	l.URL = t.url
	l.Seed = o.Seed + uint64(round)
	l.Duration = o.WriteTime
	l.OffsetBytes, l.WorkingSetBytes = o.ReadSetBytes, o.WorkingSetBytes
	if l.ReadPercent == 100 {
		l.Duration = o.ReadTime
	}
	if !m.long {
		l.Duration = min(l.Duration, setTime)
	}
	if m.short {
		l.Duration = min(l.Duration, cachedTime)
	}
	if t.Kind == KindLimit { // memory needs no warm-up
		l.Duration = min(l.Duration, o.ReadTime)
	}
	if l.ReadPercent == 100 && !m.aged || m.empty || t.Kind == KindLimit {
		l.OffsetBytes, l.WorkingSetBytes = 0, o.ReadSetBytes
	}
	if m.once && t.Kind != KindLimit || m.cold || m.empty {
		l.Ops = l.WorkingSetBytes / int64(l.BlockBytes)
	}
	return l.withDefaults()
}

// run is one run of Run.
type run struct {
	o           Options
	metrics     []metric
	targets     []*target
	streams     map[*target]string // the URL of each target's second export, if a metric needs one
	dir, runDir string             // for the files, and for the sockets
	empties     int                // exports that emptyExport has made
	report      *Report
	start       time.Time
	done        int
	total       int
}

// Run starts the targets, fills them and measures. Each round measures every metric for all
// targets in turn, and each round starts with another target. All servers keep running;
// those that are not being measured are idle.
//
// Errors: ErrInvalid for the options, ErrNoSpace if the folder is too small, errors of
// starting a server and of a load. The report has the measurements before an error.
func Run(ctx context.Context, o Options) (Report, error) {
	if err := o.Validate(); err != nil {
		return Report{}, err
	}
	o = o.withDefaults()
	m, err := machine(o.Dir)
	if err != nil {
		return Report{}, err
	}
	if !o.NoFio {
		if m.Fio, err = fioVersion(ctx); err != nil {
			return Report{}, err
		}
	}
	if err := checkSpace(o, m); err != nil {
		return Report{}, err
	}
	r := &run{o: o, start: time.Now(), report: newReport(o, m)}
	for _, m := range metrics() {
		if slices.Contains(o.Metrics, m.name) {
			r.metrics = append(r.metrics, m)
		}
	}
	err = r.measure(ctx)
	r.report.Seconds = time.Since(r.start).Seconds()
	r.report.finish()
	return *r.report, err
}

// checkSpace returns an error if the run would fill the file system.
func checkSpace(o Options, m Machine) error {
	volume := o.ReadSetBytes + o.WorkingSetBytes
	need := volume*int64(len(o.Peers)) + o.ReadSetBytes
	if o.QEMU {
		need += 2 * volume // the local files
	}
	for _, binary := range []string{o.Binary, o.Other} {
		if binary != "" {
			need += volume * spaceFactor
		}
	}
	if uint64(need) > m.FreeBytes {
		return scstore.Hint(fmt.Errorf("measure in %q: %d bytes free, %d needed: %w", o.Dir, m.FreeBytes, need, scstore.ErrNoSpace),
			"choose a smaller working set, fewer peers or another directory")
	}
	return nil
}

func (r *run) measure(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp(r.o.Dir, "scstore-bench-")
	if err != nil {
		return fmt.Errorf("make a directory to measure in: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	runDir, err := os.MkdirTemp("", "scb") // a socket's path may have 107 bytes
	if err != nil {
		return fmt.Errorf("make a directory for the sockets: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(runDir)) }()
	if r.dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	mirrored := r.chosenMirrorMetrics()
	r.runDir, r.total = runDir, len(mirrored)*r.o.Rounds
	if len(r.metrics) > 0 {
		if err := r.measureHosts(ctx); err != nil {
			return err
		}
	}
	return r.measureMirrors(ctx, mirrored)
}

// measureHosts measures the metrics of single servers.
func (r *run) measureHosts(ctx context.Context) (err error) {
	defer func() {
		for _, t := range r.targets {
			err = errors.Join(err, t.stop())
		}
	}()
	dir, runDir := r.dir, r.runDir
	if err := r.startAll(ctx, dir, runDir); err != nil {
		return err
	}
	for _, m := range r.metrics {
		for _, t := range r.targets {
			if len(r.tools(m, t)) > 0 {
				r.total += r.o.Rounds
			}
		}
	}
	for _, t := range r.targets {
		if err := r.fill(ctx, t); err != nil {
			return err
		}
	}
	stopStreams, err := r.startStreams(ctx, dir, runDir)
	defer func() { err = errors.Join(err, stopStreams()) }()
	if err != nil {
		return err
	}
	for round := range r.o.Rounds {
		if err := r.round(ctx, round); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) startAll(ctx context.Context, dir, runDir string) error {
	size := r.o.ReadSetBytes + r.o.WorkingSetBytes
	add := func(t *target, err error) error {
		if err == nil {
			r.targets = append(r.targets, t)
			r.report.Targets = append(r.report.Targets, t.Target)
		}
		return err
	}
	if r.o.Binary != "" {
		if err := add(startStore(ctx, r.o.Binary, dir, runDir, size)); err != nil {
			return err
		}
	}
	if r.o.Other != "" {
		if err := add(startBuild(ctx, Target{Name: OtherName, Kind: KindOther}, r.o.Other, dir, runDir, size)); err != nil {
			return err
		}
	}
	for _, name := range r.o.Peers {
		if err := add(startPeer(ctx, name, dir, runDir, size)); err != nil {
			return err
		}
	}
	if r.o.QEMU {
		if err := r.startForQEMU(ctx, add); err != nil {
			return err
		}
	}
	if r.o.NoBare {
		return nil
	}
	return add(startBare(ctx, r.o.BareCommand, runDir, r.o.ReadSetBytes))
}

func (r *run) fill(ctx context.Context, t *target) error {
	r.say("fill " + t.Name)
	size := r.o.ReadSetBytes + r.o.WorkingSetBytes
	if t.Kind == KindLimit {
		size = r.o.ReadSetBytes
	}
	took, err := fill(ctx, t, size, r.o.Seed)
	if err == nil {
		r.report.Fills = append(r.report.Fills, Fill{Target: t.Name, Bytes: size, Seconds: took.Seconds()})
	}
	return err
}

func (r *run) round(ctx context.Context, round int) error {
	for _, m := range r.metrics {
		for i := range r.targets {
			t := r.targets[(i+round)%len(r.targets)]
			if len(r.tools(m, t)) == 0 {
				continue
			}
			r.say(fmt.Sprintf("round %d of %d: %s: %s", round+1, r.o.Rounds, m.name, t.Name))
			if err := r.one(ctx, m, t, round); err != nil {
				return fmt.Errorf("measure %s of %s: %w", m.name, t.Name, err)
			}
			r.done++
		}
	}
	return nil
}

// one measures one metric of one target, with each tool.
func (r *run) one(ctx context.Context, m metric, t *target, round int) error {
	if m.beside {
		return r.besideStream(ctx, m, t, m.options(r.o, t, round), round)
	}
	for _, tool := range r.tools(m, t) {
		measured, done, err := r.prepare(ctx, m, t, m.options(r.o, t, round))
		if err != nil {
			return err
		}
		s, err := r.sample(ctx, tool, measured, m.options(r.o, measured, round))
		if err := errors.Join(err, done()); err != nil {
			return err
		}
		if s.Round = round + 1; m.unit == "MB/s" {
			s.Value *= float64(m.load.BlockBytes) / 1e6
		}
		r.report.add(m, t, tool, s)
	}
	return nil
}

// tools returns those that measure a metric of a target. Flushes and aging are irrelevant for memory.
func (r *run) tools(m metric, t *target) (list []string) {
	inMemory := t.Kind == KindLimit
	if inMemory && (m.load.FlushEvery > 0 || m.aged || m.short && !m.cold) {
		return nil
	}
	if t.Kind != KindLocal && t.Name != NullName && (!inMemory || !m.cold) {
		list = append(list, ToolLoad)
		if !r.o.NoFio && !m.noFio {
			list = append(list, ToolFio)
		}
	}
	if r.o.QEMU && t.Name != BareName && !m.noQEMU {
		list = append(list, ToolQEMU)
	}
	return list
}

// sample applies a load with a tool. The value is in requests a second.
func (r *run) sample(ctx context.Context, tool string, t *target, o LoadOptions) (s Sample, err error) {
	before, flushes := t.usage(), deviceFlushes(r.o.Dir)
	switch tool {
	case ToolFio:
		o.Duration = min(o.Duration, fioTime)
		f, err := runFio(ctx, o)
		return Sample{Value: f.opsPerSecond, P99: f.p99}, err
	case ToolQEMU:
		s.Value, err = qemuJobFor(t, o).rate(ctx)
	default:
		s.Load = new(LoadResult)
		*s.Load, err = Load(ctx, o)
		s.Value, s.P99 = s.Load.OpsPerSecond, max(s.Load.Read.P99, s.Load.Write.P99)
	}
	after := t.usage()
	s.ServerCPUSeconds, s.ServerRSSBytes = after.cpuSeconds-before.cpuSeconds, after.rssBytes
	s.DeviceFlushes = deviceFlushes(r.o.Dir) - flushes
	return s, err
}

func (r *run) say(step string) {
	if r.o.Progress == nil {
		return
	}
	p := Progress{Step: step, Done: r.done, Total: r.total, Took: time.Since(r.start)}
	if r.done > 0 {
		p.Remain = p.Took / time.Duration(r.done) * time.Duration(r.total-r.done)
	}
	r.o.Progress(p)
}
