package names

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Hosts are the hosts that may have files open.
type Hosts interface {
	// Alone reports whether the cluster has a single host.
	Alone() bool
}

// State has the tree of names. Its exported methods are queries, which meta.State promotes.
type State struct {
	group *subject.Group
	hosts Hosts
	tree  tree
}

// Subject is a State with the methods that only package meta and other subjects call.
type Subject struct{ *State }

// Init makes s the state of a new group. gone is called when an inode was deleted.
func Init(s *State, group *subject.Group, hosts Hosts, gone func(scstore.VolumeID)) Subject {
	*s = State{
		group: group,
		hosts: hosts,
		tree:  newTree(gone),
	}
	if group.ID == subject.GroupNamespace {
		s.tree.plant()
	}
	return Subject{s}
}

// Apply implements subject.Part.
func (s Subject) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Empty implements subject.Part.
func (s Subject) Empty() bool {
	return len(s.tree.nodes) == 0
}

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	const inodeBytes = 130 // of an inode with one name, about
	c.Grow(s.tree.texts + len(s.tree.nodes)*inodeBytes)
	s.tree.wire(c)
}

var _ subject.Lessor = Subject{}

// Leases implements subject.Lessor.
func (s Subject) Leases(f func(l subject.Lease, ms int64)) {
	for _, o := range s.tree.orphans {
		f(subject.Lease{Kind: subject.LeaseOrphan, Volume: o.ID, Renewal: o.Renewal}, o.LeaseMs)
	}
}

// Lapse implements subject.Lessor.
func (s Subject) Lapse(l subject.Lapse) (ended bool, each []subject.Result) {
	o := s.tree.orphans[l.Volume]
	if l.Kind != subject.LeaseOrphan || o == nil || !subject.Shorten(&o.LeaseMs, o.Renewal, l) {
		return false, nil
	}
	n := s.tree.nodes[o.ID]
	s.tree.forget(n)
	return true, n.appendGone(nil)
}
