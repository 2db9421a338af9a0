package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
	"scstore/propagate/quicnet"
)

// A clone is freed from its base in three steps (decision 067):
//
//	the owner copies the base's blocks into the clone's table   a crash leaves some blocks twice
//	the log drops the reference to the base (meta.Flatten)      from here on the base can be removed
//	each host copies what its table lacks, and detaches it      a review begins this again after a crash
//
// A host does the last step with its own copy of the base, which its store keeps until then, even if
// the base was removed. Blocks that this copy lacks become missing blocks of the clone, which the owner has.

const (
	// MaxFlattenings limits the volumes that are freed from their bases in the background.
	MaxFlattenings = 2
	// flattenRetry is the pause after a failure.
	flattenRetry = 2 * time.Second
)

// nowhere is a position that no volume has. A source that is asked for the changes since then lists every block.
var nowhere = scstore.Position{Epoch: 1}

// flattening is the state of a replica's last step. Guarded by Replica.mu.
type flattening struct {
	r       *Replica
	running bool
	// borrows is set while the table may get missing blocks from its base. Nothing counts as complete
	// meanwhile, even if the base becomes so.
	borrows bool
	retry   retry.Backoff
	err     error // of the last attempt
}

// based reports whether this host's copy still uses a base, or its facts say so. Replica.mu is held.
func (fl *flattening) based() bool {
	r := fl.r
	return r.table != nil && (r.table.Base() != nil || !r.facts.Base.IsZero())
}

// everFlattened reports whether the volume was freed from a base, by the log or by this host's facts:
// either may be the newer one. Replica.mu is held.
func (fl *flattening) everFlattened() bool {
	r := fl.r
	if r.facts.Base.IsZero() && r.facts.BasePosition != (scstore.Position{}) {
		return true
	}
	v, err := r.view()
	if err == nil && v.Record.Kind == meta.KindBranch && v.Record.BasePosition == (scstore.Position{}) {
		v, err = r.set.view(v.Group, v.Record.Base) // it begins where its volume began
	}
	return err == nil && v.Record.Flattened()
}

// changesSince returns the position since which this host asks another one for changes, if its table
// shows from. The beginning of a flattened volume is its base at one host and empty at another, and
// the other host may not know that yet. Replica.mu is not held.
func (fl *flattening) changesSince(from scstore.Position) scstore.Position {
	fl.r.mu.Lock()
	defer fl.r.mu.Unlock()
	if from == (scstore.Position{}) && fl.everFlattened() {
		return nowhere
	}
	return from
}

// start begins to free this host's copy from its base, unless that is running or has just failed. Replica.mu is held.
func (fl *flattening) start() {
	r := fl.r
	if fl.running || !fl.retry.Ready(r.set.now()) {
		return
	}
	blank := !slices.ContainsFunc(r.table.Marks(), func(at scstore.Position) bool { return at != scstore.Position{} })
	if blank && r.facts.Fence == 0 && r.table.Base() != nil { // no position could take the blocks
		if h := r.here(); !h.FollowsOnly() || r.head.holder != nil || r.readers.Count() > 0 {
			return
		}
		if base := r.facts.Base; r.dropTable() == nil { // else a branch is based on its beginning, which then takes them
			r.set.scheduleReview(base)
			return
		}
	}
	t := r.table
	flat, err := t.Flatten() // under mu, so that no rollback removes the marks first
	if fl.err = err; err != nil {
		return
	}
	fl.borrows = !r.baseComplete()
	if fl.running = r.set.take(r.set.slots.flattenings, func(ctx context.Context) {
		err := fl.takeBase(ctx, flat)
		if err == nil {
			err = fl.detach(ctx, t, flat)
		}
		flat.Release()
		r.mu.Lock()
		defer r.mu.Unlock()
		if fl.running, fl.err = false, err; err != nil && ctx.Err() == nil {
			fl.retry.Fail(r.set.now(), flattenRetry, flattenRetry)
			if !errors.Is(err, errStopped) {
				r.logFailure(fl.retry.Failures(), err, "a copy is not free of its base yet")
			}
		}
		r.notifyWaiters()
	}); !fl.running {
		flat.Release()
	}
}

