package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/peers"
	"scstore/vmm"
)

const (
	// startLimit is how long a command waits for a guest to boot, after QEMU has started.
	startLimit = 2 * time.Minute
	// shutdownLimit is how long a guest may take to shut down.
	shutdownLimit = time.Minute
	// pressPeriod is how often the power button is pressed until then.
	pressPeriod = 5 * time.Second
)

// atOwner is peers.AtOwner for a call for a VM, whose owner is the host that owns its disks. Only that host waits for
// the latest decisions about the VM.
func atOwner[T any](ctx context.Context, m *Manager, what, name string, repeatable bool,
	here func(context.Context, *record) (T, error), there func(api.VMHost) (T, error),
) (T, error) {
	var vm record
	failed := func(err error) error {
		if err != nil {
			err = fmt.Errorf("%s virtual machine %q: %w", what, name, err)
		}
		return err
	}
	return peers.AtOwner(ctx, peers.Call[T]{
		Repeatable: repeatable,
		Wait:       retry.For{What: "the host of virtual machine " + name, Err: scstore.ErrIndeterminate},
		Find: func(ctx context.Context, outdated bool) (ask func() (T, error), err error) {
			if vm, err = m.withOwner(ctx, name, outdated); errors.Is(err, scstore.ErrNotFound) {
				return nil, err
			}
			if err != nil || m.here(&vm) {
				return nil, failed(err)
			}
			return func() (out T, err error) {
				err = m.Hosts.AskOwner(ctx, vm.Host(), vm.Disks[0].Volume, vm.group, func(host api.VMHost) (err error) {
					out, err = there(host)
					return err
				})
				return out, failed(err)
			}, nil
		},
		Here: func(ctx context.Context) (out T, err error) {
			if m.here(&vm) {
				out, err = here(ctx, &vm)
			} else {
				err = fmt.Errorf("it is at host %s now: %w", m.hosts().Place(vm.Host()), scstore.ErrFenced)
			}
			return out, failed(err)
		},
	})
}

// withOwner returns a VM whose disks one host owns. The applied state is enough only to pass a call on for the first
// time. Errors: those of latest; ErrBusy.
func (m *Manager) withOwner(ctx context.Context, name string, outdated bool) (record, error) {
	_, passedOn := caller.Host(ctx)
	vm, err := m.named(name)
	if outdated || passedOn || err != nil || vm.Host() == "" || m.here(&vm) {
		vm, err = m.latest(ctx, name)
	}
	if err == nil && vm.Host() == "" {
		err = scstore.Hint(fmt.Errorf("no host owns all of its disks: %w", scstore.ErrBusy), "see scstore vm info %s, and bring the disks to one host with scstore volume move or promote", shell.Operand(name))
	}
	return vm, err
}

// StartVM starts a VM.
func (m *Manager) StartVM(ctx context.Context, name string) (api.VM, error) {
	return atOwner(ctx, m, "start", name, true, func(ctx context.Context, vm *record) (api.VM, error) {
		_, err := m.Hypervisor.Check(ctx)
		if err == nil {
			err = m.fits(vm.MemoryBytes, vm.ID)
		}
		if err == nil && !vmm.UsesDisks(&vm.PlacedVM) {
			err = m.checkStartable(ctx, vm)
		}
		if err != nil {
			return api.VM{}, err
		}
		run, err := m.want(ctx, vm, meta.VMRunning)
		if err == nil {
			err = m.awaitStart(ctx, vm.ID, run)
		}
		if err == nil {
			err = m.unpause(ctx, vm)
		}
		if err == nil {
			err = m.Hypervisor.Wake(ctx, vm.ID)
		}
		if err != nil {
			return api.VM{}, err
		}
		return m.VM(ctx, name)
	}, func(there api.VMHost) (api.VM, error) { return there.StartVM(ctx, name) })
}

// awaitStart waits until a run of a VM has begun. Errors: why it has not.
func (m *Manager) awaitStart(ctx context.Context, id meta.VMID, run uint64) error {
	return m.await(ctx, id, startLimit, "the virtual machine to start", func(vm record) (bool, error) {
		switch {
		case vm.Report.Run < run:
			return false, nil
		case vm.Report.State == meta.VMFailed:
			return false, failure(vm.Report)
		}
		return true, nil
	})
}

// StopVM stops a VM.
func (m *Manager) StopVM(ctx context.Context, name string, force bool) (api.VM, error) {
	if vm, is := m.hostless(ctx, name); is {
		if err := m.stop(retry.Ensure(ctx), &vm, true); err != nil {
			return api.VM{}, fmt.Errorf("stop virtual machine %q: %w", name, err)
		}
		return m.VM(ctx, name)
	}
	return atOwner(ctx, m, "stop", name, true, func(ctx context.Context, vm *record) (api.VM, error) {
		if err := m.stop(ctx, vm, force); err != nil {
			return api.VM{}, err
		}
		return m.VM(ctx, name)
	}, func(there api.VMHost) (api.VM, error) { return there.StopVM(ctx, name, force) })
}

