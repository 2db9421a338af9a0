package lifecycle

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/vmm"
)

// A request to give up a device cannot be taken back: the guest may follow it hours later, or at its next reboot. So a
// guest that cannot answer is not asked. And the process remembers what its guest was asked for (vmm.Spec.Asked), also
// through a crash of the host and a migration. If such a device goes while the record still has it, it is put back.

// checkAnswers returns an error if a guest is not running, and so cannot give up a device. Errors: ErrBusy.
func checkAnswers(vm *record, p vmm.Process) error {
	if p.Phase == vmm.Running && !p.Asleep && !vm.Paused() {
		return nil
	}
	return scstore.Hint(fmt.Errorf("its guest is paused or asleep, and cannot release a device: %w", scstore.ErrBusy),
		"resume the VM (scstore vm start %s), or stop it (scstore vm stop %s); then repeat the command", shell.Operand(vm.Name), shell.Operand(vm.Name))
}

// putBack gives a guest the devices back that it has given up although its record still has them. Precondition: nothing
// else acts on the VM.
func (p *processes) putBack(ctx context.Context, id meta.VMID) error {
	now, err := p.Hypervisor.Spec(ctx, id)
	if err != nil || !now.MissesAsked() {
		return err
	}
	// A change whose outcome was unknown may be in the log by now. Its ports are in the namespace.
	read := func(g meta.GroupID, f func(*meta.State)) error { return p.Log.Read(retry.Begin(ctx, 0, nil), g, f) }
	if err := read(meta.GroupNamespace, func(*meta.State) {}); err != nil {
		return err
	}
	vm, known, err := p.find(id, read)
	if err != nil || !known || !p.here(&vm) || vm.Wanted != meta.VMRunning {
		return err
	}
	want, err := p.spec(&vm)
	if err != nil {
		return err
	}
	next := now.Restored(want)
	if len(next.Disks) > len(now.Disks) || len(next.Nets) > len(now.Nets) {
		p.Logger.Warn("a guest has given up a device after its removal had failed, and gets it back", "vm", vm.Name)
	}
	return p.Hypervisor.Change(ctx, now, next)
}

// losesDevices reports whether a change takes a disk or a card from a process.
func losesDevices(now, rest *vmm.Spec) bool {
	return len(rest.Disks) < len(now.Disks) || len(rest.Nets) < len(now.Nets)
}
