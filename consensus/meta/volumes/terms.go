package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// A placement promises a number of sites: those that it names, and the owner's. If the volume moves to one of the
// named sites, that number would fall by one. So from subject.LevelPromises on, the site that it leaves stands in for
// the copy. The stand-in is one of Placement.Sites, so that everything else treats it like a named site. Nobody
// has asked for it by name, so it ends with the last disk of its site.

// MaxCopies is the maximum of Terms.Copies.
const MaxCopies = MaxPlacementSites

// Terms say how a volume has got its placement.
type Terms struct {
	Inherited bool           // it is the default of a folder, and changes with that
	Copies    uint8          // the sites were chosen for this many copies, the owner's included; 0: a person named them
	StandIn   scstore.SiteID // one of the sites, which has taken the part of the owner's; empty: none
}

// Place is Protect with terms. The zero placement ends all copies. Errors: those of SetPlacement; ErrReadOnly for an
// image with a timing; ErrBusy for an inherited placement if the volume has one of its own, unless Yields is set.
type Place struct {
	Protect
	Terms Terms
	// Yields says that an inherited placement may replace one of the volume's own.
	Yields bool
}

// Kind returns the number of the operation in the log.
func (Place) Kind() subject.OpKind { return 146 }

// IsZero reports whether p is the placement of a volume without copies.
func (p Placement) IsZero() bool {
	return len(p.Sites) == 0 && p.Mode == 0 && p.Failover == 0 && p.MaxLagMs == 0 && !p.CountsHosts()
}

// Copies reports whether the placement asks for complete copies.
func (p Placement) Copies() bool { return p.Mode == ModeAsync || p.Waits() }

// Protects reports whether the placement has a Timing.
func (p Placement) Protects() bool { return p.Waits() || p.Failover == FailoverAuto }

func (t Terms) validate(p Placement) error {
	if t.Copies > MaxCopies || t.StandIn != "" && !slices.Contains(p.Sites, t.StandIn) {
		return fmt.Errorf("terms %+v do not fit the placement: %w", t, scstore.ErrInvalid)
	}
	return nil
}

func (o Place) validate() error {
	if o.Placement.IsZero() && o.Timing == (Timing{}) {
		return subject.ValidateAll(subject.ValidateID(o.ID), o.Terms.validate(o.Placement))
	}
	return subject.ValidateAll(o.Protect.validate(), o.Terms.validate(o.Placement))
}

func (o Place) apply(s *State) (result subject.Result) {
	v, refused := s.usable(o.ID)
	switch {
	case v == nil:
		return refused
	case o.Terms.Inherited && !o.Yields && v.hasOwnPlacement():
		return v.refuse(subject.CodeStale)
	case o.Placement.Protects():
		result = o.Protect.apply(s)
	default:
		result = o.SetPlacement.apply(s)
	}
	if result.Code == subject.CodeOK {
		v.terms, v.within = o.Terms, v.within && o.Terms.StandIn == ""
		s.changed(v)
	}
	return result
}

func (v *volume) hasOwnPlacement() bool {
	return !v.terms.Inherited && (v.placement.Mode != 0 || v.terms.Copies != 0)
}

// placed is called when a volume has got another placement. The owner has not heard of it, so no bound on a lag holds.
func (s *State) placed(v *volume) {
	if s.group.Level < subject.LevelPromises {
		return
	}
	v.terms, v.within = Terms{}, v.Holder != "" && slices.Contains(v.placement.Sites, s.siteOf(v.Holder))
	v.endBounds()
}

// changeOwner is called when a volume has got another owner, by a hand-off or a promote.
func (s *State) changeOwner(v *volume, former scstore.DiskID) {
	if s.group.Level < subject.LevelPromises {
		return
	}
	v.endBounds()
	s.followOwner(v)
	if v.within || !v.placement.Copies() || v.placement.Local > 0 {
		return
	}
	from, standIn := s.siteOf(former), v.terms.StandIn
	named := slices.DeleteFunc(slices.Clone(v.placement.Sites), func(site scstore.SiteID) bool { return site == standIn })
	switch {
	case !slices.Contains(named, s.siteOf(v.Holder)):
		standIn = ""
	case !slices.Contains(named, from) && len(s.disksAt(from)) > 0 && len(named) < MaxPlacementSites:
		standIn = from
	}
	if v.terms.StandIn = standIn; standIn != "" {
		named = append(named, standIn)
		slices.Sort(named)
	}
	v.placement.Sites = named
	v.leaveUnawaitedSites()
}

// endStandIn takes a site out of the placement, if it is there as the stand-in. It reports whether it was.
func (v *volume) endStandIn(site scstore.SiteID) bool {
	if site == "" || v.terms.StandIn != site {
		return false
	}
	is := func(other scstore.SiteID) bool { return other == site }
	v.terms.StandIn, v.placement.Sites, v.inSync = "", slices.DeleteFunc(v.placement.Sites, is), slices.DeleteFunc(v.inSync, is)
	return true
}

// formerOwner returns the owner whose fence was revoked; empty if that is not known.
func (v *volume) formerOwner() scstore.DiskID {
	if n := len(v.grants); n > 1 {
		return v.grants[n-2].Holder
	}
	if fork, _ := subject.Find(v.forks, v.Fence-1, compareFork); fork != nil { // a recovery has ended the grants
		return fork.Owner
	}
	return ""
}

// TermsOf returns how a volume has got its placement.
func (s *State) TermsOf(id scstore.VolumeID) Terms {
	if v := s.records[id]; v != nil {
		return v.terms
	}
	return Terms{}
}

// Inherits reports whether the default of a folder applies to a volume or an image: it has no placement of its own.
func (s *State) Inherits(id scstore.VolumeID) bool {
	v := s.records[id]
	return v != nil && v.Life == Live && v.Kind != KindBranch && !v.hasOwnPlacement()
}

// Undecided reports whether nobody has said yet how many copies a volume should have.
func (s *State) Undecided(id scstore.VolumeID) bool {
	v := s.records[id]
	return v != nil && v.counted.undecided
}

// CountUndecided returns the number of the volumes that are Undecided.
func (s *State) CountUndecided() int { return s.undecided }

// Promised returns the volumes and images whose placement asks for complete copies, by id.
func (s *State) Promised() []scstore.VolumeID {
	return subject.SortedBy(s.promised, subject.CompareBytes[scstore.VolumeID])
}

// exportTerms returns what follows a record on its way to another group; empty if it has no terms.
func (p *promise) exportTerms() string {
	c := subject.Codec{Mode: subject.Writing}
	if p.terms != (Terms{}) || p.within {
		p.wireTerms(&c)
	}
	return string(c.Bytes)
}

func (p *promise) wireTerms(c *subject.Codec) {
	p.terms.wire(c)
	c.Flag(&p.within)
}

func (t *Terms) wire(c *subject.Codec) {
	c.Flag(&t.Inherited)
	subject.Octet(c, &t.Copies)
	subject.WireSite(c, &t.StandIn)
}

func (o Place) wire(c *subject.Codec) subject.Op {
	o.Protect, _ = o.Protect.wire(c).(Protect)
	o.Terms.wire(c)
	c.Flag(&o.Yields)
	return o
}
