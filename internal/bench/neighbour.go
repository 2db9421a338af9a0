package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"scstore/nbd"
)

// neighbour says how a stream of writes to one export delays the flushes of another.
type neighbour struct {
	alone, beside float64 // median time of a write and its flush, in µs
	streamRate    float64 // in MB/s
	// deviceRate is that of the device meanwhile. It is lower if the stream overwrites its own data in the page cache.
	deviceRate float64
}

// neighbourMetric is the load whose latency is measured alone and beside a stream.
func neighbourMetric() metric {
	return metric{name: metricNeighbour, unit: "times", load: LoadOptions{QueueDepth: 1, FlushEvery: 1, FlushBarrier: true}, beside: true, short: true}
}

// startStreams gives each target a second export, if a metric needs one: another volume of a
// store, or another file with a server of its own. Call stop also after an error.
func (r *run) startStreams(ctx context.Context, dir, runDir string) (stop func() error, err error) {
	var servers []*target
	stop = func() (err error) {
		for _, t := range servers {
			err = errors.Join(err, t.stop())
		}
		return err
	}
	if !slices.ContainsFunc(r.metrics, func(m metric) bool { return m.beside }) {
		return stop, nil
	}
	const name = "stream"
	dir, runDir = filepath.Join(dir, name), filepath.Join(runDir, name)
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Mkdir(runDir, 0o700)); err != nil {
		return stop, fmt.Errorf("make the directories of the streams: %w", err)
	}
	r.streams = map[*target]string{}
	for _, t := range r.targets {
		second := &target{Target: t.Target}
		if t.isBuild() {
			second.url, err = t.volume(ctx, name, r.o.ReadSetBytes)
		} else if second, err = startPeer(ctx, t.Name, dir, runDir, r.o.ReadSetBytes); err == nil {
			servers = append(servers, second)
		}
		if err == nil {
			_, err = fill(ctx, second, r.o.ReadSetBytes, r.o.Seed)
		}
		if err != nil {
			return stop, err
		}
		r.streams[t] = second.url
	}
	return stop, nil
}

// besideStream measures the load o alone, and then while the target's second export takes a stream.
func (r *run) besideStream(ctx context.Context, m metric, t *target, o LoadOptions, round int) (err error) {
	var n neighbour
	if n.alone, err = commitLatency(ctx, o); err != nil {
		return err
	}
	var wg sync.WaitGroup
	var stream LoadResult
	var streamErr error
	lead := o.Duration / 4 // the stream begins earlier and ends later, so that the load is never alone
	sectors := deviceCount(r.o.Dir, statWrittenSectors)
	wg.Go(func() {
		stream, streamErr = Load(ctx, LoadOptions{
			URL: r.streams[t], BlockBytes: fillUnit, QueueDepth: 8, Sequential: true, Duration: o.Duration + 2*lead, Seed: o.Seed,
		})
	})
	if err = pause(ctx, lead); err == nil {
		n.beside, err = commitLatency(ctx, o)
	}
	wg.Wait()
	if err := errors.Join(err, streamErr); err != nil {
		return err
	}
	n.streamRate = stream.BytesPerSecond / 1e6
	sectors = deviceCount(r.o.Dir, statWrittenSectors) - sectors
	n.deviceRate = ratio(float64(sectors*sectorBytes)/1e6, stream.Seconds)
	r.report.add(m, t, ToolLoad, Sample{Round: round + 1, Value: ratio(n.beside, n.alone), neighbour: n})
	return nil
}

// commitLatency returns the median time of a write together with the flush after it, in µs.
func commitLatency(ctx context.Context, o LoadOptions) (float64, error) {
	h := newHistogram()
	var write time.Duration
	o.NoFinalFlush = true
	o.answered = func(r *request, took time.Duration) {
		if r.Cmd == nbd.CmdFlush {
			record(h, write+took)
		}
		write = took
	}
	_, err := Load(ctx, o)
	return latencyOf(h).P50, err
}

// pause waits for d, or until ctx is done.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ratio returns a/b, or 0 if b is 0, because JSON has no infinity.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}
