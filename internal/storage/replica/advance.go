package replica

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/storage/replica/core"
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

// Holding is a volume whose newest position keeps data that nobody needs.
type Holding struct {
	ID scstore.VolumeID
	// Bytes were written or discarded since that position, which keeps no more than that. Those from before a restart
	// count as one block.
	Bytes int64
}

// Holdings lists the volumes for which Advance is worth calling.
func (a Advancer) Holdings() (list []Holding) {
	for _, r := range a.Set.all() {
		h := Holding{ID: r.id}
		r.mu.Lock()
		if r.writer.device != nil && r.facts.Head != (scstore.Position{}) {
			h.Bytes = r.writer.device.written.Load()
		}
		r.mu.Unlock()
		if h.Bytes == 0 {
			continue
		}
		if _, alone := a.newest(r); alone {
			list = append(list, h)
		}
	}
	return list
}

// newest returns the newest position, and whether it is kept only because it is the newest. mu is not held.
func (Advancer) newest(r *Replica) (at scstore.Position, alone bool) {
	return r.writer.newest(func(v *core.View, k core.Keep) bool {
		return v.Followed() || k.Reason != core.ReasonOwner && k.Reason != core.ReasonReported
	})
}

// newest returns the newest position, and whether a seal would let its mark go: no reason to keep it stays. Replica.mu
// is not held.
func (w *writer) newest(stays func(*core.View, core.Keep) bool) (at scstore.Position, goes bool) {
	r := w.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	at = r.facts.Head
	settled := r.role() == core.Owner && w.device != nil && r.facts.Jump == nil && r.facts.Partial == scstore.Position{}
	if err != nil || !settled || at == (scstore.Position{}) || !v.Followed() && len(r.facts.Pending) > 0 {
		return at, false
	}
	_, now := r.retain(&v)
	return at, !slices.ContainsFunc(now.Keeps, func(k core.Keep) bool { return k.At == at && stays(&v, k) })
}

// advanceNow seals without waiting for the timer, if that frees the blocks that were overwritten since the last seal. It is
// for a write that lacks space.
func (w *writer) advanceNow(ctx context.Context) {
	if _, goes := w.newest(func(_ *core.View, k core.Keep) bool {
		return k.Priority >= core.PriorityPromised && k.Reason != core.ReasonOwner || k.Reason == core.ReasonReader && k.Disk == ""
	}); goes {
		_, _, _ = w.seal(ctx) // if it fails, the write is refused
		w.r.scheduleReview()
	}
}

// handingOver reports whether a hand-off from this host is running. mu is not held.
func (r *Replica) handingOver() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.source != nil
}
