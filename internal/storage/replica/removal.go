package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// bury removes the copy of a removed volume, and then reports that to the log. mu is held.
func (r *Replica) bury(v *core.View) {
	gone, err := r.buried, error(nil)
	if !gone {
		gone, err = r.forget()
		r.buried = gone && err == nil
	}
	if err != nil {
		if !errors.Is(err, scstore.ErrBusy) { // a clone or a reader is here
			r.set.log.Warn("a removed volume is still here", "volume", r.id, "err", err)
		}
		return
	}
	mine, _ := v.Mine()
	held := slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return len(m.Holds) > 0 })
	waiting := slices.ContainsFunc(v.Forks, func(f meta.Fork) bool { return f.Waiting })
	r.set.proposer.Hold(v.Group, r.id, nil)
	r.tellBase(v, core.NeedNothing)
	switch {
	case !gone:
	case len(mine.Holds) > 0:
		r.set.proposer.Release(v.Group, r.id, mine.Holds[0], false)
	case !held && !waiting && v.Clones == 0 && (v.Record.Holder == v.Disk || v.Record.Holder == ""): // no host has any of its data
		r.set.proposer.Propose("forget"+r.id.String(), v.Group, meta.Forget{ID: r.id})
	}
}

// unregister ends a replica whose volume was removed and forgotten. A volume with the same id may have been created since,
// which has a replica of its own. mu is held.
func (r *Replica) unregister() {
	s := r.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.replicas[r.id] == r {
		delete(s.replicas, r.id)
	}
	delete(s.noted, r)
}

// forgetGone removes the copy of a volume without a record. The log deletes a record only after
// every host has reported that its copy is gone. So this copy is a remnant, and nothing needs it.
// There are two exceptions: a volume that this host is creating has no record yet, and a branch gets
// its record last. mu is not held.
func (r *Replica) forgetGone() {
	s := r.set
	r.mu.Lock()
	remnant := r.isRemnant()
	r.mu.Unlock()
	if !remnant || s.becomes(r.id) { // the second check reads every replica, so it comes last
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isRemnant() {
		return
	}
	if _, err := r.forget(); err != nil {
		s.log.Debug("the remains of a removed volume stay here", "volume", r.id, "err", err)
		return
	}
	s.log.Info("the remains of a removed volume were deleted", "volume", r.id)
}

// isRemnant reports whether this is the copy of a volume without a record. mu is held.
func (r *Replica) isRemnant() bool {
	v, err := r.view()
	lost := r.doubt != nil && r.table == nil // neither its facts nor its data are here
	return err == nil && !v.Known && v.Moved == 0 && v.Current() && (r.facts.ID == r.id || lost) && !r.facts.Creating && !r.earlier && r.target == nil
}

// becomes reports whether this host is creating a branch with this id.
func (s *Set) becomes(id scstore.VolumeID) bool {
	return slices.ContainsFunc(s.all(), func(o *Replica) bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return slices.ContainsFunc(o.facts.Left, func(l core.Leftover) bool { return l.Branch == id })
	})
}

// Remove waits until this host's copy of a removed volume is gone. Precondition: the
// removal was applied. Errors: ctx's, ErrBusy while something here is based on it.
func (s *Set) Remove(ctx context.Context, id scstore.VolumeID) error {
	r, ok := s.lookup(id)
	if !ok {
		return nil
	}
	g, err := s.groupOf(id)
	if err != nil {
		return err
	}
	r.group.CompareAndSwap(0, uint64(g))
	r.scheduleReview()
	err = r.wait(ctx, func() (bool, error) { return r.table == nil && r.facts.Fence == 0, nil })
	if err != nil {
		return fmt.Errorf("remove the copy of volume %s: %w", id, err)
	}
	return nil
}

// Join returns the group that has the record of this host's copy of a volume. Without a copy, and without a record in
// the group where this host expected one, that is group g from now on.
func (s *Set) Join(id scstore.VolumeID, g meta.GroupID) meta.GroupID {
	r := s.join(id, g)
	if r.groupID() == g {
		return g
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if v, err := r.view(); err == nil && !v.Known && v.Moved == 0 && !r.buried && r.role() == core.Absent && r.facts.ID.IsZero() {
		r.setGroup(g)
	}
	return r.groupID()
}

// forget removes the copy of a removed volume. It returns false if writes under a lost fence have
// to become a branch first. mu is held.
func (r *Replica) forget() (bool, error) {
	if r.writer.volume != nil || r.writer.device != nil {
		r.writer.endTenure(fmt.Errorf("volume %s was removed: %w", r.id, scstore.ErrNotFound))
	}
	r.head.interrupt()
	if r.views().linger(fmt.Errorf("volume %s was removed: %w", r.id, scstore.ErrNotFound)) {
		return false, fmt.Errorf("volume %s is still being read: %w", r.id, scstore.ErrBusy)
	}
	if len(r.facts.Left) > 0 {
		return false, nil
	}
	r.backfill.lack.Store(nil)
	r.follower.setLack(nil)
	r.arrival.end()
	if err := r.deleteTable(); err != nil {
		return false, err // ErrBusy: a clone is here
	}
	r.facts.Holds, r.facts.Jump, r.facts.Partial = nil, nil, scstore.Position{}
	r.refused = 0
	err := r.forgetFacts()
	r.notifyWaiters() // afterwards, so that it shows that a doubt has ended with the facts
	return true, err
}
