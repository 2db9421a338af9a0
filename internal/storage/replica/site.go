package replica

import (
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
