package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/network"
	"scstore/internal/storage/history/rules"
)

// RemoveVM removes a VM.
func (m *Manager) RemoveVM(ctx context.Context, name string, o api.RemoveOptions) (api.VMRemoval, error) {
	if vm, is := m.hostless(ctx, name); is {
		out, err := m.remove(retry.Ensure(ctx), &vm, o)
		if err != nil {
			err = fmt.Errorf("remove virtual machine %q: %w", name, err)
		}
		return out, err
	}
	return atOwner(ctx, m, "remove", name, false, func(ctx context.Context, vm *record) (api.VMRemoval, error) { return m.remove(ctx, vm, o) },
		func(there api.VMHost) (api.VMRemoval, error) { return there.RemoveVM(ctx, name, o) })
}

func (m *Manager) remove(ctx context.Context, vm *record, o api.RemoveOptions) (out api.VMRemoval, err error) {
	out = api.VMRemoval{DryRun: o.DryRun, Removed: []string{}, Kept: []string{}}
	if out.VM, err = m.VM(ctx, vm.Name); err != nil {
		return out, err
	}
	if out.VM.State != api.VMStopped && out.VM.State != api.VMFailed && !o.Force {
		return out, scstore.Hint(fmt.Errorf("it is %s: %w", out.VM.State, scstore.ErrBusy), "stop the VM first: scstore vm stop %s", shell.Operand(vm.Name))
	}
	cards, err := m.cardsOf(&vm.PlacedVM)
	if err != nil {
		return out, err
	}
	policy := m.History.PolicyOf(vm.Disks[0].Volume, vm.group)
	if err := m.planDiskRemovals(ctx, &out, o.Force, policy); err != nil {
		return out, err
	}
	leaving, err := m.planPortRemovals(&out, cards)
	if err != nil {
		return out, err
	}
	if out.Trash, err = m.Trash.KeepVM(ctx, &vm.VM, vm.group, cards, policy, o); err != nil || o.DryRun {
		return out, err
	}
	if err := m.stop(ctx, vm, true); err != nil {
		return out, err
	}
	if err := m.propose(ctx, vm.group, meta.RemoveVM{ID: vm.ID}); err != nil {
		return out, err
	}
	ctx = retry.Anew(ctx) // the rest is completed, whether the client waits or not
	if err := m.propose(ctx, meta.GroupNamespace, meta.UnnameVM{Name: vm.Name, ID: vm.ID}); err != nil {
		return out, err
	}
	for _, c := range leaving {
		err = errors.Join(err, m.Networks.DetachPort(ctx, c.Network.Name, c.Port.Name))
	}
	if err != nil {
		return out, fmt.Errorf("the VM is gone, and its ports are left: %w", err)
	}
	for _, name := range out.Removed {
		if _, err := m.Volumes.Remove(ctx, name, o, policy); err != nil {
			return out, fmt.Errorf("the VM is gone, and its disk %q is left: %w", name, err)
		}
	}
	m.Logger.Info("virtual machine removed", "vm", vm.Name)
	return out, nil
}

// planDiskRemovals enters into a report which volumes go with its VM, and whom that interrupts.
func (m *Manager) planDiskRemovals(ctx context.Context, out *api.VMRemoval, force bool, policy rules.Policy) error {
	var interrupted []api.VolumeUser
	for _, d := range out.VM.Disks {
		if !d.Made || d.Volume == "" { // without a name it is removed by itself
			out.Kept = append(out.Kept, cmp.Or(d.Volume, d.ID.String()))
			continue
		}
		r, err := m.Volumes.Remove(ctx, d.Volume, api.RemoveOptions{DryRun: true, Force: force}, policy)
		if err != nil {
			return fmt.Errorf("its disk %q: %w", d.Volume, err)
		}
		out.Removed, interrupted = append(out.Removed, d.Volume), append(interrupted, r.Volume.Users...)
	}
	out.Interrupted = api.NameUsers(interrupted)
	return nil
}

// planPortRemovals returns the ports that go with a VM: those that it has created, and those whose volumes go.
func (m *Manager) planPortRemovals(out *api.VMRemoval, cards []network.Card) (leaving []network.Card, err error) {
	for _, c := range cards {
		name := c.Network.Name + "/" + c.Port.Name
		goes := slices.ContainsFunc(out.VM.Disks, func(d api.VMDisk) bool { return d.ID == c.Port.Volume && (d.Made || d.Volume == "") })
		switch {
		case !goes && !m.hasCreated(out.VM.Name, c):
			out.KeptPorts = append(out.KeptPorts, name)
		case c.Exposed:
			return nil, exposed(c)
		default:
			leaving, out.RemovedPorts = append(leaving, c), append(out.RemovedPorts, name)
		}
	}
	return leaving, nil
}
