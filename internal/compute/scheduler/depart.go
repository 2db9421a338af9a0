package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/compute/dependents"
	"scstore/vmm"
	"scstore/vmm/schedule"
)

// usualRate is taken for a path that could not be measured, in bytes a second.
const usualRate = 10e6

// inParallel returns the results of f, of which api.MaxParallelMoves run at the same time.
func inParallel[T any](list []T, f func(T) bool) []bool {
	var g errgroup.Group
	g.SetLimit(api.MaxParallelMoves)
	results := make([]bool, len(list))
	for i, item := range list {
		g.Go(func() error {
			results[i] = f(item)
			return nil
		})
	}
	_ = g.Wait() // there is no error
	return results
}

// departure moves the VMs of this host, in one round of a drain.
//
// VMs that fit into the time move live, one after another, so that the most important one has the whole path. The
// others shut down at the same time, and boot at their new hosts. A live move that fails or takes too long becomes one
// of those. A dry run shows the same plan.
type departure struct {
	*drain
	*survey
	steps []schedule.Step
	rows  []api.DrainedVM // one for each step
	rate  int64           // bytes a second that this host can send

	liveEnd, graceEnd time.Time
}

// newDeparture plans the moves of the VMs among some dependents.
func (l *drain) newDeparture(ctx context.Context, list []dependents.Dependent) *departure {
	left := max(l.by.Sub(wallclock.Now()), time.Second)
	live, grace := schedule.Budget(left)
	now, limit := time.Now(), min(askTimeout, max(left/15, 2*time.Second))
	d := &departure{drain: l, survey: l.meter.survey(ctx, limit), liveEnd: now.Add(live), graceEnd: now.Add(grace)}
	n := schedule.Notice{Host: d.All.Name(l.Here), BytesPerSecond: usualRate}
	if first := schedule.Leave(&d.World, n); len(first) > 0 && len(first[0].To) > 0 {
		soon, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		if rate, err := l.Machines.RateTo(soon, d.Disks[first[0].To[0]]); err == nil {
			n.BytesPerSecond = rate
		}
	}
	for _, e := range l.exposures(leaves) {
		if e.alone {
			bytes, _ := l.DataBytes(e.id)
			n.OnlyBytes += bytes
		}
	}
	n.Live, d.rate = time.Until(d.liveEnd), n.BytesPerSecond
	wanted := map[string]bool{}
	for _, x := range list {
		wanted[x.Name] = wanted[x.Name] || x.Kind == api.DependsVM
	}
	d.steps = slices.DeleteFunc(schedule.Leave(&d.World, n), func(step schedule.Step) bool { return !wanted[step.Machine] })
	d.check(ctx, limit)
	for _, step := range d.steps {
		d.rows = append(d.rows, d.planned(step))
		delete(wanted, step.Machine)
	}
	for _, x := range list {
		if vm, exists := d.VMs[x.Name]; x.Kind == api.DependsVM && wanted[x.Name] && exists && vm.Host() == "" {
			d.steps, d.rows = append(d.steps, schedule.Step{}), append(d.rows, api.DrainedVM{VM: x.Name, Way: api.WayStays, Reason: "no host owns all of its disks"})
		}
	}
	return d
}

// check asks the hosts of each step whether their hypervisors can run its VM, as the move will. A VM that no host
// can take live is restarted.
func (d *departure) check(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var steps []*schedule.Step
	for i := range d.steps {
		steps = append(steps, &d.steps[i])
	}
	inParallel(steps, func(step *schedule.Step) bool {
		err := d.skipUnfit(ctx, step)
		if err != nil && step.Live {
			step.Live, step.Reason = false, "it cannot move live: "+err.Error()
			err = d.skipUnfit(ctx, step)
		}
		if err != nil {
			step.To, step.Reason = nil, err.Error()
		}
		return err == nil
	})
}

// skipUnfit removes the hosts of a step before the first one that can run its VM, or has no time left to say so.
// Errors: that of the best host, if none can.
func (d *departure) skipUnfit(ctx context.Context, step *schedule.Step) (first error) {
	for i, host := range step.To {
		err := d.Options.Machines.CanRun(ctx, step.Machine, d.Disks[host], step.Live)
		if err == nil || ctx.Err() != nil {
			step.To, step.Ranking.Hosts = step.To[i:], step.Ranking.Hosts[i:]
			return nil
		}
		if i == 0 {
			first = fmt.Errorf("host %s: %w", d.PlaceOf(host), err)
		}
	}
	return first
}

