package lifecycle

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/vmm"
)

// A guest trusts that nobody else changes its disks. So whatever changes or takes one asks the
// VM first. Connections do not say enough: a guest whose disk is idle may have none.

// ByID begins the name of an export that names a volume by its id.
const ByID = api.ExportByID

// UsesDisks is vmm.UsesDisks, for the volumes.
func (*processes) UsesDisks(vm *meta.PlacedVM) bool { return vmm.UsesDisks(vm) }

// MachineOf returns the VM that has a volume.
func (p *processes) MachineOf(disk scstore.VolumeID, g meta.GroupID) (vm meta.PlacedVM, ok bool) {
	if err := p.Log.View(g, func(s *meta.State) { vm, ok = s.VMOf(disk) }); err != nil {
		return vm, false // the caller's next step returns the error
	}
	return vm, ok
}

// MachinesUsing returns the VM that has a volume as a disk, or those that have an image in their drives.
func (p *processes) MachinesUsing(r meta.Record, g meta.GroupID) (list []api.VolumeUser) {
	add := func(kind api.UserKind, vm *meta.PlacedVM) {
		u := api.VolumeUser{
			Kind: kind, Name: fmt.Sprintf("virtual machine %q", vm.Name), Guest: vm.Name, State: string(stateOf(vm)),
			Volume: r.ID, Writes: kind == api.UserVM && vmm.UsesDisks(vm),
		}
		_ = p.Log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
			host, _ := s.Host(vm.Host())
			u.Host = host.Name
		})
		list = append(list, u)
	}
	if r.Kind == meta.KindImage {
		all, _ := p.collect(func(s *meta.State) []meta.PlacedVM { return s.VMsWithCD(r.ID) }) // as above
		for i := range all {
			add(api.UserCD, &all[i].PlacedVM)
		}
	} else if vm, ok := p.MachineOf(r.ID, g); ok {
		add(api.UserVM, &vm)
	}
	return list
}

// HasProcess reports whether the VM of a volume may have a process at this host. One that is stopped has it for a moment.
func (p *processes) HasProcess(ctx context.Context, disk scstore.VolumeID, g meta.GroupID) bool {
	vm, ok := p.MachineOf(disk, g)
	if !ok {
		return false
	}
	process, err := p.Hypervisor.Process(ctx, vm.ID)
	return err != nil || process.Phase != vmm.Absent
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
