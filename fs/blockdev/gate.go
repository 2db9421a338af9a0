package blockdev

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
)

// Gate stops and resumes the requests of all connections of an export: the freeze of a
// hand-off. While it is shut no request is executed; new ones wait in the clients' sockets.
// The zero value is open.
//
// A connection is inside the gate while the device works on its requests, and outside while
// it waits for its socket, to read or to send. So a slow client cannot delay Pause. Replies
// to requests executed before the pause may still be sent after Pause has returned.
//
// Concurrency: safe for concurrent use, but only one Pause at a time.
type Gate struct {
	// Valid, if not nil, reports whether the owner's lease holds. Without it the gate is shut. It must not
	// block. Call Check when it may have become true.
	Valid func() bool

	shut atomic.Bool // changed under mu

	mu     sync.Mutex
	inside int           // loops, workers and flushers that may use the device
	opened chan struct{} // closed by Resume; nil while open
	idle   chan struct{} // closed when inside becomes 0; nil if nobody waits
	valid  chan struct{} // closed by Check; nil if nobody waits
}

// Check lets the requests in that wait for the lease, if it holds.
func (g *Gate) Check() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.valid != nil {
		close(g.valid)
		g.valid = nil
	}
}

func (g *Gate) lapsed() bool { return g.Valid != nil && !g.Valid() }

// Pause shuts the gate and waits until the device is idle: all requests that were read are
// done, and every write that is or will be acknowledged was published. If ctx ends first,
// the gate stays shut until Resume. Errors: ctx's.
func (g *Gate) Pause(ctx context.Context) error {
	g.mu.Lock()
	if g.opened == nil {
		g.opened = make(chan struct{})
		g.shut.Store(true)
	}
	if g.inside == 0 {
		g.mu.Unlock()
		return nil
	}
	idle := make(chan struct{})
	g.idle = idle
	g.mu.Unlock()
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("pause device: %w", context.Cause(ctx))
	}
}

// Resume opens the gate. It is idempotent.
func (g *Gate) Resume() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opened != nil {
		close(g.opened)
		g.opened = nil
		g.shut.Store(false)
	}
}

// Shut reports whether requests have to wait. It takes no lock.
func (g *Gate) Shut() bool { return g != nil && (g.shut.Load() || g.lapsed()) }

// Enter waits until the gate is open and enters it. It returns false if end is closed
// first.
func (g *Gate) Enter(end <-chan struct{}) bool {
	for g != nil {
		g.mu.Lock()
		opened := g.opened
		if opened == nil && g.lapsed() {
			if g.valid == nil {
				g.valid = make(chan struct{})
			}
			opened = g.valid
		}
		if opened == nil {
			g.inside++
			g.mu.Unlock()
			return true
		}
		g.mu.Unlock()
		select {
		case <-opened:
		case <-end:
			return false
		}
	}
	return true
}

// Add enters once more, for a request that another goroutine will answer. The caller is
// inside.
func (g *Gate) Add() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inside++
}

// Leave leaves n times.
func (g *Gate) Leave(n int) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inside -= n; g.inside == 0 && g.idle != nil {
		close(g.idle)
		g.idle = nil
	}
}
