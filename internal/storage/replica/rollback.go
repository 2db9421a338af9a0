package replica

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
)

// PrepareRollback fetches what a rollback to a position needs, while the volume stays in use. After a move that
// includes the rest of the volume itself. Call it before users are stopped. Errors: those of RollBack.
func PrepareRollback(ctx context.Context, s *Set, id scstore.VolumeID, at scstore.Position, progress func(done, total int64)) error {
	r, err := s.known(id)
	if err != nil {
		return err
	}
	if err := r.writer.awaitMissingBlocks(ctx, at, progress); err != nil {
		return err
	}
	_, err = s.tableToRollBack(ctx, id, at)
	return err
}

// ReserveRollback reserves the space for the rollbacks of some volumes to their positions, unless it is a dry run. The
// caller ends the work. Errors: ErrNoSpace; those of RollBack.
func ReserveRollback(ctx context.Context, s *Set, to map[scstore.VolumeID]scstore.Position, dryRun bool) (*budget.Work, error) {
	sizes := budget.Sizes{}
	for id, at := range to {
		t, err := s.tableToRollBack(ctx, id, at)
		if err == nil {
			sizes[id], err = t.RestoreBytes(ctx, at)
		}
		if err != nil {
			return nil, err
		}
	}
	if failpoint.Planted("rollback-reserves-nothing") {
		clear(sizes)
	}
	work, err := s.space.Reserve(ctx, budget.Request{Purpose: plan.ForCommand, Cause: "a rollback", Sizes: sizes, DryRun: dryRun})
	return work, s.explainShortage(err)
}

// awaitMissingBlocks waits until the owner has the whole volume. If the blocks do not come, it has the error code
// with which RollBack refuses, because programs rely on that.
func (w *writer) awaitMissingBlocks(ctx context.Context, at scstore.Position, progress func(done, total int64)) error {
	r := w.r
	r.mu.Lock()
	arriving, hasPosition := r.lacksBlocks(), r.has(at)
	r.mu.Unlock()
	if !arriving || !r.writes() {
		return nil
	}
	if progress == nil {
		progress = func(int64, int64) {}
	}
	err := r.follower.waitComplete(ctx, progress)
	if !errors.Is(err, scstore.ErrUnreachable) {
		return err
	}
	code := scstore.ErrAbsent
	if hasPosition {
		code = scstore.ErrBusy
	}
	return scstore.Hint(fmt.Errorf("%s: %w", err.Error(), code), "start a host that has the data: see scstore volume info")
}

// tableToRollBack returns the table of a volume that could be rolled back to a position now.
func (s *Set) tableToRollBack(ctx context.Context, id scstore.VolumeID, at scstore.Position) (*table.Table, error) {
	r, err := s.toRollBack(ctx, id, at)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table, r.writer.mayGoBack(at)
}

// WrittenSince returns how many bytes were written to a volume since a position, and would be lost
// by a rollback to it. Errors: those of RollBack, except for a move.
func (s *Set) WrittenSince(ctx context.Context, id scstore.VolumeID, at scstore.Position) (int64, error) {
	t, err := s.tableToRollBack(ctx, id, at)
	if err != nil {
		return 0, err
	}
	return t.BytesSince(ctx, at, 0)
}

// RollBack restores the content of a volume at a position, which it fetches if necessary. It copies the old
// versions of all changed blocks into a new epoch, which is in the history when RollBack returns.
// Copies at other hosts follow it like any other epoch, and the positions in between stay.
// Meanwhile requests to the volume wait, or fail with ErrBusy. After an error or a crash before the
// seal, the volume is as before. progress gets the bytes copied so far and in total.
//
// Errors: ErrNotFound; ErrReadOnly if this host is not the owner; ErrAbsent if blocks of the
// position are missing here and no host gives them; ErrBusy if blocks of the volume are missing, or during a move; ErrFenced.
func (s *Set) RollBack(ctx context.Context, id scstore.VolumeID, at scstore.Position, progress func(done, total int64)) error {
	r, err := s.toRollBack(ctx, id, at)
	if err != nil {
		return err
	}
	if err := r.writer.sealing.lock(ctx); err != nil { // no other epoch until this one is committed
		return err
	}
	defer r.writer.sealing.unlock()
	sealed, err := r.writer.goBack(ctx, at, progress)
	r.scheduleReview() // reviews ignored the volume meanwhile
	if err == nil {
		err = r.writer.waitCommitted(ctx, sealed)
	}
	if err != nil {
		return fmt.Errorf("back to position %s: %w", at, err)
	}
	return nil
}

// toRollBack returns a volume's replica. An owner first fetches the position, if it lacks it. Requests
// to the volume go on meanwhile.
func (s *Set) toRollBack(ctx context.Context, id scstore.VolumeID, at scstore.Position) (*Replica, error) {
	r, err := s.known(id)
	if err != nil || !r.writes() {
		return r, err
	}
	return r, r.backfill.obtain(ctx, at)
}

