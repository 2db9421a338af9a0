package replica

import (
	"slices"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// A site of a placement has one complete copy, or as many as the placement counts there. All hosts find the same disks for them in the
// replicated state (meta.State.SiteChoices), and core.PlacedWhole says what follows for this host.

// DefaultReplaceAfter is how long a host may be away before a neighbour begins a copy in its place. A reboot takes less, and the host
// then needs only the changes.
const DefaultReplaceAfter = 10 * time.Minute

// completeChoices adds to a view what its group does not know about the choices.
func (s *Set) completeChoices(v *core.View) error {
	s.absences.countResting(v, s.now(), s.o.ReplaceAfter)
	isOnlyKeeper := len(v.Choices) == 0 || v.Choices[0] == v.Disk && v.ExtraKeepers == 0
	if isOnlyKeeper && len(v.Unfilled) == 0 { // a witness is at no site of a placement
		return nil
	}
	return s.o.Log.View(meta.GroupNamespace, func(st *meta.State) {
		isWitness := func(d meta.DiskID) bool {
			h, _ := st.Host(d)
			return h.Witness
		}
		v.Choices, v.Unfilled = slices.DeleteFunc(v.Choices, isWitness), slices.DeleteFunc(v.Unfilled, isWitness)
	})
}

// absences remembers since when the log has said that neighbours are away. After a restart their time begins again, which only delays
// a replacement. Its mutex is a leaf.
type absences struct {
	mu    sync.Mutex
	since map[absentee]time.Duration
}

// absentee is a host as one group sees it.
type absentee struct {
	group meta.GroupID
	disk  meta.DiskID
}

// countResting sets that field of a view.
func (a *absences) countResting(v *core.View, now, patience time.Duration) {
	if len(v.Choices) == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range v.Replicas {
		who := absentee{v.Group, r.Disk}
		if !r.Away {
			delete(a.since, who)
			continue
		}
		if _, known := a.since[who]; !known {
			a.since[who] = now
		}
		if now-a.since[who] < patience && v.KeepsPlace(r) {
			v.Resting++
		}
	}
}

// sharesSite reports whether this host's site has another one. Only then does a new copy record OnePerSite, which
// earlier releases cannot read.
func (s *Set) sharesSite() (yes bool) {
	for _, g := range s.o.Groups {
		_ = s.o.Log.View(g, func(st *meta.State) { yes = yes || st.CountDisks(s.o.Site) > 1 }) // the log only fails when the host ends
	}
	return yes
}
