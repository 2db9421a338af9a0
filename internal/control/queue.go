package control

import (
	"cmp"
	"context"
	"runtime/pprof"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/control/problem"
)

const (
	// restFactor is how many times longer than its work a queue rests, before it accepts more work from the log (I2).
	restFactor = 50
	// minRest lets the entries of one command, or of many busy volumes, share a batch.
	minRest = 20 * time.Millisecond
	// MaxRest limits the rest after work that has mostly waited for other hosts.
	MaxRest = 30 * time.Second
	// A key that has failed lastingFailures times in a row, for at least lastingFor, is a problem. An election or a move is shorter.
	lastingFailures = 3
	lastingFor      = 20 * time.Second
)

// Queue holds the keys of one task that are due, and runs them. It does nothing until a Loop has started it.
type Queue[K comparable] struct {
	task    Task[K]
	workers sync.WaitGroup

	mu  sync.Mutex
	ctx context.Context // nil unless the queue is running
	reports
	items   map[K]*item
	failing map[K]error // the keys whose failures last
	due     []K
	pass    *request // for a pass over all keys that has not begun
	busy    int      // the number of workers
	resync  *time.Timer

	// The log has concerned these keys while the queue was resting.
	batch     map[K]bool
	batchAll  bool
	release   *time.Timer // ends the rest; nil without a batch
	restUntil time.Time
}

// request says why a key is due.
type request struct {
	paced bool // the time of its run is followed by a rest
}

// item is what a queue knows about a key.
type item struct {
	due          *request // nil unless it needs a run that has not begun
	running      bool
	timer        *time.Timer
	failures     int
	failingSince time.Time // zero without failures
}

// NewQueue returns the queue of a task.
func NewQueue[K comparable](task Task[K]) *Queue[K] {
	task.Workers = max(task.Workers, 1)
	task.FirstRetry = cmp.Or(task.FirstRetry, time.Second)
	task.LastRetry = cmp.Or(task.LastRetry, time.Minute)
	return &Queue[K]{task: task, items: map[K]*item{}, failing: map[K]error{}, batch: map[K]bool{}}
}

// Wake makes a key due now, even if it is waiting after an error.
func (q *Queue[K]) Wake(key K) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.wake(key, request{})
}

// Ensure makes a key due now, unless it is already running or has a time for its next run.
func (q *Queue[K]) Ensure(key K) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if it := q.items[key]; it == nil || !it.running && it.timer == nil {
		q.wake(key, request{})
	}
}

// WakeAll makes all keys due now: those that the task lists, and those that have a timer or a problem.
func (q *Queue[K]) WakeAll() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.wakeAll(request{})
}

func (q *Queue[K]) needsCurrentState() bool { return q.task.NeedsCurrentState }

func (q *Queue[K]) start(ctx context.Context, r reports) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ctx, q.reports = ctx, r
	r.failures.WithLabelValues(q.task.Name)
	q.wakeAll(request{})
	if q.task.Resync > 0 {
		q.resync = time.AfterFunc(q.task.Resync, q.resyncAll)
	}
}

func (q *Queue[K]) resyncAll() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ctx != nil {
		q.addToBatch(Concern[K]{All: true})
		q.resync.Reset(q.task.Resync)
	}
}

// stop waits for the runs, whose context has ended.
func (q *Queue[K]) stop() {
	q.mu.Lock()
	q.ctx = nil
	q.mu.Unlock()
	q.workers.Wait()

	q.mu.Lock()
	defer q.mu.Unlock()
	stopTimer(&q.resync)
	stopTimer(&q.release)
	for _, it := range q.items {
		stopTimer(&it.timer)
	}
}

func stopTimer(timer **time.Timer) {
	if *timer != nil {
		(*timer).Stop()
		*timer = nil
	}
}

// observe takes note of an applied operation. op is nil if entries were skipped.
func (q *Queue[K]) observe(g meta.GroupID, op meta.Op) {
	if q.task.Concerns == nil {
		return
	}
	concern := Concern[K]{All: true, Urgent: true}
	if op != nil {
		concern = q.task.Concerns(g, op)
	}
	if !concern.All && len(concern.Keys) == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !concern.Urgent {
		q.addToBatch(concern)
		return
	}
	for _, key := range concern.Keys {
		q.wake(key, request{})
	}
	if concern.All {
		q.wakeAll(request{})
	}
}

// addToBatch makes keys due at the end of the rest. Precondition: mu is held.
func (q *Queue[K]) addToBatch(concern Concern[K]) {
	q.batchAll = q.batchAll || concern.All
	for _, key := range concern.Keys {
		q.batch[key] = true
	}
	if q.release == nil && q.ctx != nil {
		q.release = time.AfterFunc(time.Until(q.restUntil), q.releaseBatch)
	}
}

func (q *Queue[K]) releaseBatch() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ctx == nil {
		return
	}
	if rest := time.Until(q.restUntil); rest > 0 { // the previous batch has made it longer
		q.release.Reset(rest)
		return
	}
	for key := range q.batch {
		q.wake(key, request{paced: true})
	}
	if q.batchAll {
		q.wakeAll(request{paced: true})
	}
	q.batch, q.batchAll, q.release = map[K]bool{}, false, nil
	q.restUntil = time.Now().Add(minRest)
}

