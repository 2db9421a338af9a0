package lifecycle

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/network"
	"scstore/vmm"
)

// spec describes the next process of a VM, without its kernel.
func (p *processes) spec(vm *record) (vmm.Spec, error) {
	cards, err := p.cardsOf(&vm.PlacedVM)
	if err != nil {
		return vmm.Spec{}, err
	}
	return p.specWith(vm, cards)
}

// specWith is spec with certain cards.
func (p *processes) specWith(vm *record, cards []network.Card) (spec vmm.Spec, err error) {
	spec = vmm.Spec{ID: vm.ID, Name: vm.Name, Run: vm.Run, CPUs: vm.CPUs, CPUModel: vm.CPUModel, MemoryBytes: vm.MemoryBytes, Bus: vm.Bus, NIC: vm.NIC, Boot: vm.Boot, SeedCD: vm.Layout.SeedCD, Generation: vm.Identity.Generation}
	if vmm.Equipped(vm.CPUModel) { // guests name a card after its slot, so no disk may take that
		spec = withDisks(withCards(spec, vm, cards), vm).InOrder()
	} else {
		spec = withCards(withDisks(spec, vm), vm, cards)
	}
	if vm.Keys != "" {
		spec.Keys = fmt.Sprintf("%x", sha256.Sum256([]byte(vm.Keys)))
	}
	if p.pathOf(vm.CD) != "" { // else the drive is empty, also if its image was removed through a mount
		spec.CD = exportOf(vm.CD)
	}
	if vm.Firmware == meta.VMUEFI && !vm.Variables.IsZero() {
		spec.Variables = exportOf(vm.Variables)
		err = p.Log.View(vm.group, func(s *meta.State) {
			v, _ := s.Get(vm.Variables)
			spec.VariablesBytes = v.SizeBytes % vmm.TPMBytes
		})
	}
	return spec, err
}

// running describes the process that a VM has now.
func (p *processes) running(ctx context.Context, vm *record) (vmm.Spec, error) {
	spec, err := p.Hypervisor.Spec(ctx, vm.ID)
	if errors.Is(err, scstore.ErrNotFound) {
		return p.spec(vm)
	}
	return spec, err
}

func withDisks(spec vmm.Spec, vm *record) vmm.Spec {
	for _, d := range vm.Disks {
		spec = spec.WithDisk(vmm.Disk{Export: exportOf(d.Volume), Serial: serialOf(&vm.VM, d.Volume)})
	}
	if !vm.Seed.IsZero() {
		spec = spec.WithDisk(vmm.Disk{Export: exportOf(vm.Seed), ReadOnly: true})
	} else if vm.Disks[0].Made {
		spec.HostName = portName(vm.Name)
	}
	return spec
}

func withCards(spec vmm.Spec, vm *record, cards []network.Card) vmm.Spec {
	numbers, _ := vmm.NumberCards(vm.Cards, networksOf(cards))
	for i, c := range cards {
		spec = spec.WithNet(vmm.Net{Socket: c.Socket, Host: c.Host, MAC: c.MAC(), MTU: int(c.Network.MTU), Number: numbers[i]})
	}
	return spec
}
