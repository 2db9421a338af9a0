// Package controltest runs the tasks of a feature without a host, for tests in virtual time (package testing/synctest).
// Its log is the real state machine, which applies each command at once.
package controltest

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/problem"
)

// Host has the loop, the problems and the events of one host.
type Host struct {
	Board  *problem.Board
	Logger *slog.Logger

	mu     sync.Mutex
	events []api.Event
}

// NewHost returns a host that runs nothing yet.
func NewHost() *Host {
	h := &Host{Logger: slog.New(slog.DiscardHandler)}
	h.Board = problem.NewBoard(h.Tell)
	return h
}

// Tell records an event.
func (h *Host) Tell(_ context.Context, event api.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, event)
}

// Events returns the events so far.
func (h *Host) Events() []api.Event {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.events)
}

// Alerts returns the events of problems, each as its state, its code and its subject.
func (h *Host) Alerts() (list []string) {
	for _, event := range h.Events() {
		if event.Kind == api.EventAlert {
			list = append(list, event.Fields["state"]+" "+event.Fields["code"]+" "+event.Subject)
		}
	}
	return list
}

// Problems returns the problems that were reported, each as its code and its subject.
func (h *Host) Problems() (list []string) {
	for _, p := range h.Board.List() {
		list = append(list, p.Code+" "+p.Subject)
	}
	return list
}

// WatchedState is a replicated state with its entries.
type WatchedState interface {
	cluster.State
	Watch(meta.GroupID) (control.Watcher, error)
}

// Run runs tasks until the test ends, or until stop is called.
func (h *Host) Run(t *testing.T, log WatchedState, tasks ...control.Runnable) (stop func()) {
	loop := control.NewLoop(control.Options{Log: log, Watch: log.Watch, Problems: h.Board, Logger: h.Logger})
	loop.Add(tasks...)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { loop.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	synctest.Wait()
	return stop
}

// Pass lets virtual time pass, and returns when all tasks wait.
func Pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
