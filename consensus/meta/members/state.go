package members

import (
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// State has the sites and hosts of a cluster. Its exported methods are queries, which meta.State promotes.
type State struct {
	group *subject.Group

	cluster Cluster
	sites   map[scstore.SiteID]*Site
	hosts   map[scstore.DiskID]*Host
	tokens  map[subject.TokenHash]*Token
	members map[scstore.GroupID]*members

	firstSite scstore.SiteID // empty: see FirstSite
	authority Authority
}

// Subject is a State with the methods that only package meta and other subjects call.
type Subject struct{ *State }

// Init makes s the state of a new group.
func Init(s *State, group *subject.Group) Subject {
	*s = State{
		group:   group,
		sites:   map[scstore.SiteID]*Site{},
		hosts:   map[scstore.DiskID]*Host{},
		tokens:  map[subject.TokenHash]*Token{},
		members: map[scstore.GroupID]*members{},
	}
	return Subject{s}
}

// Apply implements subject.Part.
func (s Subject) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Empty implements subject.Part.
func (s Subject) Empty() bool {
	return s.cluster == Cluster{} && len(s.sites)+len(s.hosts)+len(s.tokens)+len(s.members) == 0
}

// Present returns CodeOK for a host that is known and was not removed, or else the refusal.
func (s Subject) Present(d scstore.DiskID) subject.Code {
	_, code := s.present(d)
	return code
}

// Alone reports whether the cluster has a single host. That host knows which files are open.
func (s Subject) Alone() bool {
	present := 0
	for _, h := range s.hosts {
		if h.State != HostRemoved {
			present++
		}
	}
	return present <= 1
}

// RemoveHost removes a disk from the cluster.
func (s Subject) RemoveHost(d scstore.DiskID) {
	s.keepFirstSite()
	if h := s.hosts[d]; h != nil && h.State != HostRemoved {
		h.State, h.RemovedAt = HostRemoved, s.group.Applied
	}
	for _, g := range s.members {
		g.free(d)
	}
	for _, site := range s.sites {
		site.Voters = slices.DeleteFunc(site.Voters, func(v scstore.DiskID) bool { return v == d })
	}
}

var _ subject.Lessor = Subject{}

// Leases implements subject.Lessor.
func (s Subject) Leases(f func(l subject.Lease, ms int64)) {
	for _, t := range s.tokens {
		f(subject.Lease{Kind: subject.LeaseToken, Token: t.Hash, Renewal: t.Renewal}, t.LeaseMs)
	}
}

// Lapse implements subject.Lessor.
func (s Subject) Lapse(l subject.Lapse) (ended bool, each []subject.Result) {
	t := s.tokens[l.Token]
	if l.Kind != subject.LeaseToken || t == nil || !subject.Shorten(&t.LeaseMs, t.Renewal, l) {
		return false, nil
	}
	delete(s.tokens, l.Token)
	return true, nil
}

// Reincarnate begins the next incarnation, in which only the survivor is active, and votes.
func (s Subject) Reincarnate(survivor scstore.DiskID) {
	s.cluster.Incarnation++
	clear(s.tokens)
	s.authority.Certificate, s.authority.Pending = "", false // The others get the survivor's when they join again.
	s.keepFirstSite()                                        // If it returns, it gets most votes again.
	for _, g := range s.members {
		g.List = nil
	}
	for _, site := range s.sites {
		site.Voters = nil
	}
	for _, h := range s.hosts {
		if h.Disk == survivor {
			s.sites[h.Site].Voters, h.Spot = []scstore.DiskID{survivor}, false
		} else if h.State == HostActive {
			h.State = HostJoining
		}
	}
}
