package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// From subject.LevelHosts on, a placement can ask for several copies at one site. Local copies follow the owner from site to site. The
// owner's site is then always one of Placement.Sites, as the stand-in if nobody has named it, so that every rule about sites holds for it.

// PlaceOnHosts is Place for a placement that [Placement.CountsHosts]. The log corrects Placement.Home, because the volume may have moved
// since the proposer looked. Errors: those of Place; ErrReadOnly for an image.
type PlaceOnHosts struct{ Place }

// HostOps are the operations that subject.LevelHosts adds.
var HostOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: PlaceOnHosts{}, About: subject.One(func(o PlaceOnHosts) scstore.VolumeID { return o.ID })},
})

// Kind returns the number of the operation in the log.
func (PlaceOnHosts) Kind() subject.OpKind { return 177 }

// Entry returns the operation that can carry this placement into the log.
func (o Place) Entry() subject.Op {
	if o.Placement.CountsHosts() {
		return PlaceOnHosts{o}
	}
	return o
}

// CountsHosts reports whether the placement says how many hosts of a site have a copy. Such a placement needs subject.LevelHosts.
func (p Placement) CountsHosts() bool { return p.Local > 0 || p.Home != "" || len(p.Extra) > 0 }

// Waits reports whether flushes wait for copies, at the owner's site or at others.
func (p Placement) Waits() bool { return p.Mode == ModeSync || p.Local > 1 }

// ModeAt returns the mode of the copies at a site, or 0 if that site should have none.
func (p Placement) ModeAt(site scstore.SiteID) Mode {
	switch {
	case !slices.Contains(p.Sites, site):
		return 0
	case p.Local > 1 && site == p.Home:
		return ModeSync
	}
	return p.Mode
}

// CopiesAt returns how many hosts of a site should have a copy, not counting the owner. A placement that names only the owner's site would
// protect nothing if the owner were enough, so it asks for a second host.
func (p Placement) CopiesAt(site, ownerSite scstore.SiteID) (n int) {
	if !slices.Contains(p.Sites, site) {
		return 0
	}
	for _, extra := range p.Extra {
		if extra == site {
			n++
		}
	}
	switch {
	case p.Local > 0 && site == p.Home:
		return n + int(p.Local) - 1
	case site != ownerSite || len(p.Sites) == 1:
		return n + 1
	}
	return n
}

// MayGoOnWithout reports whether flushes may go on without a member of the in-sync set, although the placement never degrades. site is
// that of the member, and others has the site of each member that stays. A copy at the same site can stand in for it, and any copy can
// stand in for one at the owner's site. So no flush is ever on a single host, and no site loses its last copy.
func (p Placement) MayGoOnWithout(site, ownerSite scstore.SiteID, others []scstore.SiteID) bool {
	return p.CountsHosts() && (slices.Contains(others, site) || site == ownerSite && len(others) > 0)
}

func (p Placement) clone() Placement {
	p.Sites, p.Extra = slices.Clone(p.Sites), slices.Clone(p.Extra)
	return p
}

// WithOwnerAt returns the placement with local copies, and its stand-in, for an owner at some site. A site that nobody has named stays in
// it only while it has the owner, or while it takes the part of a named site that has the owner.
func (p Placement) WithOwnerAt(home, standIn scstore.SiteID) (_ Placement, nextStandIn scstore.SiteID) {
	if p.Local == 0 || home == "" {
		return p, standIn
	}
	named := slices.DeleteFunc(slices.Clone(p.Sites), func(site scstore.SiteID) bool { return site == standIn })
	if !slices.Contains(named, home) && len(named) < MaxPlacementSites {
		standIn = home
	}
	if standIn != "" {
		named = append(named, standIn)
		slices.Sort(named)
	}
	p.Sites, p.Home = named, home
	return p, standIn
}

// followOwner moves the local copies of a volume to the site of its new owner.
func (s *State) followOwner(v *volume) {
	if v.placement.Local == 0 {
		return
	}
	home := s.siteOf(v.Holder)
	if v.within && v.terms.StandIn != home {
		v.endStandIn(v.terms.StandIn)
	}
	v.placement, v.terms.StandIn = v.placement.WithOwnerAt(home, v.terms.StandIn)
	v.leaveUnawaitedSites()
}