// takeBase gives the table the blocks of its base. A lazy copy without room for them takes only their map. Any other copy
// waits for space, and status shows that.
func (fl *flattening) takeBase(ctx context.Context, flat *block.Flattening) error {
	r := fl.r
	bytes, _, err := flat.Left(ctx)
	if err != nil {
		return err
	}
	work, err := r.set.space.Reserve(ctx, r.copyRequest(bytes))
	defer work.End()
	switch {
	case err == nil:
		return fl.copyBase(ctx, flat, func(int64) {})
	case errors.Is(err, scstore.ErrNoSpace) && fl.settlesForMap(bytes):
		return flat.CopyMap(ctx)
	}
	return err
}

// settlesForMap reports whether the copy can do without some bytes of its base that do not fit.
func (fl *flattening) settlesForMap(bytes int64) bool {
	r := fl.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil || r.table == nil {
		return false
	}
	_, now := r.retain(&v)
	marks := slices.DeleteFunc(r.table.Marks(), func(at scstore.Position) bool { return at == scstore.Position{} })
	if len(marks) > 0 && len(now.Evict) == len(marks) && !r.unsaved && !r.follower.filling && !r.table.HasClones() && !r.table.HasBackfill() {
		fl.borrows = true
		return true
	}
	if !now.Follows && len(v.Placement.Sites) > 0 {
		r.follower.setLack(&lack{v.Record.Head, bytes})
		return false
	}
	r.pressure.spare.Store(int64(r.set.now() + budget.WritePatience)) // no placement wants its complete positions
	return false
}

// copyBase copies the blocks of the base, and repairs damaged ones on the way. It leaves the guests their space.
func (fl *flattening) copyBase(ctx context.Context, flat *block.Flattening, copied func(bytes int64)) error {
	r := fl.r
	for {
		err := flat.Copy(ctx, func(bytes int64) error {
			if err := r.set.space.CheckRoom(ctx, r.id); err != nil {
				return err
			}
			r.set.space.Stored(r.id, bytes)
			copied(bytes)
			return nil
		})
		if err == nil {
			return nil
		}
		if err := r.repaired(ctx, scstore.Position{}, err, quicnet.ClassRepair); err != nil {
			return err
		}
	}
}

