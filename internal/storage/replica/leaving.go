package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/move"
)

// leaving implements move.Leaving: this host hands the volume over to another one.
type leaving struct{ r *Replica }

var _ move.Leaving = leaving{}

func (l leaving) ID() scstore.VolumeID { return l.r.id }

func (l leaving) Group() meta.GroupID { return l.r.groupID() }

func (l leaving) SizeBytes() int64 {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	return l.r.size()
}

func (l leaving) Join(s *move.Source) (scstore.Fence, error) {
	r := l.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.mayLeave(); err != nil {
		return 0, err
	}
	r.source = s
	r.ring()
	return r.facts.Fence, nil
}

func (l leaving) Rejoin(s *move.Source) core.Draining {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	l.r.source = s
	return *l.r.facts.Draining
}

// mayLeave returns an error if this host can't hand the volume over now. mu is held. Errors:
// ErrBusy.
func (r *Replica) mayLeave() error {
	switch role := r.role(); {
	case r.doubt != nil:
		return r.doubt
	case role == core.Source, role == core.InDoubt, role == core.Target:
		return scstore.Hint(fmt.Errorf("another move is under way: %w", scstore.ErrBusy), "wait for it to end")
	case role != core.Owner:
		return scstore.Hint(fmt.Errorf("this host does not write it: %w", scstore.ErrBusy), "see volume info for the host that does")
	case r.jump != nil:
		return scstore.Hint(fmt.Errorf("it is being rolled back: %w", scstore.ErrBusy), "wait for it to end")
	case r.v == nil:
		return fmt.Errorf("it is not open for writing: %w", scstore.ErrBusy)
	}
	return nil
}

func (l leaving) Commit(ctx context.Context) error {
	r := l.r
	if _, _, err := r.seal(ctx); err != nil {
		return err
	}
	committed := func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return len(r.facts.Pending) == 0
	}
	if !retry.Until(ctx, commitPatience, committed) {
		return fmt.Errorf("volume %s: its epochs are not committed: %w", r.id, scstore.ErrNoMajority)
	}
	return nil
}

func (l leaving) OpenBytes(ctx context.Context, limit int64) (int64, error) {
	return l.r.openBytes(ctx, limit)
}

func (l leaving) Freeze(ctx context.Context) error {
	r := l.r
	r.mu.Lock()
	gate, device := r.gate, r.device
	r.mu.Unlock()
	if device == nil {
		return fmt.Errorf("volume %s is not written here any more: %w", r.id, scstore.ErrFenced)
	}
	if err := gate.Pause(ctx); err != nil {
		return fmt.Errorf("volume %s: requests do not end: %v: %w", r.id, err, scstore.ErrBusy)
	}
	device.bind(nil) // refuses requests that bypass the gate
	return nil
}

func (l leaving) Final(ctx context.Context, since scstore.Position) (core.Point, []scstore.Extent, error) {
	final, err := l.r.last(ctx)
	if err != nil || final.Position == since {
		return final, nil, err
	}
	changed, err := l.r.changed(ctx, since, final.Position)
	if errors.Is(err, scstore.ErrNotFound) || l.r.changesSince(since) == nowhere { // without a common mark, every block may have changed
		return final, []scstore.Extent{{Count: uint64(l.SizeBytes()) / scstore.BlockSize}}, nil
	}
	return final, changed, err
}

// last seals the last writes, and returns the last epoch under this host.
func (r *Replica) last(ctx context.Context) (core.Point, error) {
	if _, _, err := r.seal(ctx); err != nil {
		return core.Point{}, err
	}
	r.mu.Lock()
	head, pending := r.facts.Head, slices.Clone(r.facts.Pending)
	r.mu.Unlock()
	if n := len(pending); n > 0 {
		return pending[n-1], nil
	}
	v, err := r.view()
	if err != nil {
		return core.Point{}, err
	}
	rec := v.Record
	if rec.Head != head {
		return core.Point{}, fmt.Errorf("volume %s ends at %s here and at %s in the log: %w", r.id, head, rec.Head, scstore.ErrFenced)
	}
	return core.Point{Position: head, Parent: rec.Parent, Digest: rec.Digest}, nil
}

func (l leaving) Mark(d core.Draining) error {
	r := l.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.facts.Fence != d.Fence || r.facts.Fence <= r.facts.Floor {
		return fmt.Errorf("volume %s is not written under fence %d any more: %w", r.id, d.Fence, scstore.ErrFenced)
	}
	r.facts.Draining = &d
	if err := r.save(); err != nil {
		r.facts.Draining = nil
		return err
	}
	return nil
}

// Resume removes the draining mark and continues under the old fence. If the fence is gone, the
// tenure ends before any request is answered.
func (l leaving) Resume() error {
	return l.end(func(r *Replica, v *core.View) error {
		r.source, r.facts.Draining = nil, nil
		err := r.save() // if this fails, a restart asks the log again, with the same result
		switch {
		case r.facts.Fence == 0:
		case v.Live && meta.Reincarnated(r.facts.Fence, v.Tenure.Fence): // a review keeps its writes
			r.nudge()
		case !v.Live || v.Tenure.Fence > r.facts.Fence:
			r.lose(v, v.Awaits(r.facts.Fence))
		case r.v == nil: // after a restart
			opened, dirty, openErr := r.openVolume()
			if openErr == nil {
				r.serve(opened, dirty)
			}
			return errors.Join(err, openErr)
		default:
			r.device.bind(r.v)
			r.gate.Resume()
		}
		return err
	})
}

// ServeNext continues after Cancel, under the fence that Cancel granted. Epochs that were sealed
// under the old fence and are not in the history become part of the next epoch. That is safe,
// because no other host has them.
func (l leaving) ServeNext() error {
	return l.end(func(r *Replica, v *core.View) error {
		r.source, r.facts.Draining = nil, nil
		if !v.Owns() || r.facts.Fence == 0 || r.facts.Fence >= v.Tenure.Fence || v.Awaits(r.facts.Fence) {
			return r.save() // a review does the rest
		}
		return r.adopt(v.Tenure.Fence, v.Start)
	})
}

// GiveUp ends the right to write after the hand-off. The last position stays complete here, so that
// it can be read here and fetched by other hosts.
func (l leaving) GiveUp(fence scstore.Fence, to meta.DiskID) error {
	return l.end(func(r *Replica, _ *core.View) error {
		r.source = nil
		if r.facts.Fence != 0 && r.facts.Fence <= fence {
			cause := fmt.Errorf("volume %s was moved to host %s: %w", r.id, r.set.o.HostName(to), scstore.ErrFenced)
			r.endTenure(scstore.Hint(cause, "connect to the host that has it now"))
			return nil
		}
		r.facts.Draining = nil
		return r.save()
	})
}

// end runs the last step of a hand-off with the newest state. It holds mu meanwhile.
func (l leaving) end(step func(r *Replica, v *core.View) error) error {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	v, err := l.r.view()
	if err != nil {
		return err
	}
	return step(l.r, &v)
}

func (l leaving) Leave(s *move.Source) {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	if l.r.source == s {
		l.r.source = nil
	}
}
