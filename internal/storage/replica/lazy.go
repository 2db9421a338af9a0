package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// A lazy copy is a map that follows its owner. A read fetches the blocks that it needs, and these
// stay until they are overwritten. So other hosts must keep the position of the map, and each older
// position that is still read here. The log tells them: it lists the map of this host, and a pin
// for each of the older positions. A lazy copy moves to the next position only when these pins are
// in the log.

// planMap is plan for a copy that needs the map of its next position. That is a lazy copy, or a
// copy with missing blocks that no host has any more at its present position. mu is held.
func (r *Replica) planMap(v *core.View, to scstore.Position) (plan, bool) {
	if to == (scstore.Position{}) || r.mapsOn || r.set.now() < r.retryAt || !r.readersKept(v) {
		return plan{}, false
	}
	p := plan{to: to, maps: true, holders: v.Sources(to, r.set.rtt)}
	return p, len(p.holders) > 0 && r.leased(v, to)
}

// nextMap returns the next position of a lazy copy, or zero. If a jump was running when the copy
// became lazy, its target comes first, so that the staged blocks are used. mu is held.
func (r *Replica) nextMap(v *core.View, h *core.Here) scstore.Position {
	if j := r.facts.Jump; j != nil && !j.Map && v.InHistory(j.To) && j.To.Compare(h.NewestMap(v)) > 0 {
		if len(v.Sources(j.To, r.set.rtt)) > 0 {
			return j.To
		}
		r.giveBack(j.From) // no host has the target any more
	}
	return core.NextMap(v, h)
}

// readersKept reports whether the log keeps every position that is read here and has missing
// blocks. It proposes pins for the others. mu is held.
func (r *Replica) readersKept(v *core.View) bool {
	kept := true
	for _, at := range r.readAt() {
		kept = kept && slices.ContainsFunc(v.Roots, func(o meta.Root) bool {
			return o.Position == at && (o.Kind == meta.RootRead && o.Disk == v.Disk || o.Kind == meta.RootSnapshot || o.Kind == meta.RootClone)
		})
		r.keepRead(at)
	}
	return kept
}

// keepReads renews the pins of positions that are read here, and releases those that are no longer
// read. mu is held.
func (r *Replica) keepReads(v *core.View) {
	read := r.readAt()
	if j := r.backfill.job; j != nil {
		read = append(read, j.from)
	}
	for _, pin := range v.Pins {
		switch {
		case pin.Kind != meta.PinRead || pin.Disk != v.Disk:
		case slices.Contains(read, pin.Position):
			r.keepRead(pin.Position)
		default:
			delete(r.reads, pin.Position)
			r.set.proposer.Propose("unread"+r.id.String(), r.groupID(), meta.DropPin{ID: r.id, Pin: pin.ID})
		}
	}
}

// keepRead pins a position that is read here, or renews the pin after a third of its lease.
// mu is held.
func (r *Replica) keepRead(at scstore.Position) {
	s := r.set
	if asked, ok := r.reads[at]; ok && s.now()-asked < pinLease/3 {
		return
	}
	if s.proposer.Propose("read"+r.id.String()+at.String(), r.groupID(), meta.PutPin{ID: r.id, Pin: meta.Pin{
		ID: s.pinID(r.id, at, meta.PinRead), Kind: meta.PinRead, Position: at, Disk: s.o.Disk, LeaseMs: pinLease.Milliseconds(),
	}}) {
		r.reads[at] = s.now()
	}
}

// readAt returns the positions that are read here and have missing blocks, each once. mu is held.
func (r *Replica) readAt() (list []scstore.Position) {
	for d := range r.readers {
		if !r.has(d.at) && !slices.Contains(list, d.at) {
			list = append(list, d.at)
		}
	}
	return list
}

