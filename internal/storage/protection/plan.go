package protection

import (
	"context"
	"errors"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/compute/placement"
)

// Planner gives volumes the placements that their policies ask for.
type Planner struct {
	*state
	silences *silences
}

// family is some volumes that have one placement in common: those of a VM that follow its first disk, or one alone.
type family struct {
	group    meta.GroupID
	ids      []scstore.VolumeID // the one whose policy counts is the last, so that a repetition still finds the others
	now      []placed           // one for each
	inherits bool               // that one has no placement of its own
	owner    meta.HostID
	cd       scstore.VolumeID // the image in the drive of its VM
}

func (f *family) lead() (scstore.VolumeID, placed) { return f.ids[len(f.ids)-1], f.now[len(f.now)-1] }

// familyOf returns the family of a volume. ok is false unless it is a live volume with an owner.
func familyOf(s *meta.State, id scstore.VolumeID) (f family, ok bool) {
	r, known := s.Get(id)
	if !known || r.Life != meta.Live || r.InTrash || r.Kind != meta.KindVolume || r.Holder == "" {
		return f, false
	}
	f = family{group: s.Group(), ids: []scstore.VolumeID{id}, owner: r.Holder}
	if vm, isVM := s.VMOf(id); isVM {
		lead := vm.Disks[0].Volume
		follows := func(other scstore.VolumeID) bool {
			return s.Inherits(other) && (s.Inherits(lead) || s.TermsOf(other).Inherited) || placedIn(s, other).equal(placedIn(s, lead))
		}
		if follows(id) {
			f.ids = append(slices.DeleteFunc(vm.Volumes(), func(other scstore.VolumeID) bool { return other == lead || !follows(other) }), lead)
			f.cd = vm.CD
		}
	}
	for _, each := range f.ids {
		f.now, f.inherits = append(f.now, placedIn(s, each)), s.Inherits(each)
	}
	return f, true
}

// planning has what the plans for many families share.
type planning struct {
	*Planner
	defaults defaults
	homes    map[meta.HostID]meta.SiteID
	answers  map[meta.HostID]bool
	here     meta.SiteID
	sites    []site
	joining  []meta.SiteID // those with a host for copies that is not active yet
}

func (p *Planner) begin() *planning {
	status := p.Log.Status()
	pl := &planning{Planner: p, here: status.Site, homes: map[meta.HostID]meta.SiteID{}, answers: map[meta.HostID]bool{}}
	p.view(meta.GroupNamespace, func(s *meta.State) { pl.defaults = defaultsIn(s) })
	for _, h := range status.Hosts {
		if pl.homes[h.Disk], pl.answers[h.Disk] = h.Site, h.Answers(); placement.Usable(h.Host) {
			pl.addHost(h)
		} else if h.State == meta.HostJoining && !h.Witness {
			pl.joining = append(pl.joining, h.Site)
		}
	}
	return pl
}

func (pl *planning) addHost(h cluster.HostStatus) {
	i := slices.IndexFunc(pl.sites, func(s site) bool { return s.name == h.Site })
	if i < 0 {
		i, pl.sites = len(pl.sites), append(pl.sites, site{name: h.Site, gone: true})
	}
	s := &pl.sites[i]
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
		if h.Answers() && placement.Usable(h.Host) {
			hosts = append(hosts, h.Disk)
		}
	}
	p.Placer.RefreshRoom(ctx, hosts)
}

