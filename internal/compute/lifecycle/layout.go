package lifecycle

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/vmm"
)

// serialBytes is the longest serial number of a disk on every bus.
const serialBytes = 20

// serialOf returns the serial number that a guest sees on a disk. Older hardware has none.
func serialOf(vm *meta.VM, disk scstore.VolumeID) string {
	switch id := vm.Identity.SerialOf(disk); {
	case !vmm.Equipped(vm.CPUModel):
		return ""
	case slices.Contains(vm.Layout.UUIDSerials, disk):
		return fmt.Sprintf("%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10])[:serialBytes]
	default:
		return id.String()[:serialBytes]
	}
}

// planSerials chooses the serial numbers of the disks that a VM did not have before. The others keep theirs, also those
// that leave: that may fail.
func (d *draft) planSerials(before []scstore.VolumeID, uuids bool) {
	list := slices.DeleteFunc(slices.Clone(d.vm.Layout.UUIDSerials), func(id scstore.VolumeID) bool { return !slices.Contains(before, id) })
	for _, disk := range d.vm.Disks {
		if uuids && !slices.Contains(before, disk.Volume) {
			list = append(list, disk.Volume)
		}
	}
	d.vm.Layout.UUIDSerials = list
}

// recordLayout puts the layout into the log if it has changed.
func (d *draft) recordLayout(ctx context.Context, was meta.VMLayout) error {
	if d.vm.Layout.Equal(was) {
		return nil
	}
	if _, err := d.Log.Raise(ctx, d.group, meta.LevelOrigins); err != nil {
		return err
	}
	return d.propose(ctx, d.group, meta.SetVMLayout{ID: d.vm.ID, Layout: d.vm.Layout})
}

// namesFollowRecord reports whether a guest names its disks in the order of its record. Otherwise its process knows.
func namesFollowRecord(vm *record) bool {
	return vm.Report.State != meta.VMRunning || vm.Peak.Run != vm.Run // it was not changed during this run
}

// addDevices adds the names that a guest which runs here has for its disks.
func (m *Manager) addDevices(ctx context.Context, vm *record, disks []api.VMDisk) {
	if namesFollowRecord(vm) {
		return
	}
	if now, err := m.running(ctx, vm); err == nil { // else they stay unknown
		for i := range vm.Disks {
			disks[i].Device = now.DeviceOf(exportOf(disks[i].ID))
		}
	}
}

// nextGeneration tells a guest at its next start that its disks have gone back in time. Older hardware cannot say so.
func (r records) nextGeneration(ctx context.Context, vm *meta.VM, g meta.GroupID) error {
	if vmm.HardwareOf(vm.CPUModel).Revision < vmm.Modular || !r.Log.TryRaise(ctx, g, meta.LevelIdentity) {
		return nil
	}
	return r.propose(ctx, g, meta.SetVMIdentity{ID: vm.ID, Identity: meta.VMIdentity{Generation: vm.Identity.Generation + 1, Serials: vm.Identity.Serials}})
}
