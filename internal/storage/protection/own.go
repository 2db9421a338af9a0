package protection

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/control"
)

// decision is the placement that a policy gives a volume.
type decision struct {
	next     placed
	steps    []step // that of the named volume is the last, so that a repeated command still finds the others
	cd       scstore.VolumeID
	warnings []string
}

// checkPlace returns why a volume or an image cannot have a policy. Errors: ErrInvalid.
func (p *Planner) checkPlace(r meta.Record, g meta.GroupID, name string, policy Policy) error {
	if err := p.Placer.CheckSites(r.ID, g, name, policy.Sites); err != nil {
		return err
	}
	switch {
	case r.Kind != meta.KindVolume && policy.Protects():
		err := fmt.Errorf("it is read-only, so sync mode and automatic failover do not apply: %w", scstore.ErrInvalid)
		return scstore.Hint(err, "use scstore placement set NAME --replicas SITE,... --mode async --failover manual")
	case r.Kind != meta.KindVolume && (policy.Copies > 0 || policy.Local > 0):
		err := fmt.Errorf("an image has no owner from which to count copies: %w", scstore.ErrInvalid)
		return scstore.Hint(err, "list the sites instead: scstore placement set IMAGE --replicas SITE,...")
	}
	return nil
}

// decide chooses the sites for a policy of a volume's own. It changes nothing.
func (p *Planner) decide(ctx context.Context, r meta.Record, g meta.GroupID, name string, policy Policy) (d decision) {
	f := placedFamily{Group: g, Owner: r.Holder}
	p.view(g, func(s *meta.State) {
		f.IDs = s.PlacedWith(r.ID, policy.placement(nil))
		slices.Reverse(f.IDs)
		f.read(s)
		if vm, isVM := s.VMOf(r.ID); isVM {
			f.VM = &vm.VM
		}
	})
	p.addReplacements(&f)
	if policy.Copies > 1 {
		p.learnRoom(ctx)
	}
	pl := p.begin()
	c := pl.choice(&f, name, true)
	d = decision{next: c.resolve(policy, false), cd: f.cd(), warnings: pl.warnings(policy, c.sites)}
	for i := range slices.Backward(f.IDs) {
		own := d.next
		if r.Kind == meta.KindVolume { // the log itself keeps the copies of an image until all its sites have one
			own = f.keepUntilReplaced(own, c.home, i)
		}
		d.steps = append(d.steps, f.stepTo(own, i))
	}
	if r.Kind == meta.KindVolume {
		d.next = f.keepUntilReplaced(d.next, c.home, 0)
		d.warnings = append(d.warnings, describeChange(f.now[0], d.next, c.home)...)
	}
	if len(f.IDs) > 1 {
		d.warnings = append(d.warnings, fmt.Sprintf("%d volumes of its VM have this placement now", len(f.IDs)))
	}
	d.warnings = append(d.warnings, p.warnOfFirstDisk(r.ID, g, f.IDs, policy)...)
	if policy.Copies == 1 && f.now[0].Copies() {
		d.warnings = append(d.warnings, "with this placement, its copies at other hosts are deleted")
	}
	onlyOwner := func(s site) bool { return s.name == c.home && s.hosts == 1 }
	if policy.replicates() && slices.Equal(policy.Sites, []meta.SiteID{c.home}) && slices.ContainsFunc(c.sites, onlyOwner) {
		d.warnings = append(d.warnings, fmt.Sprintf("it gets no copy now, because its owner is the only host of site %s", c.home))
	}
	d.warnings = append(d.warnings, pl.warnOfSmallSites(policy, c.home)...)
	if former := f.now[0].terms.StandIn; former != "" && former != c.home && policy.Copies == 0 && !slices.Contains(d.next.Sites, former) {
		d.warnings = append(d.warnings, fmt.Sprintf("site %s has kept a copy since the volume left it, and does not any more", former))
	}
	return d
}

