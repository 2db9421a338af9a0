package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// Jumps only go forward, and an owner makes none. So snapshots and bases of clones that are older than
// what this host has are fetched into the volume's backfill (package table). That changes neither the
// table's head nor the facts, so guests, seals and hand-offs go on meanwhile.

// backfill fetches these positions.
type backfill struct {
	r        *Replica
	fetching token // is held while a position is fetched, and is taken before Replica.mu
	retry    retry.Backoff
	lack     atomic.Pointer[lack] // of the last fetch; nil if it did fit
	job      *jump                // the running fetch, which does not change the table's head; guarded by Replica.mu
}

// run is the job in the background.
func (b *backfill) run(ctx context.Context) {
	if err := b.fetchAll(ctx); err == nil {
		b.retry.Succeed()
	} else if ctx.Err() == nil {
		b.retry.Fail(b.r.set.now(), protocol.FirstRetry, protocol.MaxRetry)
		b.r.logFailure(b.retry.Failures(), err, "a snapshot is not here yet")
	}
}

// fetchAll tries each missing position once. After a failure it skips the positions that have the
// same sources, so a host that is down neither costs a timeout for each nor holds up the others.
func (b *backfill) fetchAll(ctx context.Context) error {
	v, list, err := b.missing()
	if err != nil {
		return err
	}
	var failed [][]meta.DiskID
	for _, at := range list {
		from := v.CompleteHolders(at)
		if slices.ContainsFunc(failed, func(o []meta.DiskID) bool { return slices.Equal(o, from) }) {
			continue
		}
		if why := b.fetch(ctx, at, quicnet.ClassAsync); why != nil {
			failed, err = append(failed, from), why
		}
	}
	return err
}

// missing returns the positions that this host should fetch into the backfill.
func (b *backfill) missing() (core.View, []scstore.Position, error) {
	r := b.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil || r.doubt != nil {
		return v, nil, err
	}
	h := r.here()
	return v, core.Backfills(&v, &h), nil
}

// obtain fetches a snapshot or the base of a clone now, if the backfill would bring it later. Otherwise
// it does nothing, and the caller finds out what is here. Errors: ErrAbsent if no host gives it;
// ErrNoSpace; ctx's.
func (b *backfill) obtain(ctx context.Context, at scstore.Position) error {
	r := b.r
	r.mu.Lock()
	here := r.has(at) || r.table == nil
	r.mu.Unlock()
	if here {
		return nil
	}
	v, list, err := b.missing()
	if err != nil || !slices.Contains(list, at) {
		return err
	}
	if v.Owns() { // the backfill is based on a complete position
		err = r.follower.waitComplete(ctx, func(int64, int64) {})
	}
	if err == nil {
		err = b.fetch(ctx, at, quicnet.ClassHot)
	}
	if err == nil || ctx.Err() != nil || errors.Is(err, scstore.ErrNoSpace) {
		return err
	}
	return scstore.Hint(fmt.Errorf("position %s is not here yet: %v: %w", at, err, scstore.ErrAbsent), "start a host that has the data: see scstore volume info")
}

// obtainMap is obtain for a caller to whom a map is enough.
func (b *backfill) obtainMap(ctx context.Context, at scstore.Position) error {
	if b.r.marked(at) {
		return nil
	}
	return b.obtain(ctx, at)
}

// fetch fetches one position, unless it is not missing any more when its turn comes.
func (b *backfill) fetch(ctx context.Context, at scstore.Position, class quicnet.Class) error {
	if err := b.fetching.lock(ctx); err != nil {
		return err
	}
	defer b.fetching.unlock()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	f, err := b.begin(at, cancel)
	if f == nil {
		return err
	}
	f.room = b.r.newCopyRoom(f.request)
	defer f.room.work.End()
	if f.stage.Table == nil {
		err = f.fillMap(ctx, class)
	} else {
		err = f.fetch(ctx, class)
	}
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, scstore.ErrNoSpace) {
		err = cause
	}
	if err = f.end(err); err != nil {
		return fmt.Errorf("fetch position %s of volume %s: %w", at, b.r.id, err)
	}
	return nil
}

// olderFetch is the fetch of one position.
type olderFetch struct {
	r       *Replica
	job     *jump
	table   *table.Table
	stage   table.Stage // zero if the table has a map of the position, which is filled where it is
	sources []transfer.Source
	room    *copyRoom
	needs   int64 // the result of size, if that was called
}

