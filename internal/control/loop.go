// Package control runs the background work of a host's features.
//
// A feature could have a goroutine of its own that polls the log, sleeps, and remembers what has failed. Then each one
// needs its own rules for pacing, backoff and stopping, an idle host keeps examining all of its volumes, and none of it
// can be tested without a cluster. Instead, a feature declares a Task. Its Reconcile function gets a key, reads the
// present state, does what is missing, and returns the problems of that key and when to look again. It is never told what
// has changed, so it does the same after an entry of the log, a timer, a failure and a restart.
//
// The Loop watches each group of the log once, for all tasks. Each task has a Queue of its keys. The subpackages have
// what features share besides: family (a volume, or a VM with its disks), policy (the settings of folders) and problem
// (the catalogue of problems).
//
// Invariants:
//
//	I1 Reconcile never runs twice at the same time for one key. A key that is woken during a run gets another run.
//	I2 Work that entries of the log cause takes a fixed share of the time (restFactor), unless it is urgent.
//	I3 A queue has at most one item for each key, and forgets a key that has neither a timer nor a problem.
//	I4 When Run returns, no Reconcile is running, and none will start.
//
// Concurrency: all exported methods are safe for concurrent use. Loop.mu comes before Queue.mu. Neither is held while a
// function of a Task runs.
package control

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control/problem"
)

// Watcher delivers the entries of one group. *consensus.Watcher is one.
type Watcher interface {
	Next(ctx context.Context) (consensus.Event, error)
	Close()
}

// Options are the options of NewLoop.
type Options struct {
	Host     string // its name
	Log      cluster.State
	Watch    func(meta.GroupID) (Watcher, error)
	Problems *problem.Board
	Logger   *slog.Logger
}

// Runnable is a Queue with keys of any type.
type Runnable interface {
	needsCurrentState() bool
	start(ctx context.Context, r reports)
	observe(g meta.GroupID, op meta.Op)
	stop()
}

// reports is where the queues say how their tasks fare.
type reports struct {
	host     string
	problems *problem.Board
	failures *prometheus.CounterVec
	logger   *slog.Logger
}

// Loop drives the queues of one host.
type Loop struct {
	o       Options
	reports reports

	mu      sync.Mutex
	ctx     context.Context // of Run; nil before and after it
	current bool            // the host has caught up with the log since its start
	waiting []Runnable
	started []Runnable
}

// NewLoop returns a loop without queues.
func NewLoop(o Options) *Loop {
	opts := prometheus.CounterOpts{Name: "scstore_task_failures_total", Help: "Failed runs of background tasks."}
	return &Loop{o: o, reports: reports{o.Host, o.Problems, prometheus.NewCounterVec(opts, []string{"task"}), o.Logger}}
}

// Collector returns the metric that counts the failures of the tasks.
func (l *Loop) Collector() prometheus.Collector { return l.reports.failures }

// Add adds queues, before or during Run.
func (l *Loop) Add(queues ...Runnable) {
	l.update(func() { l.waiting = append(l.waiting, queues...) })
}

// update changes the loop under its lock, and starts the queues that can start afterwards.
func (l *Loop) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	l.waiting = slices.DeleteFunc(l.waiting, func(q Runnable) bool {
		if l.ctx == nil || q.needsCurrentState() && !l.current {
			return false
		}
		q.start(l.ctx, l.reports)
		l.started = append(l.started, q)
		return true
	})
}

func (l *Loop) startedQueues() []Runnable {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.started // it is only appended to
}

// Run works until ctx ends. The watches begin before any queue lists its keys, so that no change falls between the two.
func (l *Loop) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, g := range Groups() {
		w, err := l.o.Watch(g)
		if err != nil {
			l.logEndOfWatch(ctx, g, err)
			continue
		}
		running.Go(func() { l.follow(ctx, g, w) })
	}
	l.update(func() { l.ctx = ctx })
	running.Go(func() { l.awaitCurrentState(ctx) })
	l.o.Problems.Announce(ctx)
	running.Wait()
	l.update(func() { l.ctx = nil })
	for _, q := range l.startedQueues() {
		q.stop()
	}
}

// follow passes the entries of a group to the queues. A refused command has changed nothing. Passing it on would let a
// task that proposes it wake itself.
func (l *Loop) follow(ctx context.Context, g meta.GroupID, w Watcher) {
	defer w.Close()
	for {
		event, err := w.Next(ctx)
		if err != nil {
			l.logEndOfWatch(ctx, g, err)
			return
		}
		if !event.Changes(func(meta.Op) bool { return true }) {
			continue
		}
		for _, q := range l.startedQueues() {
			q.observe(g, event.Command.Op) // which is nil after a gap
		}
	}
}

func (l *Loop) logEndOfWatch(ctx context.Context, g meta.GroupID, err error) {
	if ctx.Err() == nil && !errors.Is(err, scstore.ErrClosed) {
		l.o.Logger.Error("the background tasks no longer follow the log", "group", uint64(g), "err", err)
	}
}

func (l *Loop) awaitCurrentState(ctx context.Context) {
	for CatchUp(retry.Begin(ctx, ProposeTimeout, nil), l.o.Log) != nil {
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return
		}
	}
	l.update(func() { l.current = true })
}