// Place gives a volume or an image a placement of its own, and so the volumes that follow it (meta.State.PlacedWith).
// It returns warnings. Errors: ErrInvalid, ErrNoMajority; ErrBusy if a host runs a release that lacks what the policy needs.
func (p *Planner) Place(ctx context.Context, r meta.Record, g meta.GroupID, name string, policy Policy) (warnings []string, err error) {
	ctx = retry.Ensure(ctx)
	if err := p.checkPlace(r, g, name, policy); err != nil {
		return nil, err
	}
	if err := p.prepareHosts(ctx, policy); err != nil {
		return nil, err
	}
	withTerms, err := p.prepare(ctx, r, g, policy)
	if err != nil {
		return nil, err
	}
	d := p.decide(ctx, r, g, name, policy)
	canReplace := !slices.ContainsFunc(d.steps, func(s step) bool { return !s.replacement.isZero() }) || p.prepareReplacement(ctx, g)
	if !canReplace {
		d.warnings = append(d.warnings, "repeat the command then, because a host runs a release before 0.4 and cannot release that copy")
	}
	for _, s := range d.steps {
		if !canReplace {
			s.replacement = replacement{}
		}
		if err := p.take(ctx, g, s, s.placed().opAt(s.ID, withTerms || !s.replacement.isZero())); err != nil {
			return nil, err
		}
	}
	p.prepareRegrouping(ctx, policy)
	p.prepareStreams(ctx, g, policy)
	return append(d.warnings, p.warnOfScattering(r.ID, g)...), p.volumes.PlaceCD(ctx, d.cd, d.next.Placement)
}

// prepareReplacement reports whether the log can record a replacement in a group. It asks for a higher level than that needs,
// because only that one can be reached while the host for the new copy is down.
func (p *Planner) prepareReplacement(ctx context.Context, g meta.GroupID) bool {
	has := func(g meta.GroupID) (yes bool) {
		p.view(g, func(s *meta.State) { yes = s.Level() >= meta.LevelPromises })
		return yes || p.Log.TryRaise(ctx, g, meta.LevelHistory)
	}
	return has(meta.GroupNamespace) && has(g)
}

// prepareRegrouping records, while all hosts answer, that they can pass the timing of a policy on to another group. Otherwise
// a volume with that policy could not be attached to a VM while a host is down.
func (st *state) prepareRegrouping(ctx context.Context, policy Policy) {
	if policy.Protects() {
		st.raiseIfAllAnswer(ctx, meta.GroupNamespace, meta.LevelTies)
	}
}

// prepareHosts lets the cluster have several copies at one site, if a policy needs that. A number of copies was valid in earlier releases
// too, so it makes do with one at each site until all hosts know better. Errors: those of Raise.
func (p *Planner) prepareHosts(ctx context.Context, policy Policy) error {
	if policy.Local > 0 {
		if err := control.RaiseAll(ctx, p.Log, meta.LevelHosts); err != nil {
			return fmt.Errorf("local copies need release 0.6 at all hosts: %w", err)
		}
	}
	if p.begin().needsHosts(policy.Copies) {
		p.raiseIfAllAnswer(ctx, meta.GroupNamespace, meta.LevelHosts)
	}
	return nil
}

// needsHosts reports whether a number of copies is more than the sites give, and their other hosts could add some.
func (pl *planning) needsHosts(copies uint8) bool {
	bySites := max(len(pl.sites), 2)
	return int(copies) > bySites && countHosts(pl.sites) > bySites
}

func countHosts(sites []site) (n int) {
	for _, s := range sites {
		n += s.hosts
	}
	return n
}

// prepareStreams lets the first flushes under a sync policy go without the log. Otherwise the group's leader sees to that a little later.
func (st *state) prepareStreams(ctx context.Context, g meta.GroupID, policy Policy) {
	if policy.Waits() {
		st.raiseIfAllAnswer(ctx, g, meta.LevelStreams)
	}
}

