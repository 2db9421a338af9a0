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
	var before Policy
	p.view(g, func(s *meta.State) {
		if f, ok := family.In(s, named); ok {
			whole, before = f, placedIn(s, f.Lead()).policy()
		}
	})
	if len(whole.IDs) == 0 || whole.Lead() == named || !slices.Contains(ids, whole.Lead()) {
		return nil
	}
	lost := before.lostIn(next, p.siteOf(whole.Owner))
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
	lost := offered.lostIn(actual, p.siteOf(f.Owner))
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
	f.inherits = true
	next, _ := p.policyOf(&f)
	return p.warnOfFirstDisk(id, g, f.IDs, next)
}

// WarnOfScattering says so if the disks of a volume's VM are replicated, but to no site that they all have in common.
func (p *Planner) WarnOfScattering(id scstore.VolumeID, g meta.GroupID) []string {
	var placements []meta.Placement
	var owner meta.HostID
	p.view(g, func(s *meta.State) {
		whole, _ := family.In(s, id)
		owner = whole.Owner
		for _, each := range whole.IDs {
			if now := placedIn(s, each); now.policy().replicates() {
				placements = append(placements, now.Placement)
			}
		}
	})
	home := p.siteOf(owner)
	placements = slices.DeleteFunc(placements, func(each meta.Placement) bool { return len(without(each.Sites, home)) == 0 })
	common := func(site meta.SiteID) bool {
		return !slices.ContainsFunc(placements, func(each meta.Placement) bool { return !slices.Contains(each.Sites, site) })
	}
	if len(placements) == 0 || slices.ContainsFunc(without(placements[0].Sites, home), common) {
		return nil
	}
	return []string{"the disks of this VM have their copies at different sites, so without its host they may be from different moments, " +
		"and its restore points cannot be used: give them one placement"}
}
