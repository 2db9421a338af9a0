package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"scstore/internal/api"
	"scstore/internal/base/retry"
)

// DefaultVerifyEvery is the time between two scheduled verifications of a target, unless it has another.
const DefaultVerifyEvery = 24 * time.Hour

const (
	// A scheduled verification checks patrolBackups of each name: the newest, and others at random. It reads patrolShare
	// of their packs, but on average at least one of each run. So its cost does not grow with the retention.
	patrolBackups = 8
	patrolShare   = 0.001

	patrolPoll = time.Second
	// patrolTimeout ends a verification whose mount hangs.
	patrolTimeout = 12 * time.Hour
	// patrolGrace is how long a host that has started leaves a target alone that release 0.4 has added.
	patrolGrace = 10 * time.Minute
)

// patrol verifies this cluster's backups on a schedule, also those of removed VMs. The host that backs the settings up does
// that for all hosts, so a shared image is checked once. An interrupted verification begins again.
type patrol struct {
	catalog *Catalog
	begun   time.Time
	rounds  map[*place]*round
}

// round is what the patrol remembers about one target.
type round struct {
	running turn
	stop    context.CancelFunc
	retry   retry.Backoff // is used by the holder of the turn
}

// serve works until ctx ends.
func (pt *patrol) serve(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	pt.begun, pt.rounds = time.Now(), map[*place]*round{}
	for sleep(ctx, patrolPoll) {
		places := pt.catalog.targets.all()
		for p, r := range pt.rounds {
			if places[p.Name] != p { // it was changed or removed
				r.stop()
				delete(pt.rounds, p)
			}
		}
		for _, p := range places {
			if pt.isDue(p) && pt.catalog.settingsFamily().Owner == pt.catalog.Here {
				pt.start(ctx, p, &running)
			}
		}
	}
}

func (pt *patrol) isDue(p *place) bool {
	v, every := pt.catalog.verdictOn(&p.targetRecord), milliseconds(p.verifyEveryMs())
	lastMs := cmp.Or(v.AtMs, p.AddedAtMs)
	switch {
	case every == 0:
		return false
	case v.Asked > v.Answered, v.Failure != "":
		return true
	case lastMs == 0:
		return time.Since(pt.begun) >= min(every, patrolGrace)
	}
	return pt.catalog.wallClock().Sub(timeOf(lastMs)).Abs() >= every // a clock that was ahead must not suspend the schedule
}

// start verifies a target in the background, unless that is under way or has just failed.
func (pt *patrol) start(ctx context.Context, p *place, running *sync.WaitGroup) {
	r := cmp.Or(pt.rounds[p], &round{running: make(turn, 1)})
	select {
	case r.running <- struct{}{}:
	default:
		return
	}
	if !r.retry.Ready(time.Since(pt.begun)) {
		r.running.end()
		return
	}
	ctx, stop := context.WithCancel(ctx)
	pt.rounds[p], r.stop = r, stop
	running.Go(func() {
		defer r.running.end()
		defer stop()
		if every := milliseconds(p.verifyEveryMs()); pt.verify(ctx, p) != nil {
			r.retry.Fail(time.Since(pt.begun), min(every, time.Minute), min(every, time.Hour))
		} else {
			r.retry.Succeed()
		}
	})
}

// verify runs one scheduled verification, and records its outcome.
func (pt *patrol) verify(ctx context.Context, p *place) error {
	c := pt.catalog
	limited, cancel := context.WithTimeout(ctx, patrolTimeout)
	defer cancel()
	v := c.newVerification(p, &api.BackupVerification{}, func(packs int) float64 { return max(patrolShare, 1/float64(packs)) }, func(int64, int64) {})
	v.scheduled = true
	err := errors.Join(v.run(limited, ""), v.unrecorded)
	if err != nil && ctx.Err() == nil {
		c.Logger.Warn("a scheduled verification has failed, and is repeated", "target", p.Name, "err", err)
		failure := clip(fmt.Sprintf("at host %s: %v", c.Log.HostName(c.Here), err))
		_ = c.changeVerdict(ctx, p, func(now *verdict) { now.Failure = failure }) // the repetition does that too
	}
	return err
}
