package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// Only reviews make this host act on the applied state. The log's lock is held only to copy a
// volume's part of the state, as a core.View. Everything that takes time happens after that. Each
// replica has its own goroutine for reviews, so a volume that waits for its disk delays no other
// one. A view is read with Replica.mu held. So no replica acts on a view that is older than its
// previous one.

// follow reviews the volumes that are concerned by each event of a group, after it was applied
// here.
func (s *Set) follow(ctx context.Context, g meta.GroupID, w Watcher) {
	s.review(g, nil)
	current := false
	for {
		e, err := w.Next(ctx)
		if err != nil {
			if ctx.Err() == nil && !errors.Is(err, scstore.ErrClosed) {
				s.log.Error("the log is not followed any more", "group", uint64(g), "err", err)
			}
			return
		}
		ids := concerned(e)
		if !current {
			_ = s.o.Log.View(g, func(st *meta.State) { current = s.self().IsCurrent(st) })
			if current { // some decisions need a current state
				ids = nil
			}
		}
		if ids == nil || len(ids) > 0 {
			s.review(g, ids)
		}
	}
}

// concerned returns the volumes that an event concerns, nil for all. A refused command changes nothing:
// a review would only propose it again.
func concerned(e consensus.Event) []scstore.VolumeID {
	if e.Gap {
		return nil
	}
	if !e.Changes(func(meta.Op) bool { return true }) {
		return []scstore.VolumeID{}
	}
	ids, all := meta.Volumes(e.Command.Op)
	if all {
		return nil
	}
	return append([]scstore.VolumeID{}, ids...)
}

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
		err = s.skipWitnesses(&v)
	}
	return v, err
}

// view returns the volume's part of the applied state. If mu is held, no later call returns an
// older one.
func (r *Replica) view() (core.View, error) { return r.set.view(r.groupID(), r.id) }

// review makes the hand-offs of a group, and the replicas of some of its volumes, act on the
// applied state. nil stands for all volumes. It does not wait for them. It creates a replica for
// each volume that should have a copy here and has none.
func (s *Set) review(g meta.GroupID, ids []scstore.VolumeID) {
	s.mover.Review(g)
	all := ids == nil
	var members []*Replica // of the group, even if it has no record of them any more
	if all {
		members, ids = s.membersOf(g)
	}
	type record struct {
		id     scstore.VolumeID
		wanted bool
	}
	var records []record
	err := s.o.Log.View(g, func(st *meta.State) {
		for _, id := range ids {
			if rec, ok := st.Get(id); ok && !st.Arriving(id) {
				p, _ := st.PlacementOf(id)
				records = append(records, record{id, rec.Holder == s.o.Disk || rec.Life == meta.Live && slices.Contains(p.Sites, s.o.Site)})
			} else if !ok { // gone, or in another group
				records = append(records, record{id, false})
			}
		}
		if all {
			for _, m := range st.MissingAt(s.o.Site) {
				records = append(records, record{m.ID, true})
			}
		}
	})
	if err != nil {
		if !errors.Is(err, scstore.ErrClosed) {
			s.log.Error("the state can't be read", "group", uint64(g), "err", err)
		}
		return
	}
	for _, rec := range records {
		r, known := s.lookup(rec.id)
		if !known && rec.wanted {
			r, known = s.replica(rec.id), true
		}
		if known {
			r.group.CompareAndSwap(0, uint64(g)) // else see changeGroup
			if !all || r.groupID() == g {
				r.nudge()
			}
		}
	}
	for _, r := range members {
		r.nudge()
	}
}

// membersOf returns the replicas of a group, and the volumes whose group is not known yet.
func (s *Set) membersOf(g meta.GroupID) (members []*Replica, unknown []scstore.VolumeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, r := range s.replicas {
		switch r.groupID() {
		case g:
			members = append(members, r)
		case 0:
			unknown = append(unknown, id)
		}
	}
	return members, unknown
}

// nudge starts a review of a volume's replica, if there is one.
func (s *Set) nudge(id scstore.VolumeID) {
	if r, ok := s.lookup(id); ok {
		r.nudge()
	} else {
		s.leases.Forget(id)
	}
}

// nudge starts a review of the replica in the background. If one is running, another one follows.
func (r *Replica) nudge() {
	if r.nudges.Add(1) == 1 {
		r.set.spawn(r.answerNudges)
	}
}

func (r *Replica) answerNudges(ctx context.Context) {
	for ctx.Err() == nil {
		n := r.nudges.Load()
		r.review()
		if r.nudges.CompareAndSwap(n, 0) {
			return
		}
	}
}

