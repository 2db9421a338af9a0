package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

const (
	fillWindow = 64 << 20 / scstore.BlockSize // blocks that are checked at a time
	fillGrowth = 16                           // factor of the next window, if nothing was missing
	fillAtOnce = 8                            // MiBs in parallel; more if a caller waits for all blocks
	fillRetry  = 2 * time.Second              // pause after no host had the missing blocks
)

// fill is the progress of fetching all missing blocks in the background. Guarded by Replica.mu.
type fill struct {
	begun   time.Duration
	missing uint64 // upper limit of the missing blocks at the beginning
	filled  uint64
}

// fillDue reports whether missing blocks should be fetched now. During a hand-off to this host they
// are not, because its messages would wait behind them. mu is held.
func (r *Replica) fillDue() bool {
	return r.target == nil && r.wanted && !r.sparse && r.facts.Partial != (scstore.Position{}) && r.table != nil && r.fill == nil && !r.flattening.running && r.jump == nil && r.set.now() >= r.retryAt
}

// startFill fetches all missing blocks in the background.
func (s *Set) startFill(r *Replica) {
	s.take(s.fillers, func(ctx context.Context) {
		r.mu.Lock()
		if !r.fillDue() {
			r.mu.Unlock()
			return
		}
		t, at := r.table, r.facts.Partial
		r.fill = &fill{begun: s.now(), missing: t.RemoteBlocks()}
		r.mu.Unlock()
		err := s.fillAll(ctx, r, t, at)
		r.mu.Lock()
		r.fill = nil
		if err == nil {
			err = r.filled(t, at)
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, errStopped) {
			if errors.Is(err, scstore.ErrNoSpace) {
				s.o.Blocks.Reclaim()
			}
			r.failures++
			r.retryAt = s.now() + fillRetry
			s.log.Warn("what is missing of a volume did not come", "volume", r.id, "position", at.String(), "err", err)
		}
		r.mu.Unlock()
		s.wakeUp()
	})
}