// writes reports whether this host writes the volume.
func (r *Replica) writes() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.facts.Fence != 0
}

// mayGoBack returns an error if this host can't roll the volume back now. Replica.mu is held.
func (w *writer) mayGoBack(at scstore.Position) error {
	r := w.r
	switch {
	case !w.acknowledges() || w.device == nil:
		return r.notWritten()
	case r.source != nil || r.head.holder != nil:
		return scstore.Hint(fmt.Errorf("a move or another rollback is under way: %w", scstore.ErrBusy), "wait for that operation to finish, then try again")
	case r.lacksBlocks():
		return scstore.Hint(fmt.Errorf("some of the data have not reached this host yet: %w", scstore.ErrBusy), "wait until scstore volume info shows no missing blocks")
	case !r.has(at) || !r.table.Shows(at):
		return scstore.Hint(fmt.Errorf("position %s is not here: %w", at, scstore.ErrAbsent), "no host is known to have these data: see scstore volume info")
	}
	return nil
}

// goBack copies the content of a position into a new epoch, and returns the new epoch's position.
// The caller has the token of sealing.
func (w *writer) goBack(ctx context.Context, at scstore.Position, progress func(done, total int64)) (scstore.Position, error) {
	d, err := w.stopRequests(ctx, at)
	if err != nil {
		return scstore.Position{}, err
	}
	defer w.resumeRequests(d)
	// The writes so far get their own epoch. After a failure the volume returns to that one.
	head, _, err := w.sealLocked(ctx, sealOptions{always: true})
	if err != nil {
		return scstore.Position{}, err
	}
	j, ctx, err := w.beginRollBack(ctx, head.Position, at)
	if err != nil {
		return scstore.Position{}, err
	}
	var sealed core.Point
	var copied int64
	err = w.r.table.Restore(ctx, at, j.do, func(done, total int64) {
		w.r.set.space.Stored(w.r.id, done-copied)
		copied = done
		if progress != nil {
			progress(done, total)
		}
	})
	if err == nil {
		sealed, _, err = w.sealLocked(ctx, sealOptions{always: true})
	}
	return sealed.Position, w.endRollBack(j, head.Position, err)
}

// stopRequests pauses the volume's requests at the gate, and refuses those that bypass it.
func (w *writer) stopRequests(ctx context.Context, at scstore.Position) (*device.Handle, error) {
	r := w.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := w.mayGoBack(at); err != nil {
		return nil, err
	}
	gate, d := w.device.Gate(), w.device
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, handoff.FreezeTimeout)
	err := gate.Pause(ctx)
	cancel()
	r.mu.Lock()
	if err == nil {
		err = w.mayGoBack(at)
	}
	if err != nil {
		gate.Resume()
		return nil, err
	}
	d.Bind(nil)
	return d, nil
}

// resumeRequests undoes stopRequests, if this host still owns the volume.
func (w *writer) resumeRequests(d *device.Handle) {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	if w.device == d && w.volume != nil {
		d.Bind(w.volume)
		w.device.Gate().Resume()
	}
}

// beginRollBack takes the right to change the table's head. From here until the next seal, the
// facts tell a start to discard everything above the mark of head.
func (w *writer) beginRollBack(ctx context.Context, head, at scstore.Position) (*jump, context.Context, error) {
	r := w.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := w.mayGoBack(at); err != nil {
		return nil, nil, err
	}
	r.facts.Jump = &core.JumpFacts{From: head}
	if err := r.save(); err != nil {
		r.facts.Jump = nil
		return nil, nil, err
	}
	j, ctx := r.head.take(ctx, head, at)
	return j, ctx, nil
}

// endRollBack releases the right. If the epoch was not sealed, it first returns the table's head to
// its old content. If that fails, the volume is not served until a restart, which repeats it.
func (w *writer) endRollBack(j *jump, head scstore.Position, err error) error {
	r := w.r
	r.mu.Lock()
	defer r.mu.Unlock()
	r.head.release(j)
	w.recorded.device = nil // it has not counted what the rollback wrote
	if err == nil || r.facts.Head != head || r.facts.Jump == nil || r.facts.Fence == 0 {
		return err
	}
	if failed := w.undoRollBack(); failed != nil {
		err = scstore.Hint(errors.Join(err, failed), "restart this host: the volume is then as it was before the rollback")
		r.set.log.Error("a rollback failed, and the volume is not served until a restart", "volume", r.id, "err", err)
		w.dropDevice(err)
	}
	return err
}

// undoRollBack returns the table's head to the position at which a rollback began. It updates the
// facts before new writes are possible. Otherwise the next start would discard these writes, too.
// Replica.mu is held.
func (w *writer) undoRollBack() error {
	r := w.r
	if err := r.head.settleToWrite(r.facts.Head); err != nil {
		return err
	}
	r.facts.Jump = nil
	return r.save()
}
