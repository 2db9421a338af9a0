package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/space/budget"
	"scstore/propagate/quicnet"
)

// fillProgress describes the running fetch of all missing blocks. It is zero if none runs.
type fillProgress struct {
	begun  time.Duration // by Set.now
	blocks uint64        // that have arrived
}

// fillAll fetches all missing blocks, if that is still due.
func (f *follower) fillAll(ctx context.Context) {
	r, s := f.r, f.r.set
	r.mu.Lock()
	h := r.here()
	at, due := r.facts.Partial, r.copy.FillDue(s.now(), &h, r.work())
	f.filling = due
	if r.mu.Unlock(); !due {
		return
	}
	t, err := r.missingAt(at)
	needs := int64(0)
	room := r.newCopyRoom(func(context.Context) (_ budget.Request, err error) {
		needs, err = t.Table.LackedBytes(at)
		return r.copyRequest(needs), err
	})
	defer room.work.End()
	if err == nil && t.Backup == nil && (!s.space.Admitted(r.id) || f.lacking() != nil) { // the map of a backup includes zeros
		err = room.reserve(ctx)
	}
	if err == nil && t.Backup != nil {
		err = f.restoreAll(ctx, t, room)
	} else if err == nil {
		progress := fillProgress{begun: s.now()}
		s.stock.Prepare(ctx, t.Table.RemoteBlocks())
		err = s.fetcher.Fill(ctx, t, func(blocks uint64) (quicnet.Class, error) {
			f.setFill(progress)
			progress.blocks += blocks
			return f.fillClass()
		}, func() error { return room.check(ctx) })
	}
	f.setFill(fillProgress{})

	r.mu.Lock()
	defer r.mu.Unlock()
	if f.filling = false; err == nil {
		room.work.DoneAsCommand()
		err = f.filled(t.Table, at)
	}
	if r.facts.Partial != at { // a push has replaced the map, so its failure says nothing about the next fetch
		return
	}
	if errors.Is(err, errRestorePaused) {
		r.copy.FetchAfter(s.now() + protocol.FillRetry)
	} else if err != nil && ctx.Err() == nil && !errors.Is(err, errStopped) {
		if errors.Is(err, scstore.ErrNoSpace) && r.table == t.Table {
			f.setLack(&lack{at, max(needs, scstore.BlockSize)})
			s.o.Blocks.Reclaim()
		}
		r.tell(protocol.FillFailed{FromBackup: t.Backup != nil})
		r.logFailure(r.copy.Failures(), err, "what is missing of a volume did not come", "position", at.String())
	}
}

func (f *follower) setFill(p fillProgress) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fill = p
}

// fillRate returns the bytes that the running fill gets in a second, or 0 if that is not known.
func (f *follower) fillRate() float64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fill.blocks == 0 {
		return 0
	}
	return float64(f.fill.blocks*scstore.BlockSize) / (f.r.set.now() - f.fill.begun).Seconds()
}

// fillClass returns the class for the next part of a fill, or an error if it should stop. Reads still fetch the blocks
// that they need. Errors: ErrBusy.
func (f *follower) fillClass() (quicnet.Class, error) {
	r := f.r
	r.mu.Lock()
	stop := !r.copy.Retention().Wanted || r.copy.Retention().OnDemand
	r.mu.Unlock()
	if stop {
		return 0, errStopped
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.hurry > 0 {
		return quicnet.ClassHot, nil
	}
	return quicnet.ClassAsync, nil
}

// filled records that no block is missing any more: the position, and each one that was marked
// since, is complete here. Replica.mu is held.
func (f *follower) filled(t *table.Table, at scstore.Position) error {
	r := f.r
	if r.table != t || r.facts.Partial != at {
		return nil // another fill follows
	}
	if !r.baseComplete() { // another fill fetches the base
		r.copy.FetchAfter(r.set.now() + protocol.FirstRetry/2)
		return nil
	}
	if err := t.Sync(context.Background()); err != nil {
		return err
	}
	r.holdMarked(at)
	r.facts.CompletePending()
	r.facts.Partial = scstore.Position{}
	r.copy.Yield(scstore.Position{})
	f.succeeded(0)
	if err := r.save(); err != nil {
		return err
	}
	r.set.log.Info("volume is complete here", "volume", r.id, "position", at.String())
	r.notifyWaiters()
	return nil
}

// waitComplete waits until no block is missing, and makes them arrive as fast as possible. It waits
// as long as there is progress (retry.Follow).
func (f *follower) waitComplete(ctx context.Context, progress func(done, total int64)) error {
	return f.waitCompleteUnless(ctx, func() bool { return false }, progress)
}

// waitCompleteUnless is waitComplete, which also ends without an error once a condition holds.
func (f *follower) waitCompleteUnless(ctx context.Context, enough func() bool, progress func(done, total int64)) error {
	r, s := f.r, f.r.set
	hurry := func(callers int) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.hurry += callers
	}
	hurry(1)
	defer hurry(-1)
	total := r.missingBytes()
	missing := retry.For{What: "the blocks that are at another host only", Err: scstore.ErrUnreachable}
	if r.backup() != nil {
		missing.What = "the rest of its restore from a backup"
	}
	err := retry.Follow(ctx, missing, 0, tickInterval, func() (int64, bool, error) {
		left := r.missingBytes()
		if left > 0 {
			progress(max(total-left, 0), total)
			s.reviewer.wakeUp()
		}
		if s.ctx.Err() != nil {
			return left, false, errClosing
		}
		return left, left == 0 || enough(), nil
	})
	if l := f.lacking(); l != nil && errors.Is(err, scstore.ErrUnreachable) {
		return scstore.Hint(fmt.Errorf("host %s cannot store the last %d bytes: %w", s.o.HostName(s.o.Disk), l.needs, scstore.ErrNoSpace), "free space on that host")
	}
	return err
}
