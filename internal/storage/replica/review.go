package replica

import (
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// Only reviews make this host act on the applied state. The log's lock is held only to copy a
// volume's part of the state, as a core.View. Everything that takes time happens after that. Each
// replica has its own goroutine for reviews, so a volume that waits for its disk delays no other
// one. A view is read with Replica.mu held. So no replica acts on a view that is older than its
// previous one.

// self returns this host's identity for package core.
func (s *Set) self() core.Self { return core.Self{Disk: s.o.Disk, Site: s.o.Site, Boot: s.o.Boot} }

// view returns a volume's part of a group's applied state. Any lock may be held. Errors:
// ErrNotFound without a group; those of the log.
func (s *Set) view(g meta.GroupID, id scstore.VolumeID) (v core.View, err error) {
	if g == 0 {
		return v, fmt.Errorf("volume %s: %w", id, scstore.ErrNotFound)
	}
	err = s.o.Log.View(g, func(st *meta.State) { v = core.ViewOf(st, s.self(), id) })
	if err == nil {
		err = s.completeChoices(&v)
	}
	return v, err
}

// view returns the volume's part of the applied state. If mu is held, no later call returns an
// older one.
func (r *Replica) view() (core.View, error) { return r.set.view(r.groupID(), r.id) }

// review acts on the applied state, then starts the tasks that are due. Those need other replicas, so they run without mu.
func (r *Replica) review() {
	r.mu.Lock()
	seal, gone := r.reviewLocked()
	r.mu.Unlock()
	if gone {
		r.forgetGone()
	}
	if seal != nil {
		r.writer.sealByTime(*seal)
	}
}

// reviewLocked returns the seal that is due, and whether the state has no record of the volume. mu is held.
func (r *Replica) reviewLocked() (seal *protocol.SealByTime, gone bool) {
	r.follower.next = jumpPlan{}
	v, err := r.view()
	if err == nil && v.Moved != 0 {
		v, err = r.changeGroup(v)
	}
	if err != nil { // The next event or tick reviews the volume again.
		return nil, false
	}
	r.writer.reviewStandby(&v)
	if !v.Known {
		if r.buried && v.Moved == 0 {
			r.unregister()
		}
		return nil, true
	}
	if r.buried && v.Live { // This is a new volume with the same id, which has a replica of its own.
		return nil, false
	}

	r.earlier = false
	r.takeRole(&v)
	reliable := v.Live && r.doubt == nil
	if reliable {
		r.forks.keepUnknown(&v)
	}
	if reliable || !v.Live { // In doubt, this host does not know whether it has writes to keep.
		r.forks.review(&v)
	}
	r.notifyWaiters()
	r.reviews.idle.Store(true) // Any event from here on resets that.
	if reliable {
		return r.upkeep(&v), false
	}
	r.owner.Step(protocol.Reviewed{OwnerState: r.writer.state(&v)}) // This ends the flushes that wait.
	r.set.leases.Forget(r.id)
	r.arrival.end()
	return nil, false
}

// changeGroup follows the record of the volume to another group, once this host has applied its
// arrival there. A replica changes its group only here: the two groups' states may be of different
// ages, and the one that gave the record away has nothing newer to say. mu is held.
func (r *Replica) changeGroup(old core.View) (core.View, error) {
	v, err := r.set.view(old.Moved, r.id)
	if err != nil || !v.Known {
		return old, err
	}
	r.setGroup(old.Moved)
	return v, nil
}

// doing describes this host's running work on the volume. mu is held.
func (r *Replica) doing() core.Doing {
	return core.Doing{
		Table: r.table != nil, Doubtful: r.doubt != nil, Learning: r.writer.awaitedFence,
		Source: r.source != nil, Target: r.target != nil, Landed: r.target != nil && r.landed,
	}
}

// role returns this host's role for the volume. mu is held.
func (r *Replica) role() core.Role { return core.RoleOf(&r.facts, r.doing()) }

// here describes this host's copy of the volume for package core, without its uses. mu is held.
func (r *Replica) here() core.Here {
	asked, _ := r.follower.demands()
	return core.Here{
		Facts: &r.facts, Doing: r.doing(), Role: r.role(), Marks: r.table.Marks(), Backfilled: r.table.Backfilled(),
		Rolling: r.facts.Fence != 0 && r.head.holder != nil, Asked: asked || r.copy.Invited(), Owes: r.forks.reports,
	}
}

// takeRole changes this host's role, step by step, until it matches the state. After an error a
// later review continues. mu is held.
func (r *Replica) takeRole(v *core.View) {
	if v.Live && r.doubt == nil {
		if err := r.contradicted(v); err != nil {
			r.inDoubt(err)
		}
	}
	if v.Live && r.doubt != nil && !r.provable(v) {
		return
	}
	for {
		h, ok := r.here(), true
		switch step := core.Next(v, &h); step {
		case core.Stay:
			return
		case core.Bury:
			r.bury(v)
			return
		case core.NameTail:
			ok = r.head.nameTail(core.AdoptedTail(v, &h))
		case core.Refuse:
			r.raiseFloor(v.Floor())
		case core.Surrender, core.Yield:
			ok = r.writer.lose(v, step == core.Surrender)
		case core.Adopt:
			ok = r.writer.adopt(v.Tenure.Fence, v.Start) == nil
		case core.Learn:
			ok = r.writer.learnMap(v.Tenure.Fence, v.Start)
		}
		if !ok {
			return
		}
	}
}

// raiseFloor makes this host refuse data under a fence and all lower ones, durably. mu is held.
func (r *Replica) raiseFloor(f scstore.Fence) {
	r.facts.Floor = f
	r.writer.refuseUpTo(f)
	if r.table != nil || r.facts.Fence != 0 {
		_ = r.save() // the next save repeats it; until then this host confirms nothing
	}
}
