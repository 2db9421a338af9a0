package replica

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// lack describes a copy that does not fit on this host's disk.
type lack struct {
	to    scstore.Position // its next position
	needs int64            // bytes, in the manifests so far
}

// Lacking is a copy that waits for space on this host.
type Lacking struct {
	ID         scstore.VolumeID
	NeedsBytes int64 // that it would write, as far as is known
	LacksBytes int64 // that have to be freed before it starts again
}

// Lacking returns the copies that wait for space, by volume.
func (s *Set) Lacking() (list []Lacking) {
	for _, r := range s.notable() {
		if l := r.shown.Load().lacks; l != nil {
			list = append(list, Lacking{ID: r.id, NeedsBytes: l.needs})
		}
	}
	if len(list) > 0 {
		left := s.space.Unreserved().ForWork()
		for i := range list {
			list[i].LacksBytes = max(list[i].NeedsBytes-left, scstore.BlockSize)
		}
	}
	return list
}

// lacking returns the space that the copy lacks, or nil.
func (f *follower) lacking() *lack {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lack
}

// tooFull reports whether the copy lacks space, and the disk has less than it has needed.
func (f *follower) tooFull() bool {
	l := f.lacking()
	return l != nil && f.r.set.space.Unreserved().ForWork() < l.needs
}

// waitsForSpace reports whether the last jump did not fit, and the next attempt is not due yet. Replica.mu is held.
func (f *follower) waitsForSpace() bool {
	return f.lacking() != nil && !f.r.copy.MayFetch(f.r.set.now())
}

// setLack records that the copy lacks space, or with nil that it does not. Replica.mu is held.
func (f *follower) setLack(l *lack) {
	f.mu.Lock()
	f.lack = l
	f.mu.Unlock()
	f.r.show()
}

// copyRequest asks for the space of the copy. Only one that somebody relies on may cost other data. mu is not held.
func (r *Replica) copyRequest(bytes int64) budget.Request {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := budget.Request{Purpose: plan.ForCopy, Cause: "a copy", Sizes: budget.Sizes{r.id: bytes}, Unattended: true}
	if v, err := r.view(); err != nil || v.Record.InTrash || r.copy.Retention().Priority < core.PriorityPromised {
		q.Purpose = plan.ForHeadroom
	}
	return q
}

// copyRoom is the space of one fetch. Its exact size costs a further pass over the manifests, so a fetch that finds
// room never asks for it. It is safe for concurrent use.
type copyRoom struct {
	r       *Replica
	work    *budget.Work
	request func(context.Context) (budget.Request, error) // asks for what the fetch still has to store

	listed   atomic.Uint64 // the blocks that the manifests have listed so far
	measured atomic.Bool
	once     sync.Once
	refusal  error
}

// newCopyRoom begins a fetch. The caller ends its work.
func (r *Replica) newCopyRoom(request func(context.Context) (budget.Request, error)) *copyRoom {
	return &copyRoom{r: r, work: r.set.space.Begin(r.id), request: request}
}

// expect reserves the blocks of each further manifest, as far as space is free.
func (c *copyRoom) expect(got propagate.Progress) {
	if c.listed.Swap(got.Blocks) != got.Blocks && got.Blocks > got.Staged && !c.measured.Load() {
		c.work.Expect(budget.Sizes{c.r.id: int64(got.Blocks-got.Staged) * scstore.BlockSize})
	}
}

// reserve reserves the rest of the fetch. Errors: ErrNoSpace; those of request.
func (c *copyRoom) reserve(ctx context.Context) error {
	c.once.Do(func() {
		c.measured.Store(true)
		q, err := c.request(ctx)
		if err == nil {
			err = c.work.Reserve(ctx, q)
		}
		c.refusal = err
	})
	return c.refusal
}

// check returns an error unless the fetch may store more blocks. Errors: ErrNoSpace.
func (c *copyRoom) check(ctx context.Context) error {
	space := c.r.set.space
	if space.CheckRoom(ctx, c.r.id) == nil {
		return nil
	}
	if err := c.reserve(ctx); errors.Is(err, scstore.ErrNoSpace) {
		return err
	}
	return space.CheckRoom(ctx, c.r.id)
}

