package replica

import (
	"context"
	"errors"
	"fmt"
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

// rounds are those of a volume. Guarded by Replica.mu.
type rounds struct {
	next   *round // has not begun; nil: no flush waits for one
	flying int
	began  time.Duration // the latest
	gap    time.Duration // spreads them over the time that one takes
}

// errNewFence ends a round whose epoch was sealed under an earlier fence of this host, and is never committed.
var errNewFence = errors.New("the fence has changed")

// flushToSites returns when all earlier writes are committed, and on stable storage here and at each site of the
// in-sync set. It has no time limit of its own. Errors: ErrFenced, ErrClosed; those of a seal; ctx's cause.
func (r *Replica) flushToSites(ctx context.Context) error {
	r.mu.Lock()
	if r.rounds.next == nil {
		r.rounds.next = &round{done: make(chan struct{})}
		r.set.spawn(r.runNextRound)
	}
	mine := r.rounds.next
	r.mu.Unlock()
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
	return r.flushToSites(ctx)
}

// runNextRound waits for the turn of the next round, and runs it.
func (r *Replica) runNextRound(ctx context.Context) {
	var early time.Duration
	if r.wait(ctx, func() (bool, error) {
		if early = 0; r.rounds.flying > 0 {
			early = r.rounds.began + r.rounds.gap - r.set.now()
		}
		return r.rounds.flying < maxRounds, nil
	}) != nil {
		return // the set is closed
	}
	if early > 0 {
		pause(ctx, early)
	}
	r.mu.Lock()
	mine, began := r.rounds.next, r.set.now()
	r.rounds.next, r.rounds.flying, r.rounds.began = nil, r.rounds.flying+1, began
	r.mu.Unlock()
	for mine.err = errNewFence; errors.Is(mine.err, errNewFence); {
		mine.err = r.runRound(ctx)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rounds.flying, r.rounds.gap = r.rounds.flying-1, min((r.set.now()-began)/maxRounds, maxRoundGap)
	close(mine.done)
	r.ring()
}

// runRound seals, commits and pushes at the same time, and waits for both.
func (r *Replica) runRound(ctx context.Context) error {
	if err := r.lockSealing(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	fence := r.facts.Fence
	r.mu.Unlock()
	p, _, err := r.sealLocked(ctx, sealing{unhashed: true})
	if r.unlockSealing(); err != nil {
		return err
	}
	r.nudge()
	return r.wait(ctx, func() (bool, error) {
		switch {
		case r.facts.Fence <= r.facts.Floor:
			return false, fmt.Errorf("flush volume %s: %w", r.id, scstore.ErrFenced)
		case r.facts.Fence != fence:
			return false, errNewFence
		}
		v, err := r.view()
		return v.Tenure.Fence == fence && v.Flushed(p.Position, r.mirrors.told), err
	})
}