// rest extends the rest by the share of some work that has begun at a time. Precondition: mu is held.
func (q *Queue[K]) rest(r request, begun time.Time) {
	if !r.paced {
		return
	}
	now := time.Now()
	left := max(q.restUntil.Sub(now), 0)
	q.restUntil = now.Add(min(left+restFactor*now.Sub(begun), MaxRest))
}

// wake makes a key due. Precondition: mu is held.
func (q *Queue[K]) wake(key K, r request) {
	it := q.items[key]
	if it == nil {
		it = &item{}
		q.items[key] = it
	}
	stopTimer(&it.timer)
	if it.due != nil {
		return
	}
	it.due = &r
	if !it.running {
		q.due = append(q.due, key)
		q.addWorker()
	}
}

// wakeAll asks for a pass. A worker lists the keys, because that reads the state. Precondition: mu is held.
func (q *Queue[K]) wakeAll(r request) {
	if q.pass == nil {
		q.pass = &r
	}
	q.addWorker()
}

// addWorker starts a worker if the task allows another one. Precondition: mu is held.
func (q *Queue[K]) addWorker() {
	if q.ctx == nil || q.busy == q.task.Workers {
		return
	}
	q.busy++
	ctx := q.ctx
	q.workers.Go(func() { pprof.Do(ctx, pprof.Labels("task", q.task.Name), q.work) })
}

// work runs what is due, and ends when there is nothing left.
func (q *Queue[K]) work(ctx context.Context) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for ctx.Err() == nil && (q.pass != nil || len(q.due) > 0) {
		if q.pass != nil {
			q.beginPass()
		} else {
			q.runNext(ctx)
		}
	}
	q.busy--
}

// beginPass makes all keys due. Precondition: mu is held; it is released while the task lists its keys.
func (q *Queue[K]) beginPass() {
	r, begun := *q.pass, time.Now()
	q.pass = nil
	var keys []K
	if q.task.Keys != nil {
		q.mu.Unlock()
		keys = q.task.Keys()
		q.mu.Lock()
	}
	for key := range q.items {
		keys = append(keys, key)
	}
	for _, key := range keys {
		q.wake(key, r)
	}
	for range min(len(q.due), q.task.Workers) { // for the keys that were due before the start
		q.addWorker()
	}
	q.rest(r, begun)
}

// runNext reconciles the key that has been due for the longest time. Precondition: mu is held; it is released during the run.
func (q *Queue[K]) runNext(ctx context.Context) {
	key := q.due[0]
	q.due = q.due[1:]
	it := q.items[key]
	r, begun := *it.due, time.Now()
	it.due, it.running = nil, true

	q.mu.Unlock()
	result, err := q.reconcile(ctx, key)
	q.mu.Lock()

	it.running = false
	q.rest(r, begun)
	if q.noteOutcome(key, it, err, len(result.Problems) > 0); err != nil {
		result.Again = cmp.Or(result.Again, retry.Delay(q.task.FirstRetry, q.task.LastRetry, it.failures))
	}
	switch {
	case it.due != nil:
		q.due = append(q.due, key)
	case result.Again > 0:
		q.wakeAfter(key, it, result.Again)
	case len(result.Problems) == 0:
		delete(q.items, key)
	}
}

// source identifies a key of a queue at the board of problems.
type source[K comparable] struct {
	queue *Queue[K]
	key   K
}

// noteOutcome counts the failures of a key. Those that last are one problem of the task, unless the feature has explained them.
// Precondition: mu is held.
func (q *Queue[K]) noteOutcome(key K, it *item, err error, explained bool) {
	if err == nil {
		it.failures, it.failingSince = 0, time.Time{}
	} else {
		it.failures, it.failingSince = it.failures+1, cmp.Or(it.failingSince, time.Now())
		q.failures.WithLabelValues(q.task.Name).Inc()
		q.logger.Debug("a background task has failed, and is repeated", "task", q.task.Name, "err", err)
	}
	lasts := it.failures >= lastingFailures && time.Since(it.failingSince) >= lastingFor && !explained && !q.task.ReportsFailures
	if lasts {
		q.failing[key] = err
	} else if q.failing[key] == nil {
		return
	} else {
		delete(q.failing, key)
	}
	var problems []problem.Problem
	for _, err := range q.failing { // any of them will do as the example
		p := problem.TaskFailing.OfHost(q.host, q.task.Name, problem.Values{"error": err.Error()})
		p.Key = q.task.Name
		problems = append(problems, p)
		break
	}
	q.problems.Report(q, problems)
}

func (q *Queue[K]) reconcile(ctx context.Context, key K) (Result, error) {
	result, err := q.task.Reconcile(ctx, key)
	if ctx.Err() != nil { // the result of an interrupted run says nothing about problems
		return Result{}, nil
	}
	q.problems.Report(source[K]{q, key}, result.Problems)
	return result, err
}

// wakeAfter sets the timer of a key. Precondition: mu is held.
func (q *Queue[K]) wakeAfter(key K, it *item, pause time.Duration) {
	var timer *time.Timer
	timer = time.AfterFunc(pause, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if it.timer == timer { // otherwise it was stopped too late
			q.wake(key, request{})
		}
	})
	it.timer = timer
}
