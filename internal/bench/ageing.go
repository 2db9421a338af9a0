package bench

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"scstore"
	"scstore/nbd"
)

// freshPercent is the share of the disk that is written to measure a fresh store: so little that
// no store has to clean.
const freshPercent = 25

// ageing is a load that overwrites a volume 2.5 times.
type ageing struct {
	metric      string
	livePercent int64                         // the volume's share of the disk
	pick        func(*rand.Rand, int64) int64 // nil: uniformly
	read        bool                          // also measure cold reads
	idleRead    bool                          // also after idle time
	bursts      bool                          // also measure bursts afterwards
}

// skewed sends nine of ten writes to the first tenth of the blocks.
func skewed(rng *rand.Rand, blocks int64) int64 {
	hot := blocks / 10
	if rng.IntN(10) < 9 {
		return rng.Int64N(hot)
	}
	return hot + rng.Int64N(blocks-hot)
}

// cost is what some random writes took.
type cost struct {
	writes, seconds, cpuSeconds float64
	deviceBytes, mapBytes       float64
	worstMillis                 float64
}

func (c cost) rate() float64      { return ratio(c.writes, c.seconds) }
func (c cost) cpuMicros() float64 { return ratio(c.cpuSeconds*1e6, c.writes) }

// age measures a target while it is fresh, and while its volume is overwritten 2.5 times. The
// first 1.5 times use up the free space and mix the log, so the rates are those of the last time.
func (t *trial) age(ctx context.Context, a ageing) error {
	size := t.share(a.livePercent)
	fresh, err := t.fillFresh(ctx, a, size)
	if err != nil {
		return err
	}
	set := func(measure string, value float64) { t.set(a.metric, measure, value) }
	set("fresh_rate", fresh.rate())
	set("fresh_cpu", fresh.cpuMicros())
	freshRead := 0.0
	if a.read {
		if freshRead, err = t.coldRead(ctx, "fresh", size); err != nil {
			return err
		}
	}
	t.say("overwrite")
	line := newTimeline(t.o.Quick)
	first, err := t.overwrite(ctx, a, size*3/2, 1, line)
	var last cost
	if err == nil {
		t.say("overwrite once more")
		last, err = t.overwrite(ctx, a, size, 2, line)
	}
	t.report.Series = append(t.report.Series, Series{Metric: a.metric, Target: t.as.Name, Points: line.finish()})
	if err != nil {
		return err
	}
	set("rate", last.rate())
	set("of_fresh", ratio(last.rate(), fresh.rate()))
	set("cpu", last.cpuMicros())
	set("device_bytes", ratio(last.deviceBytes, last.writes*scstore.BlockSize))
	set("device_bytes_overall", ratio(first.deviceBytes+last.deviceBytes, (first.writes+last.writes)*scstore.BlockSize))
	set("worst_wait", max(first.worstMillis, last.worstMillis))
	if t.as.isBuild() {
		set("map_share", 100*ratio(last.mapBytes, last.deviceBytes))
	}
	return t.afterAgeing(ctx, a, size, freshRead)
}

// afterAgeing measures what else is wanted of the overwritten volume. gc comes last, because it undoes the ageing.
func (t *trial) afterAgeing(ctx context.Context, a ageing, size int64, freshRead float64) (err error) {
	if a.bursts {
		return t.bursts(ctx, size)
	}
	if a.read {
		_, err = t.coldRead(ctx, "aged", size)
	}
	if err == nil && a.idleRead {
		err = t.readAfterRest(ctx, size)
	}
	if err == nil && a.read && t.as.isBuild() {
		err = t.readAfterGC(ctx, size, freshRead)
	}
	return err
}

// fillFresh starts the server, fills its export in order, and measures it while fresh. A store is
// fresh while it is empty. A peer is at its best once its file is allocated.
func (t *trial) fillFresh(ctx context.Context, a ageing, size int64) (fresh cost, err error) {
	if t.as.isBuild() {
		t.say("write to an empty store")
		if err := t.start(ctx, size); err != nil {
			return fresh, err
		}
		fresh, err = t.overwrite(ctx, a, t.share(freshPercent), 0, nil)
		if err := errors.Join(err, t.clear()); err != nil {
			return fresh, err
		}
	}
	t.say("fill")
	if err := t.start(ctx, size); err != nil {
		return fresh, err
	}
	if _, err := fill(ctx, t.server, size, t.o.Seed); err != nil || t.as.isBuild() {
		return fresh, err
	}
	return t.overwrite(ctx, a, size, 0, nil)
}

