package sim

import (
	"fmt"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/vmm"
)

const (
	memoryPatience    = 2 * time.Second // then a paused guest continues, if its memory has not arrived
	migrationPatience = 6 * time.Second // until the hand-off of the disk begins
)

// guest is the process of the world's virtual machine at one host. It survives a crash of the
// host's program, but not of the host.
type guest struct {
	vmm.Process
	booted bool
	disk   content    // as the guest knows it
	from   *migration // that brings its memory here; nil once the guest is complete
}

// migration is a command that moves the running VM, at the host that it leaves.
type migration struct {
	at, to *host
	run    uint64
	begun  time.Duration
	waits  bool    // the target has a process for the memory
	source *source // of the disk; nil before its hand-off
	sent   bool    // the guest is paused, and the rest of its memory sent
	held   bool    // the guest is complete at the target
}

// newVM creates the VM. Its disk is the first volume.
func (w *World) newVM() {
	w.commit(meta.Command{Op: meta.CreateVM{VM: meta.VM{
		ID: vmID, Name: "vm", CPUs: 1, CPUModel: vmm.CPUModel, MemoryBytes: 1 << 30, Disks: []meta.VMDisk{{Volume: w.volumes[0]}},
		Restart: meta.RestartOnFailure, CreatedAtMs: 1, Wanted: meta.VMStopped,
	}}})
	w.commit(meta.Command{Op: meta.SetVM{ID: vmID, Wanted: meta.VMRunning}})
}

// vmID identifies the VM.
var vmID = meta.VMID{1}

// useVM is the running guest: it checks that its disk is as the guest left it, and uses it.
func (w *World) useVM() {
	for _, h := range w.data() {
		c, g := h.copyOf(w.volumes[0]), h.guest
		if g == nil || g.Phase != vmm.Running || !h.acknowledges(c) {
			continue
		}
		now := w.check.whole(c.id, c.open)
		if !g.booted {
			g.booted, g.disk = true, now
		}
		if now != g.disk {
			w.fail("the guest at %s finds %v on its disk, it left %v", h.disk, now, g.disk)
		}
		if w.one(6) {
			h.flush(c)
			continue
		}
		p := w.nextPut()
		h.write(c, p)
		g.disk[p.block] = p.number
	}
}

// disturbVM is what guests, people and the kernel do to a VM.
func (w *World) disturbVM(h *host) {
	switch w.rng.IntN(8) {
	case 0:
		h.ask("vm", meta.SetVM{ID: vmID, Wanted: meta.VMStopped})
	case 1, 2, 3:
		h.ask("vm", meta.SetVM{ID: vmID, Wanted: meta.VMRunning})
	case 4:
		if h.guest != nil {
			w.say("the VM's process at %s is killed", h.disk)
			h.guest = &guest{Run: h.guest.Run}
		}
	case 5:
		if h.guest != nil && h.guest.Phase == vmm.Running {
			h.guest.Phase = vmm.Off
		}
	}
}

// settleVM takes the next step of package vmm, as package host does.
func (h *host) settleVM() {
	if g := h.guest; g != nil && g.from != nil && (g.from.at.migration != g.from || !h.w.linked(g.from.at, h)) {
		h.guest = nil // the stream with its memory broke
	}
	if h.starting {
		return
	}
	vm, _ := h.state.VM(vmID)
	step := h.nextVM(&vm)
	current := (core.Self{Disk: h.disk, Boot: h.boot}).IsCurrent(h.state) || h.w.o.Bug == BugContinuesEarly
	if step == vmm.Continue && current || step == vmm.Nothing || step.Reports() {
		h.doVM(&vm, step)
		return
	}
	if l := h.w.log.leader; l != nil && h.w.linked(h, l) && h.w.linked(l, h) && h.w.quorum(l) { // an up-to-date read
		vm, _ = h.w.check.ref.VM(vmID)
		h.doVM(&vm, h.nextVM(&vm))
	}
}

func (h *host) nextVM(vm *meta.PlacedVM) vmm.Step {
	var p vmm.Process
	if h.guest != nil {
		p = h.guest.Process
	}
	return vmm.Next(vm, vm.Disk == h.disk, h.migration != nil || h.notice != nil && vm.Wanted == meta.VMMoving, p)
}

func (h *host) doVM(vm *meta.PlacedVM, step vmm.Step) {
	report := meta.VMReport{Run: vm.Run, Disk: h.disk}
	switch step {
	case vmm.Nothing:
		return
	case vmm.Start:
		h.startVM(&guest{Phase: vmm.Running, Run: vm.Run}, func() {})
	case vmm.Kill:
		h.guest = nil
	case vmm.Continue:
		if h.guest.from != nil {
			h.w.fail("the guest continues at %s without its memory", h.disk)
		}
		h.guest.Phase = vmm.Running
		if vm.Report.Disk != h.disk {
			h.w.count.Migrated++
		}
	case vmm.Pause:
		h.w.fail("the guest at %s is paused, although its disk needs no lease", h.disk)
	case vmm.ReportRunning:
		report.State = meta.VMRunning
	case vmm.ReportStopped:
		report.State = meta.VMStopped
	case vmm.ReportFailed:
		report.State = meta.VMFailed
	case vmm.Resume:
		h.ask("vm", meta.SetVM{ID: vmID, Wanted: meta.VMRunning})
	}
	if report.State != 0 {
		h.ask(fmt.Sprint("vm", report), meta.ReportVM{ID: vmID, Report: report})
	}
	h.w.say("%s: %s run %d", h.disk, step, vm.Run)
}

