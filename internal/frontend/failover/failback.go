package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/base/plural"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/control"
	"scstore/internal/storage/protection"
)

const (
	// MaxMoves limits the volumes that one failback moves at the same time.
	MaxMoves = 32
	// MaxMigrations limits the VMs that it moves at the same time.
	MaxMigrations = 2
	// catchUpPatience is how long the copies may show no progress in the log. One that is fetching renews its pin more often.
	catchUpPatience = time.Minute
	catchUpInterval = 250 * time.Millisecond
)

// FailBack is that of api.FailingOver.
func (s *Service) FailBack(ctx context.Context, req api.SiteFailback, progress func(done, total int64)) (api.SiteReport, error) {
	began := time.Now()
	if req.DryRun {
		job.MarkDryRun(ctx)
	}
	job.EnterPhase(ctx, "plan")
	f := &failback{Service: s, req: req}
	if err := f.plan(retry.Ensure(ctx)); err != nil {
		return api.SiteReport{}, fmt.Errorf("fail back to %s: %w", shell.Quote(req.To), err)
	}
	job.EnterPhase(ctx, "catch up")
	behind := f.awaitCopies(ctx, newTally(f.units, nil).total, progress)
	job.EnterPhase(ctx, "move")
	done := newTally(f.units, progress)
	move := func(i int) {
		f.report.Items[i].Error = errorOf(f.move(ctx, i, slices.Contains(behind, i)))
		done.add(&f.units[i])
	}
	machines, volumes := split(f.units)
	forEach(ctx, machines, MaxMigrations, move)
	forEach(ctx, volumes, MaxMoves, move)
	if ctx.Err() != nil {
		return api.SiteReport{}, scstore.Hint(context.Cause(ctx), "repeat the command, which goes on with what is left")
	}
	f.addBranches()
	f.report.TotalMs = api.Milliseconds(time.Since(began))
	return f.report, nil
}

// failback is one run of the command.
type failback struct {
	*Service
	req     api.SiteFailback
	outlook *protection.Outlook
	hosts   []meta.HostID // These are the hosts of the place.
	up      []meta.HostID // These are those of them that answer, and can take volumes.
	units   []protection.Unit
	report  api.SiteReport // It has an item for each of units, in their order.
}

func (f *failback) plan(ctx context.Context) (err error) {
	f.outlook, _ = f.survey(ctx)
	if f.report.Place, f.hosts, err = f.outlook.Find(f.req.To); err != nil {
		return err
	}
	f.up = slices.DeleteFunc(slices.Clone(f.hosts), func(d meta.HostID) bool {
		return !f.outlook.Answers(d) || f.outlook.Host(d).Witness
	})
	if len(f.up) == 0 {
		return scstore.Hint(fmt.Errorf("it has no host that answers and can take volumes: %w", scstore.ErrUnreachable),
			"start its hosts; after a recovery of the cluster they have to join again")
	}
	if err := control.CatchUp(ctx, f.Log); err != nil {
		return err
	}
	var guessed bool
	if f.units, guessed = f.outlook.DisplacedFrom(f.hosts); guessed {
		f.report.Warnings = append(f.report.Warnings, "the cluster had not used the rules of release 0.6 yet when the volumes left, "+
			"so this includes those that were moved away on purpose")
	}
	sortUnits(f.units)
	f.report.DryRun, f.report.Items = f.req.DryRun, make([]api.Relocation, len(f.units))
	for i := range f.units {
		f.report.Items[i] = itemOf(&f.units[i], f.outlook)
	}
	return nil
}

// awaitCopies waits until the place has what the units had when the command began, for as long as any of them makes progress. It returns
// the indices of those that are still behind. A dry run waits for nothing, and only counts them.
func (f *failback) awaitCopies(ctx context.Context, totalBytes int64, progress func(done, total int64)) (behind []int) {
	heads := map[scstore.VolumeID]scstore.Position{}
	for i := range f.units {
		behind = append(behind, i)
	}
	look := func() (sign uint64, done bool, _ error) {
		left := int64(0)
		behind = slices.DeleteFunc(behind, func(i int) bool {
			renewals, hasCaughtUp := f.catchUpOf(&f.units[i], heads)
			if sign += renewals; !hasCaughtUp {
				left += f.units[i].SizeBytes
			}
			return hasCaughtUp
		})
		if progress != nil {
			progress(totalBytes-left, totalBytes)
		}
		return sign + uint64(len(behind)), len(behind) == 0 || f.req.DryRun, nil
	}
	what := retry.For{What: "the copies at " + f.report.Place + " to catch up", Err: scstore.ErrUnreachable}
	_ = retry.Follow(retry.Ensure(ctx), what, catchUpPatience, catchUpInterval, look) // Those that are behind then stay, and say why.
	if f.req.DryRun && len(behind) > 0 {
		warning := fmt.Sprintf("%s yet to catch up at %s, and the failback would wait for that",
			plural.Phrase(len(behind), "of them has", "of them have"), f.report.Place)
		f.report.Warnings = append(f.report.Warnings, warning)
		return nil
	}
	return behind
}

