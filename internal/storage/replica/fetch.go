package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

const (
	fetchAtOnce  = 16 // MiBs of one request
	demandBlocks = 8  // of a read that does not wait for the MiB around them
)

// errNoBase says that a volume of the base chain was flattened since the chain was read.
var errNoBase = fmt.Errorf("the volume has no base any more: %w", scstore.ErrNotFound)

// fetchMissing fetches the missing blocks of an operation on the volume: step R5. m names these
// blocks, and the volume of the base chain that lacks them. Errors: ErrUnreachable if no host with
// the blocks replies; ctx's.
func (r *Replica) fetchMissing(ctx context.Context, m *volume.MissingError, class quicnet.Class) error {
	owner, at, err := r.level(m.Level, scstore.Position{})
	if errors.Is(err, errNoBase) {
		return nil // the next attempt finds the blocks missing in the volume itself
	} else if err != nil {
		return err
	}
	return owner.fetchSpans(ctx, at, transfer.SpansOf(m.Extents), class)
}

// fetchDemanded is fetchMissing for a read. If only a few blocks are missing, it fetches just
// these, because a whole MiB takes 42 ms at 200 Mbit/s. The rest of their MiBs follows in the
// background, unless many fetches are running.
func (r *Replica) fetchDemanded(ctx context.Context, m *volume.MissingError) error {
	owner, at, err := r.level(m.Level, scstore.Position{})
	if errors.Is(err, errNoBase) {
		return nil // the next attempt finds the blocks missing in the volume itself
	} else if err != nil {
		return err
	}
	spans := transfer.SpansOf(m.Extents)
	if scstore.CountBlocks(m.Extents) > demandBlocks {
		return owner.fetchSpans(ctx, at, spans, quicnet.ClassDemand)
	}
	few := owner.fly(at, spans[0], m.Extents, quicnet.ClassDemand)
	for _, span := range spans {
		if r.set.flights.Len() < fillAtOnce+fetchAtOnce {
			owner.fly(at, span, nil, quicnet.ClassHot)
		}
	}
	return few.Wait(ctx)
}

// level returns the replica at level n of the volume's base chain, and the position at which its
// missing blocks are fetched. Level 0 is the volume itself. shown is the position that the caller
// reads, zero for the head. An epoch that was sealed here after a hand-off is not known to other
// hosts yet. It lacks the same blocks as the position of the hand-off, so they are fetched at that
// one.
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
		if p := r.facts.Partial; p != (scstore.Position{}) && (at == (scstore.Position{}) || p.Compare(at) < 0) {
			at = p
		}
		r.mu.Unlock()
	}
	return r, at, nil
}

// fetchSpans fetches the missing blocks of some MiBs at a position.
func (r *Replica) fetchSpans(ctx context.Context, at scstore.Position, spans []uint64, class quicnet.Class) error {
	for part := range slices.Chunk(spans, fetchAtOnce) {
		var flights []*transfer.Flight
		for _, span := range part {
			flights = append(flights, r.fly(at, span, nil, class))
		}
		if err := waitAll(ctx, flights); err != nil {
			return err
		}
	}
	return nil
}

// fetchExactly fetches only the given blocks, several MiBs in parallel. If a whole MiB is being
// fetched already, it waits for that instead.
func (r *Replica) fetchExactly(ctx context.Context, at scstore.Position, extents []scstore.Extent, class quicnet.Class) error {
	for part := range slices.Chunk(transfer.SpansOf(extents), fetchAtOnce) {
		var flights []*transfer.Flight
		for _, span := range part {
			f := r.set.flights.Find(transfer.Key{Volume: r.id, At: at, MiB: span})
			if f == nil {
				f = r.fly(at, span, propagate.Intersect(extents, []scstore.Extent{transfer.SpanExtent(span)}), class)
			}
			flights = append(flights, f)
		}
		if err := waitAll(ctx, flights); err != nil {
			return err
		}
	}
	return nil
}

func waitAll(ctx context.Context, flights []*transfer.Flight) error {
	for _, f := range flights {
		if err := f.Wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// fly fetches a MiB, or only some of its blocks, in the background. If the same fetch is running,
// it returns that.
func (r *Replica) fly(at scstore.Position, span uint64, some []scstore.Extent, class quicnet.Class) *transfer.Flight {
	key, wanted := transfer.Key{Volume: r.id, At: at, MiB: span}, []scstore.Extent{transfer.SpanExtent(span)}
	if len(some) > 0 {
		key.First, wanted = some[0], some
	}
	return r.set.flights.Join(key, class == quicnet.ClassPrefetch, func(ctx context.Context) error {
		began := r.set.now()
		defer func() { r.set.metrics.fetch.Observe((r.set.now() - began).Seconds()) }()
		return r.fetch(ctx, at, wanted, class)
	})
}

// fetch fetches those of the wanted blocks that are missing, from any host that has them.
func (r *Replica) fetch(ctx context.Context, at scstore.Position, wanted []scstore.Extent, class quicnet.Class) error {
	r.mu.Lock()
	t := r.table
	r.mu.Unlock()
	if t == nil {
		return fmt.Errorf("fetch blocks of volume %s: %w", r.id, scstore.ErrNotFound)
	}
	v, err := r.view()
	if err != nil {
		return err
	}
	var from []transfer.Peer
	for _, disk := range v.AnySources(at, r.set.rtt) {
		p := r.set.peer(disk, class)
		p.Intake = r.intake(class)
		from = append(from, p)
	}
	return transfer.Blocks(ctx, t, at, wanted, from, r.set.o.HostName)
}

// peer returns another host as a source of blocks.
func (s *Set) peer(disk meta.DiskID, class quicnet.Class) transfer.Peer {
	return transfer.Peer{Net: s.o.Net, Disk: disk, Class: class, Received: s.metrics.received}
}
