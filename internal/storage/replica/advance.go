package replica

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// Advancer moves the newest position of a volume without copies up to its present content.
//
// The mark of the newest position always stays (core.Needless), and with it every block that was overwritten since.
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
	if err := r.lockSealing(ctx); err != nil {
		return left, err
	}
	defer r.unlockSealing()
	at, worth := a.newest(r)
	if !worth {
		return left, nil
	}
	_, sealed, err := r.sealLocked(ctx, sealing{})
	if err != nil {
		return left, fmt.Errorf("advance volume %s: %w", id, err)
	} else if !sealed {
		return left, nil
	}
	r.nudge()
	return at, nil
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
		if r.device != nil && r.facts.Head != (scstore.Position{}) {
			h.Bytes = r.device.written.Load()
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
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	at = r.facts.Head
	settled := r.role() == core.Owner && r.device != nil && r.facts.Draining == nil && r.source == nil && r.facts.Jump == nil && len(r.facts.Pending) == 0
	if err != nil || !settled || v.Followed() || at == (scstore.Position{}) || r.facts.Partial != (scstore.Position{}) {
		return at, false
	}
	if slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Disk != v.Disk && core.NewestOf(m) == at }) {
		return at, false // a former owner's copy keeps it
	}
	return at, !slices.ContainsFunc(v.Roots, func(root meta.Root) bool { return root.Position == at && root.Kind != meta.RootHead })
}