func (st *state) raiseIfAllAnswer(ctx context.Context, g meta.GroupID, level meta.Level) {
	silent := slices.ContainsFunc(st.Log.Status().Hosts, func(h cluster.HostStatus) bool { return storesCopies(h) && !h.Answers() })
	if !silent && st.Log.CanRaise(ctx, level) {
		st.Log.TryRaise(ctx, g, level)
	}
}

// PreviewPlace returns the placement that Place would give a volume. Errors: ErrInvalid.
func (p *Planner) PreviewPlace(ctx context.Context, r meta.Record, g meta.GroupID, name string, policy Policy) (api.Placement, error) {
	if err := p.checkPlace(r, g, name, policy); err != nil {
		return api.Placement{}, err
	}
	d := p.decide(ctx, r, g, name, policy)
	out := d.next.describe()
	out.Warnings = d.warnings
	return out, nil
}

// errNoOwner is the error for a volume whose placement cannot be decided, because that depends on the owner's site.
var errNoOwner = fmt.Errorf("it has no owner: %w", scstore.ErrBusy)

// PreviewYield returns the placement that Yield would give a volume. Errors: ErrBusy.
func (p *Planner) PreviewYield(id scstore.VolumeID, g meta.GroupID) (api.Placement, error) {
	f, ok := p.placedFamilyOf(id, g)
	if !ok {
		return api.Placement{}, errNoOwner
	}
	f.inherits = true
	for i, now := range f.now {
		f.now[i].terms.Inherited = now.terms.Inherited || now.isOwn()
	}
	next := f.now[slices.Index(f.IDs, id)]
	if ops, err := p.begin().plan(&f, p.pathOf(f.Lead())); err == nil && len(ops) > 0 { // a forbidden default changes nothing
		next = ops[0].placed()
	}
	out := next.describe()
	out.From, out.Warnings = p.originOf(&f), p.WarnOfYield(id, g)
	return out, nil
}

// Yield ends the own placement of a volume, and of those that have it in common with that one. They get the default of
// their folder. If there is none, they keep their copies until there is. Errors: those of Place.
func (p *Planner) Yield(ctx context.Context, id scstore.VolumeID, g meta.GroupID) error {
	f, ok := p.placedFamilyOf(id, g)
	if !ok {
		return errNoOwner
	}
	var ops []step
	for i, now := range slices.Backward(f.now) { // as in placedFamily.lacks
		if now.isOwn() {
			op := f.stepTo(now, i)
			op.Terms.Inherited, op.Yields = true, true
			ops = append(ops, op)
		}
	}
	if len(ops) > 0 {
		if err := p.raise(ctx); err != nil {
			return err
		}
	}
	if err := p.begin().carryOut(ctx, &f, ops); err != nil {
		return err
	}
	_, err := p.Inherit(ctx, id, g)
	return err
}

// prepare raises a group to the level that a policy needs, and reports whether it knows terms.
func (p *Planner) prepare(ctx context.Context, r meta.Record, g meta.GroupID, policy Policy) (withTerms bool, err error) {
	switch {
	case policy.Local > 0:
		return true, nil
	case r.Kind != meta.KindVolume || policy.Mode == meta.ModeLazy:
		return false, nil
	case policy.Copies > 0:
		return true, p.raise(ctx)
	}
	p.view(g, func(s *meta.State) {
		withTerms = s.Level() >= meta.LevelPromises || needsPromises(s, r.ID, policy.placement(policy.Sites))
	})
	switch {
	case withTerms && p.Log.TryRaise(ctx, g, meta.LevelPromises):
		return true, nil
	case policy.Protects():
		_, err = p.Log.Raise(ctx, g, meta.LevelFailover)
	}
	return false, err
}

