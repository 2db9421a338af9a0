package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/base/invariant"
	"scstore/internal/storage/replica/core"
	"scstore/propagate"
)

// errStopped ends a jump when more important work needs the table's head.
var errStopped = fmt.Errorf("the jump was stopped: %w", scstore.ErrBusy)

// head is the right to change the head of a replica's table, other than by an owner's writes. One task at a time has
// it: a jump to another position, a new map, or a rollback. Guarded by Replica.mu.
type head struct {
	r      *Replica
	holder *jump // nil if the right is free
}

// jump is a task that stages blocks on the way from one position to another.
type jump struct {
	from, to scstore.Position
	cancel   context.CancelCauseFunc
	copies   bool             // it fetches data for a placement or a clone; false for a rollback and for a map
	verified *volume.Verified // digests of the copy as it changes; nil for a map and a backfill
	progress atomic.Pointer[propagate.Progress]

	mu    sync.RWMutex // is read-locked during each change of the table, and locked to end them; after Replica.mu
	ended bool
}

// got returns the progress so far.
func (j *jump) got() propagate.Progress { return *cmp.Or(j.progress.Load(), &propagate.Progress{}) }

// take takes the right. Precondition: it is free, and Replica.mu is held.
func (hd *head) take(ctx context.Context, from, to scstore.Position) (*jump, context.Context) {
	j := &jump{from: from, to: to}
	ctx, j.cancel = context.WithCancelCause(ctx)
	hd.holder = j
	return j, ctx
}

// interrupt withdraws the right. Staged blocks stay, for the next jump between the same positions.
// Replica.mu is held.
func (hd *head) interrupt() {
	j := hd.holder
	if j == nil {
		return
	}
	j.cancel(errStopped)
	j.mu.Lock()
	j.ended = true
	j.mu.Unlock()
	hd.holder = nil
	hd.r.notifyWaiters()
}

// release releases the right, if the jump still has it. Replica.mu is held.
func (hd *head) release(j *jump) {
	if hd.holder == j {
		hd.interrupt()
	}
}

// do runs f, which changes the table, unless the jump has ended.
func (j *jump) do(f func() error) error {
	j.mu.RLock()
	defer j.mu.RUnlock()
	if j.ended {
		return errStopped
	}
	return f()
}

// settle makes the table's head show a mark again, if there are blocks above it. Usually that takes
// one record. If a later mark is still needed, the blocks that differ are copied instead. Replica.mu is
// held.
func (hd *head) settle(at scstore.Position) error {
	err := hd.rollBack(at)
	if errors.Is(err, errRevert) {
		err = hd.r.table.RestoreToStage(hd.r.set.ctx, at, func(f func() error) error { return f() })
	}
	return err
}

// settleToWrite is settle for an owner, which then writes above the mark. Without Facts.Jump, a
// restart regards everything above the mark as writes of the owner. So blocks that settle has
// copied are made durable before Facts.Jump is removed, and the next epoch contains them. Replica.mu is
// held.
func (hd *head) settleToWrite(at scstore.Position) error {
	r := hd.r
	if err := hd.endTail(); err != nil { // The position has all of it that the history keeps.
		return err
	}
	if err := hd.settle(at); err != nil || r.facts.Jump == nil {
		return err
	}
	if err := r.table.DropRestored(); err != nil {
		return err
	}
	return r.table.Sync(context.Background())
}

// shows reports whether the table's head shows a position, with nothing above its mark. Replica.mu is
// held.
func (hd *head) shows(at scstore.Position) bool {
	r := hd.r
	if j := r.facts.Jump; j != nil {
		return j.From == at && j.To == (scstore.Position{}) && r.table.Restored(at)
	}
	marks := r.table.Marks()
	n := len(marks)
	ok := n == 0 && at == scstore.Position{} || n > 0 && marks[n-1] == at
	if invariant.Enabled && ok && n > 0 {
		above, err := r.table.Above(at)
		invariant.Check(!above || err != nil, "volume %s: the head is not what the newest mark, of %s, shows (I7): %+v, marks %v", r.id, at, r.facts, marks)
	}
	return ok
}

// errRevert says that the head can return to an older position only by copying.
var errRevert = errors.New("what is above is still needed")

