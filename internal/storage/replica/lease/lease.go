// Package lease renews this host's sessions in the groups of the log, and measures those of other hosts, for
// volumes with automatic failover. core.Session decides.
//
// A host has one session in each group, for all its volumes there. An owner counts from before it has proposed
// a renewal, and a successor from after it has applied it. So the owner's time ends first, whatever their wall
// clocks say. A host with a copy renews too: it has a lease at once when it becomes the owner.
//
// Concurrency: all methods of Sessions are safe for concurrent use, and its mutex is a leaf.
package lease

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

const (
	tick = 50 * time.Millisecond
	// renewTimeout ends a renewal, and so limits how many are in flight.
	renewTimeout = 8 * time.Second
)

// Log is the cluster's log, by groups. Package consensus documents the errors.
type Log interface {
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	View(g meta.GroupID, f func(*meta.State)) error
}

// Options configures Sessions. All fields are required.
type Options struct {
	Disk    meta.DiskID
	Log     Log
	Now     func() time.Duration               // Now, or a test's clock
	Renewed func(scstore.VolumeID)             // is told for each volume of a group after a renewal; must not block
	Lapsed  func(scstore.VolumeID, core.Lapse) // is told again and again while the owner's lease is over; must not block
}

// Sessions keeps the sessions of one host.
type Sessions struct {
	o Options

	mu       sync.Mutex
	needs    map[scstore.VolumeID]needSince
	sessions map[meta.GroupID]*core.Session
	heard    map[holder]core.Renewal // At is 0 until the number has changed once
}

// holder is a host that has a copy of a volume in a group.
type holder struct {
	group meta.GroupID
	disk  meta.DiskID
}

type needSince struct {
	core.Need
	since  time.Duration
	copies []meta.Replica
}

// New returns Sessions without volumes.
func New(o Options) *Sessions {
	return &Sessions{
		o: o, needs: map[scstore.VolumeID]needSince{}, sessions: map[meta.GroupID]*core.Session{}, heard: map[holder]core.Renewal{},
	}
}

// Keep sets what a volume needs, and returns the latest renewal in its group. If that differs from before, the
// owner's time begins again.
func (s *Sessions) Keep(id scstore.VolumeID, n core.Need, copies []meta.Replica) core.Renewal {
	s.mu.Lock()
	defer s.mu.Unlock()
	since := s.needs[id].since
	if s.needs[id].Need != n {
		since = s.o.Now()
	}
	s.needs[id] = needSince{n, since, copies}
	if s.sessions[n.Group] == nil {
		s.sessions[n.Group] = &core.Session{}
	}
	return s.sessions[n.Group].Last
}

// Forget ends the need of a volume, if it has one.
func (s *Sessions) Forget(id scstore.VolumeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.needs, id)
}

// Serve renews and measures until ctx ends.
func (s *Sessions) Serve(ctx context.Context) {
	var renewals sync.WaitGroup
	defer renewals.Wait()
	t := time.NewTicker(tick)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		for g, needs := range s.byGroup() {
			if r, due := s.check(g, needs); due {
				renewals.Go(func() { s.renew(ctx, g, r, slices.Collect(maps.Keys(needs))) })
			}
		}
	}
}

func (s *Sessions) byGroup() map[meta.GroupID]map[scstore.VolumeID]needSince {
	s.mu.Lock()
	defer s.mu.Unlock()
	groups := map[meta.GroupID]map[scstore.VolumeID]needSince{}
	for id, n := range s.needs {
		if groups[n.Group] == nil {
			groups[n.Group] = map[scstore.VolumeID]needSince{}
		}
		groups[n.Group][id] = n
	}
	return groups
}

// check tells of the leases of a group that are over, and returns the renewal that is due.
func (s *Sessions) check(g meta.GroupID, needs map[scstore.VolumeID]needSince) (core.Renewal, bool) {
	numbers, every := map[meta.DiskID]uint64{}, time.Hour
	if err := s.o.Log.View(g, func(st *meta.State) {
		numbers[s.o.Disk] = st.Session(s.o.Disk)
		for _, n := range needs {
			numbers[n.Owner], every = st.Session(n.Owner), min(every, n.Every)
			for _, c := range n.copies {
				numbers[c.Disk] = st.Session(c.Disk)
			}
		}
	}); err != nil {
		return core.Renewal{}, false
	}
	now := s.o.Now() // after the view
	s.mu.Lock()
	s.hear(g, numbers, now)
	session, lapses := s.sessions[g], map[scstore.VolumeID]core.Lapse{}
	for id, n := range needs {
		if l, over := session.Lapsed(n.Need, numbers[n.Owner], n.since, now); over {
			lapses[id] = l
		}
	}
	r, due := session.Next(numbers[s.o.Disk], every, now)
	s.mu.Unlock()
	for id, l := range lapses {
		s.o.Lapsed(id, l)
	}
	return r, due
}

// hear records when the numbers of the sessions change. mu is held.
func (s *Sessions) hear(g meta.GroupID, numbers map[meta.DiskID]uint64, now time.Duration) {
	for disk, n := range numbers {
		switch last, known := s.heard[holder{g, disk}]; {
		case !known:
			s.heard[holder{g, disk}] = core.Renewal{N: n}
		case last.N != n:
			s.heard[holder{g, disk}] = core.Renewal{N: n, At: now}
		}
	}
}

// RenewedWithin reports whether a host with a copy has renewed its session lately. That shows that it runs, even if
// this host cannot reach it.
func (s *Sessions) RenewedWithin(g meta.GroupID, disk meta.DiskID, d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.heard[holder{g, disk}].At
	return at != 0 && s.o.Now()-at < d
}

// renew proposes a renewal. It counts only if this host has applied this very proposal.
func (s *Sessions) renew(ctx context.Context, g meta.GroupID, r core.Renewal, volumes []scstore.VolumeID) {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	if _, err := s.o.Log.Propose(ctx, g, meta.Renew{Disk: s.o.Disk, N: r.N}); err != nil {
		return
	}
	s.mu.Lock()
	s.sessions[g].Renewed(r, s.o.Now())
	s.mu.Unlock()
	for _, id := range volumes {
		s.o.Renewed(id)
	}
}