func (d *departure) planned(step schedule.Step) api.DrainedVM {
	m := d.Machines[slices.IndexFunc(d.Machines, func(m schedule.Machine) bool { return m.Name == step.Machine })]
	out := api.DrainedVM{VM: m.Name, Priority: int(m.Rules.Priority), Way: api.WayStopped, Reason: step.Reason}
	switch {
	case len(step.To) == 0:
		out.Way = api.WayStays
		return out
	case step.Live:
		out.Way = api.WayLive
	case m.Runs:
		out.Way = api.WayRestart
	}
	out.To, out.Warnings = d.PlaceOf(step.To[0]), step.Ranking.Hosts[0].Warnings()
	return out
}

// sites returns the planned site of each VM. d may be nil.
func (d *departure) sites() map[string]meta.SiteID {
	sites := map[string]meta.SiteID{}
	for i := 0; d != nil && i < len(d.steps); i++ {
		if step := d.steps[i]; len(step.To) > 0 {
			sites[step.Machine] = d.All[d.Disks[step.To[0]]].Site
		}
	}
	return sites
}

// run carries the plan out, and completes the rows.
func (d *departure) run(ctx context.Context) {
	var others sync.WaitGroup
	defer others.Wait()
	slots := make(chan struct{}, api.MaxParallelMoves)
	cold := func(i int) {
		others.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			d.moveCold(ctx, i)
		})
	}
	for i, step := range d.steps {
		if !step.Live && len(step.To) > 0 {
			cold(i)
		}
	}
	for i, step := range d.steps {
		if step.Live && len(step.To) > 0 && !d.moveLive(ctx, i) {
			cold(i)
		}
	}
}

// moveLive reports whether the VM of a step has moved while it ran.
func (d *departure) moveLive(ctx context.Context, i int) bool {
	step, row := d.steps[i], &d.rows[i]
	if time.Until(d.liveEnd) < step.Takes {
		row.Way, row.Reason = api.WayRestart, "the moves before it have used up the time"
		return false
	}
	inTime, cancel := context.WithDeadlineCause(ctx, d.liveEnd, errors.New("its time was over"))
	defer cancel()
	err := d.move(inTime, i, func() api.Migrate { return api.Migrate{} })
	if err != nil {
		row.Way, row.Reason = api.WayRestart, "its live move has failed: "+err.Error()
	}
	return err == nil
}

// moveCold moves the VM of a step without its memory.
func (d *departure) moveCold(ctx context.Context, i int) {
	row := &d.rows[i]
	err := d.move(ctx, i, func() api.Migrate {
		return api.Migrate{Cold: true, GraceMs: max(1, time.Until(d.graceEnd).Milliseconds())}
	})
	if err != nil {
		row.Way, row.Reason = api.WayStays, err.Error()
		d.record(ctx, d.newDecision(ctx, schedules.ForLeaving, d.mark.Why), row.VM, d.Disks[d.steps[i].To[0]], err)
		row.To = ""
	}
}

// move tries the hosts of a step in their order.
func (d *departure) move(ctx context.Context, i int, request func() api.Migrate) (err error) {
	row := &d.rows[i]
	for _, host := range d.steps[i].Ranking.Hosts {
		vm, failed := d.settled(ctx, row.VM)
		if failed != nil {
			return cmp.Or(err, failed)
		}
		if vm.Host() == d.Here {
			req := request()
			req.To, req.IgnoreAffinity = d.PlaceOf(host.Host), len(host.Warnings()) > 0
			retry.Tell(ctx, row.VM+" to move to "+req.To)
			var m api.Migration
			if m, err = d.migrate(ctx, row.VM, req); err != nil {
				continue
			}
			vm.Disk, row.PauseMs, row.Warnings = d.Disks[host.Host], m.PauseMs, m.Warnings
			row.Interrupted = m.Interrupted
		}
		row.To, row.DoneMs = d.All.Place(vm.Host()), api.Milliseconds(time.Since(d.begun))
		d.record(ctx, d.newDecision(ctx, schedules.ForLeaving, fmt.Sprintf("%s; %s: %s", d.mark.Why, row.Way, row.Reason)), row.VM, vm.Host(), nil)
		return nil
	}
	return err
}

// settled returns the record of a VM once it can move, or has moved.
func (d *departure) settled(ctx context.Context, name string) (meta.PlacedVM, error) {
	for ctx.Err() == nil {
		vm, _, exists := d.Placer.VM(name)
		if !exists || vm.Host() == "" {
			return vm, noMachine(name)
		}
		if vm.Host() != d.Here || vmm.WayOf(&vm, false) != vmm.Wait {
			return vm, nil
		}
		pause(ctx, pollPeriod)
	}
	return meta.PlacedVM{}, context.Cause(ctx)
}

// migrate moves a VM for the scheduler.
func (h *here) migrate(ctx context.Context, name string, req api.Migrate) (api.Migration, error) {
	req.Scheduled = true
	return h.Service.MigrateVM(retry.Begin(ctx, 0, nil), name, req, nil)
}
