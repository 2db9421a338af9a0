package replica

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
)

const (
	tickInterval = 250 * time.Millisecond
	idleInterval = 5 * time.Second // between two reviews of an idle replica
	reviewAgain  = time.Second     // before a failed change of role is repeated
	// idleShare is how many idle replicas are reviewed in each tick, so that the cost of many does not depend on
	// their number. Up to 400 of them have their turn in each idleInterval.
	idleShare = 20
)

// reviewer decides when the replicas of a host are reviewed: after events of the log, and by a timer.
type reviewer struct {
	s            *Set
	wake         chan struct{} // has an element if the next tick should come at once
	idleInterval time.Duration // tests set another one, before Start

	mu      sync.Mutex // is a leaf
	active  map[*Replica]bool
	turn    []*Replica    // those of all replicas that were not reviewed in this round
	roundAt time.Duration // when the next round may begin
}

// schedule is the state of one replica's reviews.
type schedule struct {
	requested atomic.Int64 // since the last review began; reviews repeat until there is no further request
	// idle is set if the last review found nothing to do or to wait for, and nothing has happened since.
	idle    atomic.Bool
	delayed atomic.Bool // reviewLater has a timer running
}

// run ticks until the Set closes.
func (rv *reviewer) run(ctx context.Context) {
	every(ctx, tickInterval, rv.wake, func() {
		for _, r := range rv.due() {
			r.scheduleReview()
		}
		rv.s.proposer.Report()
	})
}

// wakeUp makes the next tick come at once.
func (rv *reviewer) wakeUp() { signal(rv.wake) }

// add makes the timer review a replica until it is idle.
func (rv *reviewer) add(r *Replica) {
	rv.mu.Lock()
	defer rv.mu.Unlock()
	rv.active[r] = true
}

// due returns the replicas for this tick: the active ones, and a few others.
func (rv *reviewer) due() []*Replica {
	s := rv.s
	s.mu.Lock()
	defer s.mu.Unlock()
	rv.mu.Lock()
	defer rv.mu.Unlock()
	active := map[*Replica]bool{} // a new map, because one that once had many is slow to walk through
	for r := range rv.active {
		if !r.reviews.idle.Load() && s.replicas[r.id] == r {
			active[r] = true
		}
	}
	rv.active = active
	if now := s.now(); len(rv.turn) == 0 && now >= rv.roundAt {
		rv.turn, rv.roundAt = slices.Collect(maps.Values(s.replicas)), now+rv.idleInterval
	}
	n := min(len(rv.turn), idleShare)
	list := append(slices.Collect(maps.Keys(active)), rv.turn[:n]...)
	rv.turn = rv.turn[n:]
	return list
}

// follow reviews the volumes that are concerned by each event of a group, after it was applied
// here.
func (rv *reviewer) follow(ctx context.Context, g meta.GroupID, w Watcher) {
	s := rv.s
	rv.review(g, nil)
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
			rv.review(g, ids)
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

// review makes the hand-offs of a group, and the replicas of some of its volumes, act on the
// applied state. nil stands for all volumes. It does not wait for them. It creates a replica for
// each volume that should have a copy here and has none.
func (rv *reviewer) review(g meta.GroupID, ids []scstore.VolumeID) {
	s := rv.s
	s.mover.Review(g)
	all := ids == nil
	var members []*Replica // of the group, even if it has no record of them any more
	if all {
		members, ids = rv.membersOf(g)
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
		for _, m := range st.Moves() {
			for _, id := range m.Volumes {
				if all || slices.Contains(ids, id) {
					records = append(records, record{id, m.To == s.o.Disk && handoff.IsAnnounced(m.ID)})
				}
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
				r.scheduleReview()
			}
		}
	}
	for _, r := range members {
		r.scheduleReview()
	}
}

// membersOf returns the replicas of a group, and the volumes whose group is not known yet.
func (rv *reviewer) membersOf(g meta.GroupID) (members []*Replica, unknown []scstore.VolumeID) {
	s := rv.s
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

// scheduleReview starts a review of a volume's replica, if there is one.
func (s *Set) scheduleReview(id scstore.VolumeID) {
	if r, ok := s.lookup(id); ok {
		r.scheduleReview()
	} else {
		s.leases.Forget(id)
	}
}

// scheduleReview starts a review of the replica in the background. If one is running, another one follows.
func (r *Replica) scheduleReview() {
	if r.reviews.requested.Add(1) == 1 {
		r.set.spawn(r.runReviews)
	}
}

func (r *Replica) runReviews(ctx context.Context) {
	for ctx.Err() == nil {
		n := r.reviews.requested.Load()
		r.review()
		if r.reviews.requested.CompareAndSwap(n, 0) {
			return
		}
	}
}

// markActive makes the timer review the replica until it is idle again.
func (r *Replica) markActive() {
	if r.reviews.idle.Swap(false) {
		r.set.reviewer.add(r)
	}
}

// reviewLater schedules another review of the volume.
func (r *Replica) reviewLater() {
	if !r.reviews.delayed.Swap(true) {
		r.set.spawn(func(ctx context.Context) {
			pause(ctx, reviewAgain)
			r.reviews.delayed.Store(false)
			r.scheduleReview()
		})
	}
}
