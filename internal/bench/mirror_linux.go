package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"scstore/nbd"
)

// This file measures volumes with one synchronous copy. Their peer is the simplest mirror that QEMU has: its quorum driver, which writes to
// two nbdkit servers and waits for both.

// The targets of these metrics, besides the builds.
const (
	QuorumName = "qemu-quorum"
	AloneName  = "scstore-no-copy"
)

// The metrics with a synchronous copy.
const (
	metricSyncFlush     = "sync-4k-qd1-flush1"
	metricSyncBatches   = "sync-4k-qd32-flush32"
	metricSyncCopy      = "sync-nbdcopy"
	metricSyncLastFlush = "sync-nbdcopy-last-flush" // It is measured together with metricSyncCopy.
	metricSyncRewrites  = "sync-rewrites-kept"
	metricSyncFarVoters = "sync-4k-qd1-flush1-far-voters"
	metricSyncDistant   = "sync-flush-20ms-extra"
)

// ToolNbdcopy is the tool of the rows that copy a file to an export.
const ToolNbdcopy = "nbdcopy"

const (
	rewrittenBytes = 4 << 20
	rewrites       = 100
)

// mirrorMetric is one measurement of a mirrored export.
type mirrorMetric struct {
	name    string
	layout  layout
	peer    bool // The quorum is measured too.
	alone   bool // So is a volume without a copy.
	measure func(m *mirrors, ctx context.Context, t *mirror, round int) error
}

func mirrorMetrics() []mirrorMetric {
	room := layout{sites: []string{"a", "b", "c"}}
	farVoters := layout{sites: []string{"a", "a", "b", "c"}, roundTrip: 80 * time.Millisecond}
	distant := layout{sites: room.sites, roundTrip: 20 * time.Millisecond}
	writes := func(name string, depth int) func(*mirrors, context.Context, *mirror, int) error {
		return func(m *mirrors, ctx context.Context, t *mirror, round int) error {
			return m.writes(ctx, name, t, depth, round)
		}
	}
	return []mirrorMetric{
		{name: metricSyncFlush, layout: room, peer: true, alone: true, measure: writes(metricSyncFlush, 1)},
		{name: metricSyncBatches, layout: room, peer: true, alone: true, measure: writes(metricSyncBatches, 32)},
		{name: metricSyncCopy, layout: room, alone: true, measure: (*mirrors).copyFile},
		{name: metricSyncRewrites, layout: room, measure: (*mirrors).rewrite},
		{name: metricSyncFarVoters, layout: farVoters, peer: true, measure: writes(metricSyncFarVoters, 1)},
		{name: metricSyncDistant, layout: distant, measure: (*mirrors).extraLatency},
	}
}

func mirrorGoals() []Figure {
	return []Figure{
		{Goal: "4k write and flush with a copy", Metric: metricSyncFlush, Must: 0.5},
		{Goal: "4k writes with a copy, depth 32", Metric: metricSyncBatches, Must: 0.9},
		{Goal: "4k write and flush, voters far away", Metric: metricSyncFarVoters, Must: 0.5},
	}
}

// mirror is an export whose flushes wait for a copy, or the one that it is compared with.
type mirror struct {
	*target
	cluster *cluster // It is nil for the quorum.
	volume  string
}

// mirrors is the part of a run that measures the metrics of this file.
type mirrors struct {
	*run
	source string // This is the file that nbdcopy reads, once it has been made.
}

// chosenMirrorMetrics returns those of the run that this machine can measure, and notes why it leaves out the others.
func (r *run) chosenMirrorMetrics() []mirrorMetric {
	return slices.DeleteFunc(mirrorMetrics(), func(m mirrorMetric) bool {
		var why string
		switch {
		case r.o.Binary == "" || !slices.Contains(r.o.Metrics, m.name):
			return true
		case !installed("qemu-img") || !installed("nbdkit") || m.name == metricSyncCopy && !installed("nbdcopy"):
			why = "it needs qemu-img, nbdkit and nbdcopy"
		case m.layout.roundTrip > 0 && os.Geteuid() != 0:
			why = "only root may make the network namespaces that emulate the distance"
		default:
			return false
		}
		r.report.Notes = append(r.report.Notes, fmt.Sprintf("%s was not measured: %s.", m.name, why))
		return true
	})
}

// measureMirrors measures each metric on clusters of its own. Within a metric the targets take turns.
func (r *run) measureMirrors(ctx context.Context, metrics []mirrorMetric) error {
	m := &mirrors{run: r}
	for _, each := range metrics {
		if err := m.measureOne(ctx, each); err != nil {
			return fmt.Errorf("measure %s: %w", each.name, err)
		}
	}
	return nil
}

