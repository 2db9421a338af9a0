package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/storage/space/budget"
)

// errNoBase says that a volume of the base chain was flattened since the chain was read.
var errNoBase = fmt.Errorf("the volume has no base any more: %w", scstore.ErrNotFound)

// sources returns other hosts as sources of a volume's blocks.
func (s *Set) sources(v *core.View, disks ...meta.DiskID) (list []transfer.Source) {
	for _, disk := range disks {
		local := slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Disk == disk && m.Site == v.Site })
		list = append(list, transfer.Host{Hosts: &s.hosts, Disk: disk, Remote: !local})
	}
	return list
}

// missingAt describes a position of the volume for the fetcher. mu is not held. Errors: ErrNotFound.
func (r *Replica) missingAt(at scstore.Position) (transfer.Target, error) {
	t, err := r.currentTable()
	stored := func(bytes int64) {
		r.follower.cache.empty.Store(false)
		r.set.space.Fetched(r.id, bytes)
	}
	return transfer.Target{
		Volume: r.id, Table: t, At: at, Backup: r.backup(), Stored: stored, Shortcut: &r.traffic.reuse, Tally: &r.traffic.tally,
		Sources: r.sourcesOf(at),
	}, err
}

// sourcesOf returns transfer.Target.Sources for a position.
func (r *Replica) sourcesOf(at scstore.Position) func() (complete, partial []transfer.Source) {
	return func() (complete, partial []transfer.Source) {
		v, _ := r.view() // without it no host is asked
		all, n := r.set.sources(&v, v.AnySources(at, r.set.rtt)...), len(v.Sources(at, r.set.rtt))
		return all[:n:n], all[n:]
	}
}

// fetchMissing calls fetch for the missing blocks of an operation on the volume: step R5. m names these blocks, and the
// volume of the base chain that lacks them. shown is the position of the operation, zero for the head.
func (r *Replica) fetchMissing(m *volume.MissingError, shown scstore.Position, fetch func(transfer.Target) error) error {
	lacking, at, err := r.level(m.Level, shown)
	if errors.Is(err, errNoBase) {
		return nil // the next attempt finds the blocks missing in the volume itself
	} else if err != nil {
		return err
	}
	t, err := lacking.missingAt(at)
	if err != nil {
		return err
	}
	if m.Level == 0 && shown != (scstore.Position{}) && !sameIn(r.set.ctx, t, shown, m.Extents) {
		if t, err = r.missingAt(shown); err != nil {
			return err
		}
	}
	return fetch(t)
}

// sameIn reports whether some blocks are known to have the same content in a target and at another position of its table.
func sameIn(ctx context.Context, t transfer.Target, other scstore.Position, extents []scstore.Extent) bool {
	return t.At == other || !slices.ContainsFunc(extents, func(e scstore.Extent) bool {
		changed, err := t.Table.Between(ctx, t.At, other, e)
		return err != nil || len(changed) > 0
	})
}

// level returns the replica at level n of the volume's base chain, and the position at which its
// missing blocks are fetched. Level 0 is the volume itself. shown is the position that the caller
// reads, zero for the head. An epoch that was sealed here after a hand-off is not known to other
// hosts yet. It lacks the same blocks as the position of the hand-off, so they are fetched at that
// one. A map that was here before an older one arrived lacks other blocks.
func (r *Replica) level(n int, shown scstore.Position) (*Replica, scstore.Position, error) {
	at := shown
	for range n {
		r.mu.Lock()
		base, baseAt := r.facts.Base, r.facts.BasePosition
		r.mu.Unlock()
		if base.IsZero() && baseAt != (scstore.Position{}) {
			return nil, at, errNoBase
		}
		next, ok := r.set.lookup(base)
		if !ok {
			return nil, at, fmt.Errorf("base of volume %s: %w", r.id, scstore.ErrNotFound)
		}
		r, at = next, baseAt
	}
	if n == 0 {
		r.mu.Lock()
		p, none := r.facts.Partial, scstore.Position{}
		if p != none && (at == none || p.Compare(at) < 0 && !r.table.MarkedBefore(at, p)) {
			at = p
		}
		r.mu.Unlock()
	}
	return r, at, nil
}

// incompleteChain returns the volume and its bases, as far as they have missing blocks. shown is as for level.
func (r *Replica) incompleteChain(shown scstore.Position) (list []transfer.Target) {
	for n := range maxChain {
		next, at, err := r.level(n, shown)
		if err != nil {
			break
		}
		next.mu.Lock()
		lacks := next.table != nil && next.table.RemoteBlocks() > 0 && at != scstore.Position{} && !next.has(at)
		next.mu.Unlock()
		if t, err := next.missingAt(at); lacks && err == nil {
			list = append(list, t)
		}
	}
	return list
}

// missingBytes returns how many bytes of a volume and its bases are missing here. The result may be too
// high for bases, but 0 is exact.
func (r *Replica) missingBytes() int64 { return r.missingSizes().Bytes() }

// missingSizes is missingBytes for each volume of the chain. A base that has its position lacks nothing, whatever else of that
// volume is read here.
func (r *Replica) missingSizes() budget.Sizes {
	s, sizes := r.set, budget.Sizes{r.id: 0}
	r.mu.Lock()
	t, base, baseAt := r.table, r.facts.Base, r.facts.BasePosition
	whole := r.facts.Partial == (scstore.Position{})
	r.mu.Unlock()
	if t == nil {
		return sizes
	}
	if !whole {
		sizes[r.id] = int64(t.RemoteBlocks()) * scstore.BlockSize
		if list, err := t.RemoteIn(s.ctx, t.Blocks()); err == nil {
			sizes[r.id] = max(bytesOf(list), scstore.BlockSize) // blocks that only older marks lack count as one
		}
	}
	if next, ok := s.lookup(base); ok && !s.hasBase(base, baseAt) {
		maps.Copy(sizes, next.missingSizes())
	}
	return sizes
}

// MissingBytes returns how many bytes of a volume's present content this host lacks, without those of its bases.
func MissingBytes(s *Set, id scstore.VolumeID) int64 {
	if r, ok := s.lookup(id); ok {
		return r.missingSizes()[id]
	}
	return 0
}