// startVM starts a process, which takes a while.
func (h *host) startVM(g *guest, started func()) {
	h.starting = true
	h.after(h.w.between(10*time.Millisecond, 600*time.Millisecond), func() {
		h.starting, h.guest = false, g
		started()
	})
}

// migrate begins to move the running VM to another host.
func (h *host) migrate(to *host) {
	vm, _ := h.state.VM(vmID)
	if to == h || h.migration != nil || vm.Disk != h.disk || vmm.WayOf(&vm, false) != vmm.Live {
		return
	}
	h.w.say("%s migrates the VM to %s", h.disk, to.disk)
	h.w.count.Migrations++
	h.migration = &migration{at: h, to: to, run: vm.Run, begun: h.w.now}
}

// tickVM drives the VM, and a migration from this host. A migration that fails leaves the rest
// to settleVM.
func (h *host) tickVM() {
	h.settleVM()
	m := h.migration
	if m == nil {
		return
	}
	vm, _ := h.state.VM(vmID)
	switch {
	case m.source != nil:
		if m.source.core.Ended() {
			h.migration = nil
		}
	case h.w.now-m.begun > migrationPatience, vm.Disk != h.disk, vm.Run != m.run:
		h.migration = nil
	case vm.Wanted != meta.VMMigrating:
		h.ask("migrate", meta.SetVM{ID: vmID, Wanted: meta.VMMigrating})
	case !m.waits:
		h.w.send(h, m.to, func() { m.to.expectVM(m) })
	case h.sourceOf(h.w.volumes[0]) == nil:
		m.source = h.move(m.to, h.w.volumes[:1])
	}
}

// expectVM starts a process for the memory of a VM, if the newest state says that it comes here.
func (h *host) expectVM(m *migration) {
	vm, _ := h.w.check.ref.VM(vmID)
	if h.starting || h.guest != nil || h.witness || vm.Disk != m.at.disk || vm.Run != m.run || vm.Wanted != meta.VMMigrating {
		return
	}
	h.startVM(&guest{Phase: vmm.Held, Run: m.run, from: m}, func() {
		h.w.send(h, m.at, func() { m.waits = true })
	})
}

// sendVM pauses the guest and sends its memory. The hand-off continues once it has arrived.
func (h *host) sendVM(m *migration) {
	s := m.source
	fail := func() {
		if !m.held {
			s.todo = append(s.todo, s.core.Failed(h.w.now)...)
			h.pumpSource(s)
		}
	}
	m.sent = true
	g := h.guest
	if g == nil || g.Phase != vmm.Running || g.Run != m.run {
		fail()
		return
	}
	g.Phase = vmm.Held
	h.after(memoryPatience, fail)
	complete := guest{Process: g.Process, booted: g.booted, disk: g.disk}
	h.w.send(h, m.to, func() {
		if there := m.to.guest; there == nil || there.from != m {
			return
		}
		m.to.guest = &complete
		h.w.send(m.to, h, func() {
			if !m.held && h.migration == m {
				m.held = true
				s.todo = append(s.todo, s.core.Rounded(0, h.w.now)...)
				h.pumpSource(s)
			}
		})
	})
}

// unsettledVM says what is missing until the VM runs where its disk is, and only there.
func (w *World) unsettledVM() error {
	vm, _ := w.check.ref.VM(vmID)
	if w.stranded(w.volumes[0]) {
		return nil
	}
	if vm.Wanted != meta.VMRunning || vm.Report != (meta.VMReport{Run: vm.Run, State: meta.VMRunning, Disk: vm.Disk}) {
		return fmt.Errorf("the VM should be %d at %s, run %d; reported is %+v", vm.Wanted, vm.Disk, vm.Run, vm.Report)
	}
	for _, h := range w.data() {
		here := h.guest != nil && h.guest.Phase == vmm.Running && h.guest.Run == vm.Run
		if !h.lost && (here != (h.disk == vm.Disk) || !here && h.guest != nil || h.migration != nil) {
			return fmt.Errorf("the VM is at %s, run %d; %s has %+v", vm.Disk, vm.Run, h.disk, h.guest)
		}
	}
	return nil
}

// guests checks that a run of the VM executes at one host at most.
func (k *checker) guests() {
	runs := map[uint64]*host{}
	for _, h := range k.w.data() {
		if g := h.guest; g != nil && g.Phase == vmm.Running {
			if other := runs[g.Run]; other != nil {
				k.w.fail("run %d of the VM executes at %s and %s", g.Run, other.disk, h.disk)
			}
			runs[g.Run] = h
		}
	}
}