// review acts on the applied state, then starts the tasks that are due.
func (r *Replica) review() {
	var d due
	gone := false
	r.mu.Lock()
	v, err := r.view()
	if err == nil && v.Moved != 0 {
		v, err = r.changeGroup(v)
	}
	if err == nil { // after an error, the next event or tick reviews it
		switch gone = !v.Known; {
		case gone && r.buried && v.Moved == 0:
			r.set.drop(r)
		case !gone && r.buried && v.Live: // a new volume with this id, and a replica of its own
		case !gone:
			r.earlier = false
			if r.takeRole(&v); v.Live && r.doubt == nil {
				r.keepUnknown(&v)
			}
			if !v.Live || r.doubt == nil { // in doubt, this host does not know whether it has writes to keep
				r.reviewForks(&v)
			}
			r.ring()
			r.rests.Store(true) // any event from here on resets it
			if v.Live && r.doubt == nil {
				d = r.upkeep(&v)
			} else {
				r.set.leases.Forget(r.id)
			}
		}
	}
	r.mu.Unlock()
	if gone {
		r.set.forgetGone(r)
	}
	r.start(d)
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
	return core.Doing{Table: r.table != nil, Doubtful: r.doubt != nil, Source: r.source != nil, Target: r.target != nil, Learning: r.moving.blind}
}

// role returns this host's role for the volume. mu is held.
func (r *Replica) role() core.Role { return core.RoleOf(&r.facts, r.doing()) }

// here describes this host's copy of the volume for package core. mu is held.
func (r *Replica) here() core.Here {
	return core.Here{
		Facts: &r.facts, Doing: r.doing(), Role: r.role(), Marks: r.table.Marks(), Backfilled: r.table.Backfilled(), Rolling: r.facts.Fence != 0 && r.jump != nil,
		Asked: r.asked(),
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
		case core.Refuse:
			r.raiseFloor(v.Floor())
		case core.Surrender, core.Yield:
			ok = r.lose(v, step == core.Surrender)
		case core.Adopt:
			ok = r.adopt(v.Tenure.Fence, v.Start) == nil
		case core.Learn:
			ok = r.learnMap(v.Tenure.Fence, v.Start)
		}
		if !ok {
			return
		}
	}
}

// raiseFloor makes this host refuse data under a fence and all lower ones, durably. mu is held.
func (r *Replica) raiseFloor(f scstore.Fence) {
	r.facts.Floor = f
	if r.v != nil {
		r.v.Revoke(f + 1)
	}
	if r.table != nil || r.facts.Fence != 0 {
		_ = r.save() // the next save repeats it; until then this host confirms nothing
	}
}

// prune removes the marks of positions that nobody needs. mu is held.
func (r *Replica) prune(v *core.View) {
	h := r.here()
	for _, at := range core.Abandoned(v, &h) {
		r.facts.DropComplete(at)
	}
	h.Using, h.UnderWay = r.using(), r.set.proposer.Reported(v.Group, r.id, v.Reported)
	h.Tight = r.yields != scstore.Position{}
	r.pruneBackfill(v, &h)
	for _, at := range core.Needless(v, &h) {
		if r.drop(at); at == r.yields {
			r.set.roomMade()
		}
	}
}

// drop removes the mark of a position, unless a clone here is based on it. mu is held.
func (r *Replica) drop(at scstore.Position) {
	held := r.facts.IsComplete(at)
	r.facts.DropComplete(at)
	if err := r.table.Unmark(at); err != nil {
		if held {
			r.facts.AddComplete(at)
		}
		r.set.log.Debug("a position is kept", "volume", r.id, "position", at.String(), "err", err)
	}
}

// using returns the positions that this host reads, hands over, or jumps from or to. mu is held.
func (r *Replica) using() []scstore.Position {
	list := slices.Concat(r.keptByMoves(), r.readAt(), r.lentNow(), r.mirrors.using(), r.keptByBackfill())
	if r.jump != nil {
		list = append(list, r.jump.from, r.jump.to)
	}
	return list
}

// endLeftOut closes the front ends that read positions which a promote left out of the history. mu is
// held.
func (r *Replica) endLeftOut(v *core.View) {
	for d, end := range r.readers {
		if p, known := v.Point(d.at); known && p.Line != 0 && !v.IsRoot(d.at) {
			cause := fmt.Errorf("position %s of volume %s was left out by a promote: %w", d.at, r.id, scstore.ErrFenced)
			end() // the front ends first, as in dropDevice
			d.ended.Store(&cause)
		}
	}
}

// report adds the positions of this host that the log does not know yet to the next report. It
// returns false if there are any. mu is held.
func (r *Replica) report(v *core.View, h *core.Here) (reported bool) {
	var items []meta.AckItem
	if r.follow {
		items = core.UnreportedMap(v, h)
	}
	if items = append(items, core.Unreported(v, h)...); r.leaving {
		items = nil
	}
	items = slices.DeleteFunc(items, func(i meta.AckItem) bool { return i.Complete && i.Position == r.yields })
	if !r.unsaved && r.set.proposer.Hold(v.Group, r.id, items) {
		r.set.wakeUp()
	}
	return len(items) == 0
}
