package protection

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
)

// Place gives a volume or an image a placement of its own, and so the volumes that follow it (meta.State.PlacedWith).
// The named one is the last, so that a repeated command still finds the others. It returns warnings.
// Errors: ErrInvalid, ErrNoMajority; ErrBusy if a host runs a release that lacks what the policy needs.
func (p *Planner) Place(ctx context.Context, r meta.Record, g meta.GroupID, name string, policy Policy) (warnings []string, err error) {
	ctx = retry.Ensure(ctx)
	if err := p.Placer.CheckSites(r.ID, g, name, policy.Sites); err != nil {
		return nil, err
	}
	withTerms, err := p.prepare(ctx, r, g, policy)
	if err != nil {
		return nil, err
	}
	f := family{group: g, ids: []scstore.VolumeID{r.ID}, owner: r.Holder}
	p.view(g, func(s *meta.State) {
		f.now = []placed{placedIn(s, r.ID)}
		if vm, isVM := s.VMOf(r.ID); isVM && vm.Disks[0].Volume == r.ID {
			f.cd = vm.CD
		}
	})
	if policy.Copies > 1 {
		p.learnRoom(ctx)
	}
	pl := p.begin()
	c := pl.choice(&f, name, true)
	next := c.resolve(policy, false)
	var ids []scstore.VolumeID
	p.view(g, func(s *meta.State) { ids = s.PlacedWith(r.ID, next.Placement) })
	for _, id := range ids {
		if _, err := p.Log.Propose(ctx, g, next.opAt(id, withTerms)); err != nil {
			return nil, err
		}
	}
	warnings = pl.warnings(policy, c.sites)
	if len(ids) > 1 {
		warnings = append(warnings, fmt.Sprintf("%d volumes of its VM have this placement now", len(ids)))
	}
	if former := f.now[0].terms.StandIn; former != "" && policy.Copies == 0 && !slices.Contains(next.Sites, former) {
		warnings = append(warnings, fmt.Sprintf("site %s has kept a copy since the volume left it, and does not any more", former))
	}
	return warnings, p.PlaceCD(ctx, f.cd, next.Placement)
}

// Yield ends the own placement of a volume, and of those that have it in common with that one. They get the default of
// their folder. If there is none, they keep their copies until there is. Errors: those of Place.
func (p *Planner) Yield(ctx context.Context, id scstore.VolumeID, g meta.GroupID) error {
	var f family
	ok := false
	if p.view(g, func(s *meta.State) { f, ok = familyOf(s, id) }); !ok {
		return fmt.Errorf("it has no owner: %w", scstore.ErrBusy)
	}
	var ops []meta.PlaceVolume
	for i, now := range f.now {
		if !now.terms.Inherited && (now.Mode != 0 || now.terms.Copies != 0) {
			op := now.op(f.ids[i])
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
	case r.Kind != meta.KindVolume && policy.Protects():
		return false, scstore.Hint(fmt.Errorf("it is read-only, so sync mode and automatic failover do not apply: %w", scstore.ErrInvalid), "use scstore placement set NAME --replicas SITE,... --mode async --failover manual")
	case r.Kind != meta.KindVolume && policy.Copies > 0:
		return false, scstore.Hint(fmt.Errorf("an image has no owner from which to count copies: %w", scstore.ErrInvalid), "list the sites instead: scstore placement set IMAGE --replicas SITE,...")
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
	switch n := len(allowed); {
	case int(policy.Copies) <= max(n, 1):
	case n <= 1:
		list = append(list, "there is no second site for a copy: until one has joined, a second host of the same site keeps one, if there is such a host")
	default:
		list = append(list, fmt.Sprintf("only %d sites can hold a copy: the other copies are made when more sites have joined", n))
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
