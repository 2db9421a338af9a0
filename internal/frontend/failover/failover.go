package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/cluster/verdict"
	"scstore/internal/control"
	"scstore/internal/storage/protection"
)

const (
	// MaxPromotes limits the volumes that one failover promotes at the same time. A promote mostly waits for round trips.
	MaxPromotes = 128
	// MaxStarts limits the VMs that it starts at the same time.
	MaxStarts = 8
	// promoteAttempts allows for an automatic takeover or another failover that works on the same volume.
	promoteAttempts = 3
	attemptPause    = time.Second
)

const recoveryHint = "start the hosts that are down; if they are lost for good, stop scstore at a surviving voter, run " +
	"scstore cluster recover --dir DIR --majority-is-lost, start it, join the other survivors again, and repeat this command; " +
	"scstore status --if-lost lists the losses"

// FailOver is that of api.FailingOver.
func (s *Service) FailOver(ctx context.Context, req api.SiteFailover, progress func(done, total int64)) (api.SiteReport, error) {
	began := time.Now()
	if req.DryRun {
		job.MarkDryRun(ctx)
	}
	job.EnterPhase(ctx, "plan")
	f := &failover{Service: s, req: req}
	if err := f.plan(retry.Ensure(ctx)); err != nil {
		return api.SiteReport{}, fmt.Errorf("fail over %s: %w", shell.Quote(req.From), err)
	}
	job.EnterPhase(ctx, "promote")
	f.carryOut(ctx, newTally(f.units, progress))
	if ctx.Err() != nil {
		return api.SiteReport{}, scstore.Hint(context.Cause(ctx), "repeat the command, which goes on with what is left")
	}
	f.report.Warnings = f.warnings.sentences()
	f.report.TotalMs = api.Milliseconds(time.Since(began))
	return f.report, nil
}

// failover is one run of the command.
type failover struct {
	*Service
	req      api.SiteFailover
	outlook  *protection.Outlook
	lost     []meta.HostID // These are the hosts of the place.
	silent   []meta.HostID // These are all that do not answer.
	full     []string      // These are the places of the hosts whose disks are full.
	warnings warnings
	units    []protection.Unit
	report   api.SiteReport // It has an item for each of units, in their order.
}

// plan finds the units. Nothing is promoted unless it succeeds.
func (f *failover) plan(ctx context.Context) (err error) {
	f.outlook, f.silent = f.survey(ctx)
	if f.report.Place, f.lost, err = f.outlook.Find(f.req.From); err != nil {
		return err
	}
	if err := f.checkHosts(); err != nil {
		return err
	}
	if err := f.catchUp(ctx); err != nil {
		return err
	}
	if err := f.findFolder(); err != nil {
		return err
	}
	f.outlook.Refresh(ctx)
	f.full = f.outlook.FindFull(ctx)
	f.units = slices.DeleteFunc(f.outlook.AffectedBy(f.report.Place, f.lost), func(u protection.Unit) bool {
		return !f.isChosen(u.Name) && (u.Machine != nil || !slices.ContainsFunc(u.Paths, f.isChosen))
	})
	sortUnits(f.units)
	f.report.DryRun, f.report.Items = f.req.DryRun, make([]api.Relocation, len(f.units))
	for i := range f.units {
		f.report.Items[i] = itemOf(&f.units[i], f.outlook)
	}
	f.prepareFailback(ctx)
	return nil
}

// checkHosts returns an error if the place is not lost, or the destination is.
func (f *failover) checkHosts() error {
	if i := slices.IndexFunc(f.lost, f.outlook.Answers); i >= 0 {
		return scstore.Hint(fmt.Errorf("host %s answers: %w", f.outlook.Place(f.lost[i]), scstore.ErrBusy),
			"name a single lost host as SITE/HOST; scstore host drain empties one that works, and loses nothing")
	}
	if f.req.To == "" {
		return nil
	}
	to, hosts, err := f.outlook.Find(f.req.To)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(hosts, func(d meta.HostID) bool { return f.outlook.Answers(d) && !f.outlook.Host(d).Witness }) {
		err := fmt.Errorf("%s has no host that answers and can take volumes: %w", to, scstore.ErrUnreachable)
		return scstore.Hint(err, "choose another destination, or leave out --to")
	}
	f.req.To = to
	return nil
}

