package replica

import (
	"cmp"
	"context"
	"errors"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/base/invariant"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// staging writes the blocks of a jump to the table's head.
type staging struct {
	ctx  context.Context // of the jump
	room *copyRoom
	j    *jump
	t    *table.Table

	rebuilds *rebuilds // It is nil unless the jump is a rebuild.
}

// WriteBlocks stages blocks. If the disk is full the jump ends, because another source would not
// help.
func (g staging) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	err := g.room.check(g.ctx)
	if err == nil && g.rebuilds != nil {
		err = g.rebuilds.pace(g.ctx, len(p))
	}
	if err == nil {
		err = g.j.do(func() error { return g.t.WriteBlocks(first, p) })
		g.room.stored(int64(len(p)))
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

// jump brings the copy to the position that the last review has planned, if that is still due.
func (f *follower) jump(ctx context.Context) {
	r, s := f.r, f.r.set
	r.mu.Lock()
	p := f.next
	f.next = jumpPlan{}
	free := r.doubt == nil && r.head.holder == nil && r.facts.Fence == 0 && len(r.facts.Left) == 0
	reserved := r.copy.HandOffComesFirst(r.doing()) || r.target == nil && r.writer.device != nil
	idle := p.To != scstore.Position{} && free && !reserved
	if !idle || p.MapOnly {
		if r.mu.Unlock(); idle {
			f.advanceMap(ctx, p)
		}
		return
	}
	j, jumping := r.head.take(ctx, p.From, p.To)
	j.copies = true
	defer f.cache.empty.Store(false) // the staged blocks become a cache if the copy becomes lazy
	r.mu.Unlock()

	size := jumpSize{f: f, p: p}
	room := r.newCopyRoom(size.request)
	defer room.work.End()
	var err error
	if f.lacking() != nil {
		err = room.reserve(jumping)
	}
	if err == nil {
		err = f.runJump(jumping, j, p, room)
	}
	if cause := context.Cause(jumping); errors.Is(cause, scstore.ErrNoSpace) {
		err = cause
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	stopped := r.head.holder != j
	r.head.release(j)
	switch {
	case err == nil:
		if len(p.Later) > 0 || p.From == (scstore.Position{}) {
			room.work.DoneAsCommand()
		} else {
			room.work.Done()
		}
		f.succeeded(j.got().Blocks)
		s.metrics.jumps.Inc()
		s.log.Debug("a copy is at the next position", "volume", r.id, "position", p.To.String())
	case !stopped && ctx.Err() == nil:
		f.jumpFailed(p, j.got(), size, err)
	}
}

// jumpFailed delays the next jump, and discards staged blocks that are of no use. If the copy fits only without its
// present position, the next review gives that up. Then the map of the next position is fetched, blocks that have not
// changed stay, and the others are fetched once the old ones are gone. Replica.mu is held.
func (f *follower) jumpFailed(p jumpPlan, got propagate.Progress, size jumpSize, err error) {
	r := f.r
	if errors.Is(err, scstore.ErrCorrupt) && r.facts.Jump != nil {
		r.facts.Jump.To = scstore.Position{} // the staged blocks may be wrong
		_ = r.save()                         // the next save repeats it
	}
	r.tell(protocol.FetchFailed{})
	if errors.Is(err, scstore.ErrNoSpace) { // the copy waits until there is space, or until nothing needs it
		f.setLack(&lack{p.To, cmp.Or(size.needs, int64(max(got.Blocks, 1))*scstore.BlockSize)})
		if size.needs > 0 && r.set.space.Unreserved().FitsInPlace(size.needs-size.staged, size.frees) {
			r.copy.Yield(p.From)
		}
		r.head.discardStaged(p.From)
	}
	if errors.Is(err, errStopped) { // a push has brought the position, or other work needs the table
		r.set.log.Debug("a copy has given way to other work", "volume", r.id, "from", p.From.String(), "to", p.To.String())
		return
	}
	r.set.metrics.failed.Inc()
	r.logFailure(r.copy.Failures(), err, "a copy did not get to the next position", "from", p.From.String(), "to", p.To.String())
}

// runJump fetches the difference between two positions, verifies it, and marks the later one: step
// W8.
func (f *follower) runJump(ctx context.Context, j *jump, p jumpPlan, room *copyRoom) error {
	r := f.r
	base, head, done, err := f.stage(j, p)
	if err != nil {
		return err
	}
	defer done()
	t := head.table
	stage := staging{ctx: ctx, room: room, j: j, t: t}
	if p.rebuilds {
		stage.rebuilds = &r.set.rebuilds
		f.rebuilding.Store(j)
		defer f.rebuilding.Store(nil)
	}
	if err := transfer.Jump(ctx, propagate.FetchOptions{
		Jump:  propagate.JumpOptions{Volume: r.id, From: r.flattening.changesSince(p.From), To: p.To, Window: t.Blocks()},
		Stage: stage, Base: base, Digest: head.digest, Shortcut: &r.traffic.reuse, Tally: &r.traffic.tally,
		Staged: func(window scstore.Extent) ([]scstore.Extent, error) { return t.Staged(ctx, p.From, window) },
		Progress: func(got propagate.Progress) {
			j.progress.Store(&got)
			room.expect(got)
		},
	}, p.sources, quicnet.ClassAsync); err != nil {
		return err
	}
	return f.arrive(j, p.To)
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

// stage prepares the table for a jump. It returns the volume at p.From as base, or nil if the jump
// starts without a copy.
func (f *follower) stage(j *jump, p jumpPlan) (base propagate.Reader, head stagedTable, done func(), err error) {
	r := f.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.head.holder != j {
		return nil, head, nil, errStopped
	}
	if err := r.makeTable(p.SizeBytes, p.Base, p.BaseAt); err != nil {
		return nil, head, nil, err
	}
	if r.table.Marked(p.To) { // a map of this position was made meanwhile
		return nil, head, nil, errStopped
	}
	resumed := r.facts.Jump != nil && *r.facts.Jump == core.JumpFacts{From: p.From, To: p.To}
	if !resumed {
		err := r.head.rollBack(p.From)
		if errors.Is(err, errRevert) { // copying takes long, so it happens without mu
			t := r.table
			r.mu.Unlock()
			if err = t.RestoreToStage(r.set.ctx, p.From, j.do); err == nil {
				err = t.Sync(context.Background()) // before the facts say that all blocks above are staged ones
			}
			r.mu.Lock()
		}
		if err == nil && r.head.holder != j {
			err = errStopped
		}
		if err != nil {
			return nil, head, nil, err
		}
		r.facts.Jump = &core.JumpFacts{From: p.From, To: p.To}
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
	if j.verified = f.verified.spans; j.verified == nil || f.verified.at != p.From {
		j.verified = volume.NewVerified()
	}
	f.verified.spans = nil // set again when the jump has arrived
	head = stagedTable{v, r.table, j}
	if p.From == (scstore.Position{}) {
		return nil, head, func() {}, nil
	}
	old, done, err := r.table.Open(p.From)
	if err != nil {
		return nil, head, nil, err
	}
	return old, head, done, nil
}

// arrive marks the staged blocks, which are verified, as the replica's next position.
func (f *follower) arrive(j *jump, to scstore.Position) error {
	r := f.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.head.holder != j {
		return errStopped
	}
	if err := r.head.markComplete(to); err != nil {
		return err
	}
	f.verified.at, f.verified.spans = to, j.verified
	return nil
}
