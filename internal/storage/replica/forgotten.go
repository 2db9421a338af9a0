package replica

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
)

// A cluster that has lost its majority continues from what one host knew. Other hosts may have acted on later
// entries. All fences are higher now (meta.Reincarnated), and nothing that these hosts have is thrown away:
//
//	the state says       the host has                       it
//	it is the owner      later epochs, or writes            goes on: they are part of its next epoch
//	another one is       writes                             makes a branch of them
//	it has a copy        only later positions               makes a branch of the newest
//	no such volume       a table                            keeps it until Rescue

// keepUnknown makes a branch of a copy that has no position of the history, and a later one from before the
// recovery. A jump would overwrite it, and may never end: the owner may be lost. Replica.mu is held.
func (k *forks) keepUnknown(v *core.View) {
	r := k.r
	h := r.here()
	at := core.Unknown(v, &h)
	if at == (scstore.Position{}) {
		return
	}
	r.head.interrupt()
	left := core.Leftover{Fence: at.Fence, Head: at}
	rand.Read(left.Branch[:])
	r.facts.Left, r.facts.Floor = []core.Leftover{left}, max(r.facts.Floor, at.Fence)
	_ = r.save() // the next start comes to the same conclusion
}

// Forgotten returns the volumes of which this host has data from an earlier incarnation, and the state has no
// record. It first waits until the state is current, or ctx ends.
func (s *Set) Forgotten(ctx context.Context) (ids []scstore.VolumeID) {
	stale := func(g meta.GroupID) (is bool) {
		return s.o.Log.View(g, func(st *meta.State) { is = !s.self().IsCurrent(st) }) != nil || is
	}
	for !retry.Until(ctx, reviewAgain, func() bool { return !slices.ContainsFunc(s.o.Groups, stale) }) {
		if ctx.Err() != nil {
			return nil
		}
	}
	for _, r := range s.all() {
		r.mu.Lock()
		if v, err := r.view(); err == nil && r.earlier && !v.Known && v.Moved == 0 && r.table != nil {
			ids = append(ids, r.id)
		}
		r.mu.Unlock()
	}
	return ids
}

// Rescue calls save with the newest content of a forgotten volume. If that succeeds, its table is deleted.
func (s *Set) Rescue(id scstore.VolumeID, save func(Device) error) (err error) {
	r, err := s.known(id)
	if err != nil {
		return err
	}
	var d Device
	r.mu.Lock()
	switch n := len(r.facts.Holds); {
	case r.writer.device != nil:
		d = r.writer.device
	case n > 0:
		d, err = r.views().openAt(r.facts.Holds[n-1])
	default:
		err = fmt.Errorf("no position is complete: %w", scstore.ErrAbsent)
	}
	r.mu.Unlock()
	if err != nil {
		return err
	}
	err = save(d)
	if d.Release(); err != nil {
		return err
	}
	defer r.scheduleReview()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.earlier = false
	return r.save()
}
