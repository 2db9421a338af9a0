package budget

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore/internal/storage/space/plan"
)

const (
	// WritePatience is how long a refused write waits for space. It is enough to notice that a host is gone, and less
	// than the timeouts of guests.
	WritePatience = 15 * time.Second
	// stuckFor is how long no write waits again for a holding that did not go.
	stuckFor = 30 * time.Second
	// Rounds for which no write waits are roundPause apart, and take at most one part in countShare of the time.
	roundPause = time.Second
	countShare = 10
	// The host looks at its space whenever guests have written this part of it, and at least leastStep.
	stepShare = 16
	leastStep = 256 << 10
	// Overwritten data are freed whenever guests have written this part of the free space. That takes an entry of the
	// cluster's log for each volume, so a disk with much room has few.
	tidyShare = 4
)

// watch connects the writes of guests with the goroutine of Serve.
type watch struct {
	wake    chan struct{}
	needed  atomic.Bool   // a guest, a copy or a command has taken space since the last round, and not only a cache
	written atomic.Int64  // by guests, since the start
	lookAt  atomic.Int64  // the value of written at which the next round is due
	gains   atomic.Uint64 // counts the times that data were deleted

	mu              sync.Mutex    // is a leaf
	changed         chan struct{} // is closed and replaced after each gain and each answer
	asked, answered uint64        // count the refused writes
	askedAt         uint64        // the value of gains before the latest of them
	hopeUntil       time.Time     // until then, a copy at another host may still let data go
}

func (w *watch) wakeUp() {
	w.needed.Store(true)
	w.wakeForCaches()
}

// wakeForCaches asks for a round that gives up nothing irreplaceable (I5).
func (w *watch) wakeForCaches() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// announce makes a change, and wakes the refused writes.
func (w *watch) announce(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
	close(w.changed)
	w.changed = make(chan struct{})
}

// Written records bytes that a guest has written or discarded.
func (b *Budget) Written(bytes int64) {
	if b.watch.written.Add(bytes) >= b.watch.lookAt.Load() {
		b.watch.wakeUp()
	}
}

// Gains returns a number that grows whenever the host deletes data.
func (b *Budget) Gains() uint64 { return b.watch.gains.Load() }

// AwaitRoom has something given up for a write that the store has refused, and reports whether another attempt may
// succeed. gains is the result of Gains from before the write. If nothing can be given up, it returns at once.
func (b *Budget) AwaitRoom(ctx context.Context, gains uint64) bool {
	w := &b.watch
	if w.gains.Load() != gains {
		return ctx.Err() == nil
	}
	w.mu.Lock()
	w.asked++
	w.askedAt = max(w.askedAt, gains)
	question := w.asked
	w.mu.Unlock()
	w.wakeUp()
	for {
		w.mu.Lock()
		changed, answered, hope := w.changed, w.answered >= question, time.Until(w.hopeUntil)
		w.mu.Unlock()
		var hopeless <-chan time.Time
		if w.gains.Load() != gains {
			return true
		} else if answered {
			hopeless = time.After(hope)
		}
		select {
		case <-changed:
		case <-hopeless:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// rounds is the state of Serve.
type rounds struct {
	*Budget
	stuck    map[plan.Key]time.Time // when holdings did not go
	tidiedAt int64                  // the value of watch.written
	vain     pace                   // of the plans for refused writes that free nothing
}

// Serve frees space for guests until ctx ends.
func (b *Budget) Serve(ctx context.Context) {
	r := rounds{Budget: b, stuck: map[plan.Key]time.Time{}, vain: pace{share: countShare}}
	var next time.Time
	var postponed <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.watch.wake:
		case <-postponed:
		}
		r.answerWrites(ctx)
		b.watch.lookAt.Store(b.watch.written.Load() + max(b.gauge.recent().FreeBytes/stepShare, leastStep))
		if wait := time.Until(next); wait > 0 {
			postponed = time.After(wait)
			continue
		}
		counting := r.keepHeadroom(ctx)
		next = time.Now().Add(max(roundPause, countShare*counting))
	}
}

// relieve frees space for a need, without the holdings that are stuck.
func (r *rounds) relieve(ctx context.Context, cause string, need func(plan.Disk) plan.Need) *relief {
	one, gains := r.newRelief(cause, need), r.Gains()
	maps.DeleteFunc(r.stuck, func(_ plan.Key, since time.Time) bool { return time.Since(since) > stuckFor })
	for key := range r.stuck {
		one.skipped[key] = true
	}
	one.run(ctx)
	if r.Gains() == gains {
		for _, key := range one.failed {
			r.stuck[key] = time.Now()
		}
	}
	return one
}

// answerWrites frees space for the writes that were refused so far. It stops at the first gain, which may be enough.
func (r *rounds) answerWrites(ctx context.Context) {
	w := &r.watch
	w.mu.Lock()
	asked, open, gains := w.asked, w.asked > w.answered, w.askedAt
	w.mu.Unlock()
	if !open {
		return
	}
	defer w.announce(func() { w.answered = asked })
	if !r.vain.allows() {
		return
	}
	began := time.Now()
	one := r.relieve(ctx, "the writes of guests", func(disk plan.Disk) plan.Need {
		if r.Gains() != gains {
			return plan.Need{}
		}
		return disk.RefusedWrite()
	})
	if slices.ContainsFunc(one.failed, func(k plan.Key) bool { return k.Kind == plan.Lagging }) {
		w.announce(func() { w.hopeUntil = began.Add(WritePatience) })
	}
	if r.Gains() == gains && one.counting > roundPause {
		r.vain.spent(one.counting)
	}
}

// keepHeadroom frees space before a write is refused, and returns the time that its counts have taken.
func (r *rounds) keepHeadroom(ctx context.Context) (counting time.Duration) {
	const cause = "its headroom"
	if written := r.watch.written.Load(); written-r.tidiedAt > max(r.gauge.recent().FreeBytes/tidyShare, 0) {
		r.tidiedAt = written
		counting += r.relieve(ctx, cause, everything(plan.ForTidiness)).counting
	}
	counting += r.relieve(ctx, cause, func(disk plan.Disk) plan.Need { return disk.Without(r.ReservedBytes()).Headroom() }).counting
	if r.watch.needed.Swap(false) {
		counting += r.relieve(ctx, cause, r.scarcity()).counting
	}
	return counting
}
