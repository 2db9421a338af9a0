package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"scstore"
	"scstore/nbd"
)

const (
	// stallTime ends a load whose server has stopped answering.
	stallTime = 2 * time.Minute
	// freeTime limits each attempt to write again on a full disk.
	freeTime = 30 * time.Second
	// scatteredPercent is the share of the disk that the extents of a restart take. The rest is
	// for the map, the reserve and the write after the restart.
	scatteredPercent = 80
	// mapBytesMetric counts the bytes that a store has written for its map.
	mapBytesMetric = "scstore_block_map_written_bytes_total"
)

// trial is one target alone on the disk.
type trial struct {
	o      AgedOptions
	disk   *disk
	runDir string
	as     Target
	report *AgedReport
	say    func(step string)
	server *target // nil before start and after clear
}

func (t *trial) set(metric, measure string, value float64) {
	t.report.set(metric, measure, t.as.Name, value)
}

// share returns percent of the disk in bytes.
func (t *trial) share(percent int64) int64 {
	return t.disk.sizeBytes * percent / 100 / fillUnit * fillUnit
}

func (t *trial) dir() string { return filepath.Join(t.disk.dir, "trial") }

// start starts the server with an empty export.
func (t *trial) start(ctx context.Context, sizeBytes int64) (err error) {
	if err := os.Mkdir(t.dir(), 0o700); err != nil {
		return err
	}
	switch t.as.Kind {
	case KindStore:
		t.server, err = startBuild(ctx, t.as, t.o.Binary, t.dir(), t.runDir, sizeBytes)
	case KindOther:
		t.server, err = startBuild(ctx, t.as, t.o.Other, t.dir(), t.runDir, sizeBytes)
	default:
		t.server, err = startPeer(ctx, t.as.Name, t.dir(), t.runDir, sizeBytes)
	}
	if err == nil {
		t.report.met(t.server.Target)
	}
	return err
}

// clear kills the server and empties the disk.
func (t *trial) clear() (err error) {
	if t.server != nil {
		err, t.server = t.server.proc.kill(), nil
	}
	return errors.Join(err, os.RemoveAll(t.dir()), t.disk.sync())
}

// load applies a load to the export, and abandons it if the server stops answering.
func (t *trial) load(ctx context.Context, o LoadOptions) (LoadResult, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(stallTime, func() { cancel(fmt.Errorf("no answer for %s: %w", stallTime, scstore.ErrBusy)) })
	defer stall.Stop()
	answered, armed := o.answered, time.Now()
	o.URL = t.server.url
	o.answered = func(r *request, took time.Duration) {
		if r.start.Sub(armed) > time.Second { // a timer costs too much to set it for each request
			stall.Reset(stallTime)
			armed = r.start
		}
		if answered != nil {
			answered(r, took)
		}
	}
	result, err := Load(ctx, o)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return result, err
}

// killAndSpawn kills the server and starts it again, without waiting for it.
func (t *trial) killAndSpawn() (began time.Time, err error) {
	if err := t.server.proc.kill(); err != nil {
		return began, err
	}
	if !t.as.isBuild() { // some peers refuse to start if their socket exists
		if err := os.RemoveAll(t.server.socket); err != nil {
			return began, err
		}
	}
	began = time.Now()
	p, err := spawn(t.server.Command)
	if err == nil {
		t.server.proc = p
	}
	return began, err
}

// connected calls f with a connection to the export.
func (t *trial) connected(ctx context.Context, f func(c *nbd.Client) error) error {
	c, err := dial(ctx, t.server.url, 1)
	if err != nil {
		return err
	}
	return errors.Join(f(c), c.Close())
}

// fullDisk fills the disk, kills the server, and tries to get space back.
func (t *trial) fullDisk(ctx context.Context) error {
	// In a volume of twice the disk some writes replace others, so that the full disk has garbage too.
	size := t.share(200)
	if err := t.start(ctx, size); err != nil {
		return err
	}
	t.say("write until the disk is full")
	written, live := make([]bool, size/scstore.BlockSize), 0
	_, err := t.load(ctx, LoadOptions{Ops: 2 * int64(len(written)), Seed: t.o.Seed, answered: func(r *request, _ time.Duration) {
		if block := r.Offset / scstore.BlockSize; r.Cmd == nbd.CmdWrite && !written[block] {
			written[block] = true
			live++
		}
	}})
	if !errors.Is(err, scstore.ErrNoSpace) {
		return errors.Join(fmt.Errorf("fill the disk: the writes did not end for lack of space: %w", scstore.ErrInvalid), err)
	}
	t.set(metricFull, "live", 100*float64(live)*scstore.BlockSize/float64(t.disk.sizeBytes))
	t.set(metricFull, "restarts", 0)
	t.set(metricFull, "writes_again", 0)
	t.say("kill, restart, free space and write again")
	began, err := t.killAndSpawn()
	if err == nil {
		err = t.server.proc.await(ctx, answers(t.server.url))
	}
	if err != nil {
		return err
	}
	t.set(metricFull, "restarts", 1)
	t.set(metricFull, "restart_time", time.Since(began).Seconds())
	began = time.Now()
	err = t.writeAfter(ctx, func(ctx context.Context) error {
		return t.connected(ctx, func(c *nbd.Client) error { return errors.Join(c.Trim(ctx, 0, size/2, 0), c.Flush(ctx)) })
	})
	t.set(metricFull, "trim_suffices", yes(err == nil))
	if err != nil && t.as.isBuild() {
		err = errors.Join(err, t.removeVolume(ctx))
		if t.writeAfter(ctx, func(ctx context.Context) (err error) {
			t.server.url, err = t.server.volume(ctx, exportName, size)
			return err
		}) == nil {
			err = nil
		}
	}
	if err != nil {
		return err
	}
	t.set(metricFull, "writes_again", 1)
	t.set(metricFull, "free_time", time.Since(began).Seconds())
	return nil
}

