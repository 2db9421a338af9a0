package replica

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"scstore"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
)

// Lagging says since when the best copy of a volume lacks a write, so that the lag goes on after a restart. It is only shown to people.
// Takeovers do not rely on it, because it depends on the wall clock. It is stored as JSON, so the names of its fields there must
// not change.
type Lagging struct {
	ID      scstore.VolumeID `json:"id"`
	Fence   scstore.Fence    `json:"fence"`
	Has     scstore.Position `json:"has"`  // the copy
	Head    scstore.Position `json:"head"` // the owner, when the copy had come that far
	SinceMs int64            `json:"since_ms"`
}

// holds reports whether a copy still lacks a write that it lacked then.
func (l Lagging) holds(fence scstore.Fence, has scstore.Position) bool {
	return l.Fence == fence && (has == l.Has || has.Compare(l.Head) < 0)
}

// Laggings returns the lags of this host's volumes that are longer than some time, by id. It waits for no disk.
func Laggings(s *Set, longerThan time.Duration) (list []Lagging) {
	for _, r := range s.all() {
		if now := r.shown.Load(); now.exposed != 0 && s.now()-now.exposed > longerThan {
			list = append(list, now.lagging)
		}
	}
	for id, l := range s.o.Laggings { // until the first review, which may wait for a quorum
		if r, ok := s.lookup(id); ok && !r.lagReviewed.Load() {
			list = append(list, l)
		}
	}
	slices.SortFunc(list, func(a, b Lagging) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	return list
}

// exposure describes the oldest write that a placement sends to other sites, and that none of them has reported.
type exposure struct {
	since   time.Duration // by Set.now, and negative before the start; 0 if there is no such write
	earlier bool          // the write happened at an unknown time before that
	lagging Lagging
}

// exposure returns the present exposure. Writes from before a restart count from the time that the last process has noted.
// Without that, as after a promote, they count from the first review that finds them. Replica.mu is held.
func (w *writer) exposure(v *core.View) exposure {
	r, s := w.r, w.r.set
	replicated := v.Placement.Copies() && r.facts.Fence != 0 && w.device != nil && v.Followed()
	if v.Current() {
		r.lagReviewed.Store(true)
	}
	if r.traffic.replicated.Store(replicated); !replicated {
		return exposure{}
	}
	has := v.NewestDistant()
	next := exposure{since: w.oldestWrite(has)}
	switch before := s.o.Laggings[r.id]; {
	case next.since == 0:
		return exposure{}
	case next.since != core.LongAgo:
	case w.exposed.since != 0:
		next = w.exposed
	case before.holds(r.facts.Fence, has):
		next.since, next.earlier = cmp.Or(s.now()-max(wallclock.Now().Sub(time.UnixMilli(before.SinceMs)), 0), 1), true
	default:
		next.since, next.earlier = max(s.now(), 1), true
	}
	if next.lagging = w.exposed.lagging; next.since != w.exposed.since || has != next.lagging.Has {
		next.lagging = Lagging{r.id, r.facts.Fence, has, r.facts.Head, wallclock.Now().Add(next.since - s.now()).UnixMilli()}
	}
	return next
}
