package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/compute/seed"
	"scstore/vmm"
)

// Words of the API. Records have these defaults as empty texts.
const bios, virtio, bootDisk = "bios", "virtio", "disk"

// restarts are the API's words for the restart policies.
var restarts = []string{meta.RestartNo: "no", meta.RestartOnFailure: "on-failure", meta.RestartAnywhere: "anywhere"}

// settingsOf describes the settings of a VM.
func (r records) settingsOf(vm *meta.VM) api.VMSettings {
	s := api.VMSettings{
		Firmware: cmp.Or(vm.Firmware, bios), DiskBus: cmp.Or(vm.Bus, virtio), NIC: cmp.Or(vm.NIC, virtio), Boot: cmp.Or(vm.Boot, bootDisk),
		CDROM: r.pathOf(vm.CD), Description: vm.Description, Tags: vm.Tags, Autostart: int(vm.Autostart),
	}
	describeHardware(&s, vmm.HardwareOf(vm.CPUModel))
	return s
}

// apply puts all of a request into the record but its disks and networks. check then judges the values.
func (d *draft) apply(ctx context.Context, req *api.ChangeVM) (err error) {
	if err := set(&d.vm, req); err != nil {
		return err
	}
	if req.CDROM != nil {
		if d.vm.CD, err = d.image(ctx, *req.CDROM); err != nil {
			return err
		}
	}
	return d.chooseHardware(ctx, req)
}

// set applies the parts of a request that name no other record. Errors: ErrInvalid.
func set(vm *meta.VM, req *api.ChangeVM) error {
	if i := slices.Index(restarts, req.Restart); i < 0 {
		return scstore.Hint(fmt.Errorf("restart policy %q: %w", req.Restart, scstore.ErrInvalid), "choose no, on-failure or anywhere, as in scstore vm set VM --restart on-failure")
	} else if i > 0 {
		vm.Restart = meta.VMRestart(i)
	}
	if req.CPUs != 0 {
		vm.CPUs = uint32(max(0, min(req.CPUs, meta.MaxVMCPUs+1)))
	}
	vm.MemoryBytes = cmp.Or(req.MemoryBytes, vm.MemoryBytes)
	choose(&vm.Firmware, req.Firmware, bios)
	choose(&vm.Bus, req.DiskBus, virtio)
	choose(&vm.NIC, req.NIC, virtio)
	choose(&vm.Boot, req.Boot, bootDisk)
	if req.Description != nil {
		vm.Description = *req.Description
	}
	if req.Autostart != nil {
		vm.Autostart = uint32(min(uint(*req.Autostart), meta.MaxAutostart+1)) // also if it is negative
	}
	vm.Tags = slices.DeleteFunc(union(vm.Tags, req.AddTags), func(tag string) bool { return slices.Contains(req.RemoveTags, tag) })
	keys, err := seed.Keys(req.AddSSHKeys)
	vm.Keys = strings.Join(union(keysOf(vm), keys), "\n")
	return err
}

// choose sets a word of a record, unless the request has none.
func choose(word *string, given, usual string) {
	switch given = strings.ToLower(strings.TrimSpace(given)); given {
	case "":
	case usual:
		*word = ""
	default:
		*word = given
	}
}

// union returns the texts of two lists, ascending, each once.
func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// image returns the image with a name; zero for none. Errors: ErrNotFound.
func (d *draft) image(ctx context.Context, name string) (scstore.VolumeID, error) {
	if name == "" {
		return scstore.VolumeID{}, nil
	}
	id, err := d.Volumes.Image(ctx, name)
	if err != nil {
		return id, scstore.Hint(fmt.Errorf("its CD: %w", err), "import the file first: scstore image import FILE.iso %s", shell.Operand(name))
	}
	return id, nil
}
