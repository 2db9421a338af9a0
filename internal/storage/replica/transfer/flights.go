package transfer

import (
	"context"
	"fmt"
	"sync"

	"scstore"
)

// Key identifies a fetch: one MiB of a volume at a position, or some blocks of it.
type Key struct {
	Volume scstore.VolumeID
	At     scstore.Position
	MiB    uint64
	First  scstore.Extent // the first of some blocks; zero: the whole MiB
}

// Flight is a running fetch.
type Flight struct {
	done chan struct{}
	err  error // once done is closed
	idle bool
}

// Wait waits for the end of the fetch, and returns its error. Errors: ctx's.
func (f *Flight) Wait(ctx context.Context) error {
	select {
	case <-f.done:
		return f.err
	case <-ctx.Done():
		return fmt.Errorf("fetch blocks: %w", context.Cause(ctx))
	}
}

// Flights runs each fetch once, even if several callers need it. It is safe for concurrent use.
type Flights struct {
	// Spawn runs f in the background. It returns false if the host is closing.
	Spawn func(f func(ctx context.Context)) bool

	mu       sync.Mutex
	underWay map[Key]*Flight
}

// Len returns the number of running fetches.
func (f *Flights) Len() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.underWay)
}

// Find returns a running fetch, or nil.
func (f *Flights) Find(key Key) *Flight {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.underWay[key]
}

// Join returns a running fetch, or begins it. Fetches with idle set have a low priority. So a
// caller without idle does not join one of these, but begins its own.
func (f *Flights) Join(key Key, idle bool, fetch func(ctx context.Context) error) *Flight {
	f.mu.Lock()
	defer f.mu.Unlock()
	if old := f.underWay[key]; old != nil && !old.idle {
		return old
	}
	now := &Flight{done: make(chan struct{}), idle: idle}
	if !f.Spawn(func(ctx context.Context) {
		now.err = fetch(ctx)
		f.mu.Lock()
		if f.underWay[key] == now {
			delete(f.underWay, key)
		}
		f.mu.Unlock()
		close(now.done)
	}) {
		now.err = fmt.Errorf("fetch blocks: %w", scstore.ErrClosed)
		close(now.done)
		return now
	}
	if f.underWay == nil {
		f.underWay = map[Key]*Flight{}
	}
	f.underWay[key] = now
	return now
}
