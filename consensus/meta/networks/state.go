package networks

import (
	"cmp"
	"net/netip"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Hosts are the hosts at which ports can be.
type Hosts interface {
	// Present returns CodeOK for a host that is known and was not removed, or else the refusal.
	Present(scstore.DiskID) subject.Code
}

// State has the networks of a cluster. Its exported methods are queries, which meta.State promotes.
type State struct {
	group *subject.Group
	hosts Hosts

	networks map[string]*Network
	lastVNI  uint32 // the highest identifier that a network got
	exposed  map[uint16]*Exposed
	public   map[netip.Addr]*Public
	byVolume volumePorts
}

// Subject is a State with the methods that only package meta and other subjects call.
type Subject struct{ *State }

// Init makes s the state of a new group.
func Init(s *State, group *subject.Group, hosts Hosts) Subject {
	*s = State{
		group:    group,
		hosts:    hosts,
		networks: map[string]*Network{},
		exposed:  map[uint16]*Exposed{},
		public:   map[netip.Addr]*Public{},
		byVolume: volumePorts{},
	}
	return Subject{s}
}

// Apply implements subject.Part.
func (s Subject) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Empty implements subject.Part.
func (s Subject) Empty() bool {
	return s.lastVNI == 0 && len(s.public) == 0
}

var _ subject.Heir = Subject{}

// AfterRemovals implements subject.Heir.
func (s Subject) AfterRemovals() (list []subject.Op) {
	for _, name := range subject.SortedBy(s.networks, cmp.Compare[string]) {
		for _, p := range s.networks[name].Ports {
			if p.Kind == PortGateway && s.hosts.Present(p.Host) != subject.CodeOK {
				list = append(list, DetachPort{Network: name, Name: p.Name})
			}
		}
	}
	return list
}
