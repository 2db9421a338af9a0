package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// learnInterval is the time between two attempts to fetch a map.
const learnInterval = 200 * time.Millisecond

// learnMap fetches the map of a volume that this host owns by the log. The map is missing if
// RELEASE was lost, if this host restarted before RELEASE came, or if the volume was promoted to a
// host without a copy. Requests wait until another host has sent the map. learnMap may be called
// again, and returns false if this host is closing.
//
// Writes of whole blocks could be acknowledged before the map is here. That would save a round trip
// in a rare case, and would need a second kind of table (decision 018). Precondition: mu is held.
func (r *Replica) learnMap(fence scstore.Fence, start scstore.Position) bool {
	if r.moving.blind == fence {
		return true
	}
	g := r.groupID()
	if !r.set.spawn(func(ctx context.Context) { r.learn(ctx, g, fence, start) }) {
		return false
	}
	if v, err := r.view(); err == nil && r.table == nil { // a guest that connects now keeps the size that it is told
		r.facts.SizeBytes = max(r.facts.SizeBytes, v.Record.SizeBytes)
	}
	r.moving.blind = fence
	r.hold()
	r.set.log.Info("this host owns a volume, and waits for its map", "volume", r.id, "fence", uint64(fence), "from", start.String())
	return true
}

// learn tries to fetch the map of the fence's start until it has it, or another host has a newer
// fence.
func (r *Replica) learn(ctx context.Context, g meta.GroupID, fence scstore.Fence, start scstore.Position) {
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.moving.blind == fence {
			r.moving.blind = 0
		}
	}()
	for ctx.Err() == nil {
		r.mu.Lock()
		v, err := r.set.view(g, r.id)
		gone := err == nil && (!r.mayOwn(&v) || v.Tenure.Fence != fence)
		if gone && r.moving.blind == fence {
			r.unhold(fmt.Errorf("volume %s went on to another host: %w", r.id, scstore.ErrFenced))
		}
		r.mu.Unlock()
		if gone {
			return
		}
		var from []meta.DiskID
		if err == nil {
			from = r.holders(&v)
		}
		for _, disk := range from {
			if err = r.learnFrom(ctx, g, disk, fence, start); err == nil {
				return
			}
			if ctx.Err() == nil {
				r.set.log.Warn("the map of a volume did not come", "volume", r.id, "position", start.String(), "from", disk, "err", err)
			}
		}
		pause(ctx, learnInterval)
	}
}

// holders returns the hosts that may have the map of the tenure's start: those with a complete
// copy, then the latest owners. If the start is the zero position, only the base is needed, and
// this host may have that itself.
func (r *Replica) holders(v *core.View) []meta.DiskID {
	if v.Start == (scstore.Position{}) {
		base, err := r.set.view(v.Group, v.Record.Base)
		if err != nil {
			return nil
		}
		return append(base.Sources(v.Record.BasePosition, r.set.rtt), r.set.o.Disk)
	}
	list := v.CompleteHolders(v.Start)
	for _, g := range slices.Backward(v.Grants) {
		if g.Holder != "" && g.Fence < v.Tenure.Fence && g.Fence+2 >= v.Tenure.Fence && !slices.Contains(list, g.Holder) {
			list = append(list, g.Holder)
		}
	}
	return slices.DeleteFunc(list, func(d meta.DiskID) bool { return d == r.set.o.Disk })
}

// learnFrom fetches the map from one host, and begins to serve the volume. If a jump was running,
// the first map may be that of the jump's target (see partial).
func (r *Replica) learnFrom(ctx context.Context, g meta.GroupID, from meta.DiskID, fence scstore.Fence, start scstore.Position) error {
	for range 2 {
		at, err := r.partial(ctx, start, from)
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
	case !r.mayOwn(&v) || v.Tenure.Fence != fence:
		return fmt.Errorf("volume %s: fence %d: %w", r.id, fence, scstore.ErrFenced)
	case !r.shows(start):
		return fmt.Errorf("volume %s: the map of %s is not here: %w", r.id, start, scstore.ErrAbsent)
	}
	return r.adopt(fence, start)
}