// catchUp reads the latest decisions. Errors: ErrNoMajority, with the way out.
func (f *failover) catchUp(ctx context.Context) error {
	err := fmt.Errorf("the quorum is lost too, so the cluster has to be recovered first: %w", scstore.ErrNoMajority)
	if f.outlook.HasMajority() {
		err = control.CatchUp(ctx, f.Log)
	}
	if errors.Is(err, scstore.ErrNoMajority) {
		return scstore.Hint(err, recoveryHint)
	}
	return err
}

// findFolder brings the folder of the request into the form that names begin with. A mistyped one must not look like a success.
func (f *failover) findFolder() error {
	name := strings.Trim(f.req.Folder, "/")
	if f.req.Folder = ""; name == "" {
		return nil
	}
	f.req.Folder = name + "/"
	exists := false
	control.View(f.Log, meta.GroupNamespace, func(s *meta.State) {
		inode, _, err := s.Resolve(name)
		exists = err == nil && inode.Type == scstore.FileFolder
	})
	if !exists {
		return scstore.Hint(fmt.Errorf("folder %q: %w", f.req.Folder, scstore.ErrNotFound), "list the volumes with scstore volume ls")
	}
	return nil
}

func (f *failover) isChosen(name string) bool { return strings.HasPrefix(name, f.req.Folder) }

// prepareFailback lets the log record where each volume comes from. A silent host cannot say whether it knows the level that this needs, so
// it works only if all hosts have said so before.
func (f *failover) prepareFailback(ctx context.Context) {
	allKnow := false
	control.View(f.Log, meta.GroupNamespace, func(s *meta.State) { allKnow = s.Level() >= meta.LevelHosts })
	if !allKnow || f.req.DryRun {
		return
	}
	var raising sync.WaitGroup
	for _, g := range cluster.VolumeGroupIDs() {
		raising.Go(func() { f.Log.TryRaise(ctx, g, meta.LevelHosts) }) // Without it, a failback says that it has to guess.
	}
	raising.Wait()
}

// carryOut promotes the units and starts the VMs. These do not queue behind the other volumes.
func (f *failover) carryOut(ctx context.Context, done *tally) {
	machines, volumes := split(f.units)
	var reviving sync.WaitGroup
	defer reviving.Wait()
	reviving.Go(func() { f.reviveMachines(ctx, machines, done) })
	forEach(ctx, volumes, MaxPromotes, func(i int) {
		f.promote(ctx, i)
		done.add(&f.units[i])
	})
}

// reviveMachines promotes the VMs, and starts them turn by turn. One with a restart policy boots as soon as it has a host, so it is
// promoted only in its turn. A VM that does not start holds up no other.
func (f *failover) reviveMachines(ctx context.Context, machines []int, done *tally) {
	bootsByItself := func(i int) bool { return f.runs(i) && f.units[i].Machine.Restart != meta.RestartNo }
	forEach(ctx, slices.DeleteFunc(slices.Clone(machines), bootsByItself), MaxPromotes, func(i int) { f.promote(ctx, i) })
	for len(machines) > 0 {
		n := slices.IndexFunc(machines, func(i int) bool { return turnOf(&f.units[i]) != turnOf(&f.units[machines[0]]) })
		if n < 0 {
			n = len(machines)
		}
		forEach(ctx, machines[:n], MaxStarts, func(i int) {
			if bootsByItself(i) {
				f.promote(ctx, i)
			}
			f.start(ctx, i)
			done.add(&f.units[i])
		})
		machines = machines[n:]
	}
}

// runs reports whether the VM of a unit was running at the lost place.
func (f *failover) runs(i int) bool {
	u := &f.units[i]
	return u.StoppedAt(f.lost) || slices.Contains(f.lost, u.Owner) && u.Machine.Run > 0 && u.Machine.Wanted != meta.VMStopped
}

// promote carries out the verdict on one unit, and enters the result in its item.
func (f *failover) promote(ctx context.Context, i int) {
	u, item := &f.units[i], &f.report.Items[i]
	v := u.Verdict
	item.Loss, item.WithinMs, item.Torn, item.LostSnapshots = v.Loss, v.WithinMs, v.Torn, v.LostSnapshots
	switch v.Outcome {
	case api.OutcomeContinues: // An earlier run or a takeover has promoted it, and has reported the loss.
		item.From, item.To, item.Loss = f.outlook.Place(u.Machine.Report.Disk), v.Owner, ""
	case api.OutcomeWaits:
		err := fmt.Errorf("it has to wait: %s: %w", v.Why, scstore.ErrUnreachable)
		item.Error = errorOf(scstore.Hint(err, "see scstore volume info %s", shell.Operand(u.Paths[0])))
	case api.OutcomeNoCopy:
		item.Error = errorOf(noCopyError(v.Why, u.Paths[0]))
	case api.OutcomeTakenOver, api.OutcomePromote, api.OutcomeNoMajority:
		if item.Error = errorOf(f.promoteDespiteOthers(ctx, u, item)); item.Error == nil && v.Why == verdict.WhyUnplaced {
			f.warnings.add(u.Name, v.Why)
		}
	}
}