// choice returns the choice of a placement for a volume. With rules, only the sites count that its rules allow.
func (pl *planning) choice(f *family, path string, rules bool) choice {
	id, now := f.lead()
	c := choice{id: id, home: pl.homes[f.owner], now: now, sites: slices.Clone(pl.sites), awaited: slices.Contains(pl.joining, now.terms.StandIn)}
	if rules {
		allows := pl.Placer.AllowedSites(id, f.group, path)
		c.sites = slices.DeleteFunc(c.sites, func(s site) bool { return !allows(s.name) })
		for _, each := range f.ids {
			bytes, _ := pl.DataBytes(each)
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
func (pl *planning) plan(f *family, path string) ([]meta.PlaceVolume, error) {
	id, now := f.lead()
	policy, fromFolder := pl.defaults.of(path)
	switch fromFolder = fromFolder && f.inherits && path != ""; {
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
		allows := pl.Placer.AllowedSites(id, f.group, path)
		if policy.Sites = slices.DeleteFunc(slices.Clone(policy.Sites), func(s meta.SiteID) bool { return !allows(s) }); len(policy.Sites) == 0 {
			return nil, errForbidden
		}
	}
	return f.lacks(pl.choice(f, path, true).resolve(policy, f.inherits)), nil
}

// lacks returns an operation for each volume that has another placement.
func (f *family) lacks(next placed) (ops []meta.PlaceVolume) {
	for i, id := range f.ids {
		if !f.now[i].equal(next) {
			ops = append(ops, next.op(id))
		}
	}
	return ops
}

// carryOut proposes the operations of a family. Each may wait as long as a command.
func (pl *planning) carryOut(ctx context.Context, f *family, ops []meta.PlaceVolume) error {
	if len(ops) == 0 {
		return nil
	}
	ctx = retry.Begin(ctx, 0, nil)
	if _, err := pl.Log.Raise(ctx, f.group, meta.LevelPromises); err != nil {
		return err
	}
	for _, op := range ops {
		if _, err := pl.Log.Propose(ctx, f.group, op); err != nil && !errors.Is(err, scstore.ErrNotFound) {
			return err
		}
	}
	return pl.PlaceCD(ctx, f.cd, ops[0].Placement)
}

// families returns those families of a group that may lack something, if their owners are as wanted.
func (pl *planning) families(g meta.GroupID, wanted func(owner meta.HostID) bool) (list []family) {
	pl.view(g, func(s *meta.State) {
		ids := s.Promised()
		if len(pl.defaults) > 0 {
			ids = nil
			for _, r := range s.Records() {
				ids = append(ids, r.ID)
			}
		}
		for _, id := range ids {
			if tenure, _ := s.Holder(id); !wanted(tenure.Holder) || tenure.Phase == meta.PhaseRevoked {
				continue
			}
			if f, ok := familyOf(s, id); ok && f.ids[len(f.ids)-1] == id && (s.Level() >= meta.LevelPromises || len(pl.defaults) > 0) {
				list = append(list, f)
			}
		}
	})
	return list
}

// Inherit gives a new volume the default of its folder, or the new volumes of a VM the placement of that VM. It
// returns the volumes that have got a placement.
func (p *Planner) Inherit(ctx context.Context, id scstore.VolumeID, g meta.GroupID) (ids []scstore.VolumeID, err error) {
	var f family
	ok, hasLevel, hasDefaults := false, false, false
	p.view(meta.GroupNamespace, func(s *meta.State) {
		hasLevel, hasDefaults = s.Level() >= meta.LevelPromises, len(s.Settings().Having(meta.TagPlacement)) > 0
	})
	if p.view(g, func(s *meta.State) { f, ok = familyOf(s, id) }); !ok || !hasLevel {
		return nil, nil
	}
	lead, now := f.lead()
	if !hasDefaults && now.IsZero() {
		return nil, nil
	}
	pl := p.begin()
	ops, err := pl.plan(&f, p.pathOf(lead))
	if errors.Is(err, errForbidden) { // it stays without a copy, and status says so
		return nil, nil
	}
	for _, op := range ops {
		ids = append(ids, op.ID)
	}
	return ids, pl.carryOut(ctx, &f, ops)
}

// Loosen prepares a volume for its way from group g to another one. An inherited placement loses its timing, which
// cannot go along. The next Inherit, or the steward, gives that back.
func (p *Planner) Loosen(ctx context.Context, id scstore.VolumeID, g, to meta.GroupID) error {
	var now placed
	earlier := false
	if p.view(g, func(s *meta.State) { now, earlier = placedIn(s, id), s.Level() < meta.LevelPromises }); earlier {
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
