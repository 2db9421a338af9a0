package vmm_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/vmm"
)

// host is one of the hosts of a world: a process, and whether a command moves the VM.
type host struct {
	disk    meta.HostID
	process vmm.Process
	moving  bool
}

// world has a VM of two disks, in the real replicated state, and two hosts that do what
// Next says.
type world struct {
	t     *testing.T
	s     *meta.State
	hosts [2]*host
	moves byte
	trace []string
}

var (
	id      = meta.VMID{1}
	volumes = []scstore.VolumeID{{1}, {2}}
)

func newWorld(t *testing.T, restart meta.VMRestart) *world {
	w := &world{t: t, s: meta.NewGroup(meta.FirstVolumes), hosts: [2]*host{{disk: "a"}, {disk: "b"}}}
	for _, h := range w.hosts {
		w.must(meta.AdmitDisk{Disk: h.disk, Site: meta.SiteID(h.disk)})
	}
	vm := meta.VM{ID: id, Name: "web1", CPUs: 1, CPUModel: vmm.CPUModel, MemoryBytes: 1 << 30, Restart: restart, Wanted: meta.VMStopped}
	for _, v := range volumes {
		w.must(meta.CreateVolume{ID: v, SizeBytes: scstore.BlockSize})
		w.must(meta.OpenFence{ID: v, Holder: "a"})
		vm.Disks = append(vm.Disks, meta.VMDisk{Volume: v})
	}
	w.must(meta.CreateVM{VM: vm})
	return w
}

func (w *world) apply(op meta.Op) meta.Result {
	r := w.s.Apply(meta.Command{Op: op})
	w.trace = append(w.trace, fmt.Sprintf("%T %+v: %v", op, op, r.Code))
	return r
}

func (w *world) must(op meta.Op) {
	w.t.Helper()
	if err := w.apply(op).Err(); err != nil {
		w.fail("%T: %v", op, err)
	}
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	for _, line := range w.trace[max(0, len(w.trace)-30):] {
		w.t.Log(line)
	}
	w.t.Fatalf(format, args...)
}

func (w *world) vm() meta.PlacedVM {
	vm, _ := w.s.VM(id)
	return vm
}

// arriving is what a process says whose memory is not complete.
const arriving = "arriving"

// once fails if two copies run.
func (w *world) once() {
	w.t.Helper()
	if w.hosts[0].process.Phase == vmm.Running && w.hosts[1].process.Phase == vmm.Running {
		w.fail("two copies run")
	}
}

// act does one step of a host and reports whether there was one.
func (w *world) act(h *host) bool {
	vm := w.vm()
	step := vmm.Next(&vm, vm.Host() == h.disk, h.moving, h.process)
	if step != vmm.Nothing {
		w.trace = append(w.trace, fmt.Sprintf("%s: %v, %+v", h.disk, step, h.process))
	}
	report := meta.VMReport{Run: vm.Run, Disk: h.disk}
	switch step {
	case vmm.Nothing:
		return false
	case vmm.Start:
		if vm.Host() != h.disk || h.process.Phase != vmm.Absent {
			w.fail("%s starts a second copy", h.disk)
		}
		h.process = vmm.Process{Phase: vmm.Running, Run: vm.Run}
		w.once()
		return true
	case vmm.Kill:
		h.process = vmm.Process{}
		return true
	case vmm.Continue:
		if vm.Host() != h.disk || h.process.Detail == arriving {
			w.fail("%s continues a guest that is not there", h.disk)
		}
		h.process.Phase = vmm.Running
		w.once()
		return true
	case vmm.Resume:
		w.apply(meta.SetVM{ID: id, Wanted: meta.VMRunning})
		return true
	case vmm.ReportRunning:
		report.State = meta.VMRunning
	case vmm.ReportStopped:
		report.State = meta.VMStopped
	case vmm.ReportFailed:
		report.State = meta.VMFailed
	}
	w.must(meta.ReportVM{ID: id, Report: report})
	return true
}

// settle lets the hosts act until there is nothing to do.
func (w *world) settle() {
	w.t.Helper()
	for n := 0; w.act(w.hosts[0]) || w.act(w.hosts[1]); n++ {
		if n > 50 {
			w.fail("the hosts never come to an end")
		}
	}
	vm := w.vm()
	for _, h := range w.hosts {
		running := h.process.Phase == vmm.Running
		moves := vm.Wanted == meta.VMMoving || vm.Wanted == meta.VMMigrating
		if want := vm.Wanted == meta.VMRunning && vm.Host() == h.disk; running != want && !moves {
			w.fail("at rest: at host %s it runs: %v, want %v", h.disk, running, want)
		}
	}
}

