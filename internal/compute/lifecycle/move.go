package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/placement"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
	"scstore/vmm"
	"scstore/vmm/schedule"
)

// MigrateVM moves a VM with its disks to another host, while it runs or with a shutdown. One
// entry in the log hands over all disks and the VM's place. If anything fails before that
// entry, the VM runs here as before.
func (m *Manager) MigrateVM(ctx context.Context, name string, req api.Migrate, progress func(done, total int64)) (api.Migration, error) {
	return atOwner(ctx, m, "migrate", name, false, func(ctx context.Context, vm *record) (api.Migration, error) {
		move := &migration{Manager: m, vm: vm, req: req, progress: progress}
		err := move.run(ctx)
		if err == nil && !req.DryRun {
			m.Volumes.KeepCopies(ctx, vm.Volumes(), vm.group)
			err = m.Replicas.AwaitArrival(ctx, vm.Volumes()...)
		}
		return move.report, err
	}, func(there api.VMHost) (api.Migration, error) { return there.MigrateVM(ctx, name, req, progress) })
}

// migration is one move of a VM, at the host that it leaves.
type migration struct {
	*Manager
	vm       *record
	to       meta.HostID
	peer     scstore.StoreID // the same
	devices  vmm.Spec        // of its process, if that moves; else of its next one
	req      api.Migrate
	report   api.Migration
	steps    timeline
	progress func(done, total int64)
}

// enter begins a step of the move.
func (m *migration) enter(ctx context.Context, step string) {
	m.steps.begin(time.Now(), step)
	job.EnterPhase(ctx, step)
}

// run moves the VM, or describes the move.
func (m *migration) run(ctx context.Context) error {
	way := vmm.WayOf(&m.vm.PlacedVM, m.req.Cold)
	if way == vmm.Wait {
		return scstore.Hint(fmt.Errorf("the VM is starting, stopping or moving: %w", scstore.ErrBusy), "try again once scstore vm info %s shows that the VM is running", shell.Operand(m.vm.Name))
	}
	if m.req.DryRun {
		if err := m.plan(ctx, way); err != nil || way != vmm.Live {
			return err
		}
		return m.forecast(ctx)
	}
	ended, err := m.claim(m.vm)
	if err != nil {
		return err
	}
	defer m.ring() // the VM is at rest again, or moves on by itself
	defer ended()
	if err := m.plan(ctx, way); err != nil {
		return job.OrCancellation(ctx, err)
	}
	begun := time.Now()
	switch err = m.sendCD(ctx); {
	case err != nil:
		err = job.OrCancellation(ctx, err)
	case way == vmm.Live:
		err = m.live(ctx)
	default:
		err = m.cold(ctx)
	}
	m.report.BegunAt, m.report.TotalMs, m.report.Steps = new(begun.UTC()), api.Milliseconds(time.Since(begun)), m.steps.end(time.Now())
	m.history.remember(m.vm.ID, m.report, err)
	if err == nil && !m.req.Scheduled {
		m.movedByHand(ctx, m.vm.Name, m.to)
	}
	return err
}

// plan chooses the target: the best host of the placement that can run the VM. A dry run and the move itself
// both begin with it.
func (m *migration) plan(ctx context.Context, way vmm.Way) error {
	m.report = api.Migration{VM: m.vm.Name, DryRun: m.req.DryRun, From: m.hosts().Place(m.vm.Host()), Disks: len(m.vm.Disks)}
	if strings.HasPrefix(m.report.From+"/", m.req.To+"/") {
		return scstore.Hint(fmt.Errorf("it is at host %s already: %w", m.report.From, scstore.ErrExists), "choose another site or host")
	}
	for _, id := range m.vm.Volumes() {
		bytes, _ := m.Disks.DataBytes(id)
		m.report.DiskBytes += bytes
	}
	needs, err := m.needs(ctx, way)
	if err != nil {
		return err
	}
	request := schedule.Request{Machine: m.vm.Name, Purpose: schedule.Migrate, To: m.req.To, IgnoreAffinity: m.req.IgnoreAffinity}
	c, err := m.Placer.Place(ctx, placement.Query{Request: request, DataBytes: m.report.DiskBytes})
	if err == nil {
		err = vmm.NoHost(m.vm.Name, c.Ranking)
	}
	if err != nil && c.Rule() == schedule.RuleApart {
		err = scstore.Hint(err, "choose another host, or override the rule: scstore vm migrate VM --to SITE --ignore-affinity")
	}
	if err != nil {
		return fmt.Errorf("to site or host %q: %w", m.req.To, err)
	}
	if err := m.firstFit(ctx, c, needs); err != nil {
		return err
	}
	interrupted, err := m.Disks.CheckUsers(ctx, users.Move, writtenBy(&m.vm.VM), m.to)
	m.report.Interrupted = api.NameUsers(interrupted)
	return err
}

