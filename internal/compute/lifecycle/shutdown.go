package lifecycle

import (
	"context"
	"sync"
	"time"

	"scstore"
	"scstore/internal/base/retry"
	"scstore/vmm"
)

// ShutDown shuts all guests down because the host does, and cuts the power of those that take longer than grace. Their
// records stay as they are, so it needs no majority, and the VMs boot when the host is back, or are taken over. Nothing
// acts on them afterwards: the caller ends.
func (m *Manager) ShutDown(ctx context.Context, grace time.Duration) {
	parker, can := m.Hypervisor.(vmm.Parker)
	ids, err := m.Hypervisor.Machines()
	if !can || err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	var all sync.WaitGroup
	defer all.Wait()
	for _, id := range ids {
		all.Go(func() {
			if !retry.Until(ctx, grace, func() bool { return m.begin(id) }) {
				return
			}
			vm, _, _ := m.find(id, m.Log.View) // without a record it is not here
			if p, err := m.Hypervisor.Process(ctx, id); err != nil || !m.here(&vm) || p.Phase == vmm.Absent || p.Phase == vmm.Off || p.Phase == vmm.Broken {
				return
			}
			if !m.awaitOff(ctx, &vm) {
				m.Logger.Warn("a guest has not shut down in time, and loses its power", "vm", vm.Name)
			}
			if err := parker.Park(context.WithoutCancel(ctx), id); err != nil {
				m.Logger.Warn("a virtual machine will not come back by itself", "vm", vm.Name, "err", err)
			}
		})
	}
}

// awaitOff presses a guest's power button until it is off. It gives up with ctx, and when the lease on the disks ends.
func (m *Manager) awaitOff(ctx context.Context, vm *record) (off bool) {
	defer m.WaiveLimits(&vm.VM)()
	var pressed time.Time
	_ = retry.Follow(ctx, retry.For{What: "the guest", Err: scstore.ErrBusy}, doubtLimit, 4*pollPeriod, func() (struct{}, bool, error) { // off tells the result
		if time.Since(pressed) > pressPeriod {
			_ = m.Hypervisor.PowerDown(ctx, vm.ID) // it is pressed again
			pressed = time.Now()
		}
		p, _ := m.Hypervisor.Process(ctx, vm.ID)
		off = p.Phase == vmm.Off
		return struct{}{}, off || p.Phase == vmm.Absent || m.stalled(vm), nil
	})
	return off
}
