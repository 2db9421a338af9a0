package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/protocol"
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
		s.replica(q.Volume) // A host that has nothing of the volume refuses the fence too.
	}
	r, ok := s.lookup(q.Volume)
	if !ok {
		return message.Holds{}, nil
	}
	answer, err := r.holds(q)
	if err != nil {
		return message.Holds{}, err
	}
	return r.describeHolds(ctx, answer)
}

// holds lets the copy's machine answer the question. mu is not held.
func (r *Replica) holds(q message.HoldsAsk) (answer protocol.AnswerHolds, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.set.view(q.Group, r.id)
	if err != nil {
		return answer, err
	}
	for _, action := range r.copy.Step(r.set.now(), protocol.HoldsAsked{Revoked: q.Fence, View: &v, Here: r.here()}) {
		switch a := action.(type) {
		case protocol.RefuseFence:
			if err := r.refuseLocked(q.Group, a.Fence); err != nil {
				return answer, err
			}
		case protocol.AnswerHolds:
			answer = a
		}
	}
	return answer, answer.Err
}

// refuse raises the floor, durably.
func (r *Replica) refuse(g meta.GroupID, f scstore.Fence) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.refuseLocked(g, f)
}

func (r *Replica) refuseLocked(g meta.GroupID, f scstore.Fence) error {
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

// describeHolds returns the message for an answer. It counts the blocks that a map lacks beyond the newest complete position.
func (r *Replica) describeHolds(ctx context.Context, answer protocol.AnswerHolds) (message.Holds, error) {
	m, newest := message.Holds{Complete: answer.Complete, Mapped: answer.Mapped, Tail: answer.Tail}, scstore.Position{}
	if n := len(m.Complete); n > 0 {
		newest = m.Complete[n-1]
	}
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