// startMap fetches the map of a copy's next position in the background.
func (s *Set) startMap(r *Replica, p plan) {
	r.mu.Lock()
	r.mapsOn = true
	r.mu.Unlock()
	ended := func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mapsOn = false
		if err == nil {
			r.failures, r.retryAt = 0, 0
			r.setLack(nil)
		} else {
			r.failed()
		}
	}
	if !s.take(s.jumps, func(ctx context.Context) {
		var err error
		for _, disk := range p.holders {
			if _, err = r.partial(ctx, p.to, disk); err == nil || ctx.Err() != nil {
				break
			}
			err = fmt.Errorf("host %s: %w", s.o.HostName(disk), err)
		}
		if err != nil && ctx.Err() == nil {
			s.log.Warn("a copy does not know the next position yet", "volume", r.id, "to", p.to.String(), "err", err)
		}
		ended(err)
		s.wakeUp()
	}) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mapsOn = false // the next tick tries again
	}
}

// noteAge records when this host heard of a position newer than the one that it shows. mu is held.
func (r *Replica) noteAge(v *core.View, h *core.Here) {
	switch {
	case r.facts.Fence != 0 || r.table == nil || h.NewestMap(v) == v.Record.Head:
		r.behind = 0
	case r.behind == 0:
		r.behind = max(r.set.now(), 1)
	}
}

// age returns the time since then, 0 if the copy shows the newest position. mu is held.
func (r *Replica) age() time.Duration {
	if r.behind == 0 {
		return 0
	}
	return r.set.now() - r.behind
}

// readBefore returns the changed blocks that will probably be read again. They have changed since a
// position, and their old content was read and is here.
func (r *Replica) readBefore(t *table.Table, from scstore.Position, changed []scstore.Extent) (list []scstore.Extent, err error) {
	changed = r.heat.Again(changed)
	if from == (scstore.Position{}) || len(changed) == 0 {
		return nil, nil
	}
	return t.Data(from, changed...)
}

// MaxNewerExtents limits the extents that wait to be fetched again.
const MaxNewerExtents = 64 << 10

// addNewer adds extents, in ascending order, to those that are fetched again soon. mu is held.
func (r *Replica) addNewer(list []scstore.Extent) {
	r.newer = append(r.newer, propagate.Subtract(list, r.newer)...)
	slices.SortFunc(r.newer, func(a, b scstore.Extent) int { return cmp.Compare(a.First, b.First) })
	r.newer = r.newer[:min(len(r.newer), MaxNewerExtents)]
}

// refetchDue reports whether there are blocks to fetch again. mu is held.
func (r *Replica) refetchDue() bool {
	return r.lazy && len(r.newer) > 0 && !r.refetching && r.facts.Partial != (scstore.Position{})
}

// startRefetch fetches changed blocks that were read before, in the background. After an error the
// next read fetches them.
func (s *Set) startRefetch(r *Replica) {
	s.take(s.fillers, func(ctx context.Context) {
		r.mu.Lock()
		due, list := r.refetchDue(), r.newer
		if due {
			r.refetching, r.newer = true, nil
		}
		r.mu.Unlock()
		if !due {
			return
		}
		err := s.refetch(ctx, r, list)
		r.mu.Lock()
		r.refetching = false
		r.mu.Unlock()
		if err != nil && ctx.Err() == nil {
			s.log.Debug("what was read before is not fetched ahead", "volume", r.id, "err", err)
		}
		s.wakeUp()
	})
}

// refetch fetches blocks at the newest position, a few MiBs at a time.
func (s *Set) refetch(ctx context.Context, r *Replica, list []scstore.Extent) error {
	for len(list) > 0 {
		r.mu.Lock()
		at, stop := r.facts.Partial, !r.lazy
		r.mu.Unlock()
		if stop || !s.roomy() {
			return nil
		}
		first := uint64(list[0].First) / transfer.SpanBlocks * transfer.SpanBlocks
		window := scstore.Extent{First: scstore.BlockIndex(first), Count: refetchSpans * transfer.SpanBlocks}
		part := propagate.Intersect(list, []scstore.Extent{window})
		list = propagate.Subtract(list, part)
		if err := r.fetchExactly(ctx, at, part, quicnet.ClassPrefetch); err != nil {
			return err
		}
	}
	return nil
}
