package replica

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/space/plan"
)

// Advancer moves the newest position of a volume without copies up to its present content.
//
// The mark of the newest position always stays (core.Retain), and with it every block that was overwritten since.
// Only volumes with copies are sealed by time. So without a further seal, the removal of the last snapshot of any
// other volume would free nothing.
type Advancer struct{ Set *Set }

// Advance seals a volume of this host if that lets the mark of its newest position go, and returns that position. The
// mark is removed in the background, after the new epoch is committed. It returns zero if it has sealed nothing.
func (a Advancer) Advance(ctx context.Context, id scstore.VolumeID) (left scstore.Position, err error) {
	r, ok := a.Set.lookup(id)
	if !ok {
		return left, nil
	}
	if err := r.writer.sealing.lock(ctx); err != nil {
		return left, err
	}
	defer r.writer.sealing.unlock()
	at, worth := a.newest(r)
	if !worth {
		return left, nil
	}
	_, sealed, err := r.writer.sealLocked(ctx, sealOptions{})
	if err != nil {
		return left, fmt.Errorf("advance volume %s: %w", id, err)
	} else if !sealed {
		return left, nil
	}
	r.scheduleReview()
	return at, nil
}

// Commit seals what was written to a volume of this host, and returns when the log has that position. Other hosts can
// copy only such positions. It does nothing for the volume of another host.
func (a Advancer) Commit(ctx context.Context, id scstore.VolumeID) error {
	r, ok := a.Set.lookup(id)
	if !ok {
		return nil
	}
	r.mu.Lock()
	owns := r.role() == core.Owner
	if r.mu.Unlock(); !owns {
		return nil
	}
	head, _, err := r.writer.seal(ctx)
	if err != nil {
		return err
	}
	r.scheduleReview()
	return r.writer.waitCommitted(ctx, head.Position)
}

// Present seals what was written to a volume of this host, and returns the position of its content. It needs no quorum.
// Errors: ErrNotFound, ErrReadOnly.
func (a Advancer) Present(ctx context.Context, id scstore.VolumeID) (scstore.Position, error) {
	r, err := a.Set.known(id)
	if err != nil {
		return scstore.Position{}, err
	}
	if err := r.writer.sealing.lock(ctx); err != nil {
		return scstore.Position{}, err
	}
	defer r.writer.sealing.unlock()
	head, _, err := r.writer.sealLocked(ctx, sealOptions{always: r.writer.hasOpenEpoch()})
	r.scheduleReview()
	return head.Position, err
}

// newest returns the newest position, and whether it is kept only because it is the newest. mu is not held.
func (Advancer) newest(r *Replica) (at scstore.Position, alone bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	at = r.facts.Head
	if err != nil || v.Followed() || !r.writer.mayAdvance(&v) {
		return at, false
	}
	_, now := r.retain(&v)
	return at, !slices.ContainsFunc(now.Keeps, func(k core.Keep) bool {
		return k.At == at && k.Reason != core.ReasonOwner && k.Reason != core.ReasonReported && !k.Anchors
	})
}

// mayAdvance reports whether a seal would leave the newest position behind. Replica.mu is held.
func (w *writer) mayAdvance(v *core.View) bool {
	r, none := w.r, scstore.Position{}
	settled := r.role() == core.Owner && w.device != nil && r.facts.Jump == nil && r.facts.Partial == none
	return settled && r.facts.Head != none && (w.device.Written() || w.midSeal.Load()) && (v.Followed() || len(r.facts.Pending) == 0)
}

// advancePast seals without waiting for the timer, if the newest position is among some that should go.
func (w *writer) advancePast(ctx context.Context, positions []plan.Ref) error {
	r := w.r
	waiting, cancel := context.WithTimeout(ctx, stepPatience)
	defer cancel()
	if err := w.sealing.lock(waiting); err != nil {
		return err
	}
	defer w.sealing.unlock()
	r.mu.Lock()
	due := r.role() == core.Owner && slices.Contains(positions, plan.Ref{Volume: r.id, At: r.facts.Head})
	r.mu.Unlock()
	if !due {
		return nil
	}
	_, _, err := w.sealLocked(ctx, sealOptions{})
	return err
}
