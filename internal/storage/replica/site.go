package replica

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// A site of a placement has one complete copy. All hosts find the same disk for it in the replicated
// state (meta.State.SiteChoices), and core.PlacedWhole says what follows for this host.

// skipWitnesses removes the witnesses from the beginning of a view's choices.
func (s *Set) skipWitnesses(v *core.View) error {
	if len(v.Choices) == 0 || v.Choices[0] == v.Disk { // a witness is at no site of a placement
		return nil
	}
	return s.o.Log.View(meta.GroupNamespace, func(st *meta.State) {
		for len(v.Choices) > 0 {
			if h, _ := st.Host(v.Choices[0]); !h.Witness {
				return
			}
			v.Choices = v.Choices[1:]
		}
	})
}

// sharesSite reports whether this host's site has another one. Only then does a new copy record OnePerSite, which
// earlier releases cannot read.
func (s *Set) sharesSite() (yes bool) {
	for _, g := range s.o.Groups {
		_ = s.o.Log.View(g, func(st *meta.State) { yes = yes || st.CountDisks(s.o.Site) > 1 }) // the log only fails when the host ends
	}
	return yes
}

// noteReplaced puts a copy of an earlier release under the rule of one for each site, once its site is
// about to get a second one to replace it. So only one of the two stays if this host does. Replica.mu is held.
func (f *follower) noteReplaced(v *core.View) {
	r := f.r
	others := slices.ContainsFunc(v.Replicas, func(m meta.Replica) bool { return m.Site == v.Site && m.Disk != v.Disk })
	if r.table != nil && !r.facts.OnePerSite && v.Transient && len(v.Choices) > 1 && !others && v.Current() {
		r.facts.OnePerSite = true
		_ = r.save() // the next save repeats it
	}
}

// noteInvitation makes this host fetch a copy from an invitation on, for as long as it has a lease. The
// copy then stays until the hand-off has had time to begin. An announcement is an invitation to follow the head.
func (f *follower) noteInvitation(v *core.View) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expected = v.Expected() && v.Current()
	leased := false
	for _, pin := range v.Pins {
		if pin.Kind == meta.PinJump && pin.Disk == v.Disk {
			leased = true
			if pin.ID == core.Invitation(v.ID, pin.Position, v.Disk).ID {
				f.invited = pin.Position
			}
		}
	}
	if mine, _ := v.Mine(); f.invited != (scstore.Position{}) && (!leased || mine.Complete.Compare(f.invited) >= 0) {
		f.invited, f.keepUntil = scstore.Position{}, f.r.set.now()+mapKeep
	}
}