// rollBack is settle without the copying, which takes long. Errors: errRevert, if copying is
// necessary. Replica.mu is held.
func (hd *head) rollBack(at scstore.Position) error {
	r := hd.r
	marks := r.table.Marks()
	if r.facts.Jump == nil && hd.shows(at) {
		return nil
	}
	i := slices.Index(marks, at)
	if i < 0 {
		return fmt.Errorf("volume %s: position %s: %w", r.id, at, scstore.ErrNotFound)
	}
	needed, err := hd.setTailAside()
	if err != nil {
		return err
	}
	needed = needed || slices.ContainsFunc(marks[i+1:], func(p scstore.Position) bool {
		left := slices.ContainsFunc(r.facts.Left, func(l core.Leftover) bool { return l.Head == p })
		return left || r.facts.IsComplete(p) || r.facts.Tail != nil && r.facts.Tail.Base == p
	})
	if r.unsaved || r.facts.Jump == nil || r.facts.Jump.To != (scstore.Position{}) || r.facts.Jump.From != at {
		r.facts.Jump = &core.JumpFacts{From: at}
		if err := r.save(); err != nil {
			return err
		}
	}
	if slices.Contains(marks[i+1:], r.facts.Partial) {
		r.facts.Partial = scstore.Position{}
	}
	if err := r.table.DropRestored(); err != nil {
		return err
	}
	err = scstore.ErrBusy
	if !needed {
		err = r.table.Rollback(at)
	}
	switch {
	case errors.Is(err, scstore.ErrBusy): // a later mark is read, or a clone is based on it
		return errRevert // Facts.Jump already says that the head differs from the newest mark
	case err != nil:
		return err
	}
	r.facts.Jump = nil
	return r.save()
}

// markComplete makes the staged blocks a complete position, durably. Replica.mu is held.
func (hd *head) markComplete(to scstore.Position) error {
	r := hd.r
	if err := hd.markStaged(to); err != nil {
		return err
	}
	hd.noteComplete(to)
	if err := r.save(); err != nil {
		return err
	}
	r.notifyWaiters()
	return nil
}

// markPushed is markComplete with a single sync. Replica.mu is held.
func (hd *head) markPushed(to scstore.Position) error {
	r := hd.r
	if err := hd.mark(to); err != nil {
		return errors.Join(err, r.save())
	}
	staged := r.facts.Jump
	hd.noteComplete(to)
	err := r.saveForFlush()
	if errors.Is(err, scstore.ErrPoisoned) { // the blocks may be on no disk
		r.facts.DropComplete(to)
		r.facts.Jump = staged
	}
	return err
}

// noteComplete records in the facts that the staged blocks are a complete position. Replica.mu is held.
func (hd *head) noteComplete(to scstore.Position) {
	f := &hd.r.facts
	f.AddComplete(to)
	f.Jump = nil
	if f.Partial == to {
		f.Partial = scstore.Position{}
	}
}

// written reports whether the table's head has blocks above the mark of a position. Replica.mu is held.
func (hd *head) written(at scstore.Position) (bool, error) {
	if at != (scstore.Position{}) && !hd.r.table.Marked(at) {
		return true, nil
	}
	return hd.r.table.Above(at)
}

// markStaged makes the staged blocks a position, durably. Replica.mu is held.
func (hd *head) markStaged(to scstore.Position) error {
	if err := hd.mark(to); err != nil {
		return err
	}
	return hd.r.table.Sync(context.Background())
}

// mark is markStaged without the sync.
func (hd *head) mark(to scstore.Position) error {
	if err := hd.r.table.Mark(to); err != nil {
		return err
	}
	return hd.r.table.DropRestored()
}

// discardStaged discards what is above the mark of a position: staged blocks, and positions that were given up.
// Replica.mu is held, and the right is free.
func (hd *head) discardStaged(from scstore.Position) {
	r := hd.r
	if r.table == nil || r.facts.Jump == nil && hd.shows(from) {
		return
	}
	if err := hd.rollBack(from); err != nil {
		r.set.log.Warn("what a copy has staged is still here", "volume", r.id, "err", err)
	}
	r.follower.verified.spans = nil
	r.set.o.Blocks.Reclaim()
}
