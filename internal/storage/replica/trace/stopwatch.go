package trace

import (
	"sync"
	"time"
)

// Stopwatch measures the time during which at least one request waits. It is safe for concurrent use.
type Stopwatch struct {
	mu      sync.Mutex
	waiting int
	since   time.Duration
	total   time.Duration
}

// Add counts requests that begin or end to wait, and returns the total.
func (w *Stopwatch) Add(requests int, now time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiting > 0 {
		w.total += max(now-w.since, 0)
	}
	w.waiting, w.since = w.waiting+requests, max(w.since, now)
	return w.total
}

// Reset forgets the time so far.
func (w *Stopwatch) Reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.total = 0
}
