package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

// seal ends the open epoch if it has writes, and reports whether it did. It returns the point of
// the newest epoch. Replica.mu is not held.
func (w *writer) seal(ctx context.Context) (core.Point, bool, error) {
	if err := w.sealing.lock(ctx); err != nil {
		return core.Point{}, false, err
	}
	defer w.sealing.unlock()
	return w.sealLocked(ctx, sealOptions{})
}

// sealOptions says how to seal.
type sealOptions struct {
	always   bool // also without writes
	unhashed bool // a flush waits, and the epoch is pushed
	forFlush bool // one sync covers the data, the mark and the facts: see saveForFlush
	progress func(done, total int64)
	meet     func() // see volume.SealOptions
}

// sealLocked ends the open epoch: step W5. It hashes
// the epoch only if copies at other sites will ask for digests (decision 048). The caller has the
// token of sealing, and does not hold mu.
func (w *writer) sealLocked(ctx context.Context, how sealOptions) (core.Point, bool, error) {
	r := w.r
	r.mu.Lock()
	v, tap, d, head := w.volume, w.tap, w.device, w.headPoint()
	missing := r.lacksBlocks()
	unsaved, refused := r.unsaved, r.notWritten()
	state, _ := r.view() // after an error nothing is hashed, which is always allowed
	// After a hand-off, the members have confirmed their positions only to the former owner. That one has left room for one more epoch.
	tooFarAhead := head.Position.Fence == r.facts.Fence && r.owner.Outruns(&state, head.Position, protocol.MaxLead)
	r.mu.Unlock()
	switch {
	case v == nil || d == nil:
		return core.Point{}, false, fmt.Errorf("seal volume %s: %w", r.id, refused)
	case !d.Written() && !how.always:
		if unsaved {
			r.mu.Lock()
			defer r.mu.Unlock()
			return head, false, r.save()
		}
		return head, false, nil
	case tooFarAhead:
		if err := w.awaitMembers(ctx); err != nil {
			return core.Point{}, false, err
		}
		return w.sealLocked(ctx, how)
	}
	streams := state.Streams && state.Placement.Waits() // Flushes wait behind the mark until the seal has ended.
	written, undo := w.beginSeal(d)
	m, err := w.sealVolume(ctx, v, volume.SealOptions{
		Unhashed: !state.Followed() || how.unhashed || streams, Unsynced: how.forFlush, Progress: how.progress, Meet: how.meet,
	})
	p := core.Point{Position: m.Position, Parent: m.Parent, Digest: m.Root, Complete: !missing}
	r.mu.Lock()
	defer r.mu.Unlock()
	w.midSeal.Store(false)
	if err == nil && w.volume != v {
		err = fmt.Errorf("seal volume %s: %w", r.id, scstore.ErrFenced)
	}
	if err != nil {
		undo()
		tap.SealEnded(false)
		return core.Point{}, false, err
	}
	r.facts.Pending = append(r.facts.Pending, p)
	w.recorded.bytes += written
	// From here on, blocks that a rollback has copied belong to the epoch.
	r.facts.Head, r.facts.Jump = p.Position, nil
	if missing && !r.lacksBlocks() { // the missing blocks have arrived meanwhile, for this mark too
		p.Complete = true
		r.facts.Pending[len(r.facts.Pending)-1].Complete = true
	}
	if p.Complete {
		r.facts.AddComplete(p.Position)
	}
	w.mu.Lock()
	w.sealedAt = r.set.now()
	w.ages.Sealed(p.Position)
	w.mu.Unlock()
	r.set.metrics.seals.Inc()
	r.set.log.Debug("an epoch is sealed", "volume", r.id, "position", p.Position.String(), "bytes", written)
	// The machine proposes the epoch only after the facts are written.
	if how.forFlush || streams {
		err = r.saveForFlush()
	} else {
		err = r.save()
	}
	tap.SealEnded(err == nil)
	return p, true, err
}

// awaitMembers waits until one more epoch would leave no member of the in-sync set too far behind: invariant P7 of package protocol.
// Replica.mu is not held.
func (w *writer) awaitMembers(ctx context.Context) error {
	r := w.r
	ctx, end := retry.Wait(ctx, forSyncCopies)
	defer end()
	return r.wait(ctx, func() (bool, error) {
		v, err := r.view()
		if err != nil {
			return false, err
		}
		return w.volume == nil || !r.owner.Outruns(&v, r.facts.Head, protocol.MaxLead), nil
	})
}

