package schedule

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"scstore/consensus/meta/schedules"
)

// Two VMs talk much if their traffic is this part of all traffic of one of them, and has this rate.
const (
	muchShare = 0.25
	muchRate  = 1000 // bytes a second

	// MaxSet is how many VMs traffic joins to one set. Rules can join more.
	MaxSet = 16
)

// set has VMs that move as one.
type set struct {
	members []*machine // those that talk most follow each other
	movable []*machine // without those whose mode is Off, or that have no host
	first   *machine   // by name
}

// join makes one set of two.
func (s *set) join(o *set) {
	for _, m := range o.members {
		m.set = s
	}
	if s.members = append(s.members, o.members...); o.first.Name < s.first.Name {
		s.first = o.first
	}
}

// joinNear gives each VM a set, with those that rules put near it.
func (x *index) joinNear() {
	for _, m := range x.machines {
		m.set = &set{members: []*machine{m}, first: m}
	}
	for _, m := range x.machines {
		for _, o := range m.near {
			if m.set != o.set {
				m.set.join(o.set)
			}
		}
	}
}

// makeSets returns the sets by their first VM. Traffic joins the busiest pairs first, and none that
// rules keep apart.
func (x *index) makeSets() (sets []*set) {
	x.joinNear()
	type pair struct {
		a *machine
		peer
	}
	var pairs []pair
	for _, m := range x.machines {
		for _, p := range m.peers {
			if m.Name < p.Name && p.rate >= max(muchRate, muchShare*min(m.total, p.total)) {
				pairs = append(pairs, pair{m, p})
			}
		}
	}
	slices.SortStableFunc(pairs, func(a, b pair) int { return cmp.Compare(b.rate, a.rate) })
	for _, p := range pairs {
		a, b := p.a.set, p.set
		if a != b && len(a.members)+len(b.members) <= MaxSet && x.contradiction(slices.Concat(a.members, b.members)) == "" {
			a.join(b)
		}
	}
	for _, m := range x.machines {
		if s := m.set; s.first == m {
			s.movable = slices.DeleteFunc(slices.Clone(s.members), func(m *machine) bool { return m.Rules.Mode == schedules.Off || m.at == nil })
			sets = append(sets, s)
		}
	}
	return sets
}

// allowed returns the sites at which all of these VMs may be.
func (x *index) allowed(members []*machine) []*site {
	return slices.DeleteFunc(slices.Clone(x.sites), func(s *site) bool {
		return slices.ContainsFunc(members, func(m *machine) bool { return !m.Rules.Allows(s.name) })
	})
}

// contradiction returns why VMs cannot be at one site; empty if they can.
func (x *index) contradiction(members []*machine) string {
	for _, m := range members {
		if i := slices.IndexFunc(m.apart, func(o *machine) bool { return slices.Contains(members, o) }); i >= 0 {
			return fmt.Sprintf("%s and %s must be near each other, and apart", m.Name, m.apart[i].Name)
		}
	}
	if len(x.allowed(members)) > 0 {
		return ""
	}
	var confined []string
	for _, m := range members {
		if m.Rules.Confined && len(x.allowed([]*machine{m})) == 0 {
			return fmt.Sprintf("the rules of %s and its folders leave it no site with a host", m.Name)
		} else if m.Rules.Confined {
			confined = append(confined, m.Name)
		}
	}
	slices.Sort(confined)
	return fmt.Sprintf("%s must be near each other, and no site is allowed for all of them", strings.Join(confined, " and "))
}

// Contradictions returns a sentence for each group of rules that cannot hold together. It finds VMs that
// are near and apart, that have no site, and pairs that are apart and have only the same site.
func Contradictions(w *World) (list []string) {
	x := newIndex(w)
	x.joinNear()
	for _, m := range x.machines {
		if m.set.first == m {
			list = append(list, x.contradiction(m.set.members))
		}
		for _, o := range m.apart {
			if o.set == m.set || o.Name < m.Name || !x.spread {
				continue
			}
			if here, there := x.allowed(m.set.members), x.allowed(o.set.members); len(here) == 1 && slices.Equal(here, there) {
				list = append(list, fmt.Sprintf("%s and %s must be apart, and only site %s is allowed for both", m.Name, o.Name, here[0].name))
			}
		}
	}
	return slices.DeleteFunc(list, func(text string) bool { return text == "" })
}

// broken returns why a set cannot stay at its planned places; no cause if it can.
func (x *index) broken(s *set) (string, schedules.Cause) {
	for _, m := range s.movable {
		if !m.Rules.Allows(m.planned.Site) {
			return fmt.Sprintf("%s may not be at %s", m.Name, m.planned.Site), schedules.ForRule
		}
		for _, o := range m.near {
			if o.planned != nil && o.planned.site != m.planned.site {
				return fmt.Sprintf("%s must be near %s", m.Name, o.Name), schedules.ForRule
			}
		}
		for _, o := range m.apart {
			if x.together(m.planned, o.planned) {
				return fmt.Sprintf("%s must be apart from %s", m.Name, o.Name), schedules.ForRule
			}
		}
	}
	for _, m := range s.movable {
		if m.planned.Mark != 0 {
			return fmt.Sprintf("host %s may be taken soon", m.planned.Name), schedules.ForRisk
		}
	}
	return "", 0
}