// maxTried limits the hosts that are asked whether they can run a VM.
const maxTried = 8

// firstFit makes the first host the target whose hypervisor can run the VM. Errors: that of the best host.
func (m *migration) firstFit(ctx context.Context, c placement.Choice, needs api.VMNeeds) (first error) {
	for i, h := range c.Hosts[:min(len(c.Hosts), maxTried)] {
		err := m.askFit(ctx, c.Disk(i), needs)
		if err == nil {
			m.to, m.report.To, m.report.Warnings = c.Disk(i), c.PlaceOf(h.Host), h.Warnings()
			m.peer, err = m.to.Store()
			m.report.RTTMs = api.Milliseconds(m.Net.RTT(m.peer))
			return err
		}
		if i == 0 {
			first = fmt.Errorf("host %s: %w", c.PlaceOf(h.Host), err)
		}
	}
	return first
}

// CanRun returns why the hypervisor of a host could not run a VM of this one, as its move would.
func (m *Manager) CanRun(ctx context.Context, name string, host meta.HostID, live bool) error {
	vm, err := m.named(name)
	if err != nil {
		return err
	}
	way := vmm.Cold
	if live && vmm.WayOf(&vm.PlacedVM, false) == vmm.Live {
		way = vmm.Live
	}
	needs, err := (&migration{Manager: m, vm: &vm}).needs(ctx, way)
	if err != nil {
		return err
	}
	return m.askFit(ctx, host, needs)
}

func (m *Manager) askFit(ctx context.Context, host meta.HostID, needs api.VMNeeds) error {
	there, err := m.Hosts.At(ctx, host)
	if err != nil {
		return err
	}
	if err = there.FitVM(ctx, needs); errors.Is(err, scstore.ErrIndeterminate) && ctx.Err() == nil {
		err = there.FitVM(ctx, needs) // the host may have started again
	}
	if err != nil || needs.Accel != vmm.Emulation || !m.Placer.HasKVM(host) {
		return err
	}
	needs.Accel = vmm.KVM // earlier releases compare the vendors only for such a guest
	return there.FitVM(ctx, needs)
}

// PlaceVM chooses hosts for a VM.
func (m *Manager) PlaceVM(ctx context.Context, req api.PlaceVM) (api.Places, error) {
	return m.Placer.PlaceVM(ctx, req)
}

// Evacuation chooses new hosts for the VMs at a place.
func (m *Manager) Evacuation(ctx context.Context, from, to string) (api.Evacuation, error) {
	out := api.Evacuation{From: from, VMs: []api.EvacuatedVM{}}
	names, choices, err := m.Placer.Evacuation(ctx, from, to)
	for i, c := range choices {
		vm := c.VMs[names[i]]
		l := api.EvacuatedVM{VM: vm.Name, From: c.All.Place(vm.Host()), To: []string{}}
		if vmm.UsesDisks(&vm) {
			l.MemoryBytes = vm.MemoryBytes
		}
		for _, h := range c.Hosts {
			l.To = append(l.To, c.PlaceOf(h.Host))
			if len(h.Warnings()) > 0 {
				l.BreaksAffinity = append(l.BreaksAffinity, c.PlaceOf(h.Host))
			}
		}
		if err := vmm.NoHost(vm.Name, c.Ranking); err != nil {
			e, _ := api.NewError(err)
			l.Error = &e
		}
		out.VMs = append(out.VMs, l)
	}
	return out, err
}

// needs returns what the VM needs at its next host.
func (m *migration) needs(ctx context.Context, way vmm.Way) (n api.VMNeeds, err error) {
	if way == vmm.Live {
		m.devices, err = m.running(ctx, m.vm)
	} else {
		m.devices, err = m.spec(m.vm)
	}
	d := &m.devices
	n = api.VMNeeds{MemoryBytes: d.Memory(), Model: d.CPUModel, Cards: len(d.Nets) > 0, VariablesBytes: d.VariablesBytes, CD: d.CD}
	if !vmm.UsesDisks(&m.vm.PlacedVM) {
		n.MemoryBytes = 0 // its next start checks that
	}
	if err != nil || way != vmm.Live {
		return n, err
	}
	accel, err := m.Hypervisor.Check(ctx)
	n.Accel, n.PostCopy = m.Hypervisor.Accel(m.vm.ID).Name, m.req.PostCopy
	n.Vendor = vmm.VendorOf(n.Model, n.Accel, accel.Vendor)
	if d.Hardware().CPU == vmm.HostCPU {
		n.Processor = accel.Processor
	}
	return n, err
}

