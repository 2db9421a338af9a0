// Package share divides a limit among callers, so that none of them can use it up.
package share

import "sync"

// Pool has a number of places. One caller gets at most three quarters of those that the others leave. Safe for
// concurrent use.
type Pool struct {
	mu   sync.Mutex
	free int
	held map[string]int
}

// New returns a pool.
func New(places int) *Pool { return &Pool{free: places, held: map[string]int{}} }

// Take gives a caller a place, if it may have another one. release may be called more than once.
func (p *Pool) Take(caller string) (release func(), ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[caller] >= 3*p.free {
		return nil, false
	}
	p.free--
	p.held[caller]++
	return sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.free++
		if p.held[caller]--; p.held[caller] == 0 {
			delete(p.held, caller)
		}
	}), true
}