// isAtFloor reports whether a placement that never degrades forbids a member to leave the in-sync set. The owner cannot see to that alone,
// because two of its proposals may each rely on the other member.
func (s *State) isAtFloor(v *volume, member *replica) bool {
	site, home := s.siteOf(member.Disk), s.siteOf(v.Holder)
	if !v.placement.CountsHosts() || v.protection.DegradeMs != 0 || v.placement.CopiesAt(site, home) == 0 {
		return false
	}
	var others []scstore.SiteID
	for i := range v.replicas {
		if r := &v.replicas[i]; r.synced && r != member {
			others = append(others, s.siteOf(r.Disk))
		}
	}
	return !v.placement.MayGoOnWithout(site, home, others)
}

func (p Placement) validateCounts() error {
	if p.Local > MaxCopies || len(p.Extra) > MaxCopies || !slices.IsSorted(p.Extra) || p.Local == 0 && p.Home != "" {
		return fmt.Errorf("%d local copies at site %q, and further ones at %q: %w", p.Local, p.Home, p.Extra, scstore.ErrInvalid)
	}
	for _, site := range append(slices.Clone(p.Extra), p.Home) {
		if err := subject.ValidateSite(site); err != nil && site != "" {
			return err
		}
	}
	return nil
}

func (o PlaceOnHosts) validate() error {
	if err := o.Placement.validate(); err != nil {
		return err
	}
	o.Placement.Local, o.Placement.Home, o.Placement.Extra = 0, "", nil
	return o.Place.validate()
}

func (o PlaceOnHosts) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	o.Placement, o.Terms.StandIn = o.Placement.WithOwnerAt(s.siteOf(v.Holder), o.Terms.StandIn)
	return o.Place.apply(s)
}

func (o PlaceOnHosts) wire(c *subject.Codec) subject.Op {
	o.Place, _ = o.Place.wire(c).(Place)
	o.Placement.wireCounts(c)
	return o
}

func (p *Placement) wireCounts(c *subject.Codec) {
	subject.Octet(c, &p.Local)
	subject.WireSite(c, &p.Home)
	subject.List(c, &p.Extra, MaxCopies, subject.WireSite)
}

// usesHosts reports whether a record has anything that subject.LevelHosts adds.
func (v *volume) usesHosts() bool { return v.placement.CountsHosts() || v.displacedFrom != "" }

func (v *volume) wireHosts(c *subject.Codec) {
	v.placement.wireCounts(c)
	subject.WireDisk(c, &v.displacedFrom)
}

// wireMembers is for a record that goes to another group. Flushes there would not wait for local copies whose names were left behind.
func (v *volume) wireMembers(c *subject.Codec) {
	for i := range v.replicas {
		c.Flag(&v.replicas[i].synced)
	}
}

// Hosts is the subject.Part of HostOps. Its records are fields of the volumes.
type Hosts struct{ *State }

// Apply implements subject.Part.
func (p Hosts) Apply(o subject.Op) subject.Result { return o.(op).apply(p.State) }

// Wire implements subject.Part.
func (p Hosts) Wire(c *subject.Codec) {
	all := map[scstore.VolumeID]*scstore.VolumeID{}
	for _, r := range p.filter((*volume).usesHosts) {
		all[r.ID] = new(r.ID)
	}
	key := func(id *scstore.VolumeID) scstore.VolumeID { return *id }
	subject.Table(c, all, MaxRecords, subject.CompareBytes[scstore.VolumeID], key, func(c *subject.Codec, id *scstore.VolumeID) {
		c.Fixed(id[:])
		v := p.records[*id]
		if v == nil {
			c.Failed = true
			return
		}
		if v.wireHosts(c); c.Mode == subject.Reading {
			c.Failed = c.Failed || !v.usesHosts()
			p.count(v)
		}
	})
}

// Empty implements subject.Part.
func (p Hosts) Empty() bool { return len(p.filter((*volume).usesHosts)) == 0 }

// Check implements subject.Part. Each placement is checked with its record.
func (Hosts) Check() error { return nil }
