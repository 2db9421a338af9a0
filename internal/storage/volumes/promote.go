package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/storage/replica"
)

// Promote makes another host the owner of a volume without the old owner. The volumes of a VM are promoted together.
func (m *Mover) Promote(ctx context.Context, name string, req api.Promote) (api.PromoteReport, error) {
	return m.PromoteWithout(ctx, name, req, nil)
}

// PromoteWithout is Promote for a caller that has just found some hosts silent. It does not wait for them again.
func (m *Mover) PromoteWithout(ctx context.Context, name string, req api.Promote, silent []meta.HostID) (api.PromoteReport, error) {
	ctx, err := m.names.Ready(ctx, name)
	if err != nil {
		return api.PromoteReport{}, fmt.Errorf("promote %q: %w", name, err)
	}
	if out, done, err := m.promoteUnpublished(ctx, name, req); err != nil {
		return out, fmt.Errorf("promote %q: %w", name, err)
	} else if done {
		return out, nil
	}
	p, err := m.names.findVolume(ctx, name)
	if err != nil {
		return api.PromoteReport{}, err
	}
	out, err := (&promotion{Mover: m, named: p, req: req, silent: silent}).run(ctx)
	if err != nil {
		return api.PromoteReport{}, fmt.Errorf("promote %q: %w", name, err)
	}
	return out, nil
}

// promotion is the promote of a volume and of the other volumes of its VM.
//
// All of them are assessed before the first fence is revoked, so a refusal changes nothing. Each then has its own
// entries in the log. A crash between two leaves a VM without a host; the same command, for any of its volumes,
// brings the rest to the host that has the first ones.
type promotion struct {
	*Mover
	named  place
	req    api.Promote
	hosts  cluster.Hosts
	silent []meta.HostID
	parts  []*promoted // the named one first
}

// promoted is one volume of a promotion.
type promoted struct {
	id     scstore.VolumeID
	name   string
	report replica.PromoteReport
	snaps  []meta.Snap // those that were in the history before
	alive  error       // its owner answers, so it stays where it is

	degraded bool // see api.PromoteReport
}

func (p *promotion) run(ctx context.Context) (out api.PromoteReport, err error) {
	if err := p.assess(ctx); err != nil {
		return out, err
	}
	to, warnings, err := p.target(ctx)
	if err != nil {
		return out, err
	}
	lost := slices.DeleteFunc(slices.Clone(p.parts), func(part *promoted) bool { return part.alive != nil })
	if err := p.checkLoss(lost); err != nil {
		return out, err
	}
	if !p.req.DryRun && len(lost) > 1 {
		job.NoReturn(ctx)
		ctx = retry.Anew(ctx) // the rest is completed, whether the client waits or not
	}
	// Whether the volumes with a copy in sync continue from that depends on the others, so these must not have changed yet (core.Choose).
	inSync := slices.DeleteFunc(slices.Clone(lost), func(part *promoted) bool { return !part.report.InSync })
	others := slices.DeleteFunc(slices.Clone(lost), func(part *promoted) bool { return part.report.InSync })
	for _, parts := range [][]*promoted{inSync, others} {
		if err := each(parts, func(part *promoted) error { return p.promote(ctx, part, to) }); err != nil {
			return out, err
		}
	}
	out = promoteReport(p.parts[0], p.hosts)
	for _, part := range lost {
		if part != p.parts[0] {
			out.Others = append(out.Others, promoteReport(part, p.hosts))
		}
	}
	out.Warnings = warnings
	return out, nil
}

// each calls f for all volumes at once, so that they share the wait for hosts that are gone.
func each(parts []*promoted, f func(*promoted) error) error {
	var all errgroup.Group
	errs := make([]error, len(parts))
	for i, part := range parts {
		all.Go(func() error { errs[i] = f(part); return nil })
	}
	_ = all.Wait() // errs has them, in a fixed order
	return cmp.Or(errs...)
}

// about adds to an error which volume of the VM it is about.
func (p *promotion) about(part *promoted, err error) error {
	if err != nil && part.id != p.named.ID {
		return fmt.Errorf("volume %q of its VM: %w", part.name, err)
	}
	return err
}