// sides returns the owner of the disks, and the other host.
func (w *world) sides() (from, to *host) {
	if w.vm().Disk == w.hosts[1].disk {
		return w.hosts[1], w.hosts[0]
	}
	return w.hosts[0], w.hosts[1]
}

// intent begins a move of the disks.
func (w *world) intent(from, to *host) bool {
	w.moves++
	return w.apply(meta.Intent{ID: meta.HandOffID{w.moves}, From: from.disk, To: to.disk, Volumes: volumes,
		LeaseMs: 1000}).Code == meta.CodeOK
}

// decide ends a move.
func (w *world) decide(to *host, handOff bool) {
	h := meta.HandOffID{w.moves}
	if !handOff {
		w.must(meta.Cancel{ID: h})
		return
	}
	o := meta.HandOff{ID: h, To: to.disk}
	for _, v := range volumes {
		r, _ := w.s.Get(v)
		o.Volumes = append(o.Volumes, meta.Handed{ID: v, Fence: r.Fence, Parent: r.Parent, Final: r.Head, Digest: r.Digest})
	}
	w.must(o)
}

// TestNext_RandomLives: whatever happens to guests, processes, commands and moves, only the
// owner of the disks starts a process, and the hosts come to rest in the state that is asked.
func TestNext_RandomLives(t *testing.T) {
	starts, moves := 0, 0
	for seed := range uint64(400) {
		rng := rand.New(rand.NewPCG(seed, 1))
		w := newWorld(t, meta.VMRestart(1+seed%2))
		for range 60 {
			h := w.hosts[rng.IntN(2)]
			switch rng.IntN(10) {
			case 0, 1:
				w.apply(meta.SetVM{ID: id, Wanted: meta.VMRunning})
				starts++
			case 2:
				w.apply(meta.SetVM{ID: id, Wanted: meta.VMStopped})
			case 3: // killed, or its host was switched off
				h.process = vmm.Process{}
			case 4:
				if h.process.Phase == vmm.Running {
					h.process.Phase = []vmm.Phase{vmm.Off, vmm.Broken, vmm.Silent, vmm.Running}[rng.IntN(4)]
				}
			case 5, 6: // a command that moves the VM
				w.settleSilent()
				from, to := w.sides()
				from.moving = true
				w.apply(meta.SetVM{ID: id, Wanted: meta.VMMoving})
				if rng.IntN(3) > 0 && from.process.Phase == vmm.Running {
					from.process.Phase = vmm.Off
				}
				if rng.IntN(4) > 0 {
					w.settleSilent()
				}
				if w.intent(from, to) {
					w.decide(to, rng.IntN(3) > 0)
					moves++
				}
				from.moving = false // it ended, or its host was restarted
			default:
				w.act(h)
			}
		}
		w.settleSilent()
	}
	if starts == 0 || moves < 100 {
		t.Errorf("%d starts, %d moves", starts, moves)
	}
}

// fault is what goes wrong in a live migration.
type fault int

const (
	noFault fault = iota
	sourceKilled
	targetKilled
	commandLost // its host was restarted, or the client has gone
	guestOff
	lastFault = guestOff
)

// TestNext_LiveMigrationsSurviveEachFault: one fault before each step, with each decision. In
// the end one copy runs, at the host that owns the disks, or the VM has stopped because its
// only copy has.
func TestNext_LiveMigrationsSurviveEachFault(t *testing.T) {
	for wrong := noFault; wrong <= lastFault; wrong++ {
		for at := range 6 {
			for _, handOff := range []bool{true, false} {
				for _, busy := range []bool{true, false} { // whether the hosts act between the steps
					w := newWorld(t, meta.RestartNo)
					w.must(meta.SetVM{ID: id, Wanted: meta.VMRunning})
					w.settle()
					if w.migrate(wrong, at, handOff, busy); wrong == noFault && w.vm().Wanted != meta.VMRunning {
						w.fail("the VM has stopped")
					}
					if vm := w.vm(); wrong == noFault && handOff != (vm.Host() == "b") || vm.Run != 1 && wrong != sourceKilled {
						w.fail("fault %d at step %d: run %d at %s", wrong, at, vm.Run, vm.Host())
					}
				}
			}
		}
	}
}

