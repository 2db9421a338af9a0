package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/protocol"
)

// Recorder seals volumes for restore points. Package history decides when, and proposes the points.
type Recorder struct{ Set *Set }

// Recording is a moment of some volumes. This host keeps its positions until Release.
type Recording struct {
	At      time.Time // not before the moment, so the volumes have no write from after this time
	Volumes []meta.PointPart
	Commits []meta.Op // these have to be applied before the point
	Release func()
}

// Record seals volumes of this host at one point in the order of their writes, without pausing the guest. previous has
// the position of each volume's last restore point, or zero.
//
// Errors: ErrBusy while a volume moves, lacks blocks, or has too many epochs that are not committed; ErrNotFound.
func (rec Recorder) Record(ctx context.Context, previous map[scstore.VolumeID]scstore.Position) (out Recording, err error) {
	var members []*Replica
	for _, id := range slices.SortedFunc(maps.Keys(previous), func(a, b scstore.VolumeID) int { return slices.Compare(a[:], b[:]) }) {
		r, err := rec.Set.known(id)
		if err != nil {
			return out, err
		}
		members = append(members, r)
	}
	if out, err = rec.seal(ctx, members, previous); err != nil {
		return out, err
	}
	for i := range out.Volumes { // flushes need the tokens of sealing, so the map is read without them
		if part := &out.Volumes[i]; part.ChangedBytes < 0 {
			extents, _ := members[i].changed(ctx, previous[part.ID], part.Position) // the previous point may still be on its way here
			part.ChangedBytes = int64(scstore.CountBlocks(extents)) * scstore.BlockSize
		}
	}
	return out, nil
}

func (rec Recorder) seal(ctx context.Context, members []*Replica, previous map[scstore.VolumeID]scstore.Position) (out Recording, err error) {
	sealed, common := rec.withCommonMoments(members)
	for _, r := range sealed {
		if err := r.writer.sealing.lock(ctx); err != nil {
			return out, err
		}
		defer r.writer.sealing.unlock()
	}
	for _, r := range members {
		if err := r.writer.mayRecord(); err != nil {
			return out, err
		}
	}
	if slices.ContainsFunc(sealed, func(r *Replica) bool { return !r.writer.mayJoinMoment() }) {
		sealed, common = members, false
	}
	defer rec.Set.reviewer.wakeUp()
	m := &momentSeal{set: rec.Set, members: sealed}
	if out.Commits, err = m.seal(ctx); errors.Is(err, errNoMoment) { // a volume that was idle has got a write
		m = &momentSeal{set: rec.Set, members: sealed, always: true}
		out.Commits, err = m.seal(ctx)
	}
	if errors.Is(err, errNoMoment) {
		return out, fmt.Errorf("%v: %w", err, scstore.ErrBusy)
	} else if err != nil {
		return out, err
	}
	if !common { // the log would refuse the record of the moment
		out.Commits = out.Commits[:len(out.Commits)-1]
	}
	for _, r := range members {
		out.Volumes = append(out.Volumes, r.writer.record(previous[r.id]))
	}
	out.At, out.Release = m.metAt, func() {
		for _, r := range members {
			r.mu.Lock()
			r.writer.recorded.kept = nil
			r.mu.Unlock()
		}
	}
	return out, nil
}

// withCommonMoments adds the volumes that have their moments in common with some, and reports whether a seal of the
// result is such a moment. Tied disks have restore points of their own. If each were sealed alone for them, no time
// would be left for the common moments, which are all that their copies fetch.
func (rec Recorder) withCommonMoments(members []*Replica) (all []*Replica, common bool) {
	for _, id := range members[0].sealedTogether() {
		r, ok := rec.Set.lookup(id)
		if !ok {
			return members, false
		}
		all = append(all, r)
	}
	if slices.ContainsFunc(members, func(r *Replica) bool { return !slices.Contains(all, r) }) {
		return members, false
	}
	return all, true
}

// recorded is what an owner remembers of its last Recording. Replica.mu guards it.
type recorded struct {
	kept []scstore.Position // the position, until the log has decided about its point
	// bytes were written to device since the position at, and sealed.
	at     scstore.Position
	device *device.Handle
	bytes  int64
}

// mayRecord returns why a volume cannot get a restore point now. Errors: ErrBusy.
func (w *writer) mayRecord() error {
	r, joins := w.r, w.mayJoinMoment()
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	switch {
	case err != nil:
		return err
	case v.Restoring:
		return errRestoring
	case r.facts.Partial != (scstore.Position{}) || !r.baseComplete():
		return errStillFetching
	case r.source != nil:
		return fmt.Errorf("a move is under way: %w", scstore.ErrBusy)
	case !joins || r.owner.Outruns(&v, r.facts.Head, protocol.RoutineLead):
		return fmt.Errorf("its last writes still wait for a quorum, or for a copy: %w", scstore.ErrBusy)
	}
	return nil
}

// record keeps the position that was just sealed. ChangedBytes is negative if this host has not counted all writes since
// the previous point, as after a restart, a move or a rollback.
func (w *writer) record(previous scstore.Position) meta.PointPart {
	r := w.r
	r.mu.Lock()
	defer r.mu.Unlock()
	part := meta.PointPart{ID: r.id, Fence: r.facts.Fence, Position: r.facts.Head}
	switch last := w.recorded; {
	case previous == scstore.Position{}, previous == part.Position:
	case last.at == previous && last.device == w.device:
		part.ChangedBytes = last.bytes
	default:
		part.ChangedBytes = -1
	}
	w.recorded = recorded{kept: []scstore.Position{part.Position}, at: part.Position, device: w.device}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sealedAt = r.set.now() + r.set.o.SealInterval/4 // the next point comes first, and serves the copies too
	return part
}

// Unsealed reports whether this host may have written a volume beyond a position. False is a promise, so it is true
// while a seal runs, and while the host has not counted the writes from before its restart.
func (rec Recorder) Unsealed(id scstore.VolumeID, at scstore.Position) bool {
	r, ok := rec.Set.lookup(id)
	if !ok {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	w := &r.writer
	return r.facts.Fence != 0 && (r.facts.Head != at || w.device == nil || w.device.Written() || w.midSeal.Load())
}

// TakeWritten returns the volumes that have begun a new epoch since the last call.
func (rec Recorder) TakeWritten() map[scstore.VolumeID]meta.GroupID {
	w := &rec.Set.written
	w.mu.Lock()
	defer w.mu.Unlock()
	groups := w.groups
	w.groups = nil
	return groups
}

// writtenVolumes collects the result of TakeWritten, so that nobody has to poll idle volumes. Its mutex is a leaf.
type writtenVolumes struct {
	mu     sync.Mutex
	groups map[scstore.VolumeID]meta.GroupID
}

func (w *writtenVolumes) add(r *Replica) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.groups == nil {
		w.groups = map[scstore.VolumeID]meta.GroupID{}
	}
	w.groups[r.id] = r.groupID()
}
