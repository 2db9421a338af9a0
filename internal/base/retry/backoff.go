package retry

import (
	"sync"
	"time"
)

// Delay returns the pause after some failures in a row: first after one, twice as long after each further
// one, and at most limit.
func Delay(first, limit time.Duration, failures int) time.Duration {
	for ; failures > 1 && first < limit; failures-- {
		first *= 2
	}
	return min(first, limit)
}

// Backoff spaces the attempts of work in the background, which no command waits for. It has no clock:
// times are those of the caller's monotonic one. The zero value allows an attempt at once. It is safe for
// concurrent use.
type Backoff struct {
	mu        sync.Mutex
	failures  int
	notBefore time.Duration
}

// Fail counts a failure, and allows no attempt for the Delay that follows from it.
func (b *Backoff) Fail(now, first, limit time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.failures++
	b.notBefore = now + Delay(first, limit, b.failures)
}

// Succeed forgets the failures, and allows the next attempt at once.
func (b *Backoff) Succeed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.failures, b.notBefore = 0, 0
}

// RetryAt allows the next attempt from a time on, whether that is earlier or later than planned.
func (b *Backoff) RetryAt(at time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.notBefore = at
}

// Ready reports whether an attempt is allowed.
func (b *Backoff) Ready(now time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return now >= b.notBefore
}

// Failures returns how many attempts in a row have failed.
func (b *Backoff) Failures() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.failures
}
