package lifecycle

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/vmm"
	"scstore/vmm/screen"
)

// screenPeriod is the time between two attempts to reach the next screen of a VM.
const screenPeriod = 200 * time.Millisecond

// Screen connects to a VM's screen. The host that was asked first follows the VM.
func (m *Manager) Screen(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	first, err := m.screenNow(ctx, name)
	if _, passedOn := caller.Host(ctx); err != nil || passedOn {
		return first, err
	}
	viewer, relay := net.Pipe()
	go func() { // ends with ctx, or when the viewer is closed
		err := screen.Follow(ctx, relay, first, func(ctx context.Context) (io.ReadWriteCloser, error) { return m.nextScreen(ctx, name) })
		m.Logger.Debug("the connection to a screen has ended", "vm", name, "err", err)
	}()
	return viewer, nil
}

// screenNow connects to the screen of a VM's present process.
func (m *Manager) screenNow(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	if vm, err := m.named(name); err == nil && m.here(&vm) { // that needs no majority
		if conn, err := m.Hypervisor.Screen(vm.ID); err == nil {
			return conn, nil
		}
	}
	return atOwner(ctx, m, "show", name, true, func(ctx context.Context, vm *record) (io.ReadWriteCloser, error) {
		conn, err := m.onceStarted(ctx, vm.ID, m.Hypervisor.Screen)
		if err == nil {
			return conn, nil
		}
		if now, _ := m.running(ctx, vm); now.CPUModel != "" && !vmm.Equipped(now.CPUModel) {
			return nil, scstore.Hint(fmt.Errorf("its hardware has no screen: %w", scstore.ErrVersion), "run scstore vm set %s --new-hardware, then stop and start it", shell.Operand(name))
		}
		return nil, scstore.Hint(err, "only a running VM has a screen; check its state with scstore vm ls")
	}, func(there api.VMHost) (io.ReadWriteCloser, error) { return there.Screen(ctx, name) })
}

// nextScreen waits for the next process of a VM. Errors: ErrClosed if it has stopped.
func (m *Manager) nextScreen(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	for until := time.Now().Add(startLimit); ; {
		select {
		case <-time.After(screenPeriod):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		if vm, err := m.named(name); err != nil || !vmm.UsesDisks(&vm.PlacedVM) {
			return nil, fmt.Errorf("the VM has stopped: %w", scstore.ErrClosed)
		}
		if conn, err := m.screenNow(retry.Begin(ctx, 0, nil), name); err == nil || time.Now().After(until) {
			return conn, err
		}
	}
}
