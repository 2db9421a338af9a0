package replica

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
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
		left := s.space.forCopies()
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

// waitsForSpace reports whether the last jump did not fit, and the next attempt is not due yet.
func (f *follower) waitsForSpace() bool { return f.lacking() != nil && !f.retry.Ready(f.r.set.now()) }

// setLack records that the copy lacks space, or with nil that it does not. Replica.mu is held.
func (f *follower) setLack(l *lack) {
	f.mu.Lock()
	old := f.lack
	f.lack = l
	f.mu.Unlock()
	switch space := &f.r.set.space; {
	case l != nil && old == nil:
		space.starving.Add(1)
		space.wakeUp()
	case l == nil && old != nil:
		space.starving.Add(-1)
	}
	f.r.show()
}

// weigh checks whether a copy that did not fit before fits now. It reads the size from manifests, before any block is
// fetched. If it fits only without its present position, the next review gives that up. Then the map of the next
// position is fetched, blocks that have not changed stay, and the others are fetched once the old ones are gone.
// Errors: ErrNoSpace.
func (f *follower) weigh(ctx context.Context, p plan) error {
	r := f.r
	if f.lacking() == nil {
		return nil
	}
	var needs, frees int64
	changes := propagate.JumpOptions{Volume: r.id, From: r.flattening.changesSince(p.from), To: p.to, Window: scstore.Extent{Count: uint64(p.size) / scstore.BlockSize}}
	if err := transfer.Manifests(ctx, p.sources[0], quicnet.ClassManifest, changes, func(delta *propagate.Jump) error {
		zeros := delta.Zeros(volume.HoleSpanDigest())
		data := propagate.Subtract(delta.Changed(), zeros)
		needs += int64(scstore.CountBlocks(data)) * scstore.BlockSize
		for _, changed := range [][]scstore.Extent{data, zeros} {
			replaced, err := f.onlyAt(ctx, p.from, changed)
			if frees += int64(scstore.CountBlocks(replaced)) * scstore.BlockSize; err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return err
	}
	space := r.set.space.measure()
	if needs <= space.ForCopies() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if f.setLack(&lack{p.to, needs}); space.FitsInPlace(needs, frees) {
		f.yields = p.from
		return fmt.Errorf("it takes %d bytes, which are free only without those of the present position: %w", needs, scstore.ErrNoSpace)
	}
	return fmt.Errorf("it takes %d bytes, and %d are left for copies: %w", needs, max(space.ForCopies(), 0), scstore.ErrNoSpace)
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
