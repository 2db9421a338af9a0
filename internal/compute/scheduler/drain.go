package scheduler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/compute/dependents"
	"scstore/vmm/schedule"
)

const (
	// pollPeriod is the time between two checks of what still depends on this host.
	pollPeriod = 250 * time.Millisecond
	// afterTime is how long a drain goes on after its deadline: providers are often late.
	afterTime = time.Minute
	// maxAttempts is how often a drain tries to move one thing before it reports why that stays.
	maxAttempts = 2
)

// drain empties this host. It does not follow a list that was made at its start: it asks what depends on the host,
// acts on that, and asks again. So it also finds a VM that has arrived meanwhile, or a snapshot that a move has left
// behind. It ends when nothing depends on the host by the latest decisions of the log, when nothing that is left can
// change without a person, or with its time.
type drain struct {
	*leaver
	mark   meta.Mark
	by     time.Time
	begun  time.Time
	report api.DrainReport
	// Until clientsEnd, a volume stays for the programs that have it open: a hand-off disconnects them.
	clientsEnd time.Time

	mu       sync.Mutex
	attempts map[api.Dependent]attempt // by kind and name
}

// attempt is what came of the attempts to move one thing.
type attempt struct {
	count int
	err   error // of the last one
}

func (l *leaver) newDrain(m meta.Mark) *drain {
	d := &drain{leaver: l, mark: m, by: time.UnixMilli(m.ByMs), begun: time.Now(), attempts: map[api.Dependent]attempt{}}
	if now := wallclock.Now(); !m.Noticed && d.by.Before(now) { // nobody has taken the host, so no guest needs to lose its power
		d.by = now.Add(usualNotice)
	}
	if patience, _ := schedule.Budget(d.by.Sub(wallclock.Now())); !m.Noticed {
		d.clientsEnd = d.begun.Add(patience)
	}
	d.report = api.DrainReport{Host: l.hosts().Place(l.Here), By: new(time.UnixMilli(m.ByMs).UTC()), VMs: []api.DrainedVM{}, Left: []string{}}
	return d
}

// preview returns the plan of the first round, and what would stay.
func (d *drain) preview(ctx context.Context) (api.DrainReport, error) {
	list, err := d.Finder.Current(retry.Ensure(ctx), d.Here)
	if err != nil {
		return d.report, err
	}
	plan := d.newDeparture(ctx, list)
	d.merge(plan)
	planned := map[meta.HostID]int64{}
	for _, x := range list {
		switch x.Kind {
		case api.DependsVolume, api.DependsCopy:
			if err := d.foresee(ctx, x, planned); err != nil {
				d.attempts[keyOf(x)] = attempt{maxAttempts, err}
			} else if x.Kind == api.DependsVolume {
				d.report.Volumes++
			}
		case api.DependsVM:
			if err := d.checkDisks(x.Name); err != nil {
				d.attempts[keyOf(x)] = attempt{maxAttempts, err}
			}
		case api.DependsClient, api.DependsReader, api.DependsCreation, api.DependsJob:
			d.report.Awaited = append(d.report.Awaited, x.Dependent)
		default:
		}
	}
	d.conclude(slices.DeleteFunc(d.explained(list), func(x dependents.Dependent) bool { return !x.Stuck }))
	d.report.DryRun, d.report.TotalMs = true, 0
	return d.report, nil
}

// run drains the host, and completes the report. Errors: it is unknown what depends on the host.
func (d *drain) run(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, max(d.by.Sub(wallclock.Now()), time.Second)+afterTime)
	defer cancel()
	for waitsFor := ""; ; {
		list := d.explained(d.Finder.Of(ctx, d.Here))
		if len(d.awaited(list)) == 0 || limited.Err() != nil {
			current, err := d.Finder.Current(retry.Begin(ctx, 0, nil), d.Here) // a move may have begun a moment ago
			if err == nil {
				list = d.explained(current)
			}
			if err != nil || len(d.awaited(list)) == 0 || limited.Err() != nil {
				d.conclude(list)
				d.meter.count(ctx) // the demand follows the VMs
				return err
			}
		}
		list = d.awaited(list)
		if what := api.NameDependents(dependents.Plain(list)); !d.round(limited, list) {
			if what != waitsFor {
				retry.Tell(ctx, "the host to be free of "+what)
			}
			waitsFor = what
			pause(limited, pollPeriod)
		}
	}
}

// awaited returns the dependencies that the drain can still end, or whose end it waits for. Connections get until the
// deadline, unless the provider takes the host anyway, or the drain fails without them too.
func (d *drain) awaited(list []dependents.Dependent) []dependents.Dependent {
	patient := !d.mark.Noticed && wallclock.Now().Before(d.by) && !slices.ContainsFunc(list, func(x dependents.Dependent) bool { return x.Stuck })
	return slices.DeleteFunc(slices.Clone(list), func(x dependents.Dependent) bool {
		return x.Stuck || (x.Kind == api.DependsNAT || x.Kind == api.DependsReader) && !patient
	})
}