// detach ends the table's use of its base, and then says so in the facts. After a crash in between, the
// next review finds nothing to copy and writes the facts.
func (fl *flattening) detach(ctx context.Context, t *table.Table, flat *block.Flattening) error {
	r := fl.r
	if err := t.Sync(ctx); err != nil { // most of the wait, without mu
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.table != t || r.follower.filling && fl.borrows { // that fill may have passed blocks that are missing now
		return errStopped
	}
	if err := flat.Detach(); err != nil {
		return err
	}
	base := r.facts.Base
	r.facts.Base, fl.borrows = scstore.VolumeID{}, false
	r.baseNeed.Store(uint32(core.NeedNothing))
	r.set.scheduleReview(base) // it may be waiting to go
	r.set.log.Info("volume is free of its base here", "volume", r.id, "base", base)
	return r.save()
}

// Flattener frees a clone that this host owns from its base.
type Flattener struct{ r *Replica }

// Flattener returns the flattener of a volume. Errors: ErrNotFound.
func (s *Set) Flattener(id scstore.VolumeID) (Flattener, error) {
	r, err := s.known(id)
	return Flattener{r}, err
}

// begin returns the table of the volume, if this host may flatten it now, and the fence under which it writes.
func (f Flattener) begin() (*table.Table, *block.Flattening, scstore.Fence, error) {
	r := f.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.writer.mayLeave(); err != nil {
		return nil, nil, 0, err
	}
	flat, err := r.table.Flatten()
	return r.table, flat, r.facts.Fence, err
}

// Reserve returns how many bytes are still to be copied, and reserves their space unless it is a dry run. The caller ends
// the work. Errors: ErrNoSpace if they do not fit on this host; ErrBusy during a move or a rollback.
func (f Flattener) Reserve(ctx context.Context, dryRun bool) (bytes int64, work *budget.Work, err error) {
	r, s := f.r, f.r.set
	_, flat, _, err := f.begin()
	if err != nil {
		return 0, nil, err
	}
	stored, remote, err := flat.Left(ctx)
	flat.Release()
	if err != nil {
		return 0, nil, err
	}
	sizes := r.missingSizes() // missing blocks are fetched into the base first
	sizes[r.id] += stored + remote
	work, err = s.space.Reserve(ctx, budget.Request{Purpose: plan.ForCommand, Cause: "flattening a clone", Sizes: sizes, DryRun: dryRun})
	return stored + remote, work, s.explainShortage(err)
}

// Run frees the volume from its base, and returns when this host's copy is free. progress gets bytes. It can
// be repeated after any error, and continues then. Precondition: the group has meta.LevelPromises. Errors:
// those of Reserve and meta.Flatten; ErrUnreachable if missing blocks of the base do not come.
func (f Flattener) Run(ctx context.Context, progress func(done, total int64)) error {
	r := f.r
	v, err := r.view()
	if err != nil {
		return err
	}
	if !v.Record.Flattened() {
		op, err := f.prepare(ctx, progress)
		if err != nil {
			return err
		}
		tethered := func(err error) bool { return errors.Is(err, scstore.ErrBusy) } // until this host's report is applied
		if err := retry.Do(ctx, retry.For{What: "the end of a move", Err: scstore.ErrBusy}, tethered, func(ctx context.Context) error {
			_, err := r.set.o.Log.Propose(ctx, v.Group, op)
			return err
		}); err != nil {
			return err
		}
	}
	r.mu.Lock()
	r.flattening.err = nil
	r.flattening.retry.RetryAt(0)
	r.mu.Unlock()
	r.scheduleReview()
	return r.wait(ctx, func() (bool, error) {
		if err := r.flattening.err; err != nil && !errors.Is(err, scstore.ErrBusy) { // after ErrBusy another attempt follows
			return false, err
		}
		return !r.flattening.based(), nil
	})
}

// prepare makes every position here independent of the base, durably, and returns the entry that says so.
func (f Flattener) prepare(ctx context.Context, progress func(done, total int64)) (op meta.Flatten, err error) {
	r := f.r
	if err := r.follower.waitComplete(ctx, progress); err != nil {
		return op, fmt.Errorf("wait until all of it is here: %w", err)
	}
	if err := f.commit(ctx); err != nil {
		return op, err
	}
	t, flat, fence, err := f.begin()
	if err != nil {
		return op, err
	}
	defer flat.Release()
	total, remote, err := flat.Left(ctx)
	if err != nil {
		return op, err
	}
	if remote > 0 {
		return op, scstore.Hint(fmt.Errorf("part of the volume's base has not reached this host yet: %w", scstore.ErrBusy), "wait until scstore volume info shows no missing blocks")
	}
	done := int64(0)
	if err := r.flattening.copyBase(ctx, flat, func(bytes int64) {
		done = min(done+bytes, total)
		progress(done, total)
	}); err != nil {
		return op, err
	}
	return meta.Flatten{ID: r.id, Fence: fence}, t.Sync(ctx)
}

// commit gives a clone that was never sealed its first position. Without one, other hosts would take
// the volume for empty once it has no base.
func (f Flattener) commit(ctx context.Context) error {
	r := f.r
	if err := r.writer.sealing.lock(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	head, first := r.facts.Head, r.writer.needsFirstEpoch()
	r.mu.Unlock()
	var err error
	if first {
		var p core.Point
		p, _, err = r.writer.sealLocked(ctx, sealOptions{always: true})
		head = p.Position
	}
	if r.writer.sealing.unlock(); err != nil {
		return err
	}
	r.set.reviewer.wakeUp()
	return r.writer.waitCommitted(ctx, head)
}