// assess finds the volumes, and asks the hosts what each would lose. It changes nothing.
func (p *promotion) assess(ctx context.Context) (err error) {
	var ids []scstore.VolumeID
	if p.hosts, err = p.hostsByDisk(); err != nil {
		return err
	}
	if err := p.Log.View(p.named.group, func(s *meta.State) { ids = s.Together(p.named.ID) }); err != nil {
		return err
	}
	p.parts = []*promoted{{id: p.named.ID, name: p.named.Name}}
	for _, id := range ids {
		if id != p.named.ID {
			p.parts = append(p.parts, &promoted{id: id, name: cmp.Or(p.names.records.pathOf(id), id.String())})
		}
	}
	if slices.ContainsFunc(p.parts[1:], func(part *promoted) bool { return caller.Need(ctx, scstore.RoleOperator, part.name) != nil }) {
		return fmt.Errorf("its VM has a disk in another project: %w", scstore.ErrDenied)
	}
	slices.SortFunc(p.parts[1:], func(a, b *promoted) int { return strings.Compare(a.name, b.name) })
	return each(p.parts, func(part *promoted) (err error) {
		if err := p.Log.View(p.named.group, func(s *meta.State) {
			part.snaps = slices.DeleteFunc(ownSnaps(s, part.id), func(snap meta.Snap) bool { return s.LeftOut(part.id, snap.Position) })
		}); err != nil {
			return err
		}
		part.report, err = p.Replicas.Promote(ctx, part.id, "", replica.PromoteOptions{DryRun: true, Lost: p.silent})
		if errors.Is(err, scstore.ErrBusy) && part.report.Owner != "" && part.report.Reachable == nil { // it ended at the question to the owner
			part.alive = err
			return nil
		}
		return p.about(part, err)
	})
}

// target returns the new owner, and the affinity rules that do not hold there.
func (p *promotion) target(ctx context.Context) (to meta.HostID, warnings []string, err error) {
	if i := slices.IndexFunc(p.parts, func(part *promoted) bool { return part.alive != nil }); i >= 0 {
		return p.parts[i].report.Owner, nil, p.checkJoin(p.parts[i])
	}
	first := p.parts[0].report
	q := HostQuery{Name: p.named.Name, Volume: p.named.ID, Group: p.named.group, To: p.req.To}
	loss := Loss{NewestAt: p.hosts.Name(first.To), Silent: first.Silent, OwnerAnswers: slices.Contains(first.Reachable, first.Owner)}
	to, warnings, err = p.Placer.NewOwner(ctx, q, loss)
	if err == nil && to == "" {
		err = fmt.Errorf("host %s is the current owner: %w", p.hosts.Name(first.Owner), scstore.ErrInvalid)
		return "", nil, scstore.Hint(err, "choose another host, or leave the choice to scstore")
	}
	return to, warnings, err
}

// checkJoin returns an error unless the request completes or repeats a promote that has given a volume of the VM to
// its present owner. Scripts promote each disk of a VM in turn, and the first command does the work of all.
func (p *promotion) checkJoin(done *promoted) error {
	owner := done.report.Owner
	vm, isVM := p.Machines.MachineOf(p.named.ID, p.named.group)
	split := slices.ContainsFunc(p.parts, func(part *promoted) bool { return part.alive == nil })
	if at := p.hosts.Place(owner); p.req.To != "" && p.req.To != at && !strings.HasPrefix(at, p.req.To+"/") {
		if split {
			return scstore.Hint(fmt.Errorf("volume %q of its VM is at host %s: %w", done.name, at, scstore.ErrInvalid), "promote the remaining volumes to that host: scstore volume promote NAME --to %s", shell.Quote(at))
		}
	} else if named := p.parts[0]; named.alive == nil || len(p.parts) > 1 && p.wasPromoted(named) || split {
		return nil
	}
	if isVM && p.Machines.UsesDisks(&vm) {
		return scstore.Hint(fmt.Errorf("%w; virtual machine %q uses it", done.alive, vm.Name), "move the VM, which loses nothing: scstore vm migrate %s --to SITE", shell.Operand(vm.Name))
	}
	return done.alive
}

