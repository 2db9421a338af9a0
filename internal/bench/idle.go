package bench

import (
	"context"
	"math/rand/v2"
	"time"

	"scstore"
)

const (
	// Each burst writes burstPercent of the disk, after burstPause without requests.
	bursts       = 3
	burstPercent = 5
	burstPause   = 20 * time.Second
	// A store is idle once its device has written less than restBytes in restTime. It gets maxIdleTime to come to rest.
	restTime    = 35 * time.Second
	restBytes   = 8 << 20
	maxIdleTime = 30 * time.Minute
	// maxColdBytes limits a cold read through QEMU's client, which cannot be limited by time.
	maxColdBytes = 2 << 30
)

// bursts measures bursts of skewed writes to an aged volume, with idle time between them. Our load and QEMU's client
// take turns, because only ours knows the time of each request.
func (t *trial) bursts(ctx context.Context, size int64) error {
	var rates, qemuRates []float64
	worst, bytes := 0.0, t.share(burstPercent)
	for n := range uint64(bursts) {
		t.say("bursts")
		if err := t.pauseBeforeBurst(ctx); err != nil {
			return err
		}
		c, err := t.overwrite(ctx, ageing{pick: skewed}, bytes, 3+n, nil)
		if err != nil {
			return err
		}
		rates, worst = append(rates, c.rate()), max(worst, c.worstMillis)
		if !t.o.QEMU {
			continue
		}
		rate, err := t.qemuBurst(ctx, size, bytes, n)
		if err != nil {
			return err
		}
		qemuRates = append(qemuRates, rate)
	}
	t.set(metricBursts, "rate", median(rates))
	t.set(metricBursts, "worst_wait", worst)
	if t.o.QEMU {
		t.set(metricBursts, "qemu_rate", median(qemuRates))
	}
	return nil
}

func (t *trial) pauseBeforeBurst(ctx context.Context) error {
	switch {
	case !t.as.isBuild(): // a peer has nothing to do meanwhile
		return t.disk.sync()
	case t.o.Quick:
		return pause(ctx, burstPause/4)
	}
	return pause(ctx, burstPause)
}

// qemuBurst writes nine tenths of some bytes to the first tenth of the volume, and then the rest elsewhere.
func (t *trial) qemuBurst(ctx context.Context, size, bytes int64, n uint64) (rate float64, err error) {
	if err := t.pauseBeforeBurst(ctx); err != nil {
		return 0, err
	}
	hot, blocks := size/10/scstore.BlockSize*scstore.BlockSize, bytes/scstore.BlockSize
	skip := rand.New(rand.NewPCG(t.o.Seed, n)).Int64N(hot/scstore.BlockSize/8) * scstore.BlockSize // so that the bursts differ
	took := 0.0
	for _, part := range []LoadOptions{
		{OffsetBytes: skip, WorkingSetBytes: hot - skip, Ops: blocks - blocks/10},
		{OffsetBytes: hot + skip, WorkingSetBytes: size - hot - skip, Ops: blocks / 10},
	} {
		seconds, err := qemuJobFor(t.server, part.withDefaults()).run(ctx)
		if err != nil {
			return 0, err
		}
		took += seconds
	}
	return ratio(float64(blocks), took), nil
}

// readAfterRest measures a cold read of an aged volume through QEMU's client, before and after the server had time
// without requests.
func (t *trial) readAfterRest(ctx context.Context, size int64) error {
	if err := t.qemuColdRead(ctx, "at_once", size); err != nil {
		return err
	}
	if t.as.isBuild() {
		if err := t.awaitRest(ctx, size); err != nil {
			return err
		}
	}
	return t.qemuColdRead(ctx, "after_rest", size)
}

// awaitRest waits until the server has stopped writing, and records how much it has written until then.
func (t *trial) awaitRest(ctx context.Context, size int64) error {
	t.say("wait until it has nothing left to do")
	first, err := t.disk.writtenBytes()
	if err != nil {
		return err
	}
	began, last := time.Now(), first
	for busy := true; busy && time.Since(began) < maxIdleTime; {
		if err := pause(ctx, restTime); err != nil {
			return err
		}
		written, err := t.disk.writtenBytes()
		if err != nil {
			return err
		}
		busy, last = written-last >= restBytes, written
	}
	t.set(metricIdleRead, "rest_time", (time.Since(began) - restTime).Seconds())
	t.set(metricIdleRead, "rest_bytes", ratio(float64(last-first), float64(size)))
	return nil
}

// qemuColdRead reads the end of the export, which a store puts in order last.
func (t *trial) qemuColdRead(ctx context.Context, measure string, size int64) error {
	t.say("read cold through QEMU's client")
	if err := t.disk.dropCache(); err != nil {
		return err
	}
	bytes := min(size, maxColdBytes)
	o := LoadOptions{
		ReadPercent: 100, BlockBytes: fillUnit, QueueDepth: 1, Sequential: true,
		OffsetBytes: size - bytes, WorkingSetBytes: bytes, Ops: bytes / fillUnit,
	}
	rate, err := qemuJobFor(t.server, o).rate(ctx)
	if err == nil {
		t.set(metricIdleRead, measure, rate)
	}
	return err
}
