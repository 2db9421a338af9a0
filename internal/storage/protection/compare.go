package protection

import (
	"slices"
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
		if !ok {
			return nil
		}
		after, source := p.policyOf(&now)
		lost := before.lostIn(after, p.siteOf(now.Owner))
		if source == "" || len(lost) == 0 {
			return nil
		}
		reason := ", because " + source + " has " + strings.Join(lost, " and ") + ": set one with scstore placement set"
		name := later.Paths[slices.Index(later.IDs, volume)]
		return []policy.Weakening{{Before: "this weakens the placement of ", After: reason, Volume: name}}
	}
}

// policyOf returns the policy that a family is given, as in planning.plan, and describes its source. That is empty if
// its volumes keep what they have.
func (p *Planner) policyOf(f *placedFamily) (_ Policy, source string) {
	path := p.pathOf(f.Lead())
	if folder, policy, has := defaultFor(p.defaults.Tree(), path); has && f.inherits {
		return policy, "the default of " + folder.FolderName()
	}
	if lead := f.now[0]; lead.Mode != 0 || lead.terms.Copies != 0 {
		return lead.policy(), "that of " + path
	}
	return Policy{}, ""
}

func (p *Planner) siteOf(host meta.HostID) meta.SiteID {
	for _, h := range p.Log.Status().Hosts {
		if h.Disk == host {
			return h.Site
		}
	}
	return ""
}

// lostIn names the protections of a policy that another one lacks, for a volume whose owner is at some site.
func (p Policy) lostIn(other Policy, home meta.SiteID) (lost []string) {
	note := func(holds bool, what string) {
		if holds {
			lost = append(lost, what)
		}
	}
	sync, auto := p.Mode == meta.ModeSync, p.Failover == meta.FailoverAuto
	note(other.distantCopies(home) < p.distantCopies(home) || p.replicates() && !other.replicates(), "fewer copies")
	note(sync && other.Mode != meta.ModeSync, "no sync mode")
	note(sync && p.DegradeMs == 0 && other.DegradeMs != 0, "a degrade timeout")
	note(auto && other.Failover != meta.FailoverAuto, "no automatic failover")
	note(auto && p.MaxLossMs != 0 && other.MaxLossMs > p.MaxLossMs, "a larger maximum loss")
	return lost
}

// strength orders policies by how little the loss of the owner costs: by what a flush waits for, and then by the number of copies.
func (p Policy) strength() int {
	rank := 0
	for _, holds := range []bool{p.replicates(), p.Mode == meta.ModeSync, p.Mode == meta.ModeSync && p.DegradeMs == 0} {
		if holds {
			rank++
		}
	}
	return rank*(meta.MaxCopies+1) + p.distantCopies("")
}

// replicates reports whether a host besides the owner gets all data.
func (p Policy) replicates() bool { return p.Mode == meta.ModeAsync || p.Mode == meta.ModeSync }

// distantCopies returns the number of copies with all data that are not at the owner's site.
func (p Policy) distantCopies(home meta.SiteID) int {
	switch {
	case !p.replicates():
		return 0
	case p.Copies > 0:
		return int(p.Copies) - 1
	}
	return len(without(p.Sites, home))
}