// wasPromoted reports whether the owner of a volume has taken it from a host that has not come back. It then enters
// that promote into the report.
func (p *promotion) wasPromoted(part *promoted) (yes bool) {
	var grants []meta.Grant
	var forks []meta.Fork
	_ = p.Log.View(p.named.group, func(s *meta.State) { grants, forks = s.Grants(part.id), s.Forks(part.id) }) // the log only fails when the host ends
	r := &part.report
	r.DryRun, r.To, r.Reachable = p.req.DryRun, r.Owner, []meta.HostID{r.Owner}
	if len(grants) < 2 {
		return false
	}
	before, now := grants[len(grants)-2], grants[len(grants)-1]
	r.Owner, r.Fence, r.Position, r.Head = before.Holder, now.Fence, now.Start, now.Start
	r.Anew, r.Unknown = now.Start == scstore.Position{}, "what its earlier owner wrote and did not commit"
	i := slices.IndexFunc(forks, func(f meta.Fork) bool { return f.Fence == before.Fence })
	if i >= 0 {
		r.Head, r.Epochs = forks[i].Left, forks[i].Loss.Epochs
	}
	return i >= 0 && forks[i].Waiting || p.removed(before.Holder)
}

// checkLoss refuses to promote a VM of which one volume would lose everything, unless the request allows that. For a
// volume alone, its promote does that.
func (p *promotion) checkLoss(lost []*promoted) error {
	var bare []string
	for _, part := range lost {
		if part.report.Anew {
			bare = append(bare, part.name)
		}
	}
	if len(bare) == 0 || len(lost) == 1 || p.req.LoseEverything || p.req.DryRun {
		return nil
	}
	return scstore.Hint(fmt.Errorf("no host that answers has a complete copy of %s, so no volume of the VM was promoted: %w", shell.Some(bare), scstore.ErrUnreachable),
		"start host %s, restore a backup, or discard everything that was written to these volumes: scstore volume promote NAME --to SITE --lose-everything", p.hosts.Name(lost[0].report.Owner))
}

// promote gives one volume to a host, or reports what that would lose.
func (p *promotion) promote(ctx context.Context, part *promoted, to meta.HostID) (err error) {
	if p.req.DryRun && part.report.To == to {
		return nil
	}
	options := replica.PromoteOptions{DryRun: p.req.DryRun, LoseEverything: p.req.LoseEverything, Lost: p.silent}
	part.report, err = p.Replicas.Promote(ctx, part.id, to, options)
	if err != nil || p.req.DryRun {
		return p.about(part, err)
	}
	soon, cancel := context.WithTimeout(context.WithoutCancel(ctx), currentTimeout) // the promote is decided, even if ctx has ended
	defer cancel()
	p.Protection.Planner.KeepFormer(soon, part.id, p.named.group, part.report.Owner)
	p.sizes.wentBackSoon(ctx, p.names, part.name)
	_ = p.Log.View(p.named.group, func(s *meta.State) { // a group that stands still ends the host
		part.degraded = degradedDespiteNever(s, part.id, p.hosts[to].Site)
	})
	return nil
}

// degradedDespiteNever reports whether another site, or every local copy, is out of an in-sync set that none should leave.
func degradedDespiteNever(s *meta.State, id scstore.VolumeID, owner meta.SiteID) bool {
	placement, inSync := s.PlacementOf(id)
	outside := func(site meta.SiteID) bool {
		if placement.ModeAt(site) != meta.ModeSync {
			return false
		}
		if site == owner {
			return placement.Local > 1 && !slices.ContainsFunc(s.Replicas(id), func(r meta.Replica) bool { return r.Synced })
		}
		return !slices.Contains(inSync, site)
	}
	return s.ProtectionOf(id).DegradeMs == 0 && slices.ContainsFunc(placement.Sites, outside)
}

// promoteReport converts a report.
func promoteReport(part *promoted, hosts cluster.Hosts) api.PromoteReport {
	r := part.report
	var lost []string
	for _, s := range part.snaps {
		if part.alive == nil && s.Position.Compare(r.Position) > 0 {
			lost = append(lost, s.Name)
		}
	}
	return api.PromoteReport{
		Snapshots: lost, Volume: part.name, DryRun: r.DryRun, Owner: hosts.Name(r.Owner), To: hosts.Name(r.To),
		Position: r.Position, Head: r.Head, Fence: r.Fence,
		Epochs: r.Epochs, Bytes: r.Bytes, Extents: r.Extents, Seconds: r.Seconds, Unknown: r.Unknown, Anew: r.Anew, SizeBytes: r.SizeBytes,
		Reachable: hosts.Names(r.Reachable), Silent: hosts.Names(r.Silent), Unconfirmed: r.Unconfirmed, Degraded: part.degraded,
		SilentInSync: hosts.Names(r.SilentMembers),
	}
}