// overwrite writes bytes in random blocks, for a peer at most for WriteTime. Each pass has other
// random places. line may be nil.
func (t *trial) overwrite(ctx context.Context, a ageing, bytes int64, pass uint64, line *timeline) (cost, error) {
	o := LoadOptions{Ops: bytes / scstore.BlockSize, Seed: t.o.Seed + pass, pick: a.pick}
	if !t.as.isBuild() {
		o.Duration = t.o.WriteTime
	}
	if line != nil {
		o.answered = line.answered
	}
	before, err := t.counters(ctx)
	if err != nil {
		return cost{}, err
	}
	result, err := t.load(ctx, o)
	if err != nil {
		return cost{}, err
	}
	after, err := t.counters(ctx)
	return cost{
		writes: float64(result.Writes), seconds: result.Seconds, worstMillis: result.Write.Max / 1000,
		cpuSeconds: after.cpuSeconds - before.cpuSeconds, deviceBytes: after.deviceBytes - before.deviceBytes, mapBytes: after.mapBytes - before.mapBytes,
	}, err
}

// counters returns what the server and the disk have done so far.
func (t *trial) counters(ctx context.Context) (cost, error) {
	device, deviceErr := t.disk.writtenBytes()
	mapBytes, err := t.mapBytes(ctx)
	return cost{cpuSeconds: t.server.usage().cpuSeconds, deviceBytes: float64(device), mapBytes: mapBytes}, errors.Join(deviceErr, err)
}

// readAfterGC measures a build's gc, and a cold read after it.
func (t *trial) readAfterGC(ctx context.Context, size int64, fresh float64) error {
	t.say("gc")
	began := time.Now()
	if _, err := t.server.client(ctx, "gc"); err != nil {
		return err
	}
	t.set(metricColdRead, "gc_time", time.Since(began).Seconds())
	rate, err := t.coldRead(ctx, "after_gc", size)
	if err == nil {
		t.set(metricColdRead, "after_gc_of_fresh", ratio(rate, fresh))
	}
	return err
}

// coldRead reads the export in order from the device, and records and returns the rate in MiB/s.
// It has one request in flight, as a program that copies a file has.
func (t *trial) coldRead(ctx context.Context, measure string, size int64) (float64, error) {
	t.say("read cold")
	if err := t.disk.dropCache(); err != nil {
		return 0, err
	}
	result, err := t.load(ctx, LoadOptions{
		ReadPercent: 100, BlockBytes: fillUnit, QueueDepth: 1, Sequential: true, Ops: size / fillUnit, Duration: 4 * t.o.ReadTime,
	})
	if err != nil {
		return 0, err
	}
	rate := result.BytesPerSecond / (1 << 20)
	t.set(metricColdRead, measure, rate)
	return rate, nil
}

// timeline divides the writes of an ageing into intervals.
type timeline struct {
	interval time.Duration
	start    time.Time // of the first write
	open     *hdrhistogram.Histogram
	points   []Point
}

func newTimeline(quick bool) *timeline {
	l := &timeline{interval: time.Second, open: newHistogram()}
	if quick {
		l.interval /= 4
	}
	return l
}

// answered counts a write in the interval of its reply. An interval without a reply has the rate 0.
func (l *timeline) answered(r *request, took time.Duration) {
	if r.Cmd != nbd.CmdWrite {
		return
	}
	if l.start.IsZero() {
		l.start = r.start
	}
	for at := r.start.Add(took).Sub(l.start); at >= time.Duration(len(l.points)+1)*l.interval; {
		l.closeInterval()
	}
	record(l.open, took)
}

func (l *timeline) closeInterval() {
	latency := latencyOf(l.open)
	l.points = append(l.points, Point{
		Seconds: float64(len(l.points)+1) * l.interval.Seconds(), Rate: float64(latency.Count) / l.interval.Seconds(),
		P50: latency.P50, P99: latency.P99, Max: latency.Max,
	})
	l.open.Reset()
}

// finish returns the points. It leaves out the last interval, whose rate would look like a drop
// because it is incomplete.
func (l *timeline) finish() []Point { return append([]Point{}, l.points...) }