// checkWhileAmple is check for a fetch whose blocks stay after a failure. Unless all of it fits, it stops before space is
// scarce, which would cost the trash and restore points.
func (c *copyRoom) checkWhileAmple(ctx context.Context) error {
	if !c.r.set.space.Ample(c.r.id) {
		if err := c.reserve(ctx); err != nil {
			return err
		}
	}
	return c.check(ctx)
}

func (c *copyRoom) stored(bytes int64) { c.r.set.space.Stored(c.r.id, bytes) }

// jumpSize is the size of a jump, in bytes.
type jumpSize struct {
	f *follower
	p jumpPlan

	needs  int64 // in all; 0 until it is measured
	staged int64 // the part of that which is here
	frees  int64 // of the present position, which the jump replaces
}

// request asks for the space of the jump. If that is only a stop on the copy's way, nothing goes unless the rest fits too.
func (z *jumpSize) request(ctx context.Context) (budget.Request, error) {
	bytes, err := z.measure(ctx)
	q, p := z.f.r.copyRequest(bytes), z.p
	changes := propagate.JumpOptions{Volume: z.f.r.id, To: p.To, Window: scstore.Extent{Count: uint64(p.SizeBytes) / scstore.BlockSize}}
	for i := 0; i < len(p.Later) && err == nil; i++ {
		changes.From, changes.To = changes.To, p.Later[i]
		if transfer.Manifests(ctx, p.sources[0], quicnet.ClassManifest, changes, func(delta *propagate.Jump) error {
			q.MoreBytes += bytesOf(delta.Changed())
			return nil
		}) != nil { // this source lacks that position
			q.MoreBytes += p.SizeBytes
			break
		}
	}
	return q, err
}

// measure reads the size from manifests, and returns what is not staged yet.
func (z *jumpSize) measure(ctx context.Context) (int64, error) {
	r, p, sum := z.f.r, z.p, *z
	r.mu.Lock()
	t, resumed := r.table, r.facts.Jump != nil && *r.facts.Jump == core.JumpFacts{From: p.From, To: p.To}
	r.mu.Unlock()
	same := r.sameBlocksAs(p.sources[0], p.From)
	whole := scstore.Extent{Count: uint64(p.SizeBytes) / scstore.BlockSize}
	changes := propagate.JumpOptions{Volume: r.id, From: r.flattening.changesSince(p.From), To: p.To, Window: whole}
	if err := transfer.Manifests(ctx, p.sources[0], quicnet.ClassManifest, changes, func(delta *propagate.Jump) error {
		zeros := delta.Zeros(volume.HoleSpanDigest())
		data := propagate.Subtract(propagate.Subtract(delta.Changed(), zeros), same.in(ctx, delta))
		sum.needs += bytesOf(data)
		for _, changed := range [][]scstore.Extent{data, zeros} {
			replaced, err := z.f.onlyAt(ctx, p.From, changed)
			if err != nil {
				return err
			}
			sum.frees += bytesOf(replaced)
		}
		if !resumed {
			return nil
		}
		staged, err := t.Staged(ctx, p.From, delta.Window())
		sum.staged += bytesOf(propagate.Intersect(data, staged))
		return err
	}); err != nil {
		return 0, err
	}
	*z = sum
	return sum.needs - sum.staged, nil
}

func bytesOf(extents []scstore.Extent) int64 {
	return int64(scstore.CountBlocks(extents)) * scstore.BlockSize
}

// onlyAt returns the blocks among some extents that are stored here for one position of the copy alone.
func (f *follower) onlyAt(ctx context.Context, at scstore.Position, extents []scstore.Extent) ([]scstore.Extent, error) {
	r := f.r
	r.mu.Lock()
	t := r.table
	i := slices.Index(t.Marks(), at)
	r.mu.Unlock()
	if i < 1 || len(extents) == 0 {
		return nil, nil
	}
	here, err := t.Data(at, extents...)
	if err != nil {
		return nil, err
	}
	since, err := t.Between(ctx, t.Marks()[i-1], at, t.Blocks())
	return propagate.Intersect(here, since), err
}