func keyOf(x dependents.Dependent) api.Dependent { return api.Dependent{Kind: x.Kind, Name: x.Name} }

// explained adds why things stay that the drain has given up.
func (d *drain) explained(list []dependents.Dependent) []dependents.Dependent {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range list {
		if a := d.attempts[keyOf(list[i])]; a.count >= maxAttempts {
			e, _ := api.NewError(a.err)
			list[i].Stuck, list[i].Why, list[i].Hint = true, e.Message, e.Hint
		}
	}
	return list
}

// tried records an attempt. One that has succeeded does not count: the thing may be back for a new reason.
func (d *drain) tried(x api.Dependent, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil {
		d.attempts[x] = attempt{d.attempts[x].count + 1, err}
	}
}

// round moves what can be moved, and reports whether it has moved anything. Data start first, and at the same time
// as the VMs.
func (d *drain) round(ctx context.Context, list []dependents.Dependent) (moved bool) {
	var data []dependents.Dependent
	var plan *departure
	for _, x := range list {
		switch {
		case x.Kind == api.DependsVM && plan == nil:
			plan = d.newDeparture(ctx, list)
		case d.staysForUsers(list, x, ""):
		case x.Kind == api.DependsVolume, x.Kind == api.DependsCopy:
			data = append(data, x)
		case x.Kind == api.DependsVote:
			d.tried(keyOf(x), d.allowVoteToLeave(ctx))
		}
	}
	if d.mark.Noticed {
		d.protect(ctx, plan.sites())
	}
	var results []bool
	var moving sync.WaitGroup
	move := func(x dependents.Dependent) bool { return d.moveData(ctx, list, x) }
	moving.Go(func() { results = inParallel(data, move) })
	if plan != nil {
		plan.run(ctx)
	}
	moving.Wait()
	for i, x := range data {
		if moved = moved || results[i] && x.Kind == api.DependsVolume; results[i] && x.Kind == api.DependsVolume {
			d.report.Volumes++
		}
	}
	if plan != nil {
		d.merge(plan)
		moved = moved || slices.ContainsFunc(plan.rows, func(row api.DrainedVM) bool { return row.Way != api.WayStays })
	}
	return moved
}

// staysForUsers reports whether a volume stays for now, because a hand-off would disconnect a program that the drain waits for: one at
// this host, or a reader at the destination. The argument to is empty while no destination is chosen.
func (d *drain) staysForUsers(list []dependents.Dependent, x dependents.Dependent, to meta.HostID) bool {
	disconnected := func(user dependents.Dependent) bool {
		return user.Name == x.Name && (user.Kind == api.DependsClient || user.Kind == api.DependsReader && user.At == to)
	}
	return x.Kind == api.DependsVolume && time.Now().Before(d.clientsEnd) && slices.ContainsFunc(list, disconnected)
}

// allowVoteToLeave lets the cluster take this host's vote, which it then does by itself.
func (d *drain) allowVoteToLeave(ctx context.Context) error {
	if d.self().Mark.Kind != meta.MarkLeaving {
		return fmt.Errorf("the other hosts do not know of the drain: %w", scstore.ErrBusy)
	}
	_, err := d.Log.Raise(retry.Begin(ctx, 0, nil), meta.GroupNamespace, meta.LevelVoters)
	return err
}

// merge adds the VMs of a round to the report.
func (d *drain) merge(plan *departure) {
	d.report.BytesPerSecond = plan.rate
	for _, row := range plan.rows {
		if row.Way == api.WayStays {
			d.tried(api.Dependent{Kind: api.DependsVM, Name: row.VM}, errors.New(row.Reason))
		}
		if i := slices.IndexFunc(d.report.VMs, func(o api.DrainedVM) bool { return o.VM == row.VM }); i >= 0 {
			d.report.VMs[i] = row
		} else {
			d.report.VMs = append(d.report.VMs, row)
		}
	}
}

// conclude enters what is left into the report. A VM that somebody has removed meanwhile does not stay.
func (d *drain) conclude(left []dependents.Dependent) {
	d.report.Dependents, d.report.TotalMs = dependents.Plain(left), api.Milliseconds(time.Since(d.begun))
	d.report.Left = append(d.report.Left, d.Finder.Data(left)...)
	has := map[string]bool{}
	for _, vm := range d.machines() {
		has[vm.Name] = vm.Host() == d.Here
	}
	d.report.VMs = slices.DeleteFunc(d.report.VMs, func(row api.DrainedVM) bool { return row.Way == api.WayStays && !has[row.VM] })
}
