package lifecycle

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/vmm"
)

const (
	autostartPeriod   = 2 * time.Second // between two attempts
	autostartAttempts = 3               // for one VM; without a majority there is no limit
)

// Autostart starts the VMs that ask for it, once after each boot of this host. A restart of scstore alone
// starts none: their owner may have stopped them. It needs Serve.
func (m *Manager) Autostart(ctx context.Context) {
	for {
		err := m.Hypervisor.AfterBoot(func() error { return m.startInOrder(ctx) })
		if err == nil {
			return
		}
		m.Logger.Debug("VMs do not start by themselves yet", "err", err)
		select {
		case <-time.After(autostartPeriod):
		case <-ctx.Done():
			return
		}
	}
}

// startInOrder starts one after the other. A VM that does not start holds up no other.
func (m *Manager) startInOrder(ctx context.Context) error {
	for _, g := range cluster.VolumeGroupIDs() {
		if err := m.Log.Read(retry.Begin(ctx, 0, nil), g, func(*meta.State) {}); err != nil {
			return err
		}
	}
	list, err := m.all()
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(vm record) bool { return vm.Autostart == 0 || !m.here(&vm) })
	slices.SortFunc(list, func(a, b record) int {
		return cmp.Or(cmp.Compare(a.Autostart, b.Autostart), strings.Compare(a.Name, b.Name))
	})
	for _, vm := range list {
		ctx := retry.Begin(ctx, 0, nil)
		err := m.await(ctx, vm.ID, startLimit, "the end of its last run to be recorded", func(now record) (bool, error) {
			p, err := m.Hypervisor.Process(ctx, vm.ID)
			return now.Report.State != meta.VMRunning || p.Phase != vmm.Absent, err
		})
		if err == nil {
			err = m.startPatiently(ctx, vm.Name)
		}
		if err != nil {
			m.Logger.Warn("a virtual machine did not start by itself", "vm", vm.Name, "err", err)
		}
	}
	return context.Cause(ctx)
}

// startPatiently starts a VM, and tries again if that fails: a host that has just booted may not be ready.
func (m *Manager) startPatiently(ctx context.Context, name string) (err error) {
	for attempt := 1; ; attempt++ {
		if _, err = m.StartVM(retry.Begin(ctx, 0, nil), name); err == nil || attempt == autostartAttempts {
			return err
		}
		select {
		case <-time.After(autostartPeriod):
		case <-ctx.Done():
			return err
		}
	}
}