// request asks for the space of the fetch. Another host has this position, so it costs no restore points here.
func (f *olderFetch) request(ctx context.Context) (q budget.Request, err error) {
	f.needs, err = f.size(ctx)
	q = f.r.copyRequest(f.needs)
	if q.Purpose == plan.ForCopy {
		q.Purpose = plan.ForCommand
	}
	return q, err
}

// size returns how many bytes the fetch still has to store.
func (f *olderFetch) size(ctx context.Context) (int64, error) {
	if f.stage.Table == nil {
		return f.table.LackedBytes(f.job.to)
	}
	total := int64(0)
	changes := propagate.JumpOptions{Volume: f.r.id, From: f.stage.From, To: f.stage.To, Window: f.stage.Blocks()}
	err := transfer.Manifests(ctx, f.sources[0], quicnet.ClassManifest, changes, func(delta *propagate.Jump) error {
		staged, err := f.stage.Staged(ctx, f.stage.From, delta.Window())
		total += bytesOf(propagate.Subtract(delta.Changed(), staged))
		return err
	})
	return total, err
}

// waitsForSpace reports whether the last fetch did not fit, and the next attempt is not due yet.
func (b *backfill) waitsForSpace() bool { return b.lack.Load() != nil && !b.retry.Ready(b.r.set.now()) }

// begin prepares the fetch of a position. It returns nil if there is nothing to fetch.
func (b *backfill) begin(at scstore.Position, cancel context.CancelCauseFunc) (*olderFetch, error) {
	r := b.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	h := r.here()
	switch {
	case err != nil || r.doubt != nil || !slices.Contains(core.Backfills(&v, &h), at):
		return nil, err
	case !r.baseComplete():
		return nil, fmt.Errorf("the base of volume %s is not complete here: %w", r.id, scstore.ErrBusy)
	}
	f := &olderFetch{r: r, job: &jump{from: at, to: at, cancel: cancel}, table: r.table}
	if !r.table.Marked(at) {
		if f.stage, err = r.table.StageBackfill(core.Anchor(&v, &h, at), at); err != nil {
			return nil, err
		}
		f.job.from = f.stage.From
	}
	if from := f.job.from; from != (scstore.Position{}) && !slices.Contains(v.Kept(), from) {
		r.tell(protocol.BackfillBegan{From: from}) // a source that has dropped it lists all blocks
	}
	holders, both := v.Sources(at, r.set.rtt), v.CompleteHolders(f.job.from) // the first source that answers lists the differences
	if i := slices.IndexFunc(holders, func(d meta.DiskID) bool { return slices.Contains(both, d) }); i > 0 {
		holders[0], holders[i] = holders[i], holders[0]
	}
	f.sources = r.set.sources(&v, holders...)
	b.job = f.job
	r.markActive()
	return f, nil
}

// fetch stages the blocks in which the position differs from the backfill's head, and verifies them.
func (f *olderFetch) fetch(ctx context.Context, class quicnet.Class) error {
	stage := f.stage
	if f.r.backfill.lack.Load() != nil {
		if err := f.room.reserve(ctx); err != nil {
			return err
		}
	}
	head, err := stage.OpenHead()
	if err != nil {
		return err
	}
	o := propagate.FetchOptions{
		Jump:  propagate.JumpOptions{Volume: f.r.id, From: stage.From, To: stage.To, Window: stage.Blocks()},
		Stage: staging{ctx: ctx, room: f.room, j: f.job, t: stage.Table}, Tally: &f.r.traffic.tally,
		Digest:   func(number uint64, _ []scstore.Extent) (scstore.Digest, error) { return head.DigestSpan(number) },
		Staged:   func(window scstore.Extent) ([]scstore.Extent, error) { return stage.Staged(ctx, stage.From, window) },
		Progress: func(got propagate.Progress) { f.job.progress.Store(&got) },
	}
	if stage.From != (scstore.Position{}) {
		base, release, err := stage.Open(stage.From)
		if err != nil {
			return err
		}
		defer release()
		o.Base = base
	}
	return transfer.Jump(ctx, o, f.sources, class)
}

// fillMap fetches the missing blocks of a mark that a lazy copy has left. Clones here may be based on it.
func (f *olderFetch) fillMap(ctx context.Context, class quicnet.Class) error {
	t, err := f.r.missingAt(f.job.to)
	if err == nil {
		err = f.room.reserve(ctx)
	}
	if err != nil {
		return err
	}
	return f.r.set.fetcher.Fill(ctx, t, func(uint64) (quicnet.Class, error) { return class, nil }, func() error { return f.room.check(ctx) })
}

