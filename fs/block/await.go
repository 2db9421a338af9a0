package block

import (
	"errors"
	"fmt"
	"sync"

	"scstore"
)

// passes counts the cleaner's passes, for writers that wait for space.
type passes struct {
	mu           sync.Mutex
	cond         sync.Cond
	begun, ended uint64
	gained       int  // grows if a pass reduces the log, or finds room for guests
	closed       bool // no further pass will begin
}

// awaitSpace requests cleaning. It returns once a caller that has to leave reserve spares
// can take one, or with ErrNoSpace once a whole pass has freed nothing. Segments that
// checkpoints take and return do not count as space: only a spare that is ready does. A
// record that frees space then gets a segment from the map's claim, or from what is kept free on
// the file system.
//
// Precondition: logMu is held; awaitSpace unlocks it while it waits.
func (c *cleaner) awaitSpace(reserve int) error {
	s := c.store
	s.logMu.Unlock()
	defer s.logMu.Lock()
	s.pool.retry()
	for more := true; more; {
		more = c.awaitPass(reserve)
		if s.pool.settle(reserve) {
			return nil
		}
	}
	err := fmt.Errorf("append: %w", scstore.ErrNoSpace)
	switch {
	case reserve >= reserveDiscards:
		return err
	case s.pool.waiveClaim(), s.pool.borrow():
		return nil
	}
	return s.pool.lack(err, reserveDiscards)
}

// awaitPass returns after a pass that began after the call, or once a caller that has to
// leave reserve spares can take one. more reports whether another attempt may succeed: the
// pass freed space, though others may have used it all, or is not over.
func (c *cleaner) awaitPass(reserve int) (more bool) {
	p := &c.passes
	p.mu.Lock()
	defer p.mu.Unlock()
	c.store.requestSpace()
	next, gained := p.begun+1, p.gained
	for p.ended < next && !p.closed && !c.store.pool.canTake(reserve) {
		p.cond.Wait()
	}
	return p.gained > gained || p.ended < next && !p.closed
}

// note changes the counters and wakes the waiters.
func (p *passes) note(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.cond.Broadcast()
}

// awaitSpare waits until an append that the pool has refused is worth another attempt. logMu is held, and is unlocked
// meanwhile.
func (s *Store) awaitSpare(refusal error, reserve int) error {
	switch {
	case errors.Is(refusal, errNeedSegment):
		s.logMu.Unlock()
		defer s.logMu.Lock()
		s.pool.wait(reserve)
		return nil
	case errors.Is(refusal, scstore.ErrNoSpace):
		return s.cleaner.awaitSpace(reserve)
	}
	return refusal
}
