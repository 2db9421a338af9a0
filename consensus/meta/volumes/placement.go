package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// MaxPlacementSites is the maximum of sites in one placement.
const MaxPlacementSites = 16

// Mode says when a site of the placement must have the written data.
type Mode uint8

// The modes; stored, never renumber. The zero mode is that of a volume without a placement:
// one complete copy anywhere.
const (
	ModeLazy  Mode = 1 // the site soon knows which blocks are newest, and fetches them on read
	ModeAsync Mode = 2 // the site soon has the data
	ModeSync  Mode = 3 // before a flush is answered, while the site is in the in-sync set
)

// Failover says who may promote a volume whose owner does not answer.
type Failover uint8

// The kinds of failover; stored, never renumber.
const (
	FailoverManual Failover = 1 // an operator
	FailoverAuto   Failover = 2 // also the cluster, once the owner's session has expired
)

// Placement is a volume's policy. Only [PlaceOnHosts] can set the fields from Local on.
type Placement struct {
	Sites    []scstore.SiteID // ascending: the sites with replicas
	Mode     Mode
	Failover Failover
	MaxLagMs int64 // maximum delay of a site in mode async before it is reported; 0 for no limit

	// Local is the number of hosts at the owner's site that have the volume, including the owner. Flushes wait for them, so Mode
	// describes only the other sites. With 0, the owner's site is like any other.
	Local uint8
	// Home is the owner's site if Local is set, and is then one of Sites. The log keeps it up to date.
	Home scstore.SiteID
	// Extra has one entry for each further copy at one of Sites, in ascending order.
	Extra []scstore.SiteID
}

// SetPlacement sets a volume's policy. Sites leave the in-sync set unless they have mode sync
// in it. Errors: ErrNotFound, ErrReadOnly for a branch.
type SetPlacement struct {
	ID        scstore.VolumeID
	Placement Placement
}

// LeaveInSync removes a site from the in-sync set, for which flushes wait. It is applied
// before the first flush is answered without the site. Errors: ErrNotFound, ErrFenced.
type LeaveInSync struct {
	ID    scstore.VolumeID
	Fence scstore.Fence // of the owner
	Site  scstore.SiteID
}

// JoinInSync adds a site of a sync placement to the in-sync set. Errors: ErrNotFound,
// ErrFenced, ErrInvalid if the placement does not include it, ErrBusy while no disk of the
// site is complete at the head.
type JoinInSync struct {
	ID    scstore.VolumeID
	Fence scstore.Fence
	Site  scstore.SiteID
}

func (p Placement) validate() error {
	if len(p.Sites) > MaxPlacementSites {
		return fmt.Errorf("%d sites, want at most %d: %w", len(p.Sites), MaxPlacementSites, scstore.ErrInvalid)
	}
	for _, site := range p.Sites {
		if err := subject.ValidateSite(site); err != nil {
			return err
		}
	}
	if p.Mode < ModeLazy || p.Mode > ModeSync || p.Failover < FailoverManual || p.Failover > FailoverAuto || p.MaxLagMs < 0 {
		return fmt.Errorf("placement with mode %d, failover %d, lag %d ms: %w", p.Mode, p.Failover, p.MaxLagMs, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateRising("sites", p.Sites), p.validateCounts())
}

func (o SetPlacement) validate() error {
	if o.Placement.CountsHosts() {
		return fmt.Errorf("this operation cannot carry the number of hosts at a site: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(o.ID), o.Placement.validate())
}

func (o LeaveInSync) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), subject.ValidateSite(o.Site))
}

func (o JoinInSync) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), subject.ValidateSite(o.Site))
}

func (o SetPlacement) apply(s *State) subject.Result {
	v, refused := s.usable(o.ID)
	switch {
	case v == nil:
		return refused
	case v.Kind == KindBranch:
		return v.refuse(subject.CodeImage)
	}
	v.placement = o.Placement.clone()
	v.leaveUnawaitedSites()
	v.protection.replace(o.Placement)
	s.placed(v)
	s.changed(v)
	s.followMoments(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// leaveUnawaitedSites removes the sites from the in-sync set for which the placement does not make flushes wait.
func (v *volume) leaveUnawaitedSites() {
	v.inSync = slices.DeleteFunc(v.inSync, func(site scstore.SiteID) bool { return v.placement.ModeAt(site) != ModeSync })
}

// held returns a volume that the owner with this fence may change.
func (s *State) held(id scstore.VolumeID, f scstore.Fence) (*volume, subject.Result) {
	v, refused := s.writable(id)
	if v == nil {
		return nil, refused
	}
	if code := v.checkFence(f); code != subject.CodeOK {
		return nil, v.refuse(code)
	}
	return v, subject.Result{}
}

func (o LeaveInSync) apply(s *State) subject.Result {
	v, refused := s.held(o.ID, o.Fence)
	if v == nil {
		return refused
	}
	if i, found := slices.BinarySearch(v.inSync, o.Site); found {
		v.inSync, v.protection.InSyncSinceMs = slices.Delete(v.inSync, i, i+1), 0
		s.changed(v)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Position: v.Head}
}

func (o JoinInSync) apply(s *State) subject.Result {
	v, refused := s.held(o.ID, o.Fence)
	if v == nil {
		return refused
	}
	i, found := slices.BinarySearch(v.inSync, o.Site)
	switch {
	case found:
	case s.group.Level >= subject.LevelStreams && o.Site != s.siteOf(v.Holder): // See JoinMember.
		return v.refuse(subject.CodeStale)
	case v.placement.ModeAt(o.Site) != ModeSync:
		return v.refuse(subject.CodeNotPlaced)
	case v.Head != (scstore.Position{}) && !s.siteComplete(v, o.Site, v.Head):
		return v.refuse(subject.CodeIncomplete)
	default:
		v.inSync, v.protection.InSyncSinceMs = slices.Insert(v.inSync, i, o.Site), 0
		s.changed(v)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Position: v.Head}
}

// siteComplete reports whether a disk of the site has a complete position.
func (s *State) siteComplete(v *volume, site scstore.SiteID, at scstore.Position) bool {
	return slices.ContainsFunc(v.replicas, func(r replica) bool { return s.siteOf(r.Disk) == site && r.holds(at) })
}

// leaveEmptySites removes sites without any replica from the in-sync set.
func (v *volume) leaveEmptySites(s *State) {
	v.inSync = slices.DeleteFunc(v.inSync, func(site scstore.SiteID) bool {
		return !slices.ContainsFunc(v.replicas, func(r replica) bool { return s.siteOf(r.Disk) == site })
	})
}

func (o SetPlacement) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	o.Placement.wire(c)
	return o
}

func (p *Placement) wire(c *subject.Codec) {
	subject.List(c, &p.Sites, MaxPlacementSites, subject.WireSite)
	subject.Octet(c, &p.Mode)
	subject.Octet(c, &p.Failover)
	subject.Number(c, &p.MaxLagMs)
}

func (o LeaveInSync) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.WireSite(c, &o.Site)
	return o
}

func (o JoinInSync) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.WireSite(c, &o.Site)
	return o
}