// end records the position as complete, if the fetch has succeeded. Staged blocks stay for the next
// attempt, unless they may be wrong or take the space of guests.
func (f *olderFetch) end(err error) error {
	r, at := f.r, f.job.to
	defer r.scheduleReview()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.backfill.job = nil
	r.backfill.lack.Store(nil)
	if errors.Is(err, scstore.ErrNoSpace) {
		r.backfill.lack.Store(&lack{at, max(f.needs, int64(f.job.got().Blocks)*scstore.BlockSize)})
	}
	r.tell(protocol.BackfillEnded{From: f.job.from})
	switch staged := f.stage.Table != nil; {
	case r.table != f.table || r.doubt != nil:
		return errStopped
	case staged && (errors.Is(err, scstore.ErrCorrupt) || errors.Is(err, scstore.ErrNoSpace)):
		defer r.set.o.Blocks.Reclaim()
		return errors.Join(err, f.stage.Discard())
	case err != nil:
		return err
	case staged && r.table.Marked(at): // a map was made meanwhile, and a clone may be based on that
		return errors.Join(errStopped, f.stage.Discard())
	case staged:
		err = f.stage.Arrive()
	default:
		err = r.backfill.holdFilled(at)
	}
	if err == nil {
		f.room.work.DoneAsCommand()
		r.follower.countArrived(f.job.got().Blocks)
		r.set.log.Debug("a snapshot or restore point is complete here", "volume", r.id, "position", at.String())
		r.notifyWaiters()
	}
	return err
}

// holdFilled records that a mark has all its blocks now. Replica.mu is held.
func (b *backfill) holdFilled(at scstore.Position) error {
	r := b.r
	if !r.table.Marked(at) || !r.lacksNothing(at) {
		return errStopped
	}
	if err := r.table.Sync(context.Background()); err != nil {
		return err
	}
	r.facts.AddComplete(at)
	return r.save()
}

// prune removes the positions of the backfill that the retention does not keep. Replica.mu is held.
func (b *backfill) prune(v *core.View) {
	r := b.r
	if len(r.copy.Retention().Backfill) == 0 {
		b.lack.Store(nil)
	}
	if !r.table.HasBackfill() || b.job != nil || !v.Current() {
		return
	}
	kept, before := r.copy.Retention().Kept(), len(r.table.Backfilled())
	if err := r.table.PruneBackfill(func(at scstore.Position) bool { return kept[at] }); err != nil {
		r.set.log.Debug("older positions are kept", "volume", r.id, "err", err)
	}
	if len(r.table.Backfilled()) < before {
		r.set.space.Freed()
		r.scheduleReview() // the anchor may go now
	}
}

// using returns the positions of the running fetch. Replica.mu is held.
func (b *backfill) using() (list []scstore.Position) {
	if j := b.job; j != nil {
		list = append(list, j.from, j.to)
	}
	return list
}

// trimAnchor evicts the blocks of the anchor that nothing shows any more. It first ceases to count as complete, so a
// crash leaves a map with more blocks than it needs. Errors: errStopped if something else needs the anchor.
func (b *backfill) trimAnchor(ctx context.Context, anchor scstore.Position) error {
	t, err := b.r.currentTable()
	for start := scstore.BlockIndex(0); err == nil; {
		var list []scstore.Extent
		list, err = t.StoredWith(ctx, anchor, start, evictBlocks)
		if err != nil || len(list) == 0 {
			break
		}
		err = b.trimExtents(t, anchor, list)
		start = list[len(list)-1].End()
	}
	return err
}

func (b *backfill) trimExtents(t *table.Table, anchor scstore.Position, list []scstore.Extent) error {
	r := b.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil {
		return err
	}
	_, now := r.retain(&v)
	if r.table != t || r.doubt != nil || !v.Current() || !v.Promises || !now.OnlyAnchors(anchor) || t.ClonesAt(table.Tag(anchor)) > 1 || isExported(r.set, r.id, anchor) {
		return errStopped
	}
	if r.facts.IsComplete(anchor) || r.unsaved {
		r.facts.DropComplete(anchor)
		if err := r.save(); err != nil {
			return err
		}
	}
	blocks, err := t.TrimAnchor(anchor, list)
	if blocks > 0 {
		r.set.space.Freed()
	}
	return err
}
