package volumes

import (
	"context"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/nbd"
)

// Machines are asked before one of their disks is changed or taken. *lifecycle.Manager says more.
type Machines interface {
	MachineOf(disk scstore.VolumeID, g meta.GroupID) (meta.PlacedVM, bool)
	UsesDisks(vm *meta.PlacedVM) bool
	MachinesUsing(r meta.Record, g meta.GroupID) []api.VolumeUser
	SnapshotsWith(disk scstore.VolumeID, g meta.GroupID, snap meta.Snap) []string
	ForgetPart(ctx context.Context, disk meta.VMSnapshotDisk, name string) error
	DisksInUse() (map[scstore.VolumeID]bool, error)
	HasProcess(ctx context.Context, disk scstore.VolumeID, g meta.GroupID) bool
	ResizeDisk(ctx context.Context, disk scstore.VolumeID, g meta.GroupID, sizeBytes int64, resize func() error) error
	Arriving(disk meta.Record, g meta.GroupID) (nbd.Export, bool)
}

// Mount knows of writes that are not in a volume yet. *mount.Point says more.
type Mount interface {
	Settle(ctx context.Context, id scstore.VolumeID) error
	Touched(id scstore.VolumeID, mtimeNs int64)
	Length(ctx context.Context, id scstore.VolumeID) (bytes int64, known bool)
	Programs(id scstore.VolumeID, uses []api.VolumeUser) []api.VolumeUser
}

// AttachMachines connects the VMs, which are built on the volumes. Without them no volume is the disk of a VM. It is
// called before the volumes are used.
func (v *Volumes) AttachMachines(m Machines) { v.Names.Machines = m }

// AttachMount connects the mount, which is built on the volumes. It has to be called before the volumes are used.
func (v *Volumes) AttachMount(m Mount) { v.Names.Mount = m }

// SettleFile returns when what the mount has written to a file is in its volume.
func (v *Volumes) SettleFile(ctx context.Context, file scstore.VolumeID) error {
	return v.Names.Mount.Settle(ctx, file)
}

// noMachines are the Machines of a cluster that has none.
type noMachines struct{}

func (noMachines) MachineOf(scstore.VolumeID, meta.GroupID) (meta.PlacedVM, bool) {
	return meta.PlacedVM{}, false
}
func (noMachines) UsesDisks(*meta.PlacedVM) bool                                    { return false }
func (noMachines) MachinesUsing(meta.Record, meta.GroupID) []api.VolumeUser         { return nil }
func (noMachines) SnapshotsWith(scstore.VolumeID, meta.GroupID, meta.Snap) []string { return nil }
func (noMachines) ForgetPart(context.Context, meta.VMSnapshotDisk, string) error    { return nil }
func (noMachines) DisksInUse() (map[scstore.VolumeID]bool, error)                   { return nil, nil }
func (noMachines) HasProcess(context.Context, scstore.VolumeID, meta.GroupID) bool  { return false }
func (noMachines) Arriving(meta.Record, meta.GroupID) (nbd.Export, bool)            { return nbd.Export{}, false }

func (noMachines) ResizeDisk(_ context.Context, _ scstore.VolumeID, _ meta.GroupID, _ int64, resize func() error) error {
	return resize()
}
