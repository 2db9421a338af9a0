package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/storage/users"
	"scstore/vmm"
)

// variablesSuffix follows a machine's name in the name of the volume with its variables of UEFI.
const variablesSuffix = ".uefi"

// draft is a record that a command creates or changes, with the parts to remove if that fails.
type draft struct {
	*Manager
	vm       meta.VM
	group    meta.GroupID       // 0 before its first disk
	made     []string           // volumes
	attached []string           // networks with a new port for it
	unplaced []scstore.VolumeID // those of its volumes that had no sync placement before this command
	notes    []string           // for the user, about steps that the command has taken by itself
}

// make creates a volume for the VM.
func (d *draft) make(ctx context.Context, req api.CreateVolume) (scstore.VolumeID, error) {
	v, err := d.Volumes.Create(ctx, req, d.group)
	if err != nil {
		return v.ID, err
	}
	if d.made = append(d.made, v.Name); d.group != 0 {
		return v.ID, d.join(ctx, v.Name) // a clone is in the group of its base
	}
	_, d.group, err = d.Volumes.Find(ctx, v.Name)
	return v.ID, err
}

// join brings volumes into the group of the VM.
func (d *draft) join(ctx context.Context, names ...string) error {
	notes, err := d.Volumes.Join(ctx, names, d.group)
	d.notes = append(d.notes, notes...)
	return err
}

// report describes the VM at the end of the command.
func (d *draft) report(ctx context.Context, name string) (api.VM, error) {
	vm, err := d.VM(ctx, name)
	vm.Warnings = d.notes
	return vm, err
}

// fill creates a volume with content, which is durable then.
func (d *draft) fill(ctx context.Context, name string, sizeBytes int64, content io.Reader) (scstore.VolumeID, error) {
	id, err := d.make(ctx, api.CreateVolume{Name: name, SizeBytes: (sizeBytes + scstore.BlockSize - 1) / scstore.BlockSize * scstore.BlockSize})
	if err != nil {
		return id, err
	}
	x, err := d.Disks.Open(ctx, exportOf(id))
	if err != nil {
		return id, err
	}
	if _, err = io.Copy(io.NewOffsetWriter(x.File(ctx), 0), content); err == nil {
		err = x.File(ctx).Sync()
	}
	return id, errors.Join(err, x.Close())
}

// free returns a volume that can become a disk of the VM. Errors: ErrNotFound, ErrBusy.
func (d *draft) free(ctx context.Context, name string) (scstore.VolumeID, error) {
	v, g, err := d.Volumes.Find(ctx, name)
	if err != nil {
		return v.ID, err
	}
	if vm, ok := d.MachineOf(v.ID, g); ok && vm.ID != d.vm.ID {
		return v.ID, scstore.Hint(fmt.Errorf("volume %q is a disk of a virtual machine, %q: %w", name, vm.Name, scstore.ErrBusy), "list the VMs with scstore vm ls")
	}
	if err := d.checkSites(v.ID, g); err != nil && !slices.Contains(d.vm.Volumes(), v.ID) {
		return v.ID, err
	}
	if _, err := d.Disks.CheckUsers(ctx, users.Attach, []scstore.VolumeID{v.ID}); err != nil {
		return v.ID, err
	}
	if v.Holder != d.Self.Disk {
		hosts := d.hosts()
		err = scstore.Hint(fmt.Errorf("volume %q is owned by host %s, and the VM is at %s: %w", name, hosts.Name(v.Holder), hosts.Name(d.Self.Disk), scstore.ErrBusy),
			"move the volume first: scstore volume move %s --to %s", shell.Operand(name), shell.Quote(hosts.Place(d.Self.Disk)))
	}
	return v.ID, err
}

// checkCards returns why the VM cannot get ports in some networks. It comes before anything is flattened for the VM.
// Errors: ErrNotFound; ErrExists for a port of another VM.
func (d *draft) checkCards(ctx context.Context, networks ...string) error {
	for _, network := range networks {
		name := portName(d.vm.Name)
		switch _, taken, err := d.Networks.Port(ctx, network, name); {
		case errors.Is(err, scstore.ErrNotFound) && network == api.DefaultNetwork: // its first port creates it
		case err != nil:
			return err
		case taken:
			const hint = "leave out this network, and attach a port with another name: scstore net attach %s PORT --disk VOLUME"
			err = fmt.Errorf("network %q already has a port %q: %w", network, name, scstore.ErrExists)
			return scstore.Hint(err, hint, shell.Operand(network))
		}
	}
	return nil
}

// addCard gives the VM a port at its first disk, with any address if that is empty. Errors: those of checkCards and AttachPort.
func (d *draft) addCard(ctx context.Context, network, address string) error {
	if err := d.checkCards(ctx, network); err != nil {
		return err
	}
	req := api.AttachPort{Disk: d.nameOf(d.vm.Disks[0].Volume), Address: address}
	if _, err := d.Networks.AttachPort(ctx, network, portName(d.vm.Name), req); err != nil {
		return err
	}
	d.attached = append(d.attached, network)
	return nil
}

// portName returns the name for a port of a VM: the last part of its name, as a label in
// the DNS.
func portName(vm string) string {
	label := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return '-'
	}, strings.ToLower(path.Base(vm)))
	return strings.Trim(label[:min(len(label), meta.MaxLabelBytes)], "-")
}

// check returns an error if the log or the hypervisor would refuse the VM with so many disks and other
// devices, whichever they are. Errors: ErrInvalid.
func (d *draft) check(disks, others int) error {
	whole := d.vm
	whole.Disks, whole.Seed, whole.Variables = []meta.VMDisk{{Volume: scstore.VolumeID{1}}}, scstore.VolumeID{2}, scstore.VolumeID{3}
	if err := (meta.Command{Op: meta.ChangeVM{VM: whole}}).Validate(); err != nil {
		return err
	}
	if d.vm.Bus == meta.VMSATA && disks > vmm.MaxSATA {
		return scstore.Hint(fmt.Errorf("%d disks on SATA, at most %d: %w", disks, vmm.MaxSATA, scstore.ErrInvalid), "choose the disk bus scsi or virtio, as in scstore vm set VM --disk-bus scsi")
	}
	return vmm.CheckSize(d.vm.CPUs, d.vm.MemoryBytes, disks+others)
}

// discard removes the new ports and volumes.
func (d *draft) discard(ctx context.Context) (err error) {
	for _, network := range d.attached {
		err = errors.Join(err, d.Networks.DetachPort(ctx, network, portName(d.vm.Name)))
	}
	for _, name := range d.made {
		err = errors.Join(err, d.Volumes.Discard(ctx, name))
	}
	return err
}
