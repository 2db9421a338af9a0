// Package lease renews this host's sessions in the groups of the log, and measures those of other hosts, for
// volumes with automatic failover. core.Session decides.
//
// A host has one session in each group, for all its volumes there. An owner counts from before it has proposed
// a renewal, and a successor from after it has applied it. So the owner's time ends first, whatever their wall
// clocks say. A host with a copy renews too: it has a lease at once when it becomes the owner.
//
// Concurrency: all methods of Keeper are safe for concurrent use, and its mutex is a leaf.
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

// Sessions is the cluster's log, by groups. Package consensus documents the errors.
type Sessions interface {
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	View(g meta.GroupID, f func(*meta.State)) error
}

// Options configures a Keeper. All fields are required.
type Options struct {
	Disk    meta.DiskID
	Log     Sessions
	Now     func() time.Duration               // Now, or a test's clock
	Renewed func(scstore.VolumeID)             // is told for each volume of a group after a renewal; must not block
	Lapsed  func(scstore.VolumeID, core.Lapse) // is told again and again while the owner's lease is over; must not block
}

// Keeper keeps the sessions of one host.
type Keeper struct {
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

// New returns a Keeper without volumes.
func New(o Options) *Keeper {
	return &Keeper{o: o, needs: map[scstore.VolumeID]needSince{}, sessions: map[meta.GroupID]*core.Session{}, heard: map[holder]core.Renewal{}}
}

// Keep sets what a volume needs, and returns the latest renewal in its group. If that differs from before, the
// owner's time begins again.
func (k *Keeper) Keep(id scstore.VolumeID, n core.Need, copies []meta.Replica) core.Renewal {
	k.mu.Lock()
	defer k.mu.Unlock()
	since := k.needs[id].since
	if k.needs[id].Need != n {
		since = k.o.Now()
	}
	k.needs[id] = needSince{n, since, copies}
	if k.sessions[n.Group] == nil {
		k.sessions[n.Group] = &core.Session{}
	}
	return k.sessions[n.Group].Last
}

// Forget ends the need of a volume, if it has one.
func (k *Keeper) Forget(id scstore.VolumeID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.needs, id)
}

// Serve renews and measures until ctx ends.
func (k *Keeper) Serve(ctx context.Context) {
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
		for g, needs := range k.byGroup() {
			if r, due := k.check(g, needs); due {
				renewals.Go(func() { k.renew(ctx, g, r, slices.Collect(maps.Keys(needs))) })
			}
		}
	}
}

func (k *Keeper) byGroup() map[meta.GroupID]map[scstore.VolumeID]needSince {
	k.mu.Lock()
	defer k.mu.Unlock()
	groups := map[meta.GroupID]map[scstore.VolumeID]needSince{}
	for id, n := range k.needs {
		if groups[n.Group] == nil {
			groups[n.Group] = map[scstore.VolumeID]needSince{}
		}
		groups[n.Group][id] = n
	}
	return groups
}

// check tells of the leases of a group that are over, and returns the renewal that is due.
func (k *Keeper) check(g meta.GroupID, needs map[scstore.VolumeID]needSince) (core.Renewal, bool) {
	numbers, every := map[meta.DiskID]uint64{}, time.Hour
	if err := k.o.Log.View(g, func(st *meta.State) {
		numbers[k.o.Disk] = st.Session(k.o.Disk)
		for _, n := range needs {
			numbers[n.Owner], every = st.Session(n.Owner), min(every, n.Every)
			for _, c := range n.copies {
				numbers[c.Disk] = st.Session(c.Disk)
			}
		}
	}); err != nil {
		return core.Renewal{}, false
	}
	now := k.o.Now() // after the view
	k.mu.Lock()
	k.hear(g, numbers, now)
	s, lapses := k.sessions[g], map[scstore.VolumeID]core.Lapse{}
	for id, n := range needs {
		if l, over := s.Lapsed(n.Need, numbers[n.Owner], n.since, now); over {
			lapses[id] = l
		}
	}
	r, due := s.Next(numbers[k.o.Disk], every, now)
	k.mu.Unlock()
	for id, l := range lapses {
		k.o.Lapsed(id, l)
	}
	return r, due
}

// hear records when the numbers of the sessions change. mu is held.
func (k *Keeper) hear(g meta.GroupID, numbers map[meta.DiskID]uint64, now time.Duration) {
	for disk, n := range numbers {
		switch last, known := k.heard[holder{g, disk}]; {
		case !known:
			k.heard[holder{g, disk}] = core.Renewal{N: n}
		case last.N != n:
			k.heard[holder{g, disk}] = core.Renewal{N: n, At: now}
		}
	}
}

// RenewedWithin reports whether a host with a copy has renewed its session lately. That shows that it runs, even if
// this host cannot reach it.
func (k *Keeper) RenewedWithin(g meta.GroupID, disk meta.DiskID, d time.Duration) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	at := k.heard[holder{g, disk}].At
	return at != 0 && k.o.Now()-at < d
}

// renew proposes a renewal. It counts only if this host has applied this very proposal.
func (k *Keeper) renew(ctx context.Context, g meta.GroupID, r core.Renewal, volumes []scstore.VolumeID) {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	if _, err := k.o.Log.Propose(ctx, g, meta.Renew{Disk: k.o.Disk, N: r.N}); err != nil {
		return
	}
	k.mu.Lock()
	k.sessions[g].Renewed(r, k.o.Now())
	k.mu.Unlock()
	for _, id := range volumes {
		k.o.Renewed(id)
	}
}
