package replica

import (
	"errors"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// A host gives up a position in two steps. First the log releases it, so that no other host relies on it. Only then
// does the host delete it. After a crash in between, the host reports the position again.

// prune removes the marks that the retention does not keep, and gives up complete positions. mu is held.
func (r *Replica) prune(v *core.View, h *core.Here) {
	keep := &r.retention
	r.backfill.prune(v)
	for _, at := range keep.Unmark {
		if !r.drop(at) {
			continue
		}
		if at == r.follower.yields || slices.ContainsFunc(keep.GivenUp, func(k core.Keep) bool { return k.At == at }) {
			r.set.log.Info("an old position was given up", "volume", r.id, "position", at.String(), "reason", "this host needs the space")
			r.set.o.Blocks.Reclaim()
		}
		r.set.space.Freed()
	}
	mine, _ := v.Mine()
	for _, at := range keep.Revoke {
		if slices.Contains(mine.Holds, at) {
			r.set.proposer.Release(v.Group, r.id, at, true)
		}
	}
	for _, at := range keep.Release {
		if slices.Contains(mine.Holds, at) {
			r.set.proposer.Release(v.Group, r.id, at, false)
			continue
		}
		r.set.proposer.Hold(v.Group, r.id, nil) // first, so that no report is sent after the check
		if !slices.Contains(r.set.proposer.Reported(v.Group, r.id, v.Reported), at) {
			r.follower.becomeMap(at, at == h.LastMap(v))
		}
	}
}

// drop removes the mark of a position, unless a clone here is based on it, and reports whether it did. mu is held.
func (r *Replica) drop(at scstore.Position) bool {
	err := r.table.Unmark(at)
	if err != nil {
		r.set.log.Debug("a position is kept", "volume", r.id, "position", at.String(), "err", err)
		return false
	}
	r.facts.DropComplete(at)
	return true
}

// becomeMap makes a released position count as a map, whose blocks can be evicted or replaced. Replica.mu is held.
func (f *follower) becomeMap(at scstore.Position, newest bool) {
	r := f.r
	if r.facts.DropComplete(at); newest && r.retention.Follows {
		r.facts.Partial = at
	}
	_ = r.save() // the next save repeats it, and nothing is evicted until then
	f.retry.RetryAt(0)
	f.cache.empty.Store(false)
	r.scheduleReview()
	r.set.log.Info("a copy gives up a position, because this host needs the space", "volume", r.id, "position", at.String())
}

// leave gives up a copy that nothing needs. It stops the jump, asks the log to release this disk, and removes the copy
// once the log has done that. Replica.mu is held.
func (f *follower) leave(v *core.View, h *core.Here) {
	r := f.r
	f.setLack(nil)
	r.head.interrupt()
	if j := r.facts.Jump; j != nil && j.To != (scstore.Position{}) && !j.Map {
		r.head.discardStaged(j.From)
	}
	if i := slices.IndexFunc(v.Pins, func(p meta.Pin) bool { return p.Kind == meta.PinJump && p.Disk == v.Disk }); i >= 0 {
		r.set.proposer.Propose("unpin"+r.id.String(), v.Group, meta.DropPin{ID: r.id, Pin: v.Pins[i].ID})
		return
	}
	if f.keptForNow() || core.FeedsOwner(v, h) || len(r.readers.open) > 0 || r.table.HasClones() || !f.release(v) || f.filling {
		return
	}
	if err := f.removeCopy(); err != nil && !errors.Is(err, scstore.ErrBusy) { // a clone is here
		r.set.log.Warn("a copy that is not needed any more can't be removed", "volume", r.id, "err", err)
	}
}

// release asks the log to release this disk from the whole copy, and reports whether it has. The log refuses while
// other hosts need the copy. Replica.mu is held.
func (f *follower) release(v *core.View) (released bool) {
	r, s := f.r, f.r.set
	_, held := v.Mine()
	f.leaving = v.Superseded()
	if f.leaving && held && !v.Dispensable(s.o.Hears) {
		f.leaving = false
		r.reviewLater() // nothing in the log says when a host answers again
	}
	if !f.leaving || len(s.proposer.Reported(v.Group, r.id, v.Reported)) > 0 {
		return false
	}
	if held {
		s.proposer.Release(v.Group, r.id, scstore.Position{}, false)
	}
	return !held
}

// removeCopy removes the copy of a volume that other hosts keep. The facts stay, with the fence
// that this host refuses. Replica.mu is held.
func (f *follower) removeCopy() error {
	r := f.r
	if err := r.deleteTable(); err != nil {
		return err
	}
	r.facts.Holds, r.facts.Jump, r.facts.Partial = nil, nil, scstore.Position{}
	r.facts.Acquired, f.verified.spans = false, nil
	r.set.log.Info("a copy that is not needed any more was removed", "volume", r.id, "reason", "no placement, reader or clone needs it here, and another host has its data")
	r.set.o.Blocks.Reclaim()
	r.notifyWaiters()
	return r.save()
}