// catchUpOf reports whether the place is ready for a unit: its former owner has set its own last writes aside, and a copy that the
// placement keeps there has reached the head. heads remembers those of the first look. renewals changes while a host fetches.
func (f *failback) catchUpOf(u *protection.Unit, heads map[scstore.VolumeID]scstore.Position) (renewals uint64, hasCaughtUp bool) {
	hasCaughtUp = true
	control.View(f.Log, u.Group, func(s *meta.State) {
		for _, id := range u.IDs {
			if _, known := heads[id]; !known {
				r, _ := s.Get(id)
				heads[id] = r.Head
			}
			for _, pin := range s.Pins(id) {
				if slices.Contains(f.up, pin.Disk) {
					renewals += pin.Renewal
				}
			}
			owes := slices.ContainsFunc(s.Forks(id), func(fork meta.Fork) bool { return fork.Waiting && slices.Contains(f.up, fork.Owner) })
			hasHead := slices.ContainsFunc(s.Replicas(id), func(r meta.Replica) bool {
				return slices.Contains(f.up, r.Disk) && r.Complete.Compare(heads[id]) >= 0
			})
			hasCaughtUp = hasCaughtUp && !owes && (hasHead || !f.followsThere(s, id))
		}
	})
	return renewals, hasCaughtUp
}

// followsThere reports whether the placement of a volume keeps a complete copy up to date at a host of the place that answers.
func (f *failback) followsThere(s *meta.State, id scstore.VolumeID) bool {
	site := f.outlook.Host(f.up[0]).Site
	placement, _ := s.PlacementOf(id)
	if r, _ := s.Get(id); placement.ModeAt(site) <= meta.ModeLazy || r.Head == (scstore.Position{}) {
		return false
	}
	choices := slices.DeleteFunc(s.SiteChoices(id, site), func(d meta.HostID) bool { return f.outlook.Host(d).Witness })
	keepers := choices[:min(len(choices), s.CountKeepers(id, site))]
	return slices.ContainsFunc(keepers, func(d meta.HostID) bool { return slices.Contains(f.up, d) })
}

// move brings one unit back. A volume that a program has open stays, because the program would lose it.
func (f *failback) move(ctx context.Context, i int, isBehind bool) error {
	u, item := &f.units[i], &f.report.Items[i]
	if isBehind {
		return scstore.Hint(fmt.Errorf("its copy at %s does not catch up: %w", f.report.Place, scstore.ErrUnreachable),
			"see scstore status at the hosts there, which may lack space, and repeat the command")
	}
	to := f.report.Place
	if u.Machine != nil {
		moved, err := f.Machines.MigrateVM(step(ctx), u.Name, api.Migrate{To: to, DryRun: f.req.DryRun}, func(_, _ int64) {})
		if err == nil {
			item.To, item.Loss = moved.To, api.LossNothing
		}
		return err
	}
	for _, path := range u.Paths {
		var err error
		if to, err = f.moveVolume(ctx, path, to); errors.Is(err, scstore.ErrBusy) {
			return scstore.Hint(err, "stop the program that uses it and repeat the command, or let its platform migrate the guest")
		} else if err != nil {
			return err
		}
	}
	item.To, item.Loss = to, api.LossNothing
	return nil
}

// moveVolume moves a volume unless it is in use, and returns the place to which the other disks of its guest must follow.
func (f *failback) moveVolume(ctx context.Context, path, to string) (string, error) {
	if f.req.DryRun {
		return to, f.Volumes.CheckUnused(step(ctx), path)
	}
	moved, err := f.Volumes.Move(step(ctx), path, api.Move{To: to, IfUnused: true}, nil)
	if err != nil {
		return "", err
	}
	host, _, _ := f.outlook.Find(moved.To)
	return host, nil
}

// addBranches names the branches of the units, and the former owners that may still bring one.
func (f *failback) addBranches() {
	var absent []string
	for _, u := range f.units {
		for _, id := range u.IDs {
			var branches []meta.Record
			control.View(f.Log, u.Group, func(s *meta.State) {
				branches = slices.DeleteFunc(s.Branches(id), func(b meta.Record) bool { return b.Life != meta.Live })
				for _, fork := range s.Forks(id) {
					if fork.Waiting {
						absent = append(absent, f.outlook.Place(fork.Owner))
					}
				}
			})
			for _, branch := range branches {
				f.report.Branches = append(f.report.Branches, f.outlook.PathOf(id)+meta.BranchSuffix(branch.Fence))
			}
		}
	}
	slices.Sort(f.report.Branches)
	for _, host := range slices.Compact(slices.Sorted(slices.Values(absent))) {
		f.report.Warnings = append(f.report.Warnings, "host "+host+" has not reported its last writes yet, so more branches may come")
	}
}