// removeVolume removes a build's volume, which is the last way to get space.
func (t *trial) removeVolume(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, freeTime)
	defer cancel()
	_, err := t.server.client(ctx, "volume", "rm", "--force", exportName)
	return err
}

// writeAfter calls prepare and writes a twentieth of the disk. It tries again for freeTime,
// because a server may free space in the background.
func (t *trial) writeAfter(ctx context.Context, prepare func(context.Context) error) error {
	for began := time.Now(); ; {
		limited, cancel := context.WithTimeout(ctx, stallTime)
		err := prepare(limited)
		cancel()
		if err == nil {
			_, err = t.load(ctx, LoadOptions{BlockBytes: fillUnit, QueueDepth: 4, Sequential: true, Ops: t.share(5) / fillUnit})
		}
		if err == nil || time.Since(began) > freeTime || pause(ctx, 10*pollInterval) != nil {
			return err
		}
	}
}

func yes(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// scattered returns a pick that takes every second block once, in a scrambled order. No two
// writes are neighbours, so that each is an extent.
func scattered() func(*rand.Rand, int64) int64 {
	const stride = 2654435761 // a prime, so the places repeat only after all were taken
	at := int64(0)
	return func(_ *rand.Rand, blocks int64) int64 {
		at = (at + stride) % (blocks / 2)
		return 2 * at
	}
}

// restart measures the start after a kill with as many extents as the disk holds.
func (t *trial) restart(ctx context.Context) error {
	if err := t.start(ctx, 2*t.share(scatteredPercent)); err != nil {
		return err
	}
	t.say("write scattered blocks")
	o := LoadOptions{Ops: t.share(scatteredPercent) / scstore.BlockSize, NoFinalFlush: true, Seed: t.o.Seed, pick: scattered()}
	if !t.as.isBuild() {
		o.Duration = t.o.WriteTime
	}
	result, err := t.load(ctx, o)
	full := errors.Is(err, scstore.ErrNoSpace)
	if err != nil && !full {
		return err
	}
	t.set(metricRestart, "extents", float64(result.Writes))
	t.say("kill and restart")
	began, err := t.killAndSpawn()
	if err != nil {
		return err
	}
	p := t.server.proc
	peak := p.watchMemory()
	defer peak()
	block := make([]byte, scstore.BlockSize)
	if err := p.await(ctx, func(ctx context.Context) error {
		return t.connected(ctx, func(c *nbd.Client) error {
			if err := c.ReadAt(ctx, block, 0); err != nil {
				return err
			}
			if err := c.WriteAt(ctx, randomPayload(t.o.Seed, len(block)), 0, 0); !full || !errors.Is(err, scstore.ErrNoSpace) {
				return err
			}
			return nil // on a full disk a refusal is the right answer
		})
	}); err != nil {
		return err
	}
	t.set(metricRestart, "time", time.Since(began).Seconds())
	// A server may answer at once and do its expensive work afterwards, so wait until it is idle.
	for last, until := -1.0, time.Now().Add(stallTime); p.usage().cpuSeconds-last > 0.05*t.o.ReadTime.Seconds() && time.Now().Before(until); {
		last = p.usage().cpuSeconds
		if err := pause(ctx, t.o.ReadTime); err != nil {
			return err
		}
	}
	t.set(metricRestart, "cpu", p.usage().cpuSeconds)
	t.set(metricRestart, "memory", float64(peak())/(1<<20))
	return nil
}

// mapBytes returns how many bytes a build has written for its map, or 0 for a peer.
func (t *trial) mapBytes(ctx context.Context) (float64, error) {
	if !t.as.isBuild() {
		return 0, nil
	}
	client := http.Client{Timeout: stallTime, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", t.server.socket)
		},
	}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/metrics", nil)
	if err != nil {
		return 0, err
	}
	answer, err := client.Do(request)
	if err != nil {
		return 0, fmt.Errorf("read the metrics: %w", err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return 0, fmt.Errorf("read the metrics: %w", err)
	}
	for line := range strings.Lines(string(body)) {
		if strings.HasPrefix(line, mapBytesMetric) {
			fields := strings.Fields(line)
			return strconv.ParseFloat(fields[len(fields)-1], 64)
		}
	}
	return 0, fmt.Errorf("read the metric %s: %w", mapBytesMetric, scstore.ErrNotFound)
}