// migrate moves a running VM from host a to host b, as a command does: each step needs the
// one before.
func (w *world) migrate(wrong fault, at int, handOff, busy bool) {
	w.t.Helper()
	a, b := w.hosts[0], w.hosts[1]
	a.moving = true
	decided := false
	for i, step := range []func() bool{
		func() bool {
			w.apply(meta.SetVM{ID: id, Wanted: meta.VMMigrating})
			return w.vm().Wanted == meta.VMMigrating
		},
		func() bool {
			b.process = vmm.Process{Phase: vmm.Held, Run: w.vm().Run, Detail: arriving}
			return true
		},
		func() bool { return w.intent(a, b) },
		func() bool { // the guest pauses, and the rest of its memory arrives
			if a.process.Phase != vmm.Running || b.process.Phase != vmm.Held {
				return false
			}
			a.process.Phase, b.process.Detail = vmm.Held, ""
			return true
		},
		func() bool {
			w.decide(b, handOff)
			decided = true
			return true
		},
	} {
		if i == at {
			w.inject(wrong)
		}
		if wrong == commandLost && i >= at || !step() {
			break
		}
		for busy && (w.act(a) || w.act(b)) {
			w.once()
		}
	}
	if !decided && w.vm().Moving { // the source withdraws it
		w.must(meta.DropIntent{ID: meta.HandOffID{w.moves}})
	}
	a.moving = false
	w.settleSilent()
}

func (w *world) inject(wrong fault) {
	a, b := w.hosts[0], w.hosts[1]
	switch wrong {
	case sourceKilled:
		a.process = vmm.Process{}
	case targetKilled:
		b.process = vmm.Process{}
	case commandLost:
		a.moving = false
	case guestOff:
		if a.process.Phase == vmm.Running {
			a.process.Phase = vmm.Off
		}
	case noFault:
	}
}

// settleSilent is settle after silent processes have answered or died.
func (w *world) settleSilent() {
	w.t.Helper()
	for _, h := range w.hosts {
		if h.process.Phase == vmm.Silent {
			h.process.Phase = vmm.Running
		}
	}
	w.settle()
}

func TestNext_Steps(t *testing.T) {
	running, absent := vmm.Process{Phase: vmm.Running, Run: 2}, vmm.Process{}
	phase := func(p vmm.Phase) vmm.Process { return vmm.Process{Phase: p, Run: 2} }
	for _, c := range []struct {
		what    string
		wanted  meta.RunState
		said    uint64 // the run that was reported as running
		process vmm.Process
		here    bool
		moved   bool
		want    vmm.Step
	}{
		{"it should run", meta.VMRunning, 1, absent, true, false, vmm.Start},
		{"it should run elsewhere", meta.VMRunning, 1, absent, false, false, vmm.Nothing},
		{"it has moved away", meta.VMRunning, 2, running, false, false, vmm.Kill},
		{"it has started", meta.VMRunning, 1, running, true, false, vmm.ReportRunning},
		{"it runs", meta.VMRunning, 2, running, true, false, vmm.Nothing},
		{"it is gone", meta.VMRunning, 2, absent, true, false, vmm.ReportFailed},
		{"the guest has shut down", meta.VMRunning, 2, phase(vmm.Off), true, false, vmm.ReportStopped},
		{"the guest has crashed", meta.VMRunning, 2, phase(vmm.Broken), true, false, vmm.ReportFailed},
		{"it does not answer", meta.VMRunning, 2, phase(vmm.Silent), true, false, vmm.Nothing},
		{"an earlier run is left", meta.VMRunning, 1, vmm.Process{Phase: vmm.Running, Run: 1}, true, false, vmm.Kill},
		{"it should stop", meta.VMStopped, 2, running, true, false, vmm.Kill},
		{"it has stopped", meta.VMStopped, 2, absent, true, false, vmm.ReportStopped},
		{"it shuts down for a move", meta.VMMoving, 2, running, true, true, vmm.Nothing},
		{"it has shut down for a move", meta.VMMoving, 2, phase(vmm.Off), true, true, vmm.Kill},
		{"nobody moves it any more", meta.VMMoving, 2, running, true, false, vmm.Resume},
		{"it migrates", meta.VMMigrating, 2, running, true, true, vmm.Nothing},
		{"it is paused by its migration", meta.VMMigrating, 2, phase(vmm.Held), true, true, vmm.Nothing},
		{"its memory arrives here", meta.VMMigrating, 2, phase(vmm.Held), false, false, vmm.Nothing},
		{"its migration was lost", meta.VMMigrating, 2, phase(vmm.Held), true, false, vmm.Resume},
		{"its disk has no space", meta.VMRunning, 2, phase(vmm.Waiting), true, false, vmm.Continue},
		{"its disk has no space to shut down", meta.VMMoving, 2, phase(vmm.Waiting), true, true, vmm.Nothing},
		{"it has arrived, or was taken back", meta.VMRunning, 2, phase(vmm.Held), true, true, vmm.Continue},
		{"it went back", meta.VMRunning, 2, phase(vmm.Held), false, false, vmm.Kill},
	} {
		vm := meta.PlacedVM{Wanted: c.wanted, Run: 2, Report: meta.VMReport{Run: c.said, State: meta.VMRunning}}
		if got := vmm.Next(&vm, c.here, c.moved, c.process); got != c.want {
			t.Errorf("%s: got %v, want %v", c.what, got, c.want)
		}
	}
}
