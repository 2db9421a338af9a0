package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
	"scstore/internal/storage/replica/core"
)

// learnInterval is the time between two attempts to fetch a map.
const learnInterval = 200 * time.Millisecond

// learnMap fetches the block index of a volume that this host owns by the log. The map is missing if
// RELEASE was lost, if this host restarted before RELEASE came, or if the volume was promoted to a
// host without a copy. Requests wait until another host has sent the map. learnMap may be called
// again, and returns false if this host is closing.
//
// Writes of whole blocks could be acknowledged before the map is here. That would save a round trip
// in a rare case, and would need a second kind of table (decision 018). Precondition: Replica.mu is held.
func (w *writer) learnMap(fence scstore.Fence, start scstore.Position) bool {
	r := w.r
	if w.awaitedFence == fence {
		return true
	}
	g := r.groupID()
	if !r.set.spawn(func(ctx context.Context) { w.learn(ctx, g, fence, start) }) {
		return false
	}
	if v, err := r.view(); err == nil && r.table == nil { // a guest that connects now keeps the size that it is told
		r.facts.SizeBytes = max(r.facts.SizeBytes, v.Record.SizeBytes)
	}
	w.awaitedFence = fence
	w.hold()
	r.set.log.Info("this host owns a volume, and waits for its block index", "volume", r.id, "fence", uint64(fence), "from", start.String())
	return true
}

// learn tries to fetch the map of the fence's start until it has it, or another host has a newer
// fence.
func (w *writer) learn(ctx context.Context, g meta.GroupID, fence scstore.Fence, start scstore.Position) {
	r := w.r
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if w.awaitedFence == fence {
			w.awaitedFence = 0
		}
	}()
	for ctx.Err() == nil {
		r.mu.Lock()
		v, err := r.set.view(g, r.id)
		gone := err == nil && (!w.mayOwn(&v) || v.Tenure.Fence != fence)
		if gone && w.awaitedFence == fence {
			w.unhold(fmt.Errorf("volume %s went on to another host: %w", r.id, scstore.ErrFenced))
		}
		r.mu.Unlock()
		if gone {
			return
		}
		var from []meta.DiskID
		if err == nil {
			from = w.holders(&v)
		}
		hears := r.set.o.Hears // After a promote the lost owner is among them, and a question to it would wait for its timeout.
		slices.SortStableFunc(from, func(a, b meta.DiskID) int { return order.TrueFirst(hears(a), hears(b)) })
		for _, disk := range from {
			if err = w.learnFrom(ctx, g, disk, fence, start); err == nil {
				return
			}
			if ctx.Err() == nil {
				r.set.log.Warn("the map of a volume did not come", "volume", r.id, "position", start.String(), "from", disk, "err", err)
			}
		}
		pause(ctx, learnInterval)
	}
}

// holders returns the hosts that may have the map of the tenure's start. If that is the zero position, only the
// base is needed, and this host may have that itself.
func (w *writer) holders(v *core.View) []meta.DiskID {
	r := w.r
	if v.Start == (scstore.Position{}) {
		base, err := r.set.view(v.Group, v.Record.Base)
		if err != nil {
			return nil
		}
		return append(base.Sources(v.Record.BasePosition, r.set.rtt), r.set.o.Disk)
	}
	return v.StartHolders()
}

// learnFrom fetches the map from one host, and begins to serve the volume. If a jump was running,
// the first map may be that of the jump's target (see fetchMap).
func (w *writer) learnFrom(ctx context.Context, g meta.GroupID, from meta.DiskID, fence scstore.Fence, start scstore.Position) error {
	r := w.r
	for range 2 {
		at, err := r.follower.fetchMap(ctx, start, from)
		if err != nil {
			return err
		}
		if at == start {
			break
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.set.view(g, r.id)
	switch {
	case err != nil:
		return err
	case !w.mayOwn(&v) || v.Tenure.Fence != fence:
		return fmt.Errorf("volume %s: fence %d: %w", r.id, fence, scstore.ErrFenced)
	case !r.shows(start):
		return fmt.Errorf("volume %s: the block index of %s is not here: %w", r.id, start, scstore.ErrAbsent)
	}
	return w.adopt(fence, start)
}
