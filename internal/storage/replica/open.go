package replica

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/device"
)

// Open opens a volume for a front end. At its owner the volume can be written. At the target of a
// hand-off requests wait. At other hosts it is read-only and shows the newest complete position, or
// the newest map of a lazy copy. Errors: ErrNotFound; ErrAbsent if there is no such position.
func (s *Set) Open(ctx context.Context, id scstore.VolumeID) (Device, error) {
	opened, err := s.openOrOwn(ctx, id)
	if d, ok := opened.(*device.Handle); ok && err == nil {
		d.ExpectBoot()
	}
	return opened, err
}

// openOrOwn is Open. It makes this host the owner of a volume that has none.
func (s *Set) openOrOwn(ctx context.Context, id scstore.VolumeID) (Device, error) {
	g, err := s.groupOf(id)
	if err != nil {
		return nil, fmt.Errorf("open: %w", err)
	}
	if d, err := s.open(g, id); d != nil || err != nil {
		return d, err
	}
	// The volume has no owner, so this host may become the owner.
	r := s.join(id, g)
	if err := r.writer.sealing.lock(ctx); err != nil { // one call at a time, because each proposes a new fence
		return nil, err
	}
	defer r.writer.sealing.unlock()
	if d, err := s.open(g, id); d != nil || err != nil {
		return d, err
	}
	if _, err := s.o.Log.Propose(ctx, g, meta.OpenFence{ID: id, Holder: s.o.Disk}); err != nil {
		return nil, fmt.Errorf("open volume %s: take the right to write: %w", id, err)
	}
	r.scheduleReview()
	if err := r.wait(ctx, func() (bool, error) { return r.writer.device != nil, nil }); err != nil {
		return nil, fmt.Errorf("open volume %s: %w", id, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.writer.device == nil {
		return nil, fmt.Errorf("open volume %s: %w", id, scstore.ErrBusy)
	}
	return r.writer.device, nil
}

// open opens this host's copy of the volume. It returns nil and no error if the volume has no owner
// and this host may become the owner.
func (s *Set) open(g meta.GroupID, id scstore.VolumeID) (Device, error) {
	r, here := s.lookup(id)
	if !here {
		if v, err := s.view(g, id); err != nil || !v.Live {
			return nil, errors.Join(err, fmt.Errorf("open volume %s: %w", id, scstore.ErrNotFound))
		}
		r = s.replica(id)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := s.view(g, id)
	rec, t := v.Record, v.Tenure
	switch {
	case err != nil:
		return nil, err
	case v.Known && !v.Live, !v.Known && r.doubt == nil && r.writer.device == nil: // an owner serves under its durable fence before the log was applied
		return nil, fmt.Errorf("open volume %s: %w", id, scstore.ErrNotFound)
	case r.doubt != nil && (!v.Known || t.Holder == s.o.Disk || t.Holder == "" && rec.Kind == meta.KindVolume):
		return nil, fmt.Errorf("open: %w", r.doubt)
	case r.writer.device != nil:
		return r.writer.device, nil
	case r.facts.Draining != nil && r.table != nil: // the hand-off is still in doubt after a restart
		return r.views().openAt(r.facts.Draining.Final.Position)
	}
	at := r.facts.Newest(&v)
	if rec.Head == at && t.Holder == "" && t.Phase != meta.PhaseRevoked && rec.Kind == meta.KindVolume && r.table != nil {
		return nil, nil
	}
	if v.Owns() && t.Fence > r.facts.Floor && (at != rec.Head || at == scstore.Position{}) { // the copy here is behind
		return nil, fmt.Errorf("open volume %s: this host has just become its owner: %w", id, scstore.ErrBusy)
	}
	h := r.here()
	lazy := core.PlacedLazily(&v, &h)
	if lazy {
		at = h.NewestMap(&v)
	}
	switch {
	case at != (scstore.Position{}):
		return r.views().openAt(at)
	case lazy:
		return nil, scstore.Hint(fmt.Errorf("open volume %s: the lazy copy does not know a position yet: %w", id, scstore.ErrAbsent),
			"read the volume on a host that has it (see scstore volume info); the lazy copy becomes readable once the volume has been written and such a host is reachable")
	}
	return nil, scstore.Hint(fmt.Errorf("open volume %s: %w", id, scstore.ErrAbsent),
		"use the volume on a host that has it (see scstore volume info), or place it at this site")
}

// OpenAt opens one position of a volume for reading: a snapshot, a restore point or an image. The owner and a placed
// copy fetch the position if they lack it. Other hosts fetch its map, and then the blocks that are read. Without room for
// that, it is read through. Errors: ErrAbsent if no host supplies it.
func (s *Set) OpenAt(ctx context.Context, id scstore.VolumeID, at scstore.Position) (Device, error) {
	if g, err := s.groupOf(id); err == nil && !s.o.Witness {
		if d, err := s.join(id, g).views().openPast(ctx, at); d != nil || err != nil {
			return d, err
		}
	}
	return s.openCopyAt(ctx, id, at)
}

// openCopyAt is OpenAt for an image, or a position that this host keeps anyway. Errors: ErrAbsent, ErrNotFound.
func (s *Set) openCopyAt(ctx context.Context, id scstore.VolumeID, at scstore.Position) (Device, error) {
	err := s.fetchImage(ctx, id, at)
	r, ok := s.lookup(id)
	if err != nil && ok {
		return r.views().orThrough(at, r.views().openFixed, fmt.Errorf("open image %s: %w", id, err))
	} else if !ok {
		return nil, fmt.Errorf("open volume %s at %s: %w", id, at, scstore.ErrNotFound)
	}
	if err := r.backfill.obtainMap(ctx, at); err != nil {
		return r.views().orThrough(at, r.views().openFixed, fmt.Errorf("open volume %s: %w", id, err))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.table.Shows(at) {
		return nil, scstore.Hint(fmt.Errorf("open volume %s at %s: %w", id, at, scstore.ErrAbsent), "read the volume on a host that has it: see scstore volume info")
	}
	return r.views().openFixed(at, false)
}
