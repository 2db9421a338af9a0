package control

import (
	"context"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/control/problem"
)

// Task declares the background work of a feature. Only Name and Reconcile are required.
type Task[K comparable] struct {
	Name string // for logs and profiles
	// Reconcile does what is missing for a key. It must accept a key of something that no longer exists. Its result
	// counts also if it returns an error.
	Reconcile func(ctx context.Context, key K) (Result, error)
	// Keys lists the keys that may need work. It is called at the start, and whenever all keys are concerned.
	Keys func() []K
	// Concerns says which keys an applied operation may have changed. It runs for each entry of the log, so it must be cheap.
	Concerns func(g meta.GroupID, op meta.Op) Concern[K]
	// Resync is the time between two passes over all keys, for changes that the log does not show. With 0 there are none.
	Resync time.Duration
	// Workers is the number of keys that are reconciled at the same time. The default is one.
	Workers int
	// The pause after an error doubles from FirstRetry up to LastRetry. The defaults are a second and a minute.
	FirstRetry, LastRetry time.Duration
	// ReportsFailures says that the feature has a problem of its own for errors that last. Otherwise they become problem.TaskFailing,
	// unless their result has problems.
	ReportsFailures bool
	// NeedsCurrentState delays the task until the host has caught up with the log. After a start, a host may see an earlier
	// policy that keeps less, so every task that deletes something needs this.
	NeedsCurrentState bool
}

// Result is the outcome of reconciling a key.
type Result struct {
	// Problems replace those that the key had before.
	Problems []problem.Problem
	// Again is the longest time until the next run. With 0 the key waits to be woken, or for the pause after an error.
	Again time.Duration
}

// Concern names the keys that an operation may have changed.
type Concern[K comparable] struct {
	Keys []K
	All  bool
	// Urgent says that a user may be waiting for the effect, so the keys do not wait for the queue's rest to end.
	Urgent bool
}

// Single is the key of a task that has only one.
type Single struct{}

// SingleKey is Task.Keys for such a task.
func SingleKey() []Single { return []Single{{}} }

// Every returns a task that checks something which the log does not show, at a fixed interval.
func Every(name string, interval time.Duration, check func(context.Context) error) Task[Single] {
	reconcile := func(ctx context.Context, _ Single) (Result, error) {
		begun := time.Now()
		err := check(ctx)
		return Result{Again: interval - time.Since(begun)%interval}, err
	}
	return Task[Single]{Name: name, Keys: SingleKey, Reconcile: reconcile}
}