// FitVM returns an error if a VM could not run here now.
func (m *Manager) FitVM(ctx context.Context, needs api.VMNeeds) error {
	accel, err := m.Hypervisor.Check(ctx)
	if err == nil {
		err = vmm.Guest(needs).Fits(accel)
	}
	if err == nil && needs.VariablesBytes > 0 {
		_, err = m.newVariables(vmm.HardwareOf(needs.Model), needs.VariablesBytes)
	}
	if err == nil { // the source may not have heard of a drain yet
		err = m.Placer.Admit(m.Self.Disk, "", nil, false)
	}
	if err == nil && m.Disks.Full() {
		err = scstore.Hint(fmt.Errorf("its disk is full: %w", scstore.ErrNoSpace), "free space on the destination host, or choose another host")
	}
	if err != nil {
		return err
	}
	return m.fits(needs.MemoryBytes, meta.VMID{})
}

// cold moves a VM that is stopped, or shuts its guest down and boots it at the other host.
func (m *migration) cold(ctx context.Context) (err error) {
	m.enter(ctx, "shutdown")
	var moved replica.MoveReport
	if err = m.stopForMove(ctx); err == nil {
		m.enter(ctx, "hand-off")
		moved, err = m.Replicas.MoveTogether(ctx, m.vm.Volumes(), m.to, replica.MoveOptions{Ready: m.confirmCold}, m.progress)
	}
	if err != nil {
		return m.runHere(ctx, err)
	}
	m.report.MissingBytes, m.report.Unconfirmed = moved.MissingBytes, !moved.Confirmed
	m.Logger.Info("virtual machine moved", "vm", m.vm.Name, "to", m.report.To, "pause", moved.Pause, "missing_bytes", moved.MissingBytes)
	if m.vm.Wanted != meta.VMRunning {
		return nil
	}
	m.enter(ctx, "start")
	if err := m.awaitStart(ctx, m.vm.ID, m.vm.Run+1); err != nil {
		return fmt.Errorf("it is at %s now, and does not run: %w", m.report.To, err)
	}
	return nil
}

// confirmCold is the last check before the hand-off. A libvirt domain can start on the disks of a VM that is stopped.
func (m *migration) confirmCold(ctx context.Context) error {
	if _, err := m.Disks.CheckUsers(ctx, users.Move, m.vm.Volumes()); err != nil {
		return err
	}
	return m.Placer.Confirm(ctx, m.to)
}

// stopForMove shuts the guest down, with the record saying that it runs again after the move.
func (m *migration) stopForMove(ctx context.Context) error {
	if _, err := m.want(ctx, m.vm, meta.VMMoving); err != nil {
		return err
	}
	if p, err := m.Hypervisor.Process(ctx, m.vm.ID); err != nil || p.Phase == vmm.Absent {
		return err
	}
	stop := m.Hypervisor.PowerDown
	if m.req.Force {
		stop = m.Hypervisor.Kill
	}
	if err := stop(ctx, m.vm.ID); err != nil {
		return err
	}
	return m.awaitStop(ctx, m.vm, time.Duration(m.req.GraceMs)*time.Millisecond, func(record) bool { return true })
}

// runHere lets a VM whose move has failed run here again, and returns why. If the guest or
// the log has decided otherwise meanwhile, that stays.
func (m *migration) runHere(ctx context.Context, why error) error {
	now, known, err := m.find(m.vm.ID, m.Log.View)
	if m.vm.Wanted == meta.VMRunning && now.Wanted == meta.VMStopped && now.Report.State == meta.VMStopped {
		return scstore.Hint(fmt.Errorf("its guest was shut down meanwhile: %w", scstore.ErrBusy), "repeat the command to move the stopped VM")
	}
	if err != nil || !known || now.Wanted != meta.VMMoving && now.Wanted != meta.VMMigrating {
		return why
	}
	if _, err := m.want(retry.Anew(ctx), m.vm, meta.VMRunning); err != nil {
		m.Logger.Warn("a virtual machine that was to move continues once the log decides", "vm", m.vm.Name, "err", err)
		return why
	}
	return job.OrCancellation(ctx, why)
}