// needsPromises reports whether a placement of a volume is only kept with meta.LevelPromises: it has a timing, the disks
// of a VM need common moments, or a neighbour could replace a copy. Others leave the way back to earlier releases open.
func needsPromises(s *meta.State, id scstore.VolumeID, p meta.Placement) bool {
	vm, _ := s.VMOf(id)
	return p.Protects() || len(vm.Disks) > 1 || !vm.Variables.IsZero() || slices.ContainsFunc(p.Sites, func(site meta.SiteID) bool { return s.CountDisks(site) > 1 })
}

// opAt returns the operation for a group that knows terms, or for one that may not.
func (p placed) opAt(id scstore.VolumeID, withTerms bool) meta.Op {
	switch op := p.op(id); {
	case p.CountsHosts():
		return meta.PlaceOnHosts{Place: op}
	case withTerms:
		return op
	case p.Protects():
		return op.Protect
	default:
		return op.SetPlacement
	}
}

// warnings names the parts of a policy that have no effect yet. allowed are the sites that may have its copies.
func (pl *planning) warnings(policy Policy, allowed []site) (list []string) {
	for _, name := range policy.Sites {
		if !slices.ContainsFunc(pl.sites, func(s site) bool { return s.name == name }) {
			list = append(list, fmt.Sprintf("site %s has no host that can hold a copy: there will be one once a host has joined (scstore host token --site %s)", name, shell.Quote(string(name))))
		}
	}
	switch copies, sites, hosts := int(policy.Copies), len(allowed), countHosts(allowed); {
	case copies <= max(sites, 1) || policy.Local > 0 && copies-int(policy.Local) < sites:
	case sites <= 1 && (copies == 2 || hosts < 2):
		list = append(list, "there is no second site for a copy: until one has joined, a second host of the same site keeps one, if there is such a host")
	case copies > hosts:
		list = append(list, "only "+plural.Count(hosts, "host")+" can hold a copy: the other copies are made when more hosts have joined")
	case !pl.countsHosts:
		list = append(list, "there are too few sites: further hosts of these sites get the other copies once all hosts run release 0.6")
	default:
		list = append(list, "there are too few sites, so some of the copies are on hosts of the same site")
	}
	return list
}

// warnOfSmallSites names those of some sites that have fewer hosts than a policy has local copies.
func (pl *planning) warnOfSmallSites(policy Policy, names ...meta.SiteID) (list []string) {
	for _, s := range pl.sites {
		if s.hosts < int(policy.Local) && slices.Contains(names, s.name) {
			list = append(list, fmt.Sprintf("site %s has hosts for only %d of the %d local copies", s.name, s.hosts, policy.Local))
		}
	}
	return list
}

// KeepFormer makes the site that a volume has just left keep a copy, if the volume has gone to a site of its placement.
// It is for groups below meta.LevelPromises, and adds the site to the placement. From that level on the log sees to it.
// A failure does not undo the move, so it is only logged.
func (p *Planner) KeepFormer(ctx context.Context, id scstore.VolumeID, g meta.GroupID, former meta.HostID) {
	var now placed
	var owner meta.Tenure
	earlier := false
	p.view(g, func(s *meta.State) {
		owner, _ = s.Holder(id)
		now, earlier = placedIn(s, id), s.Level() < meta.LevelPromises
	})
	if !earlier || !now.Copies() {
		return
	}
	pl := p.begin()
	from := pl.homes[former]
	lives := slices.ContainsFunc(pl.sites, func(s site) bool { return s.name == from })
	if !lives || !slices.Contains(now.Sites, pl.homes[owner.Holder]) || slices.Contains(now.Sites, from) || len(now.Sites) >= meta.MaxCopies {
		return
	}
	now.Sites = slices.Sorted(slices.Values(append(now.Sites, from)))
	if _, err := p.Log.Propose(retry.Ensure(ctx), g, now.opAt(id, false)); err != nil {
		p.Logger.Warn("the site that a volume has left does not keep a copy", "volume", id.String(), "site", from, "err", err)
	}
}
