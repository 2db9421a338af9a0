package lifecycle

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/vmm"
)

// pausedDetail tells a pause that somebody has asked for from one for lack of space.
const pausedDetail = "it was paused: scstore vm start lets it continue"

// PauseVM stops the processors of a guest.
func (m *Manager) PauseVM(ctx context.Context, name string) (out api.VM, err error) {
	ctx = retry.Ensure(ctx)
	vm, err := m.latest(ctx, name)
	if err != nil {
		return out, err
	}
	if state := stateOf(&vm.PlacedVM); state != api.VMRunning {
		err = scstore.Hint(fmt.Errorf("it is %s: %w", state, scstore.ErrBusy), "see scstore vm info %s", shell.Operand(name))
	} else if _, err = m.Log.Raise(ctx, vm.group, meta.LevelScopes); err == nil {
		err = m.propose(ctx, vm.group, meta.PauseVM{ID: vm.ID, On: true})
	}
	if err == nil {
		err = m.await(ctx, vm.ID, shutdownLimit, "the guest to pause", func(record) (bool, error) {
			var unread error
			out, unread = m.VM(ctx, name)
			return out.State != api.VMRunning, unread
		})
	}
	if err != nil {
		return api.VM{}, fmt.Errorf("pause virtual machine %q: %w", name, err)
	}
	return out, nil
}

// unpause lets a paused guest of this host continue, and returns when it does.
func (m *Manager) unpause(ctx context.Context, vm *record) error {
	if !vm.Paused() {
		return nil
	}
	if err := m.propose(ctx, vm.group, meta.PauseVM{ID: vm.ID}); err != nil {
		return err
	}
	return m.await(ctx, vm.ID, shutdownLimit, "the guest to continue", func(record) (bool, error) {
		p, err := m.Hypervisor.Process(ctx, vm.ID)
		return p.Phase != vmm.Held, err
	})
}
