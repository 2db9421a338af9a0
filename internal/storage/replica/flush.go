package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

const (
	// maxRounds are in flight for a volume, so that a flush seldom waits for the end of an earlier one. With the
	// epochs that are sealed by time (core.View.Outruns) they are fewer than the log remembers.
	maxRounds = 4
	// maxRoundGap limits the time between the beginnings of two rounds.
	maxRoundGap = 100 * time.Millisecond
)

// round is one epoch for the flushes of a volume in mode sync. Those that arrive before it begins share it.
type round struct {
	done chan struct{}
	err  error // valid once done is closed
}

// rounds are those of a volume. They have a mutex of their own, so a flush joins one without waiting for the disk.
type rounds struct {
	r       *Replica
	running token // can be held by maxRounds at a time

	mu    sync.Mutex
	next  *round        // has not begun; nil if no flush waits for one
	began time.Duration // when the latest one began
	gap   time.Duration // spreads them over the time that one takes
}

// errNewFence ends a round whose epoch was sealed under an earlier fence of this host, and is never committed.
var errNewFence = errors.New("the fence has changed")

// flush returns when all earlier writes are committed, and on stable storage here and at each site of the
// in-sync set. It has no time limit of its own. Errors: ErrFenced, ErrClosed; those of a seal; ctx's cause.
func (rs *rounds) flush(ctx context.Context) error {
	r := rs.r
	rs.mu.Lock()
	if rs.next == nil {
		rs.next = &round{done: make(chan struct{})}
		r.set.spawn(rs.runNext)
	}
	mine := rs.next
	rs.mu.Unlock()
	select {
	case <-mine.done:
		return mine.err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-r.set.ctx.Done():
		return errClosing
	}
}

// FlushToSites returns when each member of the in-sync set has all that this host has written to a volume. Without mode
// sync it returns at once. Errors: those of a flush.
func (s *Set) FlushToSites(ctx context.Context, id scstore.VolumeID) error {
	r, ok := s.lookup(id)
	if !ok || !r.writes() {
		return nil
	}
	v, err := r.view()
	if err != nil || v.Placement.Mode != meta.ModeSync {
		return err
	}
	ctx, end := retry.Wait(ctx, retry.For{What: "the copies of a sync placement", Err: scstore.ErrUnreachable})
	defer end()
	return r.writer.rounds.flush(ctx)
}

// runNext waits for the turn of the next round, and runs it.
func (rs *rounds) runNext(ctx context.Context) {
	s := rs.r.set
	if rs.running.lock(ctx) != nil {
		return // the set is closed
	}
	rs.mu.Lock()
	early := rs.began + rs.gap - s.now()
	rs.mu.Unlock()
	if early > 0 && len(rs.running) > 1 {
		pause(ctx, early)
	}
	rs.mu.Lock()
	mine, began := rs.next, s.now()
	rs.next, rs.began = nil, began
	rs.mu.Unlock()

	for mine.err = errNewFence; errors.Is(mine.err, errNewFence); {
		mine.err = rs.run(ctx)
	}
	rs.mu.Lock()
	rs.gap = min((s.now()-began)/maxRounds, maxRoundGap)
	rs.mu.Unlock()
	rs.running.unlock()
	close(mine.done)
}

// run seals, commits and pushes at the same time, and waits for both.
func (rs *rounds) run(ctx context.Context) error {
	r := rs.r
	if err := r.writer.sealing.lock(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	fence := r.facts.Fence
	r.mu.Unlock()
	p, _, err := r.writer.sealLocked(ctx, sealOptions{unhashed: true, forFlush: true})
	if r.writer.sealing.unlock(); err != nil {
		return err
	}
	r.scheduleReview()
	return r.wait(ctx, func() (bool, error) {
		switch {
		case r.facts.Fence <= r.facts.Floor:
			return false, fmt.Errorf("flush volume %s: %w", r.id, scstore.ErrFenced)
		case r.facts.Fence != fence:
			return false, errNewFence
		}
		v, err := r.view()
		return v.Tenure.Fence == fence && len(r.facts.Awaited) == 0 && v.Flushed(p.Position, r.writer.mirrors.withOwn(&v)), err
	})
}