// beginSeal moves the count and the age of the open writes to the epoch that is about to be sealed. undo moves them back.
func (w *writer) beginSeal(d *device.Handle) (written int64, undo func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	first := cmp.Or(d.FirstWrite(), w.r.set.now())
	w.midSeal.Store(true)
	n := d.TakeWrites()
	w.ages.Sealing(first)
	return n, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.ages.Sealing(0); n > 0 {
			d.AddEarlierWrites(n, first)
		}
	}
}

// postponeSeal makes the next seal by time wait for a whole interval.
func (w *writer) postponeSeal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sealedAt = w.r.set.now()
}

// lastSeal returns the time from which the interval until the next seal counts.
func (w *writer) lastSeal() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sealedAt
}

// notWritten returns the error for a command that needs the volume's owner, which this host is not: the
// reason if the volume is in doubt here, else ErrReadOnly. mu is held.
func (r *Replica) notWritten() error {
	if r.doubt != nil {
		return r.doubt
	}
	return fmt.Errorf("it is not written here: %w", scstore.ErrReadOnly)
}

// headPoint returns the last sealed epoch. If it is in the history already, only its position is
// set. Replica.mu is held.
func (w *writer) headPoint() core.Point {
	r := w.r
	if n := len(r.facts.Pending); n > 0 {
		return r.facts.Pending[n-1]
	}
	return core.Point{Position: r.facts.Head, Complete: r.facts.Partial == scstore.Position{}}
}

// sealVolume seals the volume. The digest of a span
// covers all of its blocks. So if a span was written in part, its missing blocks are fetched first.
func (w *writer) sealVolume(ctx context.Context, v *volume.Volume, o volume.SealOptions) (volume.Manifest, error) {
	r := w.r
	if o.Unhashed {
		return v.SealWith(ctx, o)
	}
	for {
		m, err := v.SealWith(ctx, o)
		var missing *volume.MissingError
		if !errors.As(err, &missing) {
			if err == nil || r.repaired(ctx, scstore.Position{}, err, quicnet.ClassHot) != nil {
				return m, err
			}
			continue
		}
		if err := r.fetchMissing(missing, scstore.Position{}, func(t transfer.Target) error {
			return r.set.fetcher.Spans(ctx, t, missing.Extents, quicnet.ClassHot)
		}); errors.Is(err, scstore.ErrNoSpace) { // a full host has to seal before it can hand over
			o.Unhashed = true
		} else if err != nil {
			return m, fmt.Errorf("seal volume %s: %w", r.id, err)
		}
	}
}

// needsFirstEpoch reports whether the volume needs a position although nothing was written. Replica.mu is held.
func (w *writer) needsFirstEpoch() bool {
	h := w.r.here()
	return protocol.NeedsFirstEpoch(&h, w.r.size())
}

// sealByTime seals an epoch in the background, together with the volumes of its VM if there are such.
func (w *writer) sealByTime(a protocol.SealByTime) {
	r := w.r
	if len(a.Together) > 0 && r.set.sealMoment(a.Together, a.Uncredited || a.Always) || !w.sealing.tryLock() {
		return
	}
	if !r.set.take(r.set.slots.seals, func(ctx context.Context) {
		defer w.sealing.unlock()
		r.mu.Lock()
		how := sealOptions{always: a.Always || w.needsFirstEpoch()}
		r.mu.Unlock()
		if _, _, err := w.sealLocked(ctx, how); err != nil && ctx.Err() == nil {
			r.set.log.Warn("an epoch can't be sealed", "volume", r.id, "err", err)
			w.postponeSeal()
		}
		r.set.reviewer.wakeUp()
	}) {
		w.sealing.unlock()
	}
}

