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
	"scstore/internal/control"
)

// DefaultVerifyEvery is the time between two scheduled verifications of a target, unless it has another.
const DefaultVerifyEvery = 24 * time.Hour

const (
	// A scheduled verification checks patrolBackups of each name: the newest, and others at random. It reads patrolShare
	// of their packs, but on average at least one of each run. So its cost does not grow with the retention.
	patrolBackups = 8
	patrolShare   = 0.001

	// patrolTimeout ends a verification whose mount hangs.
	patrolTimeout = 12 * time.Hour
	// patrolGrace is how long a host that has started leaves a target alone that release 0.4 has added.
	patrolGrace = 10 * time.Minute
)

// patrol verifies this cluster's backups on a schedule, also those of removed VMs. The host that backs the settings up does
// that for all hosts, so a shared image is checked once.
type patrol struct {
	catalog *Catalog
	begun   time.Time
	queue   *control.Queue[*place] // a target that was changed is another key

	mu     sync.Mutex // is a leaf
	rounds map[*place]*round
}

// round is what the patrol remembers about one target.
type round struct {
	stop     context.CancelFunc // ends the last verification
	failures int                // only the run for the target uses it
}

func newPatrol(catalog *Catalog) *patrol {
	pt := &patrol{catalog: catalog, begun: time.Now(), rounds: map[*place]*round{}}
	task := control.Task[*place]{Name: "verifications", Reconcile: pt.reconcile, Workers: MaxTargets, NeedsCurrentState: true}
	task.ReportsFailures = true
	pt.queue = control.NewQueue(task)
	return pt
}

// startDue begins the verifications that are due, and ends those of targets that were changed or removed.
func (pt *patrol) startDue() {
	places := pt.catalog.targets.all()
	pt.mu.Lock()
	for p, r := range pt.rounds {
		if places[p.Name] != p {
			r.stop()
			delete(pt.rounds, p)
		}
	}
	pt.mu.Unlock()
	for _, p := range places {
		if pt.isDueHere(p) {
			pt.queue.Ensure(p)
		}
	}
}

func (pt *patrol) isDueHere(p *place) bool {
	return pt.catalog.targets.all()[p.Name] == p && pt.isDue(p) && pt.catalog.settingsFamily().Owner == pt.catalog.Here
}

func (pt *patrol) isDue(p *place) bool {
	v, every := pt.catalog.verdictOn(&p.targetRecord), milliseconds(p.verifyEveryMs())
	lastMs := cmp.Or(v.AtMs, p.AddedAtMs)
	switch {
	case pt.catalog.awaitsLocks(&p.targetRecord):
		return true
	case every == 0:
		return false
	case v.Asked > v.Answered, v.Failure != "":
		return true
	case lastMs == 0:
		return time.Since(pt.begun) >= min(every, patrolGrace)
	}
	return pt.catalog.wallClock().Sub(timeOf(lastMs)).Abs() >= every // a clock that was ahead must not suspend the schedule
}

// reconcile verifies a target if that is due. The pause after a failure grows up to an hour, because each attempt costs requests.
func (pt *patrol) reconcile(ctx context.Context, p *place) (control.Result, error) {
	if !pt.isDueHere(p) {
		return control.Result{}, nil
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	pt.mu.Lock()
	r := cmp.Or(pt.rounds[p], &round{})
	pt.rounds[p], r.stop = r, stop
	pt.mu.Unlock()

	if err := pt.verify(ctx, p); err != nil {
		r.failures++
		every := cmp.Or(milliseconds(p.verifyEveryMs()), DefaultVerifyEvery)
		return control.Result{Again: retry.Delay(min(every, time.Minute), min(every, time.Hour), r.failures)}, err
	}
	r.failures = 0
	return control.Result{}, nil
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