func noCopyError(why, path string) error {
	return scstore.Hint(fmt.Errorf("%s: %w", why, scstore.ErrUnreachable),
		"wait for its host, restore a backup, or begin again without its data: scstore volume promote %s --to SITE --lose-everything",
		shell.Operand(path))
}

// promoteDespiteOthers promotes a unit, unless another host does that meanwhile.
func (f *failover) promoteDespiteOthers(ctx context.Context, u *protection.Unit, item *api.Relocation) error {
	req := api.Promote{To: f.req.To, DryRun: f.req.DryRun}
	// If even the best host with a copy is full, the promote chooses one with room, which fetches the data.
	if successor := u.Verdict.Successor; !slices.Contains(f.full, successor) && (req.To == "" || strings.HasPrefix(successor, req.To+"/")) {
		req.To = successor
	}
	for attempt := 1; ; attempt++ {
		report, err := f.Volumes.PromoteWithout(step(ctx), u.Paths[0], req, f.silent)
		if err == nil {
			return f.enter(item, report)
		}
		if owner := f.newOwnerOf(u); owner != "" {
			item.To = f.outlook.Place(owner)
			return nil
		}
		mayPass := errors.Is(err, scstore.ErrBusy) || errors.Is(err, scstore.ErrFenced) || errors.Is(err, scstore.ErrIndeterminate)
		if !mayPass || attempt == promoteAttempts || !pause(ctx) {
			return err
		}
	}
}

// enter adds the report of a promote to an item. The verdict has read the log alone, so the hosts may have had more to say.
func (f *failover) enter(item *api.Relocation, report api.PromoteReport) error {
	item.To, _, _ = f.outlook.Find(report.To)
	item.LostSnapshots = nil
	var lost []string
	for _, d := range f.lost {
		lost = append(lost, f.outlook.Host(d).Name)
	}
	for _, each := range append(report.Others, report) {
		f.warnings.addPromote(each, lost)
		item.LostEpochs += each.Epochs
		for _, snapshot := range each.Snapshots {
			item.LostSnapshots = append(item.LostSnapshots, each.Volume+"@"+snapshot)
		}
		if len(each.SilentInSync) > 0 && item.Loss == api.LossUnflushed {
			item.Loss = api.LossRecent
		}
		if each.Unconfirmed {
			return fmt.Errorf("host %s owns it now, but has not confirmed that it serves it: %w", item.To, scstore.ErrIndeterminate)
		}
	}
	return nil
}

// newOwnerOf returns the host outside the lost place that owns all volumes of a unit, if there is one.
func (f *failover) newOwnerOf(u *protection.Unit) meta.HostID {
	var owners []meta.HostID
	control.View(f.Log, u.Group, func(s *meta.State) {
		for _, id := range u.IDs {
			tenure, _ := s.Holder(id)
			owners = append(owners, tenure.Holder)
		}
	})
	if owners = slices.Compact(owners); len(owners) != 1 || slices.Contains(f.silent, owners[0]) {
		return ""
	}
	return owners[0]
}

// pause waits before the next attempt, and reports whether there should be one.
func pause(ctx context.Context) bool {
	select {
	case <-time.After(attemptPause):
		return true
	case <-ctx.Done():
		return false
	}
}

// start starts the VM of a unit at its new host, if it was running.
func (f *failover) start(ctx context.Context, i int) {
	u, item := &f.units[i], &f.report.Items[i]
	var err error
	switch hindrance := u.Verdict.Hindrance; {
	case item.Error != nil || !f.runs(i):
		return
	case !f.req.DryRun:
		_, err = f.Machines.StartVM(step(ctx), u.Name)
	case hindrance != "" && item.To == u.Verdict.Successor:
		err = fmt.Errorf("it could not start: %s: %w", hindrance, scstore.ErrInvalid)
	}
	item.Started, item.Error = err == nil, errorOf(err)
}