func (m *mirrors) measureOne(ctx context.Context, metric mirrorMetric) (err error) {
	m.say("start the clusters for " + metric.name)
	targets, err := m.start(ctx, metric)
	defer func() {
		for _, t := range targets {
			err = errors.Join(err, t.stop())
		}
	}()
	for round := 0; round < m.o.Rounds && err == nil; round++ {
		for i := 0; i < len(targets) && err == nil; i++ {
			t := targets[(i+round)%len(targets)]
			m.say(fmt.Sprintf("round %d of %d: %s: %s", round+1, m.o.Rounds, metric.name, t.Name))
			err = metric.measure(m, ctx, t, round)
		}
		m.done++
	}
	return err
}

// start returns the targets of a metric, also those that have started before an error.
func (m *mirrors) start(ctx context.Context, metric mirrorMetric) (targets []*mirror, err error) {
	size := m.o.ReadSetBytes
	if metric.name == metricSyncRewrites {
		size = rewrittenBytes
	}
	builds := []Target{{Name: StoreName, Kind: KindStore, Command: []string{m.o.Binary}}}
	if m.o.Other != "" {
		builds = append(builds, Target{Name: OtherName, Kind: KindOther, Command: []string{m.o.Other}})
	}
	for _, build := range builds {
		c, err := startCluster(ctx, metric.layout, build.Command[0], m.dir, m.runDir)
		if err != nil {
			return targets, err
		}
		t := &mirror{&target{Target: build, stop: c.stop}, c, "mirrored"}
		targets = append(targets, t)
		if t.url, err = c.volume(ctx, t.volume, size, true); err != nil {
			return targets, err
		}
	}
	if c := targets[0].cluster; metric.alone {
		t := &mirror{&target{Name: AloneName, Kind: KindOther, stop: func() error { return nil }}, c, "alone"}
		targets = append(targets, t)
		if t.url, err = c.volume(ctx, t.volume, size, false); err != nil {
			return targets, err
		}
	}
	if !metric.peer {
		return targets, nil
	}
	quorum, err := m.startQuorum(ctx, size)
	if err != nil {
		return targets, err
	}
	return append(targets, quorum), nil
}

// startQuorum starts two nbdkit servers, and fills their files so that no write has to allocate.
func (m *mirrors) startQuorum(ctx context.Context, sizeBytes int64) (_ *mirror, err error) {
	var stops []func() error
	t := &target{Name: QuorumName, Kind: KindPeer, image: &blockdev{Driver: "quorum", VoteThreshold: 2}}
	t.stop = func() (err error) {
		for _, stop := range stops {
			err = errors.Join(err, stop())
		}
		return err
	}
	for n := range 2 {
		dir, runDir := filepath.Join(m.dir, "quorum"+strconv.Itoa(n)), filepath.Join(m.runDir, "q"+strconv.Itoa(n))
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.MkdirAll(runDir, 0o700)); err != nil {
			return nil, errors.Join(err, t.stop())
		}
		server, err := startPeer(ctx, "nbdkit", dir, runDir, sizeBytes)
		if err != nil {
			return nil, errors.Join(err, t.stop())
		}
		stops = append(stops, server.stop, func() error { return os.RemoveAll(dir) })
		if _, err := fill(ctx, server, sizeBytes, m.o.Seed); err != nil {
			return nil, errors.Join(err, t.stop())
		}
		t.image.Children = append(t.image.Children, &blockdev{Driver: "nbd", Export: exportName, Server: unixServer{"unix", server.socket}})
	}
	return &mirror{target: t}, nil
}

// record measures a value, with what the hosts and the device have done meanwhile.
func (m *mirrors) record(name, unit, tool string, t *mirror, round int, measure func() (float64, error)) (err error) {
	cpu := func() float64 {
		if t.cluster == nil {
			return 0
		}
		return t.cluster.cpuSeconds()
	}
	s := Sample{Round: round + 1, ServerCPUSeconds: -cpu(), DeviceFlushes: -deviceFlushes(m.o.Dir)}
	if s.Value, err = measure(); err != nil {
		return err
	}
	s.ServerCPUSeconds += cpu()
	s.DeviceFlushes += deviceFlushes(m.o.Dir)
	m.report.add(metric{name: name, unit: unit}, t.target, tool, s)
	return nil
}

