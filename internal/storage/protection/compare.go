package protection

import (
	"cmp"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

var _ policy.Comparer = (*Planner)(nil)

// placedFamilyOf returns the volumes that share their placement with one. It returns false if that has no owner.
func (st *state) placedFamilyOf(id scstore.VolumeID, g meta.GroupID) (f placedFamily, ok bool) {
	st.view(g, func(s *meta.State) { f, ok = placedFamilyIn(s, id) })
	return f, ok
}

// Origin returns the name of the folder or the volume on which the placement of a volume is set; empty if there is none.
func (p *Planner) Origin(id scstore.VolumeID, g meta.GroupID) string {
	f, ok := p.placedFamilyOf(id, g)
	if !ok {
		return ""
	}
	return p.originOf(&f)
}

func (p *Planner) originOf(f *placedFamily) string {
	path := p.pathOf(f.Lead())
	if !f.inherits {
		return path
	}
	if folder, _, has := defaultFor(p.defaults.Tree(), path); has {
		return folder.FolderName()
	}
	return ""
}

// HasPolicies is that of policy.Comparer. Without a default, a volume keeps the copies that it has.
func (p *Planner) HasPolicies() bool { return p.defaults.Tree().HasFolders() }

// Remember is that of policy.Comparer.
func (p *Planner) Remember(f *family.Family, volume scstore.VolumeID) func(*family.Family) []policy.Weakening {
	var before Policy
	p.view(f.Group, func(s *meta.State) { before = placedIn(s, volume).policy() })
	return func(later *family.Family) []policy.Weakening {
		now, ok := p.placedFamilyOf(volume, later.Group)
		if !ok || !now.inherits {
			return nil
		}
		folder, after, has := defaultFor(p.defaults.Tree(), p.pathOf(now.Lead()))
		lost := before.lostIn(after)
		if !has || len(lost) == 0 {
			return nil
		}
		reason := ", because the default of " + folder.FolderName() + " has " + strings.Join(lost, " and ")
		return []policy.Weakening{{Before: "this weakens the placement of ", After: reason + ": set one with scstore placement set"}}
	}
}

// lostIn names the protections of a policy that another one lacks.
func (p Policy) lostIn(other Policy) (lost []string) {
	if other.wholeCopies() < p.wholeCopies() {
		lost = append(lost, "fewer copies")
	}
	if p.Mode == meta.ModeSync && other.Mode != meta.ModeSync {
		lost = append(lost, "no sync mode")
	}
	if p.Failover == meta.FailoverAuto && other.Failover != meta.FailoverAuto {
		lost = append(lost, "no automatic failover")
	}
	return lost
}

// wholeCopies returns the number of copies with all data, including the owner's.
func (p Policy) wholeCopies() int {
	if p.Mode == meta.ModeLazy {
		return 1
	}
	return cmp.Or(int(p.Copies), len(p.Sites)+1)
}
