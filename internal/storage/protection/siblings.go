package protection

import (
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/family"
)

// This file warns of what the placement of one disk does to the other disks of its VM.

// warnOfFirstDisk says so if a policy that was asked for another disk of a VM weakens its first one. ids get that policy.
func (p *Planner) warnOfFirstDisk(named scstore.VolumeID, g meta.GroupID, ids []scstore.VolumeID, next Policy) []string {
	var whole family.Family
	p.view(g, func(s *meta.State) { whole, _ = family.In(s, named) })
	if len(whole.IDs) == 0 || whole.Lead() == named || !slices.Contains(ids, whole.Lead()) {
		return nil
	}
	lead := p.MemberOf(whole.Key())
	lost := lead.placed.policy().LostIn(next, lead.Home)
	if len(lost) == 0 {
		return nil
	}
	return []string{"this weakens its whole VM, whose disks share one placement: with this one, " + p.pathOf(whole.Lead()) +
		" has " + strings.Join(lost, " and ")}
}

// warnOfIgnoredDefault says so if a further disk of a VM lacks a protection that the default of its folder would give it.
func (p *Planner) warnOfIgnoredDefault(f *placedFamily, disk scstore.VolumeID) []string {
	path := p.pathOf(disk)
	folder, offered, has := defaultFor(p.defaults.Tree(), path)
	var actual Policy
	p.view(f.Group, func(s *meta.State) { actual = placedIn(s, disk).policy() })
	lost := offered.LostIn(actual, p.siteOf(f.Owner))
	if !has || len(lost) == 0 {
		return nil
	}
	return []string{"the default of " + folder.FolderName() + " does not apply to " + path + ", which has " + strings.Join(lost, " and ") +
		": a VM gets the default of its first disk, " + p.pathOf(f.Lead())}
}

// WarnOfYield returns the warnings for a Yield that has yet to happen.
func (p *Planner) WarnOfYield(id scstore.VolumeID, g meta.GroupID) []string {
	f, ok := p.placedFamilyOf(id, g)
	if !ok {
		return nil
	}
	lead := p.MemberOf(f.Key())
	lead.placed.terms.Inherited = true
	next, _ := Expect(p.Defaults(), []Member{lead}, 0)
	return p.warnOfFirstDisk(id, g, f.IDs, next)
}

// ScatteredConsequence continues a sentence about the disks of a VM that are Scattered.
const ScatteredConsequence = " have their copies at different sites, so without its host they may be from different moments, " +
	"and its restore points cannot be used: give them one placement"

// Scattered reports whether the members of a family are replicated, but to no site that they all have in common.
func Scattered(defaults Defaults, members []Member) bool {
	var common []meta.SiteID
	replicated := false
	for i, m := range members {
		p, _ := Expect(defaults, members, i)
		if p.Copies > 0 { // scstore chooses the sites, once for all that follow the first disk
			p.Sites = members[leaderOf(members, i)].placed.named()
		}
		switch sites := without(p.Sites, m.Home); {
		case !p.replicates() || p.Mode == meta.ModeLazy || len(sites) == 0:
		case replicated:
			common = slices.DeleteFunc(common, func(site meta.SiteID) bool { return !slices.Contains(sites, site) })
		default:
			common, replicated = sites, true
		}
	}
	return replicated && len(common) == 0
}

// warnOfScattering says so if the disks of a volume's VM are Scattered.
func (p *Planner) warnOfScattering(id scstore.VolumeID, g meta.GroupID) []string {
	var whole family.Family
	p.view(g, func(s *meta.State) { whole, _ = family.In(s, id) })
	if !Scattered(p.Defaults(), p.membersOf(whole.IDs, g)) {
		return nil
	}
	return []string{"the disks of this VM" + ScatteredConsequence}
}
