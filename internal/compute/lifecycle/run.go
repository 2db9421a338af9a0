package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/vmm"
)

const (
	// checkInterval is how often this host checks its VMs' processes. Changes in the log are
	// acted on at once.
	checkInterval = time.Second
	// maxRest is the longest pause before a VM that fails repeatedly starts again.
	maxRest = time.Minute
)

// runner makes the processes on this host match the records of VMs (package vmm).
type runner struct {
	*processes
	tasks    sync.WaitGroup // of Serve
	revivals revivals
	suspects suspects

	mu     sync.Mutex
	rests  map[meta.VMID]rest
	pauses map[meta.VMID]time.Time // when one for lack of space was last reported
}

// rest is a pause before a run.
type rest struct {
	run   uint64
	until time.Time
}

// Serve follows the log and checks the processes until ctx ends.
func (r *runner) Serve(ctx context.Context) {
	defer r.tasks.Wait()
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		r.tasks.Go(func() { r.follow(ctx, g) })
	}
	again := time.NewTicker(checkInterval)
	defer again.Stop()
	for swept := (time.Time{}); ctx.Err() == nil; {
		ids, all := r.takeDue()
		if all {
			r.addConcerned(ids)
		}
		if time.Since(swept) >= nameless {
			swept = time.Now()
			r.addNameless(ids)
		}
		for id := range ids {
			if r.begin(id) {
				r.tasks.Go(func() {
					defer r.end(id)
					if err := r.settle(ctx, id); err != nil && ctx.Err() == nil {
						r.Logger.Warn("a virtual machine is not as it should be yet", "vm", id.String(), "err", err)
					}
				})
			}
		}
		select {
		case <-r.wake:
		case <-again.C:
			r.ring()
		case <-ctx.Done():
		}
	}
}

// follow wakes Serve for the VMs about which a group decides something.
func (r *runner) follow(ctx context.Context, g meta.GroupID) {
	w, err := r.Log.Watch(g)
	if err != nil {
		return // the host ends
	}
	defer w.Close()
	for e := (consensus.Event{Gap: true}); err == nil; e, err = w.Next(ctx) {
		switch {
		case e.Gap:
			r.suspects.addAll()
			r.ring()
		case meta.Refusal(e.Command.Op, e.Result) == nil:
			r.notice(g, e.Command.Op)
		}
	}
}

// notice acts on an operation that a group has applied.
func (r *runner) notice(g meta.GroupID, op meta.Op) {
	switch op := op.(type) {
	case meta.CreateVM: // it is stopped
		r.suspects.add(op.ID)
	case meta.UnnameVM:
		r.suspects.add(op.ID)
	case meta.RemoveVM:
		r.changed(op.ID)
	case meta.SetVM:
		r.changed(op.ID)
	case meta.PauseVM:
		r.changed(op.ID)
	case meta.ReportVM:
		r.changed(op.ID)
	case meta.OpenFence:
		if vm, has := r.MachineOf(op.ID, g); has {
			r.changed(vm.ID)
		}
	default:
		if g != meta.GroupNamespace && meta.ConcernsVMs(op) {
			r.ring()
		}
	}
}

// changed wakes Serve for a VM that this host runs, or has a process of. After an error the next check finds it.
func (r *runner) changed(id meta.VMID) {
	if vm, _, _ := r.find(id, r.Log.View); r.here(&vm) && vm.Active() {
		r.ringFor(id)
	} else if processes, _ := r.Hypervisor.Machines(); slices.Contains(processes, id) {
		r.ringFor(id)
	}
}

// addConcerned adds the VMs that this host runs, or has a process of.
func (r *runner) addConcerned(ids map[meta.VMID]bool) {
	list, err := r.active()
	processes, found := r.Hypervisor.Machines()
	if err := errors.Join(err, found); err != nil {
		r.Logger.Warn("the virtual machines cannot be listed", "err", err)
	}
	for _, id := range processes {
		ids[id] = true
	}
	for i := range list {
		if r.here(&list[i]) {
			ids[list[i].ID] = true
		}
	}
}

