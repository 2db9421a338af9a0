package replica

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/internal/base/invariant"
	"scstore/internal/storage/replica/table"
)

// shown is the part of a replica that status and metrics need. They must not wait for mu, which may
// be held while a slow disk works.
type shown struct {
	lagging Lagging
	doubt   error
	lacks   *lack
	exposed time.Duration
	partial *table.Table // nil: no block is missing
}

// plain reports whether there is nothing to show.
func (s *shown) plain() bool {
	return s.doubt == nil && s.lacks == nil && s.exposed == 0 && s.partial == nil
}

// show updates the part for status and metrics. mu is held.
func (r *Replica) show() {
	now := shown{doubt: r.doubt, lacks: cmp.Or(r.follower.lacking(), r.backfill.lack.Load()), exposed: r.writer.exposed.since}
	now.lagging = r.writer.exposed.lagging
	if r.facts.Partial != (scstore.Position{}) {
		now.partial = r.table
	}
	if now.plain() && r.shown.Load().plain() {
		return
	}
	s := r.set
	s.mu.Lock()
	defer s.mu.Unlock()
	r.shown.Store(&now)
	if now.plain() || s.replicas[r.id] != r {
		delete(s.noted, r)
	} else {
		s.noted[r] = true
	}
}

// notable returns the replicas with something to show, by id. Most have nothing, so status and
// metrics look at these only.
func (s *Set) notable() []*Replica {
	s.mu.Lock()
	if invariant.Enabled {
		for _, r := range s.replicas {
			if s.noted[r] == r.shown.Load().plain() {
				invariant.Check(false, "volume %s: noted is %v, and it shows %+v", r.id, s.noted[r], r.shown.Load())
			}
		}
	}
	list := slices.Collect(maps.Keys(s.noted))
	s.mu.Unlock()
	slices.SortFunc(list, func(a, b *Replica) int { return bytes.Compare(a.id[:], b.id[:]) })
	return list
}

// Unsafe returns the volumes here that lack blocks, or have writes older than lag that a placement
// sends to other sites and that none of them has reported, by id.
func (s *Set) Unsafe(lag time.Duration) (list []scstore.VolumeID) {
	for _, r := range s.notable() {
		if now := r.shown.Load(); now.partial != nil || now.exposed != 0 && s.now()-now.exposed > lag {
			list = append(list, r.id)
		}
	}
	return list
}

// lag returns the age of the oldest unreplicated write, in seconds.
func (s *Set) lag() float64 {
	oldest := time.Duration(0)
	for _, r := range s.notable() {
		if since := r.shown.Load().exposed; since != 0 && (oldest == 0 || since < oldest) {
			oldest = since
		}
	}
	if oldest == 0 {
		return 0
	}
	return (s.now() - oldest).Seconds()
}

func (s *Set) missingBlocks() float64 {
	n := uint64(0)
	for _, r := range s.notable() {
		if t := r.shown.Load().partial; t != nil {
			n += t.RemoteBlocks()
		}
	}
	return float64(n)
}
