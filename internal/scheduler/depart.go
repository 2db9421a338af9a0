package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/retry"
	"scstore/internal/wall"
	"scstore/vmm"
	"scstore/vmm/schedule"
)

const (
	// usualRate is taken for a path that could not be measured, in bytes a second.
	usualRate = 10e6
	// pollPeriod is the time between two checks of what still depends on this host.
	pollPeriod = 250 * time.Millisecond
	// afterTime is how long a departure goes on after its deadline: providers are often late.
	afterTime = time.Minute
)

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

// departure is one attempt to empty this host.
//
// Data come first: whatever is only here gets a copy, which begins at once. Machines that fit into the time move
// live, one after another, so that the most important one has the whole path. The others shut down at the same
// time, and boot at their new hosts. A live move that fails or takes too long becomes one of those. Other volumes
// are handed over meanwhile. The departure ends when the log says that nothing depends on this host.
type departure struct {
	*leaver
	*survey
	why      string
	steps    []schedule.Step
	hopeless map[scstore.VolumeID]bool // no other host will fetch all of them

	begun, liveEnd, graceEnd, end time.Time
	report                        api.Departure // VMs has a row for each step
}

// newDeparture plans a departure by a time of this host's wall clock.
func (l *leaver) newDeparture(ctx context.Context, by time.Time, why string) *departure {
	left := max(by.Sub(wall.Now()), time.Second)
	live, grace := schedule.Budget(left)
	now, limit := time.Now(), min(askTimeout, max(left/15, 2*time.Second))
	d := &departure{leaver: l, survey: l.meter.survey(ctx, limit), why: why, begun: now, liveEnd: now.Add(live), graceEnd: now.Add(grace), end: now.Add(left + afterTime)}
	d.report = api.Departure{Host: d.All.Place(l.Here), By: new(by.UTC()), VMs: []api.Departed{}, Left: []string{}}
	n := schedule.Notice{Host: d.All.Name(l.Here), BytesPerSecond: usualRate}
	if first := schedule.Leave(&d.World, n); len(first) > 0 && len(first[0].To) > 0 {
		soon, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		if rate, err := l.Machines.RateTo(soon, d.Disks[first[0].To[0]]); err == nil {
			n.BytesPerSecond = rate
		}
	}
	for _, e := range l.exposures(leaves) {
		if e.owned && e.machine == "" {
			d.report.Volumes++
		}
		if e.alone {
			bytes, _ := l.DataBytes(e.id)
			n.OnlyBytes += bytes
		}
	}
	n.Live, d.report.BytesPerSecond = time.Until(d.liveEnd), n.BytesPerSecond
	d.steps = schedule.Leave(&d.World, n)
	for _, step := range d.steps {
		d.report.VMs = append(d.report.VMs, d.planned(step))
	}
	return d
}

func (d *departure) planned(step schedule.Step) api.Departed {
	m := d.World.Machines[slices.IndexFunc(d.World.Machines, func(m schedule.Machine) bool { return m.Name == step.Machine })]
	out := api.Departed{VM: m.Name, Priority: int(m.Rules.Priority), Way: api.WayStopped, Reason: step.Reason}
	switch {
	case len(step.To) == 0:
		out.Way = api.WayStays
		return out
	case step.Live:
		out.Way = api.WayLive
	case m.Runs:
		out.Way = api.WayRestart
	}
	out.To = d.PlaceOf(step.To[0])
	return out
}

// run carries the plan out, and completes the report.
func (d *departure) run(ctx context.Context) {
	ctx, cancel := context.WithDeadline(ctx, d.end)
	defer cancel()
	sites := map[string]meta.SiteID{}
	for _, step := range d.steps {
		if len(step.To) > 0 {
			sites[step.Machine] = d.All[d.Disks[step.To[0]]].Site
		}
	}
	d.hopeless = d.protect(ctx, sites)
	var others sync.WaitGroup
	others.Go(func() { d.moveVolumes(ctx) })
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
		if step.Live && !d.moveLive(ctx, i) {
			cold(i)
		}
	}
	others.Wait()
	d.awaitEmpty(ctx)
	d.report.TotalMs = api.Milliseconds(time.Since(d.begun))
}

// awaitPast waits until the snapshots of some volumes are at another host, for half of the time until end at most.
// A new owner only fetches the newest content.
func (d *departure) awaitPast(ctx context.Context, end time.Time, which func(exposure) bool) {
	limit := time.Now().Add(time.Until(end) / 2)
	for slices.ContainsFunc(slices.Collect(maps.Values(d.exposures(leaves))), func(e exposure) bool { return e.past && !d.hopeless[e.id] && which(e) }) {
		if time.Now().After(limit) || !pause(ctx, pollPeriod) {
			return
		}
	}
}

