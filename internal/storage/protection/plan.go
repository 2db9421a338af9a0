package protection

import (
	"context"
	"errors"
	"slices"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

// Planner gives volumes the placements that their policies ask for.
type Planner struct {
	*state
	silences *silences
	naming   sync.Map // the ids of files that have the placement of a name which they are about to get
}

// placedFamily is the part of a family that has one placement in common: the volumes of a VM that follow its first disk,
// or one volume alone. The policy of the first one counts.
type placedFamily struct {
	family.Family
	now      []placed // one for each of IDs
	inherits bool     // the first volume has no placement of its own
}

// cd returns the image that has to be wherever these volumes are, or zero.
func (f *placedFamily) cd() (none scstore.VolumeID) {
	if f.IsVM() && f.VM.Disks[0].Volume == f.Lead() {
		return f.VM.CD
	}
	return none
}

// placedFamilyIn returns the volumes that share their placement with one. It returns false unless that is a live volume
// with an owner.
func placedFamilyIn(s *meta.State, id scstore.VolumeID) (placedFamily, bool) {
	whole, ok := family.In(s, id)
	r, _ := s.Get(id)
	if !ok || r.InTrash || r.Holder == "" {
		return placedFamily{}, false
	}
	lead := whole.Lead()
	apart := func(other scstore.VolumeID) bool {
		inherits := s.Inherits(other) && (s.Inherits(lead) || s.TermsOf(other).Inherited)
		return !inherits && !placedIn(s, other).equal(placedIn(s, lead))
	}
	f := placedFamily{Family: whole}
	f.Owner = r.Holder
	if apart(id) {
		f.IDs = []scstore.VolumeID{id}
	} else {
		f.IDs = slices.DeleteFunc(f.IDs, apart)
	}
	f.inherits = s.Inherits(f.Lead())
	for _, each := range f.IDs {
		f.now = append(f.now, placedIn(s, each))
	}
	return f, true
}

// planning has what the plans for many families share.
type planning struct {
	*Planner
	defaults    policy.Tree[Policy]
	hasMajority bool // in all groups
	homes       map[meta.HostID]meta.SiteID
	answers     map[meta.HostID]bool
	here        meta.SiteID
	sites       []site
	joining     []meta.SiteID // those with a host for copies that is not active yet
}

func (p *Planner) begin() *planning {
	status := p.Log.Status()
	pl := &planning{Planner: p, here: status.Site, homes: map[meta.HostID]meta.SiteID{}, answers: map[meta.HostID]bool{}}
	pl.defaults = p.defaults.Tree()
	pl.hasMajority = !slices.ContainsFunc(status.Groups, func(g cluster.GroupStatus) bool { return !g.Majority })
	for _, h := range status.Hosts {
		pl.homes[h.Disk], pl.answers[h.Disk] = h.Site, h.Answers()
		if storesCopies(h) {
			pl.addHost(h)
		} else if h.State == meta.HostJoining && !h.Witness {
			pl.joining = append(pl.joining, h.Site)
		}
	}
	return pl
}

func storesCopies(h cluster.HostStatus) bool { return h.State == meta.HostActive && !h.Witness }

func (pl *planning) addHost(h cluster.HostStatus) {
	i := slices.IndexFunc(pl.sites, func(s site) bool { return s.name == h.Site })
	if i < 0 {
		i, pl.sites = len(pl.sites), append(pl.sites, site{name: h.Site, gone: true})
	}
	s := &pl.sites[i]
	s.hosts++
	s.answers, s.stable, s.rtt = s.answers || h.Answers() && !pl.Placer.IsFull(h.Disk), s.stable || !h.Transient(), max(s.rtt, h.RTT)
	if h.Answers() {
		s.room = max(s.room, pl.Placer.Room(h.Disk))
	}
	s.gone = s.gone && !h.Answers() && pl.silences.since(h.Disk) > siteGoneAfter*pl.AwayAfter
}

// learnRoom asks the hosts how much data they can take.
func (p *Planner) learnRoom(ctx context.Context) {
	var hosts []meta.HostID
	for _, h := range p.Log.Status().Hosts {
		if h.Answers() && storesCopies(h) {
			hosts = append(hosts, h.Disk)
		}
	}
	p.Placer.RefreshRoom(ctx, hosts)
}

// choice returns the choice of a placement for a volume. With rules, only the sites count that its rules allow.
func (pl *planning) choice(f *placedFamily, path string, rules bool) choice {
	id, now := f.Lead(), f.now[0]
	c := choice{id: id, home: pl.homes[f.Owner], now: now, sites: slices.Clone(pl.sites)}
	c.awaited = slices.Contains(pl.joining, now.terms.StandIn)
	if rules {
		allows := pl.Placer.AllowedSites(id, f.Group, path)
		c.sites = slices.DeleteFunc(c.sites, func(s site) bool { return !allows(s.name) })
		for _, each := range f.IDs {
			bytes, _ := pl.volumes.DataBytes(each)
			c.bytes += bytes
		}
	}
	for i := range c.sites {
		if c.home != pl.here {
			c.sites[i].rtt = 0
		}
	}
	return c
}

// errForbidden says that a default names only sites that the rules of a volume do not allow.
var errForbidden = errors.New("its rules allow none of the sites")

// plan returns the operations that a family with some name lacks.
func (pl *planning) plan(f *placedFamily, path string) ([]meta.PlaceVolume, error) {
	id, now := f.Lead(), f.now[0]
	_, policy, fromFolder := defaultFor(pl.defaults, path)
	fromFolder = fromFolder && f.inherits
	switch {
	case fromFolder:
	case now.Mode == 0 && now.terms.Copies == 0:
		return nil, nil
	default: // also for a volume whose default is gone: no copy is given up unasked
		policy = now.policy()
	}
	if len(f.lacks(pl.choice(f, path, false).resolve(policy, f.inherits))) == 0 { // the rules cost more, and seldom matter
		return nil, nil
	}
	if fromFolder && len(policy.Sites) > 0 {
		allows := pl.Placer.AllowedSites(id, f.Group, path)
		policy.Sites = slices.DeleteFunc(slices.Clone(policy.Sites), func(s meta.SiteID) bool { return !allows(s) })
		if len(policy.Sites) == 0 {
			return nil, errForbidden
		}
	}
	return f.lacks(pl.choice(f, path, true).resolve(policy, f.inherits)), nil
}

// lacks returns an operation for each volume that has another placement. The first volume comes last, so that a
// repetition still finds the others.
func (f *placedFamily) lacks(next placed) (ops []meta.PlaceVolume) {
	for i, id := range slices.Backward(f.IDs) {
		if !f.now[i].equal(next) {
			ops = append(ops, next.op(id))
		}
	}
	return ops
}

// carryOut proposes the operations of a family. Each may wait as long as a command.
func (pl *planning) carryOut(ctx context.Context, f *placedFamily, ops []meta.PlaceVolume) error {
	if len(ops) == 0 {
		return nil
	}
	ctx = retry.Begin(ctx, 0, nil)
	if _, err := pl.Log.Raise(ctx, f.Group, meta.LevelPromises); err != nil {
		return err
	}
	for _, op := range ops {
		if _, err := pl.Log.Propose(ctx, f.Group, op); err != nil && !errors.Is(err, scstore.ErrNotFound) {
			return err
		}
	}
	return pl.volumes.PlaceCD(ctx, f.cd(), ops[0].Placement)
}

// placedFamilies returns the parts of families that begin with one of some volumes, if their owners are as wanted.
func (pl *planning) placedFamilies(s *meta.State, ids []scstore.VolumeID, wanted func(owner meta.HostID) bool) (list []placedFamily) {
	if s.Level() < meta.LevelPromises && !pl.defaults.HasFolders() {
		return nil
	}
	for _, id := range ids {
		if tenure, _ := s.Holder(id); !wanted(tenure.Holder) || tenure.Phase == meta.PhaseRevoked {
			continue
		}
		if f, ok := placedFamilyIn(s, id); ok && f.Lead() == id {
			list = append(list, f)
		}
	}
	return list
}

// Inherit gives a new volume the default of its folder, or the new volumes of a VM the placement of that VM. It
// returns the volumes that have got a placement.
func (p *Planner) Inherit(ctx context.Context, id scstore.VolumeID, g meta.GroupID) ([]scstore.VolumeID, error) {
	return p.inheritAt(ctx, id, g, "")
}

// inheritAt is Inherit for a volume that is about to get a path, unless that is empty.
func (p *Planner) inheritAt(ctx context.Context, id scstore.VolumeID, g meta.GroupID, path string) (ids []scstore.VolumeID, err error) {
	hasLevel := false
	p.view(meta.GroupNamespace, func(s *meta.State) { hasLevel = s.Level() >= meta.LevelPromises })
	f, ok := p.placedFamilyOf(id, g)
	if !ok || !hasLevel || !p.defaults.Tree().HasFolders() && f.now[0].IsZero() {
		return nil, nil
	}
	pl := p.begin()
	if path == "" {
		path = p.pathOf(f.Lead())
	}
	ops, err := pl.plan(&f, path)
	if errors.Is(err, errForbidden) { // it stays without a copy, and status says so
		return nil, nil
	}
	for _, op := range ops {
		ids = append(ids, op.ID)
	}
	return ids, pl.carryOut(ctx, &f, ops)
}

// Loosen prepares a volume for its way from group g to another one. Below meta.LevelTies the timing cannot go along, so an
// inherited placement loses it. The next Inherit, or the task in the background, gives that back.
func (p *Planner) Loosen(ctx context.Context, id scstore.VolumeID, g, to meta.GroupID) error {
	var now placed
	earlier := false
	p.view(g, func(s *meta.State) { now, earlier = placedIn(s, id), s.Level() < meta.LevelPromises })
	if earlier {
		return nil
	}
	ctx = retry.Ensure(ctx)
	if _, err := p.Log.Raise(ctx, to, meta.LevelPromises); err != nil || !now.terms.Inherited || !now.Protects() { // else it would refuse the terms
		return err
	}
	now.Mode, now.Failover, now.timing = meta.ModeAsync, meta.FailoverManual, meta.Timing{}
	_, err := p.Log.Propose(ctx, g, now.op(id))
	return err
}
