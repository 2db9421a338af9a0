package protection

import (
	"context"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

// Defaults has the default placements of all folders.
type Defaults = policy.Tree[Policy]

// Defaults returns them as this host has applied them.
func (p *Planner) Defaults() Defaults { return p.defaults.Tree() }

// Member is a volume of a family, with the placement that the log has for it.
type Member struct {
	Path   string // by which it inherits
	Home   meta.SiteID
	id     scstore.VolumeID
	placed placed
}

// MemberOf reads the placement of a volume.
func (p *Planner) MemberOf(key family.Key) Member {
	m := Member{Path: p.pathOf(key.ID), id: key.ID}
	var tenure meta.Tenure
	p.view(key.Group, func(s *meta.State) {
		m.placed = placedIn(s, key.ID)
		tenure, _ = s.Holder(key.ID)
	})
	m.placed, m.Home = p.withReplacement(key.ID, m.placed), p.siteOf(tenure.Holder)
	return m
}

func (p *Planner) membersOf(ids []scstore.VolumeID, g meta.GroupID) (members []Member) {
	for _, id := range ids {
		members = append(members, p.MemberOf(family.Key{ID: id, Group: g}))
	}
	return members
}

// Expect returns the policy that one of the members of a family has, or is about to be given by its owner. The first member is
// the first disk. source describes where the policy comes from, and is empty if the volume keeps what it has.
func Expect(defaults Defaults, members []Member, i int) (p Policy, source string) {
	head := members[leaderOf(members, i)]
	if folder, policy, has := defaultFor(defaults, head.Path); has && !head.placed.isOwn() {
		return policy, "the default of " + folder.FolderName()
	}
	if head.placed.isDecided() {
		return head.placed.policy(), "that of " + head.Path
	}
	return members[i].placed.policy(), ""
}

// leaderOf returns the member whose policy holds for one: the first disk, or the member itself.
func leaderOf(members []Member, i int) int {
	if follows(members[0].placed, members[i].placed) {
		return 0
	}
	return i
}

// follows reports whether a volume of a VM shares the placement of the first disk.
func follows(lead, other placed) bool {
	return !other.isOwn() && (!lead.isOwn() || other.terms.Inherited) || other.equalInLog(lead)
}

// Combine returns the members of a VM as they are once a command has given it these volumes.
func Combine(defaults Defaults, members []Member) []Member {
	members = pinned(defaults, members)
	var ops []meta.PlaceVolume
	for _, m := range members {
		ops = append(ops, m.placed.op(m.id))
	}
	for _, op := range meta.Share(ops) {
		i := slices.IndexFunc(members, func(m Member) bool { return m.id == op.ID })
		members[i].placed = placedBy(op)
	}
	return members
}

// pinned returns the members of a VM, of which those that would inherit less than they have now own their placements.
func pinned(defaults Defaults, members []Member) []Member {
	members = slices.Clone(members)
	for i, m := range members {
		if next, _ := Expect(defaults, members, i); len(m.placed.policy().LostIn(next, m.Home)) > 0 {
			members[i].placed.terms.Inherited = false
		}
	}
	return members
}

// Pin comes before a VM gets a list of volumes, the first disk first. A volume that would then inherit a weaker placement gets
// the one that it has as its own.
func (p *Planner) Pin(ctx context.Context, ids []scstore.VolumeID, g meta.GroupID) error {
	members := p.membersOf(ids, g)
	for i, m := range pinned(p.Defaults(), members) {
		if m.placed.terms == members[i].placed.terms {
			continue
		}
		if _, err := p.Log.Propose(retry.Ensure(ctx), g, m.placed.op(m.id).Entry()); err != nil {
			return err
		}
	}
	return nil
}

// placedFamilyOf returns the volumes that share their placement with one. It returns false if that has no owner.
func (st *state) placedFamilyOf(id scstore.VolumeID, g meta.GroupID) (f placedFamily, ok bool) {
	st.view(g, func(s *meta.State) { f, ok = placedFamilyIn(s, id) })
	st.addReplacements(&f)
	return f, ok
}

func (st *state) addReplacements(f *placedFamily) {
	for i, id := range f.IDs {
		f.now[i] = st.withReplacement(id, f.now[i])
	}
}

// Describe returns the placement of a volume or an image as the API has it.
func (p *Planner) Describe(id scstore.VolumeID, g meta.GroupID) api.Placement {
	out := p.withReplacement(id, p.placedAt(family.Key{ID: id, Group: g})).describe()
	if f, ok := p.placedFamilyOf(id, g); ok {
		out.From = p.originOf(&f)
	}
	return out
}

// originOf returns the name of the folder or the volume on which a placement is set; empty if there is none.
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

func (p *Planner) siteOf(host meta.HostID) meta.SiteID {
	for _, h := range p.Log.Status().Hosts {
		if h.Disk == host {
			return h.Site
		}
	}
	return ""
}

// LostIn names the protections of a policy that another one lacks, for a volume whose owner is at some site.
func (p Policy) LostIn(other Policy, home meta.SiteID) (lost []string) {
	note := func(holds bool, what string) {
		if holds {
			lost = append(lost, what)
		}
	}
	sync, auto := p.Waits(), p.Failover == meta.FailoverAuto
	note(other.distantCopies(home) < p.distantCopies(home) || p.replicates() && !other.replicates(), "fewer copies")
	note(max(other.Local, 1) < p.Local, "fewer local copies")
	note(sync && !other.Waits() || p.Mode == meta.ModeSync && p.distantCopies(home) > 0 && other.Mode != meta.ModeSync, "no sync mode")
	note(sync && p.DegradeMs == 0 && other.DegradeMs != 0, "a degrade timeout")
	note(other.DegradeMs != 0 && other.DegradeMs < p.DegradeMs, "a shorter degrade timeout")
	note(auto && other.Failover != meta.FailoverAuto, "no automatic failover")
	note(auto && other.MaxLossMs > p.MaxLossMs, "a larger maximum loss")
	note(auto && other.LeaseMs > p.LeaseMs, "a longer lease")
	return lost
}

// strength orders policies by how little the loss of the owner costs: by what a flush waits for, and then by the number of copies.
func (p Policy) strength() int {
	rank := 0
	for _, holds := range []bool{p.replicates(), p.Waits(), p.Waits() && p.DegradeMs == 0} {
		if holds {
			rank++
		}
	}
	return rank*(2*meta.MaxCopies+1) + p.distantCopies("") + int(max(p.Local, 1)-1)
}

// replicates reports whether a host besides the owner gets all data.
func (p Policy) replicates() bool { return p.placement(nil).Copies() }

// distantCopies returns the number of copies with all data that are not at the owner's site.
func (p Policy) distantCopies(home meta.SiteID) int {
	switch {
	case !p.replicates() || p.Mode == meta.ModeLazy:
		return 0
	case p.Copies > 0:
		return int(p.Copies - max(p.Local, 1))
	}
	return len(without(p.Sites, home))
}
