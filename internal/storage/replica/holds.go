package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
)

// answerHolds handles HOLDS?, from a host that promotes a volume.
func (sv *server) answerHolds(ctx context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
	q, err := message.ParseHoldsAsk(request)
	if err != nil {
		return nil, err
	}
	m, err := sv.holds(ctx, q)
	if err != nil {
		return nil, fmt.Errorf("list the positions of volume %s: %w", q.Volume, err)
	}
	return m.AppendTo(nil), nil
}

// holds returns this host's positions of a volume. If the request names a fence, it first waits
// until this host has applied the revocation and durably refuses data under that fence. So no later
// write can make the reply wrong.
func (sv *server) holds(ctx context.Context, q message.HoldsAsk) (message.Holds, error) {
	s := sv.s
	if !slices.Contains(s.o.Groups, q.Group) {
		return message.Holds{}, fmt.Errorf("group %d: %w", q.Group, scstore.ErrNotFound)
	}
	if q.Fence != 0 {
		applied := func() bool {
			v, err := s.view(q.Group, q.Volume)
			return err == nil && v.Live && v.Tenure.Fence > q.Fence
		}
		if !retry.Until(ctx, time.Minute, applied) {
			return message.Holds{}, fmt.Errorf("fence %d is not revoked here: %w", q.Fence, scstore.ErrBusy)
		}
		if err := s.replica(q.Volume).refuse(q.Group, q.Fence); err != nil {
			return message.Holds{}, err
		}
	}
	r, ok := s.lookup(q.Volume)
	if !ok {
		return message.Holds{}, nil
	}
	v, err := s.view(q.Group, q.Volume)
	if err != nil {
		return message.Holds{}, err
	}
	return r.held(ctx, &v)
}

// refuse raises the floor, durably.
func (r *Replica) refuse(g meta.GroupID, f scstore.Fence) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.setGroup(g)
	if r.refused >= f {
		return nil
	}
	r.writer.refuseUpTo(f)
	r.facts.Floor = max(r.facts.Floor, f)
	if r.doubt != nil {
		return nil // in doubt this host writes under no fence, and saves no facts
	}
	return r.save()
}

// held lists the positions of the history that are here.
func (r *Replica) held(ctx context.Context, v *core.View) (message.Holds, error) {
	r.mu.Lock()
	m := message.Holds{Complete: slices.Clone(r.facts.Holds)}
	newest := r.facts.Newest(v)
	for _, at := range r.table.Marks() {
		if at.Compare(newest) > 0 && at.Compare(m.Mapped) > 0 && v.InHistory(at) {
			m.Mapped = at
		}
	}
	r.mu.Unlock()
	m.Complete = slices.DeleteFunc(m.Complete, func(at scstore.Position) bool { return !v.InHistory(at) })
	if n := len(m.Complete); n > message.MaxHeldPositions {
		m.Complete = m.Complete[n-message.MaxHeldPositions:]
	}
	if m.Mapped == (scstore.Position{}) {
		return m, nil
	}
	extents, err := r.changed(ctx, newest, m.Mapped)
	if err != nil {
		return message.Holds{}, err
	}
	m.Blocks, m.Extents = scstore.CountBlocks(extents), uint64(len(extents))
	return m, nil
}