// stop stops a VM whose disks this host or none owns, and returns once it has no process.
func (m *Manager) stop(ctx context.Context, vm *record, force bool) (err error) {
	if force || vm.Report.State != meta.VMRunning {
		_, err = m.want(ctx, vm, meta.VMStopped)
	} else if p, failed := m.Hypervisor.Process(ctx, vm.ID); failed == nil && p.Phase == vmm.Waiting {
		err = scstore.Hint(fmt.Errorf("%s: %w", p.Detail, scstore.ErrBusy), "free some space, or power the VM off: scstore vm stop --force %s", shell.Operand(vm.Name))
	} else if err = m.unpause(ctx, vm); err == nil {
		err = m.Hypervisor.PowerDown(ctx, vm.ID)
	}
	if err == nil {
		err = m.awaitStop(ctx, vm, 0, func(now record) bool { return now.Wanted == meta.VMStopped })
	}
	if err != nil && vm.Paused() && !force { // it only ran in order to shut down
		if failed := m.propose(retry.Anew(ctx), vm.group, meta.PauseVM{ID: vm.ID, On: true}); failed != nil {
			m.Logger.Warn("a guest that has not shut down is not paused again", "vm", vm.Name, "err", failed)
		}
	}
	return err
}

// awaitStop waits until a VM has stopped and its record is as wanted. Guests miss the power
// button while they boot or wake up, so it is pressed again. After grace, unless that is 0, the power is cut.
func (m *Manager) awaitStop(ctx context.Context, vm *record, grace time.Duration, wanted func(record) bool) error {
	defer m.WaiveLimits(&vm.VM)()
	begun, pressed := time.Now(), time.Now()
	err := m.await(ctx, vm.ID, grace+shutdownLimit, "the guest to shut down", func(now record) (bool, error) {
		if now.Report.State == meta.VMRunning || !wanted(now) {
			if grace > 0 && time.Since(begun) > grace {
				m.Logger.Warn("a guest has not shut down in time, and loses its power", "vm", vm.Name)
				grace = 0
				return false, m.Hypervisor.Kill(ctx, vm.ID)
			}
			if time.Since(pressed) > pressPeriod {
				_ = m.Hypervisor.PowerDown(ctx, vm.ID) // its process may have ended
				pressed = time.Now()
			}
			return false, nil
		}
		p, err := m.Hypervisor.Process(ctx, vm.ID)
		return p.Phase == vmm.Absent, err
	})
	if errors.Is(err, scstore.ErrBusy) {
		return scstore.Hint(err, "the guest may be slow, or may ignore the ACPI power button; wait, or power it off with scstore vm stop --force %s", shell.Operand(vm.Name))
	}
	return err
}

// hostless returns a VM that no host can act for: its host was removed, or its disks have several owners.
func (m *Manager) hostless(ctx context.Context, name string) (vm record, is bool) {
	lost := func(vm record, err error) bool {
		host, known := m.hosts()[vm.Host()]
		return err == nil && (!known || host.State == meta.HostRemoved)
	}
	if !lost(m.named(name)) {
		return vm, false
	}
	vm, err := m.latest(retry.Ensure(ctx), name)
	return vm, lost(vm, err)
}

// Console attaches to a VM's serial console, and waits for it if the VM starts. At the machine's own host
// that needs no majority.
func (m *Manager) Console(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	if vm, err := m.named(name); err == nil && m.here(&vm) {
		if console, err := m.Hypervisor.Console(vm.ID); err == nil {
			return console, nil
		}
	}
	console, err := atOwner(ctx, m, "attach to", name, true, func(ctx context.Context, vm *record) (io.ReadWriteCloser, error) {
		return m.onceStarted(ctx, vm.ID, m.Hypervisor.Console)
	}, func(there api.VMHost) (io.ReadWriteCloser, error) { return there.Console(ctx, name) })
	if err != nil {
		return nil, scstore.Hint(err, "only a running VM has a console; check its state with scstore vm ls")
	}
	return console, nil
}

// onceStarted opens a console or a screen. If the VM should run here, it waits for its process.
func (m *Manager) onceStarted(ctx context.Context, id meta.VMID, open func(meta.VMID) (io.ReadWriteCloser, error)) (conn io.ReadWriteCloser, err error) {
	err = m.await(ctx, id, startLimit, "the virtual machine to start", func(vm record) (done bool, err error) {
		p, _ := m.Hypervisor.Process(ctx, id) // its folder may be half made
		coming := vm.Wanted == meta.VMRunning && m.here(&vm) && (p.Phase == vmm.Absent || p.Phase == vmm.Silent)
		if conn, err = open(id); err != nil && coming {
			return false, nil
		}
		return true, err
	})
	return conn, err
}

// failure returns the error in the report of a VM that has failed. Its text may end in that kind already.
func failure(r meta.VMReport) error {
	return fmt.Errorf("%s: %w", strings.TrimSuffix(r.Detail, ": "+scstore.ErrInvalid.Error()), scstore.ErrInvalid)
}
