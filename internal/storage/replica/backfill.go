package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// Jumps only go forward, and an owner makes none. So snapshots and bases of clones that are older than
// what this host has are fetched into the volume's backfill (package table). That changes neither the
// table's head nor the facts, so guests, seals and hand-offs go on meanwhile.

// backfilling is the state of these fetches. Guarded by Replica.mu.
type backfilling struct {
	token    chan struct{} // has a token while no position is being fetched; taken before mu
	job      *jump         // the running fetch; it does not have the right to change the table's head
	started  bool          // the task in the background is running
	lacks    bool          // a position is missing, as of the last review
	failures int           // of that task, in a row
	retryAt  time.Duration // it does not start before; now()
}

// has reports whether all blocks of a position are here. mu is held.
func (r *Replica) has(at scstore.Position) bool {
	return r.facts.IsComplete(at) || r.table.InBackfill(at)
}

// backfillDue reports whether missing positions should be fetched now. The head comes first, and so
// do the messages of a hand-off. mu is held.
func (r *Replica) backfillDue(v *core.View, h *core.Here) bool {
	b := &r.backfill
	b.lacks = len(core.Backfills(v, h)) > 0
	busy := r.facts.Partial != (scstore.Position{}) || r.source != nil || r.target != nil
	return b.lacks && !b.started && !busy && v.Current() && r.set.now() >= b.retryAt && r.set.roomy() && r.baseComplete()
}

// startBackfill fetches the missing positions in the background.
func (s *Set) startBackfill(r *Replica) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := &r.backfill
	b.started = b.started || s.take(s.backfills, func(ctx context.Context) {
		err := r.backfillAll(ctx)
		r.mu.Lock()
		if b.started = false; err == nil {
			b.failures = 0
		} else {
			b.failures = min(b.failures+1, jumpEvents)
			b.retryAt = s.now() + backoff(b.failures)
		}
		r.mu.Unlock()
		if err != nil && ctx.Err() == nil {
			s.log.Warn("a snapshot is not here yet", "volume", r.id, "err", err)
		}
		s.wakeUp()
	})
}

// backfillAll tries each missing position once. After a failure it skips the positions that have the
// same sources, so a host that is down neither costs a timeout for each nor holds up the others.
func (r *Replica) backfillAll(ctx context.Context) error {
	v, list, err := r.backfills()
	if err != nil {
		return err
	}
	var failed [][]meta.DiskID
	for _, at := range list {
		from := v.CompleteHolders(at)
		if slices.ContainsFunc(failed, func(o []meta.DiskID) bool { return slices.Equal(o, from) }) {
			continue
		}
		if why := r.fetchOlder(ctx, at, quicnet.ClassAsync); why != nil {
			failed, err = append(failed, from), why
		}
	}
	return err
}