// Snapshot creates a snapshot of the volume's present content, and returns its position. progress
// gets the bytes hashed so far and in total, if the seal hashes. Errors: ErrReadOnly if this host is
// not the owner, ErrCorrupt if the volume is in doubt here; ErrExists; ErrBusy during a move;
// ErrNoMajority.
func (s *Set) Snapshot(ctx context.Context, id scstore.VolumeID, name string, progress func(done, total int64)) (scstore.Position, error) {
	s.space.MakeRoomForRecords(ctx)
	at, err := s.snapshot(retry.Ensure(ctx), id, name, progress)
	if err != nil {
		return at, fmt.Errorf("snapshot %q of volume %s: %w", name, id, err)
	}
	return at, nil
}

// CopyPrefix begins the names of the snapshots that Keep creates.
const CopyPrefix = meta.CopyPrefix

// Keep creates a snapshot of the volume's present content, on which clones can be based, and
// returns its position. The snapshot is named after the position, so all clones of the same content
// share it. Errors: those of Snapshot.
func (s *Set) Keep(ctx context.Context, id scstore.VolumeID) (scstore.Position, error) {
	return s.Snapshot(ctx, id, CopyPrefix, nil)
}

func (s *Set) snapshot(ctx context.Context, id scstore.VolumeID, name string, progress func(done, total int64)) (scstore.Position, error) {
	op := meta.Snapshot{ID: id, Name: name, Position: scstore.Position{Epoch: 1}, CreatedAtMs: wallclock.Now().UnixMilli()}
	if err := (meta.Command{Op: op}).Validate(); err != nil { // before the work, not after it
		return scstore.Position{}, err
	}
	r, ok := s.lookup(id)
	if !ok {
		return scstore.Position{}, scstore.ErrNotFound
	}
	if r.backup() != nil {
		return scstore.Position{}, errRestoring
	}
	if err := r.writer.sealing.lock(ctx); err != nil { // no further epoch before the name
		return scstore.Position{}, err
	}
	defer r.writer.sealing.unlock()
	r.mu.Lock()
	g, first := r.groupID(), r.facts.Head == scstore.Position{}
	busy := r.facts.Draining != nil || r.source != nil
	r.mu.Unlock()
	if busy {
		return scstore.Position{}, fmt.Errorf("a move is under way: %w", scstore.ErrBusy)
	}
	p, _, err := r.writer.sealLocked(ctx, sealOptions{always: first, progress: progress})
	if err != nil {
		return scstore.Position{}, err
	}
	op.Position = p.Position
	if name == CopyPrefix {
		op.Name += p.Position.String()
	}
	return p.Position, r.writer.commitNamed(ctx, g, op)
}

// commitNamed commits the sealed epochs and the name of the last one in a single entry, so that a
// snapshot waits for one round trip. The entry may be applied twice. After a move it is repeated until the log has the
// report that all blocks have arrived here. Replica.mu is not held.
func (w *writer) commitNamed(ctx context.Context, g meta.GroupID, name meta.Snapshot) error {
	r := w.r
	var result meta.Result
	again := func(err error) bool {
		if n := len(result.Each); n > 0 {
			r.mu.Lock()
			defer r.mu.Unlock()
			return result.Each[n-1].Code == meta.CodeIncomplete && !r.lacksBlocks() && errors.Is(err, scstore.ErrBusy)
		}
		return retry.Repeatable(err)
	}
	return retry.Do(ctx, retry.Leader(uint64(g)), again, func(ctx context.Context) (err error) {
		r.mu.Lock()
		ops, fence := r.facts.Commits(r.id), r.facts.Fence
		r.mu.Unlock()
		if fence == 0 {
			return scstore.ErrFenced
		}
		result, err = r.set.o.Log.Propose(ctx, g, meta.Batch{Ops: append(ops, name)})
		for _, each := range result.Each {
			if refused := each.Err(); err == nil && refused != nil {
				err = refused
			}
		}
		return err
	})
}

// waitCommitted waits until a sealed epoch is in the history.
func (w *writer) waitCommitted(ctx context.Context, at scstore.Position) error {
	r := w.r
	ctx, end := retry.Wait(ctx, retry.Leader(uint64(r.groupID())))
	defer end()
	return r.wait(ctx, func() (bool, error) {
		if r.facts.Fence == 0 {
			return false, scstore.ErrFenced
		}
		return !slices.ContainsFunc(r.facts.Pending, func(o core.Point) bool { return o.Position == at }), nil
	})
}
