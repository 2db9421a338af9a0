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
	now      []placed   // one for each of IDs
	copies   []copiesOf // likewise
	inherits bool       // the first volume has no placement of its own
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
	lead := placedIn(s, whole.Lead())
	apart := func(other scstore.VolumeID) bool { return !follows(lead, placedIn(s, other)) }
	f := placedFamily{Family: whole}
	f.Owner = r.Holder
	if apart(id) {
		f.IDs = []scstore.VolumeID{id}
	} else {
		f.IDs = slices.DeleteFunc(f.IDs, apart)
	}
	f.inherits = s.Inherits(f.Lead())
	f.read(s)
	return f, true
}

// read reads the placements and the copies of the volumes.
func (f *placedFamily) read(s *meta.State) {
	for _, id := range f.IDs {
		f.now, f.copies = append(f.now, placedIn(s, id)), append(f.copies, copiesIn(s, id))
	}
}

// planning has what the plans for many families share.
type planning struct {
	*Planner
	defaults    policy.Tree[Policy]
	hasMajority bool // in all groups
	countsHosts bool // The namespace has meta.LevelHosts, so every group can get it.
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
	p.view(meta.GroupNamespace, func(s *meta.State) { pl.countsHosts = s.Level() >= meta.LevelHosts })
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
	c := choice{id: id, home: pl.homes[f.Owner], now: now, sites: slices.Clone(pl.sites), countsHosts: pl.countsHosts}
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

// stepsFor returns the steps that a family lacks for a policy. rules is as for choice.
func (pl *planning) stepsFor(f *placedFamily, path string, policy Policy, rules bool) []step {
	c := pl.choice(f, path, rules)
	next := c.resolve(policy, f.inherits)
	return f.lacks(func(i int) placed {
		own := next
		if policy.Copies == 0 && next.terms.StandIn == "" { // a disk may have come from a site at which its VM has never been
			c.now = f.now[i]
			own = c.resolve(policy, f.inherits)
		}
		return f.keepUntilReplaced(own, c.home, i)
	})
}

// errForbidden says that a default names only sites that the rules of a volume do not allow.
var errForbidden = errors.New("its rules allow none of the sites")

// plan returns the steps that a family with some name lacks.
func (pl *planning) plan(f *placedFamily, path string) ([]step, error) {
	id, now := f.Lead(), f.now[0]
	_, policy, fromFolder := defaultFor(pl.defaults, path)
	fromFolder = fromFolder && f.inherits
	switch {
	case fromFolder:
	case !now.isDecided():
		return nil, nil
	default: // also for a volume whose default is gone: no copy is given up unasked
		policy = now.policy()
	}
	if len(pl.stepsFor(f, path, policy, false)) == 0 { // the rules cost more, and seldom matter
		return nil, nil
	}
	if fromFolder && len(policy.Sites) > 0 {
		allows := pl.Placer.AllowedSites(id, f.Group, path)
		policy.Sites = slices.DeleteFunc(slices.Clone(policy.Sites), func(s meta.SiteID) bool { return !allows(s) })
		if len(policy.Sites) == 0 {
			return nil, errForbidden
		}
	}
	return pl.stepsFor(f, path, policy, true), nil
}

// lacks returns a step for each volume that has another placement than it should. The first volume comes last, so that a
// repetition still finds the others.
func (f *placedFamily) lacks(nextOf func(i int) placed) (ops []step) {
	for i, now := range slices.Backward(f.now) {
		if next := nextOf(i); !now.equal(next) {
			ops = append(ops, f.stepTo(next, i))
		}
	}
	return ops
}

// carryOut takes the steps of a family. Each may wait as long as a command.
func (pl *planning) carryOut(ctx context.Context, f *placedFamily, ops []step) error {
	if len(ops) == 0 {
		return nil
	}
	ctx = retry.Begin(ctx, 0, nil)
	if _, err := pl.Log.Raise(ctx, f.Group, meta.LevelPromises); err != nil {
		return err
	}
	for _, op := range ops {
		if err := pl.take(ctx, f.Group, op, op.Entry()); err != nil && !errors.Is(err, scstore.ErrNotFound) {
			return err
		}
	}
	return pl.volumes.PlaceCD(ctx, f.cd(), ops[0].Placement)
}

// placedFamilies returns the parts of families that begin with one of some volumes of a group.
func (pl *planning) placedFamilies(g meta.GroupID, selected family.Selector) (list []placedFamily) {
	pl.view(g, func(s *meta.State) {
		if s.Level() < meta.LevelPromises && !pl.defaults.HasFolders() {
			return
		}
		for _, id := range selected(s) {
			tenure, _ := s.Holder(id)
			if f, ok := placedFamilyIn(s, id); ok && f.Lead() == id && tenure.Phase != meta.PhaseRevoked {
				list = append(list, f)
			}
		}
	})
	for i := range list {
		pl.addReplacements(&list[i])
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