// backfills returns the positions that this host should fetch into the backfill.
func (r *Replica) backfills() (core.View, []scstore.Position, error) {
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
func (r *Replica) obtain(ctx context.Context, at scstore.Position) error {
	r.mu.Lock()
	here := r.has(at) || r.table == nil
	r.mu.Unlock()
	if here {
		return nil
	}
	v, list, err := r.backfills()
	if err != nil || !slices.Contains(list, at) {
		return err
	}
	if v.Owns() { // the backfill is based on a complete position
		err = r.set.waitComplete(ctx, r, func(int64, int64) {})
	}
	if err == nil {
		err = r.fetchOlder(ctx, at, quicnet.ClassHot)
	}
	if err == nil || ctx.Err() != nil || errors.Is(err, scstore.ErrNoSpace) {
		return err
	}
	return scstore.Hint(fmt.Errorf("position %s is not here yet: %v: %w", at, err, scstore.ErrAbsent), "start a host that has it: see scstore volume info")
}

// obtainMap is obtain for a caller to whom a map is enough.
func (r *Replica) obtainMap(ctx context.Context, at scstore.Position) error {
	if r.marked(at) {
		return nil
	}
	return r.obtain(ctx, at)
}

// fetchOlder fetches one position, unless it is not missing any more when its turn comes.
func (r *Replica) fetchOlder(ctx context.Context, at scstore.Position, class quicnet.Class) error {
	select {
	case <-r.backfill.token:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { r.backfill.token <- struct{}{} }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	f, err := r.beginOlder(at, cancel)
	if f == nil {
		return err
	}
	if f.stage.Table == nil {
		err = f.fillMap(ctx, class)
	} else {
		err = f.fetch(ctx, class)
	}
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, scstore.ErrNoSpace) {
		err = cause
	}
	if err = f.end(err); err != nil {
		return fmt.Errorf("fetch position %s of volume %s: %w", at, r.id, err)
	}
	return nil
}

// olderFetch is the fetch of one position.
type olderFetch struct {
	r       *Replica
	job     *jump
	table   *table.Table
	stage   table.Stage // zero if the table has a map of the position, which is filled where it is
	sources []meta.DiskID
}

// beginOlder prepares the fetch of a position. It returns nil if there is nothing to fetch.
func (r *Replica) beginOlder(at scstore.Position, cancel context.CancelCauseFunc) (*olderFetch, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	h := r.here()
	switch {
	case err != nil || r.doubt != nil || !slices.Contains(core.Backfills(&v, &h), at):
		return nil, err
	case !r.baseComplete():
		return nil, fmt.Errorf("the base of volume %s is not complete here: %w", r.id, scstore.ErrBusy)
	case !r.set.roomy():
		return nil, fmt.Errorf("guests of this host need the space: %w", scstore.ErrNoSpace)
	}
	f := &olderFetch{r: r, job: &jump{from: at, to: at, cancel: cancel}, table: r.table, sources: v.Sources(at, r.set.rtt)}
	if !r.table.Marked(at) {
		if f.stage, err = r.table.StageBackfill(core.Anchor(&v, &h, at), at); err != nil {
			return nil, err
		}
		f.job.from = f.stage.From
	}
	if from := f.job.from; from != (scstore.Position{}) && !slices.Contains(v.Kept(), from) {
		r.keepRead(from) // a source that has dropped it lists all blocks
	}
	both := v.CompleteHolders(f.job.from) // the first source that answers lists the differences
	if i := slices.IndexFunc(f.sources, func(d meta.DiskID) bool { return slices.Contains(both, d) }); i > 0 {
		f.sources[0], f.sources[i] = f.sources[i], f.sources[0]
	}
	r.backfill.job = f.job
	r.stir()
	return f, nil
}

// fetch stages the blocks in which the position differs from the backfill's head, and verifies them.
func (f *olderFetch) fetch(ctx context.Context, class quicnet.Class) error {
	s, stage := f.r.set, f.stage
	head, err := stage.OpenHead()
	if err != nil {
		return err
	}
	o := propagate.FetchOptions{
		Jump:  propagate.JumpOptions{Volume: f.r.id, From: stage.From, To: stage.To, Window: stage.Blocks(), Root: root},
		Stage: staging{s, f.job, stage.Table}, Hole: volume.HoleSpanDigest(), Tally: &f.r.tally,
		Digest: func(number uint64, _ []scstore.Extent) (scstore.Digest, error) { return head.DigestSpan(number) },
		Staged: func(window scstore.Extent) ([]scstore.Extent, error) { return stage.Staged(ctx, stage.From, window) },
		Progress: func(got propagate.Progress) {
			f.r.mu.Lock()
			defer f.r.mu.Unlock()
			f.job.progress = got
		},
	}
	if stage.From != (scstore.Position{}) {
		base, release, err := stage.Open(stage.From)
		if err != nil {
			return err
		}
		defer release()
		o.Base = base
	}
	for _, disk := range f.sources[:min(len(f.sources), propagate.MaxSources)] {
		o.Sources = append(o.Sources, s.peer(disk, class))
	}
	_, err = propagate.Fetch(ctx, o)
	return err
}

// fillMap fetches the missing blocks of a mark that a lazy copy has left. Clones here may be based on it.
func (f *olderFetch) fillMap(ctx context.Context, class quicnet.Class) error {
	return f.table.EachLack(f.job.to, func(missing []scstore.Extent) error {
		if !f.r.set.roomy() {
			return fmt.Errorf("guests of this host need the space: %w", scstore.ErrNoSpace)
		}
		return f.r.fetchSpans(ctx, f.job.to, transfer.SpansOf(missing), class)
	})
}

// end records the position as complete, if the fetch has succeeded. Staged blocks stay for the next
// attempt, unless they may be wrong or take the space of guests.
func (f *olderFetch) end(err error) error {
	r, at := f.r, f.job.to
	defer r.nudge()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.backfill.job = nil
	delete(r.reads, f.job.from)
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
		err = r.holdFilled(at)
	}
	if err == nil {
		r.acquiring.arrived += f.job.progress.Blocks
		r.set.log.Info("a snapshot is complete here", "volume", r.id, "position", at.String())
		r.ring()
	}
	return err
}

// holdFilled records that a mark has all its blocks now. mu is held.
func (r *Replica) holdFilled(at scstore.Position) error {
	if !r.table.Marked(at) || !r.lacksNothing(at) {
		return errStopped
	}
	if err := r.table.Sync(context.Background()); err != nil {
		return err
	}
	r.facts.AddComplete(at)
	return r.save()
}

// pruneBackfill removes the positions of the backfill that nobody needs. mu is held.
func (r *Replica) pruneBackfill(v *core.View, h *core.Here) {
	if !r.table.HasBackfill() || r.backfill.job != nil || !v.Current() {
		return
	}
	if err := r.table.PruneBackfill(core.NeededInBackfill(v, h)); err != nil {
		r.set.log.Debug("older positions are kept", "volume", r.id, "err", err)
	}
}

// keptByBackfill returns the positions that the backfill is based on, or that are fetched or read
// there. mu is held.
func (r *Replica) keptByBackfill() (list []scstore.Position) {
	if anchor, ok := r.table.Anchor(); ok {
		list = append(list, anchor)
	}
	if j := r.backfill.job; j != nil {
		list = append(list, j.from, j.to)
	}
	for d := range r.readers {
		if r.table.InBackfill(d.at) {
			list = append(list, d.at)
		}
	}
	return list
}

// deleteTable removes the volume's table with its backfill, if there is one. Errors: ErrBusy while a
// clone is here. mu is held.
func (r *Replica) deleteTable() error {
	if r.table == nil {
		return nil
	}
	if err := r.table.Delete(); err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return err
	}
	if j := r.backfill.job; j != nil {
		j.cancel(errStopped)
	}
	r.table, r.flattening.borrows = nil, false
	r.set.stock.remove(r)
	r.recent.Take()
	if err := r.set.traces.Remove(r.id); err != nil {
		r.set.log.Warn("the trace of a removed volume is left", "volume", r.id, "err", err)
	}
	return nil
}