// writes measures scattered writes of 4 KiB through QEMU's client, with a flush after as many as are in flight.
func (m *mirrors) writes(ctx context.Context, name string, t *mirror, depth, round int) error {
	load := LoadOptions{QueueDepth: depth, FlushEvery: depth, Duration: min(m.o.WriteTime, cachedTime), WorkingSetBytes: m.o.ReadSetBytes}
	job := qemuJobFor(t.target, load.withDefaults())
	if t.Name == OtherName && name == metricSyncFarVoters { // Up to release 0.5, each of its flushes waits for the distant voters.
		job.load.Ops = min(job.load.Ops, 50)
	}
	return m.record(name, "ops/s", ToolQEMU, t, round, func() (float64, error) { return job.rate(ctx) })
}

// copyFile measures nbdcopy with a final flush, and that flush by itself. It notes if the copy has left the in-sync set meanwhile.
func (m *mirrors) copyFile(ctx context.Context, t *mirror, round int) error {
	if err := m.makeSource(); err != nil {
		return err
	}
	var inSync time.Time
	if t.Name != AloneName {
		if err := t.cluster.hosts[0].proc.await(ctx, func(ctx context.Context) (err error) {
			inSync, err = t.cluster.inSyncSince(ctx, t.volume)
			return err
		}); err != nil {
			return err
		}
	}
	var flushing time.Duration
	if err := m.record(metricSyncCopy, "MB/s", ToolNbdcopy, t, round, func() (_ float64, err error) {
		began := time.Now()
		if _, err := output(ctx, "nbdcopy", m.source, t.url); err != nil {
			return 0, err
		}
		copied := time.Now()
		err = withClient(ctx, t.url, func(c *nbd.Client) error { return c.Flush(ctx) })
		flushing = time.Since(copied)
		return float64(m.o.ReadSetBytes) / 1e6 / time.Since(began).Seconds(), err
	}); err != nil {
		return err
	}
	last := Sample{Round: round + 1, Value: float64(flushing.Milliseconds())}
	m.report.add(metric{name: metricSyncLastFlush, unit: "ms"}, t.target, ToolNbdcopy, last)
	if t.Name == AloneName {
		return nil
	}
	if since, err := t.cluster.inSyncSince(ctx, t.volume); err != nil || !since.Equal(inSync) {
		note := fmt.Sprintf("In round %d of %s, the copy of %s left the in-sync set.", round+1, metricSyncCopy, t.Name)
		m.report.Notes = append(m.report.Notes, note)
	}
	return nil
}

// makeSource writes a file that neither compresses nor has holes. It is new in each round, because a copy does not fetch what it has.
func (m *mirrors) makeSource() error {
	m.source = filepath.Join(m.dir, "source")
	f, err := os.Create(m.source)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, rand.NewChaCha8([32]byte{byte(m.done), byte(m.o.Seed)}), m.o.ReadSetBytes)
	return errors.Join(err, f.Sync(), f.Close())
}

// rewrite measures how much a host keeps of a small volume that has just been rewritten and flushed many times.
func (m *mirrors) rewrite(ctx context.Context, t *mirror, round int) error {
	return m.record(metricSyncRewrites, "MiB", ToolLoad, t, round, func() (float64, error) {
		data, random := make([]byte, rewrittenBytes), rand.NewChaCha8([32]byte{byte(round)})
		if err := withClient(ctx, t.url, func(c *nbd.Client) (err error) {
			for n := 0; n < rewrites && err == nil; n++ {
				_, _ = random.Read(data) // This never fails.
				err = errors.Join(c.WriteAt(ctx, data, 0, 0), c.Flush(ctx))
			}
			return err
		}); err != nil {
			return 0, err
		}
		kept, err := t.cluster.keptBytes(ctx, t.volume)
		return float64(kept) / (1 << 20), err
	})
}

// extraLatency measures by how much a write and its flush take longer than the round trip to the copy.
func (m *mirrors) extraLatency(ctx context.Context, t *mirror, round int) error {
	load := LoadOptions{QueueDepth: 1, FlushEvery: 1, WorkingSetBytes: m.o.ReadSetBytes}.withDefaults()
	load.Ops = max(int64(min(m.o.WriteTime, cachedTime)/t.cluster.roundTrip), 1)
	return m.record(metricSyncDistant, "µs", ToolQEMU, t, round, func() (float64, error) {
		rate, err := qemuJobFor(t.target, load).rate(ctx)
		if err != nil {
			return 0, err
		}
		roundTrip, err := t.cluster.roundTripToCopy(ctx)
		return 1e6/rate - float64(roundTrip.Microseconds()), err
	})
}

func withClient(ctx context.Context, url string, use func(*nbd.Client) error) error {
	c, err := dial(ctx, url, 1)
	if err != nil {
		return err
	}
	return errors.Join(use(c), c.Close())
}
