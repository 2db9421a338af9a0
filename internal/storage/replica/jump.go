package replica

import (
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
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// errStopped ends a jump when more important work needs the table's head.
var errStopped = fmt.Errorf("the jump was stopped: %w", scstore.ErrBusy)

// jump is the right to change the head of a replica's table. One task at a time has it: a jump to
// another position, a new map, or a rollback. Replica.jump is the current one.
type jump struct {
	from, to scstore.Position
	cancel   context.CancelCauseFunc
	copies   bool             // it fetches data for a placement or a clone; false for a rollback and for a map
	unseen   atomic.Int64     // bytes staged since the free space was checked
	verified *volume.Verified // digests of the copy as it changes; nil for a map and a backfill

	mu    sync.RWMutex // read-locked during each change of the table, locked to end them; after Replica.mu
	ended bool

	progress propagate.Progress // guarded by Replica.mu
}

// beginJump takes the right. Precondition: it is free, and mu is held.
func (r *Replica) beginJump(ctx context.Context, from, to scstore.Position) (*jump, context.Context) {
	j := &jump{from: from, to: to}
	ctx, j.cancel = context.WithCancelCause(ctx)
	r.jump = j
	return j, ctx
}

// stopJump withdraws the right. Staged blocks stay, for the next jump between the same positions.
// mu is held.
func (r *Replica) stopJump() {
	j := r.jump
	if j == nil {
		return
	}
	j.cancel(errStopped)
	j.mu.Lock()
	j.ended = true
	j.mu.Unlock()
	r.jump = nil
	r.ring()
}

// endJump releases the right, if the jump still has it. mu is held.
func (r *Replica) endJump(j *jump) {
	if r.jump == j {
		r.stopJump()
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

// staging writes the blocks of a jump to the table's head.
type staging struct {
	s *Set
	j *jump
	t *table.Table
}

// WriteBlocks stages blocks. If the disk is full the jump ends, because another source would not
// help.
func (g staging) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	err := g.j.spend(g.s, len(p))
	if err == nil {
		err = g.j.do(func() error { return g.t.WriteBlocks(first, p) })
	}
	if errors.Is(err, scstore.ErrNoSpace) {
		g.j.cancel(err)
	}
	return err
}

// ZeroBlocks stages zeros. Spans of zeros come without a digest, so it removes the cached digests
// of these spans.
func (g staging) ZeroBlocks(e scstore.Extent) error {
	if g.j.verified != nil {
		g.j.verified.Forget(e)
	}
	return g.j.do(func() error { return g.t.ZeroBlocks(e, false) })
}

// settle makes the table's head show a mark again, if there are blocks above it. Usually that takes
// one record. If a later mark is still needed, the blocks that differ are copied instead. mu is
// held.
func (r *Replica) settle(at scstore.Position) error {
	err := r.rollBack(at)
	if errors.Is(err, errRevert) {
		err = r.table.RestoreToStage(r.set.ctx, at, func(f func() error) error { return f() })
	}
	return err
}

// settleToWrite is settle for an owner, which then writes above the mark. Without Facts.Jump, a
// restart regards everything above the mark as writes of the owner. So blocks that settle has
// copied are made durable before Facts.Jump is removed, and the next epoch contains them. mu is
// held.
func (r *Replica) settleToWrite(at scstore.Position) error {
	if err := r.settle(at); err != nil || r.facts.Jump == nil {
		return err
	}
	if err := r.table.DropRestored(); err != nil {
		return err
	}
	return r.table.Sync(context.Background())
}

// headAt reports whether the table's head shows a position, with nothing above its mark. mu is
// held.
func (r *Replica) headAt(at scstore.Position) bool {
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
// necessary. mu is held.
func (r *Replica) rollBack(at scstore.Position) error {
	marks := r.table.Marks()
	if r.facts.Jump == nil && r.headAt(at) {
		return nil
	}
	i := slices.Index(marks, at)
	if i < 0 {
		return fmt.Errorf("volume %s: position %s: %w", r.id, at, scstore.ErrNotFound)
	}
	needed := slices.ContainsFunc(marks[i+1:], func(p scstore.Position) bool {
		left := slices.ContainsFunc(r.facts.Left, func(l core.Leftover) bool { return l.Head == p })
		return left || r.facts.IsComplete(p)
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
	err := scstore.ErrBusy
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

// makeTable creates the volume's table if there is none, and enlarges one that is too small.
// Precondition: the base is here, and mu is held.
func (r *Replica) makeTable(size int64, base scstore.VolumeID, baseAt scstore.Position) error {
	if r.table != nil {
		return r.grow(size)
	}
	begun := r.facts.Creating && r.facts.SizeBytes == size && r.facts.Base == base && r.facts.BasePosition == baseAt
	r.facts.SizeBytes, r.facts.Base, r.facts.BasePosition, r.facts.OnePerSite = size, base, baseAt, r.set.sharesSite()
	r.facts.Holds, r.facts.Jump, r.facts.Partial = nil, nil, scstore.Position{}
	if !begun { // otherwise begin has saved these facts
		if err := r.save(); err != nil {
			return err
		}
	}
	t, err := table.Create(r.set.o.Blocks, r.id, size, base, baseAt)
	if errors.Is(err, scstore.ErrExists) { // left by an attempt before a crash
		t, err = table.Find(r.set.o.Blocks, r.id)
	}
	if err == nil {
		err = t.MarkBeginning()
	}
	if err != nil {
		return err
	}
	if err := t.Sync(context.Background()); err != nil {
		return err
	}
	r.table = t
	r.set.stock.add(r)
	return nil
}

// startJump jumps in the background.
func (s *Set) startJump(r *Replica, p plan) {
	s.take(s.jumps, func(ctx context.Context) {
		r.mu.Lock()
		idle := r.doubt == nil && r.jump == nil && r.facts.Fence == 0 && r.target == nil && r.device == nil && len(r.facts.Left) == 0
		var j *jump
		jumping := ctx
		if idle {
			j, jumping = r.beginJump(ctx, p.from, p.to)
			j.copies = true
		}
		r.mu.Unlock()
		if !idle {
			return
		}
		err := s.weigh(jumping, r, p)
		if err == nil {
			err = s.runJump(jumping, r, j, p)
		}
		if cause := context.Cause(jumping); errors.Is(cause, scstore.ErrNoSpace) {
			err = cause
		}
		r.mu.Lock()
		stopped := r.jump != j
		got := j.progress
		r.endJump(j)
		if err == nil {
			r.failures, r.retryAt = 0, 0
			r.acquiring.arrived += got.Blocks
			r.setLack(nil)
		} else if !stopped && ctx.Err() == nil {
			if errors.Is(err, scstore.ErrCorrupt) && r.facts.Jump != nil {
				r.facts.Jump.To = scstore.Position{} // the staged blocks may be wrong: discard them
				_ = r.save()                         // the next save repeats it
			}
			r.failed()
			if errors.Is(err, scstore.ErrNoSpace) {
				r.noRoom(p, got)
			}
			s.log.Warn("a copy did not get to the next position", "volume", r.id, "from", p.from.String(), "to", p.to.String(), "err", err)
		}
		r.mu.Unlock()
		if err == nil {
			s.metrics.jumps.Inc()
			s.log.Debug("a copy is at the next position", "volume", r.id, "position", p.to.String())
		} else if !stopped {
			s.metrics.failed.Inc()
		}
		s.wakeUp()
	})
}

// runJump fetches the difference between two positions, verifies it, and marks the later one: step
// W8.
func (s *Set) runJump(ctx context.Context, r *Replica, j *jump, p plan) error {
	base, head, done, err := r.stage(j, p)
	if err != nil {
		return err
	}
	defer done()
	t := head.table
	o := propagate.FetchOptions{
		Jump:  propagate.JumpOptions{Volume: r.id, From: r.changesSince(p.from), To: p.to, Window: t.Blocks(), Root: root},
		Stage: staging{s, j, t}, Base: base, Digest: head.digest, Hole: volume.HoleSpanDigest(), Shortcut: &r.reuse, Tally: &r.tally,
		Staged: func(window scstore.Extent) ([]scstore.Extent, error) { return t.Staged(ctx, p.from, window) },
		Progress: func(got propagate.Progress) {
			r.mu.Lock()
			defer r.mu.Unlock()
			j.progress = got
		},
	}
	for _, disk := range p.holders[:min(len(p.holders), propagate.MaxSources)] {
		o.Sources = append(o.Sources, s.peer(disk, quicnet.ClassAsync))
	}
	if _, err := propagate.Fetch(ctx, o); err != nil {
		return err
	}
	return r.arrive(j, p.to)
}

// stagedTable reads a table's head with its base chain, to compute the digests that verify a jump.
type stagedTable struct {
	*volume.Volume
	table *table.Table
	jump  *jump
}

// digest reads a span back to verify it. changed lists its staged blocks.
func (s stagedTable) digest(number uint64, changed []scstore.Extent) (scstore.Digest, error) {
	d, err := s.jump.verified.DigestSpan(s.Volume, number, s.jump.to, changed)
	if invariant.Enabled && err == nil {
		_ = s.jump.do(func() error { // while f runs, only this jump changes the head
			whole, err := s.DigestSpan(number)
			invariant.Check(err != nil || d == whole, "volume %s: span %d on the way to %s is not what its parts say", s.ID(), number, s.jump.to)
			return nil
		})
	}
	return d, err
}

// stage prepares the table for a jump. It returns the volume at p.from as base, or nil if the jump
// starts without a copy.
func (r *Replica) stage(j *jump, p plan) (base propagate.Reader, head stagedTable, done func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.jump != j {
		return nil, head, nil, errStopped
	}
	if err := r.makeTable(p.size, p.base, p.baseAt); err != nil {
		return nil, head, nil, err
	}
	if r.table.Marked(p.to) { // a map of this position was made meanwhile
		return nil, head, nil, errStopped
	}
	resumed := r.facts.Jump != nil && *r.facts.Jump == core.JumpFacts{From: p.from, To: p.to}
	if !resumed {
		err := r.rollBack(p.from)
		if errors.Is(err, errRevert) { // copying takes long, so it happens without mu
			t := r.table
			r.mu.Unlock()
			if err = t.RestoreToStage(r.set.ctx, p.from, j.do); err == nil {
				err = t.Sync(context.Background()) // before the facts say that all blocks above are staged ones
			}
			r.mu.Lock()
		}
		if err == nil && r.jump != j {
			err = errStopped
		}
		if err != nil {
			return nil, head, nil, err
		}
		r.facts.Jump = &core.JumpFacts{From: p.from, To: p.to}
	}
	if !resumed || r.unsaved {
		if err := r.save(); err != nil {
			return nil, head, nil, err
		}
	}
	v, err := r.table.OpenHead()
	if err != nil {
		return nil, head, nil, err
	}
	if j.verified = r.verified.spans; j.verified == nil || r.verified.at != p.from {
		j.verified = volume.NewVerified()
	}
	r.verified.spans = nil // set again when the jump has arrived
	head = stagedTable{v, r.table, j}
	if p.from == (scstore.Position{}) {
		return nil, head, func() {}, nil
	}
	old, done, err := r.table.Open(p.from)
	if err != nil {
		return nil, head, nil, err
	}
	return old, head, done, nil
}

// arrive marks the staged blocks, which are verified, as the replica's next position.
func (r *Replica) arrive(j *jump, to scstore.Position) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.jump != j {
		return errStopped
	}
	if err := r.markComplete(to); err != nil {
		return err
	}
	r.verified.at, r.verified.spans = to, j.verified
	return nil
}

// markComplete makes the staged blocks a complete position, durably. mu is held.
func (r *Replica) markComplete(to scstore.Position) error {
	if err := r.table.Mark(to); err != nil {
		return err
	}
	if err := r.table.DropRestored(); err != nil {
		return err
	}
	if err := r.table.Sync(context.Background()); err != nil {
		return err
	}
	r.facts.AddComplete(to)
	r.facts.Jump = nil
	if r.facts.Partial == to {
		r.facts.Partial = scstore.Position{}
	}
	if err := r.save(); err != nil {
		return err
	}
	r.ring()
	return nil
}

// root returns the root over a manifest's digests.
func root(sizeBytes int64, spans []propagate.SpanDigest) scstore.Digest {
	return volume.RootOf(sizeBytes, func(yield func(uint64, scstore.Digest) bool) {
		for _, s := range spans {
			if !yield(s.Number, s.Digest) {
				return
			}
		}
	})
}