// moveLive reports whether the machine of a step has moved while it ran.
func (d *departure) moveLive(ctx context.Context, i int) bool {
	step, row := d.steps[i], &d.report.VMs[i]
	d.awaitPast(ctx, d.liveEnd, func(e exposure) bool { return e.machine == step.Machine })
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

// moveCold moves the machine of a step without its memory.
func (d *departure) moveCold(ctx context.Context, i int) {
	row := &d.report.VMs[i]
	d.awaitPast(ctx, d.graceEnd, func(e exposure) bool { return e.machine == row.VM })
	err := d.move(ctx, i, func() api.Migrate {
		return api.Migrate{Cold: true, GraceMs: max(1, time.Until(d.graceEnd).Milliseconds())}
	})
	if err != nil {
		row.Way, row.Reason = api.WayStays, err.Error()
		d.record(ctx, d.newDecision(ctx, schedules.ForLeaving, d.why), row.VM, d.Disks[d.steps[i].To[0]], err)
		row.To = ""
	}
}

// move tries the hosts of a step in their order.
func (d *departure) move(ctx context.Context, i int, request func() api.Migrate) (err error) {
	row := &d.report.VMs[i]
	for _, host := range d.steps[i].Ranking.Hosts {
		vm, failed := d.settled(ctx, row.VM)
		if failed != nil {
			return cmp.Or(err, failed)
		}
		if vm.Disk == d.Here {
			req := request()
			req.To, req.IgnoreAffinity = d.PlaceOf(host.Host), len(host.Warnings()) > 0
			retry.Tell(ctx, row.VM+" to move to "+req.To)
			var m api.Migration
			if m, err = d.migrate(ctx, row.VM, req); err != nil {
				continue
			}
			vm.Disk, row.PauseMs = d.Disks[host.Host], m.PauseMs
		}
		row.To, row.DoneMs = d.All.Place(vm.Disk), api.Milliseconds(time.Since(d.begun))
		d.record(ctx, d.newDecision(ctx, schedules.ForLeaving, fmt.Sprintf("%s; %s: %s", d.why, row.Way, row.Reason)), row.VM, vm.Disk, nil)
		return nil
	}
	return err
}

// settled returns the record of a machine once it can move, or has moved.
func (d *departure) settled(ctx context.Context, name string) (meta.PlacedVM, error) {
	for ctx.Err() == nil {
		list := d.machines()
		i := slices.IndexFunc(list, func(vm meta.PlacedVM) bool { return vm.Name == name })
		if i < 0 || list[i].Disk == "" {
			return meta.PlacedVM{}, noMachine(name)
		}
		if list[i].Disk != d.Here || vmm.WayOf(&list[i], false) != vmm.Wait {
			return list[i], nil
		}
		pause(ctx, pollPeriod)
	}
	return meta.PlacedVM{}, context.Cause(ctx)
}

// moveVolumes hands over the volumes that no machine has.
func (d *departure) moveVolumes(ctx context.Context) {
	plain := func(e exposure) bool { return e.owned && e.machine == "" }
	d.awaitPast(ctx, d.graceEnd, plain)
	names, _ := d.Names() // without a name nothing can be moved
	havens := d.havens()
	moved := inParallel(slices.Collect(maps.Values(d.exposures(leaves))), func(e exposure) bool {
		haven, found := d.havenFor(e, names[e.id], havens)
		if !plain(e) || !found || names[e.id] == "" {
			return false
		}
		_, err := d.Service.Move(retry.Begin(ctx, 0, nil), names[e.id], api.Move{To: d.All.Place(haven.Disk)}, nil)
		if err != nil {
			d.Logger.Warn("a volume stays at this host", "volume", names[e.id], "err", err)
		}
		return err == nil
	})
	d.report.Volumes = len(slices.DeleteFunc(moved, func(yes bool) bool { return !yes }))
}

// awaitEmpty waits until other hosts have fetched all that they can, and reports the rest.
func (d *departure) awaitEmpty(ctx context.Context) {
	maps.Copy(d.hopeless, d.protect(ctx, nil)) // a move may have overtaken a snapshot
	var left []exposure
	for told := false; ; told = true {
		left = slices.Collect(maps.Values(d.exposures(leaves)))
		if !slices.ContainsFunc(left, func(e exposure) bool { return !e.owned && !d.hopeless[e.id] }) {
			break
		}
		if !told {
			retry.Tell(ctx, "other hosts to fetch what only this one has")
		}
		if !pause(ctx, pollPeriod) {
			break
		}
	}
	names, _ := d.Names() // else ids are shown
	for _, e := range left {
		d.report.Left = append(d.report.Left, cmp.Or(names[e.id], e.id.String()))
	}
	slices.Sort(d.report.Left)
	d.meter.count(ctx) // the demand follows the machines
}

// migrate moves a machine, as a job of its own.
func (h *here) migrate(ctx context.Context, name string, req api.Migrate) (m api.Migration, err error) {
	req.Scheduled = true
	err = h.RunJob(ctx, "migrate", name, func(ctx context.Context, progress func(done, total int64)) (_ api.Result, err error) {
		m, err = h.Service.MigrateVM(ctx, name, req, progress)
		return api.Result{Migration: &m}, err
	})
	return m, err
}
