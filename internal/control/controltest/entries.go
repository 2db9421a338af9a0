package controltest

import (
	"context"
	"sync"

	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/control"
)

// Entries delivers applied commands to watchers, as package consensus does. The zero value is ready.
type Entries struct {
	mu       sync.Mutex
	watchers map[*watcher]meta.GroupID
}

// Watch is control.Options.Watch.
func (e *Entries) Watch(g meta.GroupID) (control.Watcher, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.watchers == nil {
		e.watchers = map[*watcher]meta.GroupID{}
	}
	w := &watcher{entries: e, events: make(chan consensus.Event, 2*consensus.MaxWatchEvents)}
	e.watchers[w] = g
	return w, nil
}

// Publish delivers an event of a group. It blocks if a watcher has stopped reading, which ends a test in virtual time.
func (e *Entries) Publish(g meta.GroupID, event consensus.Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for w, watched := range e.watchers {
		if watched == g {
			w.events <- event
		}
	}
}

type watcher struct {
	entries *Entries
	events  chan consensus.Event
}

func (w *watcher) Next(ctx context.Context) (consensus.Event, error) {
	select {
	case event := <-w.events:
		return event, nil
	case <-ctx.Done():
		return consensus.Event{}, context.Cause(ctx)
	}
}

func (w *watcher) Close() {
	w.entries.mu.Lock()
	defer w.entries.mu.Unlock()
	delete(w.entries.watchers, w)
}
