package blockdev

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// MinBurst is the shortest burst of a Bucket. With a shorter one, late timers would lower its rate.
const MinBurst = 100 * time.Millisecond

// Bucket is one limit. All throttles that have it share its allowance, in the order in which they ask.
//
// Concurrency: safe for concurrent use.
type Bucket struct {
	// mu makes the limiters see times in ascending order. They count a period twice if its start follows its end.
	mu         sync.Mutex
	ops, bytes *rate.Limiter // nil: no limit
	step       int64         // the most bytes that are taken at once
}

// NewBucket returns a full bucket for so many operations and bytes a second; 0 is no limit. It saves up the unused
// allowance of the time burst.
func NewBucket(ops, bytes int64, burst time.Duration) *Bucket {
	limiter := func(perSecond int64) *rate.Limiter {
		if perSecond == 0 {
			return nil
		}
		return rate.NewLimiter(rate.Limit(perSecond), max(1, int(float64(perSecond)*max(burst, MinBurst).Seconds())))
	}
	// A request may be larger than the burst. In steps it also lets the small requests of others pass.
	return &Bucket{ops: limiter(ops), bytes: limiter(bytes), step: max(1, bytes/int64(time.Second/MinBurst))}
}

func (b *Bucket) reserve(l *rate.Limiter, n int64) (r *rate.Reservation, delay time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	r = l.ReserveN(now, int(n))
	return r, r.DelayFrom(now)
}

func (b *Bucket) cancel(r *rate.Reservation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r.Cancel()
}

// Throttle delays the requests for one volume. A front end calls Wait before it enters the Gate, and without a lock. So
// a request that waits is like one that is still in the client's socket: it delays neither a hand-off nor a snapshot.
// The zero value and nil delay nothing.
//
// Concurrency: safe for concurrent use, but only one Set at a time.
type Throttle struct {
	// Waited, if not nil, is told how long each delayed request has waited. It must not block.
	Waited func(time.Duration)

	chain atomic.Pointer[chain] // nil without buckets
}

// chain has the buckets of a Throttle until the next change.
type chain struct {
	buckets  []*Bucket
	replaced chan struct{} // closed by that change
}

// Set replaces the buckets. Requests that wait begin again with the new ones.
//
// A request passes the buckets one after the other, so the one with the fewest users should be the first. Then
// requests that their own limit holds back use up nothing of a shared one.
func (t *Throttle) Set(buckets []*Bucket) {
	old := t.chain.Load()
	if old != nil && slices.Equal(old.buckets, buckets) {
		return
	}
	var next *chain
	if len(buckets) > 0 {
		next = &chain{slices.Clone(buckets), make(chan struct{})}
	}
	if t.chain.Store(next); old != nil {
		close(old.replaced)
	}
}

// Limited reports whether there is a bucket. It costs one atomic load.
func (t *Throttle) Limited() bool { return t != nil && t.chain.Load() != nil }

// Wait returns when all buckets allow one operation with n bytes, or when end is closed. If it has to wait, it first
// calls leave, unless that is nil: the caller leaves the gate there. Errors: that of leave.
func (t *Throttle) Wait(n int64, end <-chan struct{}, leave func() error) error {
	if t == nil {
		return nil
	}
	w := waiter{end: end, leave: leave}
	for c := t.chain.Load(); c != nil && !w.pass(c, n) && !w.ended; {
		c = t.chain.Load()
	}
	if !w.since.IsZero() && t.Waited != nil {
		t.Waited(time.Since(w.since))
	}
	return w.err
}

// waiter is one call of Wait.
type waiter struct {
	end   <-chan struct{}
	leave func() error
	since time.Time // of its first delay; zero before
	ended bool      // end is closed, or leave has failed
	err   error     // of leave
}

// pass takes a request from all buckets. It returns false if the wait has ended, or the chain was replaced.
func (w *waiter) pass(c *chain, n int64) bool {
	for _, b := range c.buckets {
		if b.ops != nil && !w.take(c, b, b.ops, 1) {
			return false
		}
		for left := n; b.bytes != nil && left > 0; left -= b.step {
			if !w.take(c, b, b.bytes, min(left, b.step)) {
				return false
			}
		}
	}
	return true
}

// take is pass for one limiter, and for at most its burst.
func (w *waiter) take(c *chain, b *Bucket, l *rate.Limiter, n int64) bool {
	r, delay := b.reserve(l, n)
	if delay == 0 {
		return true
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	if w.since.IsZero() {
		if w.since = time.Now(); w.leave != nil {
			w.err = w.leave()
		}
	}
	if w.ended = w.err != nil; !w.ended {
		select {
		case <-timer.C:
			return true
		case <-c.replaced:
		case <-w.end:
			w.ended = true
		}
	}
	b.cancel(r)
	return false
}