// fillAll goes through the table once.
func (s *Set) fillAll(ctx context.Context, r *Replica, t *table.Table, at scstore.Position) error {
	s.stock.Prepare(ctx, t.RemoteBlocks())
	return t.EachLack(at, func(missing []scstore.Extent) error {
		if err := r.mayFill(); err != nil {
			return err
		}
		if err := s.fillSpans(ctx, r, at, transfer.SpansOf(missing)); err != nil {
			return err
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.fill.filled += scstore.CountBlocks(missing)
		return nil
	})
}

// mayFill returns an error if fetching in the background should stop. Reads still fetch the blocks
// that they need. Errors: ErrNoSpace, ErrBusy.
func (r *Replica) mayFill() error {
	r.mu.Lock()
	stop := !r.wanted || r.sparse
	r.mu.Unlock()
	switch {
	case stop:
		return errStopped
	case !r.set.roomy():
		return fmt.Errorf("guests of this host need the space: %w", scstore.ErrNoSpace)
	}
	return nil
}

// fillSpans fetches MiBs, several in parallel. The next one starts when any of them ends, so a slow
// one does not leave the link idle.
func (s *Set) fillSpans(ctx context.Context, r *Replica, at scstore.Position, spans []uint64) error {
	r.mu.Lock()
	hurry := r.hurry > 0
	r.mu.Unlock()
	class, n := quicnet.ClassAsync, fillAtOnce
	if hurry {
		class, n = quicnet.ClassHot, fetchAtOnce
	}
	flights, ctx := errgroup.WithContext(ctx)
	flights.SetLimit(n)
	for _, span := range spans {
		if !hurry {
			s.yieldToPrefetches(ctx)
		}
		if ctx.Err() != nil {
			break
		}
		flights.Go(func() error { return r.fetchSpans(ctx, at, []uint64{span}, class) })
	}
	return flights.Wait()
}

// filled records that no block is missing any more: the position, and each one that was marked
// since, is complete here. mu is held.
func (r *Replica) filled(t *table.Table, at scstore.Position) error {
	if r.table != t || r.facts.Partial != at {
		return nil // another fill follows
	}
	if !r.baseComplete() { // another fill fetches the base
		r.retryAt = r.set.now() + jumpRetry
		return nil
	}
	if err := t.Sync(context.Background()); err != nil {
		return err
	}
	r.holdMarked(at)
	for i := range r.facts.Pending {
		r.facts.Pending[i].Complete = true
	}
	r.facts.Partial, r.yields = scstore.Position{}, scstore.Position{}
	r.failures = 0
	if err := r.save(); err != nil {
		return err
	}
	r.set.log.Info("volume is complete here", "volume", r.id, "position", at.String())
	r.ring()
	return nil
}

// holdMarked records that a position is complete, and also each later mark without missing blocks.
// A mark after the head belongs to a running seal and may still change, so it is left out. mu is
// held.
func (r *Replica) holdMarked(first scstore.Position) {
	found := first == scstore.Position{}
	for _, p := range r.table.Marks() {
		found = found || p == first
		if found && p != (scstore.Position{}) && (p == first || p.Compare(r.facts.Head) <= 0 && r.lacksNothing(p)) {
			r.facts.AddComplete(p)
		}
	}
}

// lacksNothing reports whether a mark has no remote block. mu is held.
func (r *Replica) lacksNothing(at scstore.Position) bool {
	return r.table.EachLack(at, func([]scstore.Extent) error { return scstore.ErrAbsent }) == nil
}

// catchUp records that epochs are complete which were sealed while blocks of the base were missing.
// It does so once the base is complete. mu is held.
func (r *Replica) catchUp() {
	f := &r.facts
	if f.Fence == 0 || f.Partial != (scstore.Position{}) || f.Head == (scstore.Position{}) || f.IsComplete(f.Head) || !r.baseComplete() || r.headless() {
		return
	}
	r.holdMarked(scstore.Position{})
	for i := range f.Pending {
		f.Pending[i].Complete = true
	}
	_ = r.save() // the next save repeats it
}

// baseComplete reports whether the base of the volume is complete here. mu is held.
func (r *Replica) baseComplete() bool {
	return !r.flattening.borrows && r.set.hasBase(r.facts.Base, r.facts.BasePosition)
}

// hasBase reports whether a base is complete here at a position. It returns true for a volume
// without a base. The caller may hold the mutex of a clone.
func (s *Set) hasBase(id scstore.VolumeID, at scstore.Position) bool {
	if id.IsZero() {
		return true
	}
	base, ok := s.lookup(id)
	if !ok {
		return false
	}
	base.mu.Lock()
	defer base.mu.Unlock()
	if at == (scstore.Position{}) { // of a branch: the volume as it was created
		return base.table.Shows(at) && base.baseComplete()
	}
	return base.has(at)
}

// complete returns how many bytes of a volume and its bases are missing here. The result may be too
// high for bases, but 0 is exact.
func (s *Set) complete(r *Replica) (missingBytes int64) {
	r.mu.Lock()
	t, base := r.table, r.facts.Base
	whole := r.facts.Partial == (scstore.Position{})
	r.mu.Unlock()
	if t == nil {
		return 0
	}
	if !whole {
		missingBytes = int64(t.RemoteBlocks()) * scstore.BlockSize
		list, err := t.RemoteIn(s.ctx, t.Blocks())
		if err == nil {
			missingBytes = max(int64(scstore.CountBlocks(list)), 1) * scstore.BlockSize // blocks that only older marks lack count as one
		}
	}
	if next, ok := s.lookup(base); ok && !base.IsZero() {
		missingBytes += s.complete(next)
	}
	return missingBytes
}

// waitComplete waits until no block is missing, and makes them arrive as fast as possible. It waits
// as long as there is progress (retry.Follow).
func (s *Set) waitComplete(ctx context.Context, r *Replica, progress func(done, total int64)) error {
	r.mu.Lock()
	r.hurry++
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.hurry--
	}()
	total := s.complete(r)
	missing := retry.For{What: "the blocks that are at another host only", Err: scstore.ErrUnreachable}
	return retry.Follow(ctx, missing, 0, tickInterval, func() (int64, bool, error) {
		left := s.complete(r)
		if left > 0 {
			progress(max(total-left, 0), total)
			s.wakeUp()
		}
		if s.ctx.Err() != nil {
			return left, false, errClosing
		}
		return left, left == 0, nil
	})
}
