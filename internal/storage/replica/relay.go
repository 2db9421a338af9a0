package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/transfer"
)

// An owner usually hands over only once it has all blocks. But guests or other programs can fill its disk before these
// have arrived, and then the volume could never leave. Such an owner hands over with the map that it has. The next owner
// asks it for every missing block as usual, and it passes on those that it lacks without storing them:
//
//	first owner ── the blocks of the first hand-off ──→ full host ── these, and its own writes ──→ next owner
//
// The log keeps the positions of both hand-offs until the next owner has everything. After a crash the full host finds
// its part again from these and from its facts (core.Relays).

// leavesIncomplete reports whether the owner has no space for its missing blocks, and can hand over without them.
func (l leaving) leavesIncomplete() bool {
	v, err := l.r.view()
	return err == nil && core.MayRelay(&v) && l.r.chainLacksSpace()
}

// CheckLeaving returns an error if a volume of this host can neither get its missing blocks nor leave without them.
// Errors: ErrNoSpace.
func CheckLeaving(s *Set, id scstore.VolumeID) error {
	r, ok := s.lookup(id)
	if !ok || r.backup() == nil || !r.writes() || !r.chainLacksSpace() {
		return nil
	}
	return scstore.Hint(fmt.Errorf("its restore from a backup does not fit on this host, and has to end before it can move: %w", scstore.ErrNoSpace),
		"free space on this host, or remove it and restore it at another one")
}

// chainLacksSpace reports whether the volume or one of its bases waits for space. mu is not held.
func (r *Replica) chainLacksSpace() bool {
	for n := range maxChain {
		next, at, err := r.level(n, scstore.Position{})
		if err != nil || n > 0 && r.set.hasBase(next.id, at) {
			break
		} else if next.follower.lacking() != nil {
			return true
		}
	}
	return false
}

// relays reports whether this host passes blocks on to the volume's next owner, or is about to. mu is held.
func (r *Replica) relays() bool {
	if r.table == nil || r.facts.Head == (scstore.Position{}) || r.facts.IsComplete(r.facts.Head) {
		return false
	}
	v, err := r.view()
	h := r.here()
	return err == nil && (r.source != nil || core.Relays(&v, &h))
}

// IsRelayed reports whether the new owner of a volume still fetches blocks through this host.
func IsRelayed(s *Set, id scstore.VolumeID) bool {
	r, ok := s.lookup(id)
	if !ok {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.source == nil && r.relays()
}

// Relayed returns all such volumes.
func Relayed(s *Set) (ids []scstore.VolumeID) {
	for _, r := range s.all() {
		if IsRelayed(s, r.id) {
			ids = append(ids, r.id)
		}
	}
	return ids
}

// relay reads a position for one request of the next owner.
type relay struct {
	ctx context.Context // of that request
	r   *Replica
	v   *volume.Volume
	at  scstore.Position
}

// ReadBlocks is that of propagate.Reader.
func (x relay) ReadBlocks(first scstore.BlockIndex, p []byte) ([]scstore.Extent, error) {
	if first.Offset()+int64(len(p)) > x.v.Size() {
		return x.v.ReadBlocks(first, p)
	}
	fetched := transfer.NewBuffer(p, first.Offset())
	for {
		err := fetched.EachGap(x.readHere)
		missing, lacks := errors.AsType[*volume.MissingError](err)
		if !lacks {
			return nil, err
		}
		if err := x.r.fetchMissing(missing, x.at, func(t transfer.Target) error {
			complete, _ := t.Sources() // the next owner is among the others
			t.Sources = func() (_, _ []transfer.Source) { return slices.Clone(complete), nil }
			return x.r.set.fetcher.Read(x.ctx, t, missing.Extents, fetched)
		}); err != nil {
			return nil, err
		}
	}
}

func (x relay) readHere(p []byte, off int64) error {
	holes, err := x.v.ReadAt(p, off, nil)
	for _, hole := range holes {
		clear(p[hole.Offset-off:][:hole.Length])
	}
	return err
}
