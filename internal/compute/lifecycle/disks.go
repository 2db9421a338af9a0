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

// A guest trusts that nobody else changes its disks. So whatever changes or takes one asks the
// VM first. Connections do not say enough: a guest whose disk is idle may have none.

// ByID begins the name of an export that names a volume by its id. Names of volumes never begin so.
const ByID = "/"

// MachineOf returns the VM that has a volume.
func (p *processes) MachineOf(disk scstore.VolumeID, g meta.GroupID) (vm meta.PlacedVM, ok bool) {
	if err := p.Log.View(g, func(s *meta.State) { vm, ok = s.VMOf(disk) }); err != nil {
		return vm, false // the caller's next step returns the error
	}
	return vm, ok
}

// CheckUnused returns an error while a virtual machine may use a volume. A process that is ending
// gets a moment. Errors: ErrBusy.
func (p *processes) CheckUnused(ctx context.Context, disk scstore.VolumeID, g meta.GroupID) (err error) {
	vm, ok := p.MachineOf(disk, g)
	if !ok {
		return nil
	}
	ended := func() bool {
		var process vmm.Process
		process, err = p.Hypervisor.Process(ctx, vm.ID)
		return err != nil || process.Phase == vmm.Absent
	}
	if vmm.UsesDisks(&vm) || !retry.Until(ctx, closePatience, ended) {
		return UsedBy(&vm)
	}
	return err
}

// CheckNoCD returns an error if an image is in the drive of a VM. Errors: ErrBusy.
func (p *processes) CheckNoCD(image scstore.VolumeID) error {
	list, err := p.collect(func(s *meta.State) []meta.PlacedVM { return s.VMsWithCD(image) })
	if len(list) > 0 {
		name := list[0].Name
		return scstore.Hint(fmt.Errorf("the image is in the CD drive of virtual machine %q: %w", name, scstore.ErrBusy), "eject the image first: scstore vm set %s --cdrom none", shell.Operand(name))
	}
	return err
}

// UsedBy returns the error for a disk of a VM that is not stopped.
func UsedBy(vm *meta.PlacedVM) error {
	state := stateOf(vm)
	err := fmt.Errorf("it is a disk of virtual machine %q, which is %s: %w", vm.Name, state, scstore.ErrBusy)
	switch {
	case state == api.VMMoving:
		return scstore.Hint(err, "wait until the VM has moved, then stop it: scstore vm stop %s", shell.Operand(vm.Name))
	case !vmm.UsesDisks(vm):
		return scstore.Hint(err, "the VM's process is still exiting: try again")
	}
	return scstore.Hint(err, "stop the VM first: scstore vm stop %s", shell.Operand(vm.Name))
}

// DisksInUse returns the volumes that VMs use.
func (p *processes) DisksInUse() (map[scstore.VolumeID]bool, error) {
	list, err := p.active()
	used := map[scstore.VolumeID]bool{}
	for _, vm := range list {
		for _, id := range vm.Volumes() {
			used[id] = true
		}
	}
	return used, err
}

// ResizeDisk calls resize, which gives a volume a new size, while no command moves its VM: the new host
// would open the disk with the old size. Then the VM sees the new size, if it runs here.
func (p *processes) ResizeDisk(ctx context.Context, disk scstore.VolumeID, g meta.GroupID, sizeBytes int64, resize func() error) error {
	vm, ok := p.MachineOf(disk, g)
	if !ok {
		return resize()
	}
	if disk == vm.Variables {
		return fmt.Errorf("it has the variables of UEFI for virtual machine %q: %w", vm.Name, scstore.ErrInvalid)
	}
	ended, err := p.occupy(vm.ID)
	if err != nil {
		return err
	}
	defer ended()
	if err := resize(); err != nil {
		return err
	}
	return p.alone(ctx, vm.ID, func() error {
		process, err := p.Hypervisor.Process(ctx, vm.ID)
		if err != nil || process.Phase == vmm.Absent {
			return err
		}
		defer p.WaiveLimits(&vm.VM)()
		now, err := p.running(ctx, &record{PlacedVM: vm, group: g})
		for _, d := range now.Disks {
			if err == nil && d.Export == exportOf(disk) && !d.ReadOnly {
				err = p.Hypervisor.ResizeDisk(ctx, vm.ID, d.Number, d.Export, sizeBytes)
			}
		}
		if err != nil {
			return scstore.Hint(fmt.Errorf("the volume has the new size, but its VM does not see it: %w", err), "repeat the command, or stop and start the VM")
		}
		return nil
	})
}

// RoomForCard returns an error if the VM with a disk has no place for another network card.
func (p *processes) RoomForCard(disk scstore.VolumeID, g meta.GroupID) error {
	vm, ok := p.MachineOf(disk, g)
	if !ok {
		return nil
	}
	cards, err := p.cardsOf(&vm)
	if err != nil {
		return err
	}
	return vmm.CheckSize(vm.CPUs, vm.MemoryBytes, len(vm.Volumes())+len(cards)+1)
}