// settle takes steps until the VM is as its record says.
func (r *runner) settle(ctx context.Context, id meta.VMID) error {
	for ctx.Err() == nil {
		p, err := r.Hypervisor.Process(ctx, id)
		if err != nil {
			return err
		}
		vm, known, err := r.find(id, r.Log.View)
		if err != nil {
			return err
		}
		step := r.next(&vm, p)
		if step == vmm.Nothing {
			if !known {
				return nil
			}
			if p.Asked && r.here(&vm) && vm.Wanted == meta.VMRunning && !r.isBusy(id) {
				return r.putBack(ctx, id)
			}
			return r.removeNameless(ctx, &vm)
		}
		// This host's state may be older than the VM. So it is updated before anything changes.
		// Without a majority nothing changes. There are three exceptions. The log itself refuses old
		// reports. A guest is paused because there is no majority. And a guest that waits for its migration continues at once, because this host has
		// applied the entry that lets it run.
		if !step.Reports() && step != vmm.Pause && (step != vmm.Continue || !vm.current) {
			vm, _, err = r.find(id, func(g meta.GroupID, f func(*meta.State)) error { return r.Log.Read(retry.Begin(ctx, 0, nil), g, f) })
			if err != nil {
				return err
			}
			step = r.next(&vm, p)
		}
		if step == vmm.Nothing || step == vmm.Start && r.resting(&vm) {
			return nil
		}
		if err := r.do(ctx, id, &vm, step, p); err != nil {
			return fmt.Errorf("%v: %w", step, err)
		}
		if step == vmm.Continue && p.Phase == vmm.Waiting { // again in checkInterval, if there is still no space
			r.tellOfPause(ctx, vm.VM)
			return nil
		}
	}
	return nil
}

// pauseReportInterval keeps a guest that is paused again and again from flooding the events.
const pauseReportInterval = 10 * time.Minute

// tellOfPause reports that a guest has had to wait for space.
func (r *runner) tellOfPause(ctx context.Context, vm meta.VM) {
	r.mu.Lock()
	maps.DeleteFunc(r.pauses, func(_ meta.VMID, at time.Time) bool { return time.Since(at) > pauseReportInterval })
	_, told := r.pauses[vm.ID]
	if !told {
		r.pauses[vm.ID] = time.Now()
	}
	r.mu.Unlock()
	if !told && r.PausedForSpace != nil {
		r.PausedForSpace(ctx, vm)
	}
}

// next returns the next step for a VM; vm is zero without a record.
func (r *runner) next(vm *record, p vmm.Process) vmm.Step {
	step := vmm.Next(&vm.PlacedVM, r.here(vm), r.isBusy(vm.ID), p)
	if r.stalled(vm) {
		return vmm.WithoutLease(step, &vm.PlacedVM, p)
	}
	return step
}

// resting reports whether a VM that has failed pauses before it starts again.
func (r *runner) resting(vm *record) bool {
	if vm.Restarts == 0 {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.rests[vm.ID]
	if now.run != vm.Run {
		now = rest{vm.Run, time.Now().Add(min(time.Second<<min(vm.Restarts-1, 10), maxRest))}
		r.rests[vm.ID] = now
	}
	return time.Now().Before(now.until)
}

// do takes one step.
func (r *runner) do(ctx context.Context, id meta.VMID, vm *record, step vmm.Step, p vmm.Process) error {
	switch step {
	case vmm.Nothing:
	case vmm.Continue:
		r.arrivals.end(id)
		return r.Hypervisor.Continue(ctx, id)
	case vmm.Start:
		r.Logger.Info("starting a virtual machine", "vm", vm.Name, "run", vm.Run)
		if err := r.start(ctx, vm); err != nil && ctx.Err() == nil {
			return r.report(ctx, vm, meta.VMFailed, "it did not start: "+err.Error())
		}
		r.watchRevival(ctx, vm)
	case vmm.Pause:
		if !vm.Paused() {
			r.Logger.Warn("a virtual machine is paused: the lease on its disks is over", "vm", vm.Name)
		}
		defer r.WaiveLimits(&vm.VM)()
		return r.Hypervisor.Pause(ctx, id)
	case vmm.Kill:
		return r.Hypervisor.Kill(ctx, id)
	case vmm.ReportRunning:
		return r.report(ctx, vm, meta.VMRunning, "")
	case vmm.ReportStopped:
		return r.report(ctx, vm, meta.VMStopped, "")
	case vmm.ReportFailed:
		return r.report(ctx, vm, meta.VMFailed, p.Detail)
	case vmm.Resume:
		_, err := r.want(ctx, vm, meta.VMRunning)
		return err
	}
	return nil
}

// report writes the state of the latest run to the log.
func (r *runner) report(ctx context.Context, vm *record, state meta.RunState, detail string) error {
	if state == meta.VMFailed {
		r.Logger.Warn("a virtual machine has failed", "vm", vm.Name, "run", vm.Run, "why", detail)
	}
	detail = strings.ToValidUTF8(detail[:min(len(detail), meta.MaxVMDetail)], "")
	report := meta.VMReport{Run: vm.Run, State: state, Disk: r.Self.Disk, Detail: detail}
	err := r.propose(ctx, vm.group, meta.ReportVM{ID: vm.ID, Report: report})
	if err == nil {
		r.Reported(ctx, vm.VM, report)
	}
	return err
}
