package guard

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/compute/seed"
)

// Evacuation is for operators of the cluster.
func (g Guard) Evacuation(ctx context.Context, from, to string) (api.Evacuation, error) {
	return pass(ctx, g.behind, caller.NeedCluster(ctx, operator), func() (api.Evacuation, error) { return g.s.Evacuation(ctx, from, to) })
}

// PlaceVM is for operators of the VM.
func (g Guard) PlaceVM(ctx context.Context, req api.PlaceVM) (api.Places, error) {
	return pass(ctx, g.behind, caller.Need(ctx, operator, req.Name), func() (api.Places, error) { return g.s.PlaceVM(ctx, req) })
}

// RemoveVM also needs the role for the disks that go with the VM: they may have been renamed.
func (g Guard) RemoveVM(ctx context.Context, name string, o api.RemoveOptions) (api.VMRemoval, error) {
	refusal := g.needDisks(ctx, operator, name, func(d api.VMDisk) bool { return d.Made })
	if refusal == nil {
		refusal = g.needVM(ctx, name)
	}
	return pass(ctx, g.behind, refusal, func() (api.VMRemoval, error) { return g.s.RemoveVM(ctx, name, o) })
}

// Console is for operators of the VM.
func (g Guard) Console(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	return g.connect(ctx, name, func() (io.ReadWriteCloser, error) { return g.s.Console(ctx, name) })
}

// Screen is for operators of the VM.
func (g Guard) Screen(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	return g.connect(ctx, name, func() (io.ReadWriteCloser, error) { return g.s.Screen(ctx, name) })
}

// connect closes the connection of an account that loses a right.
func (g Guard) connect(ctx context.Context, name string, open func() (io.ReadWriteCloser, error)) (io.ReadWriteCloser, error) {
	conn, err := pass(ctx, g.behind, caller.Need(ctx, operator, name), open)
	if err == nil && caller.IsAccount(ctx) {
		context.AfterFunc(ctx, func() { conn.Close() })
	}
	return conn, err
}

// SnapshotVM also needs the role for all disks, and counts against quotas that include snapshots.
func (g Guard) SnapshotVM(ctx context.Context, name string, req api.SnapshotVM) (api.VMSnapshot, error) {
	return pass(ctx, g.behind, g.needDisks(ctx, operator, name, anyDisk), func() (out api.VMSnapshot, err error) {
		if len(g.projects.CountingSnapshots()) == 0 { // the description below may have to ask another host
			return g.s.SnapshotVM(ctx, name, req)
		}
		vm, err := g.s.VM(ctx, name)
		if err != nil {
			return out, err
		}
		var volumes []string
		for _, d := range vm.Disks {
			if !d.Seed {
				volumes = append(volumes, d.Volume)
			}
		}
		err = g.spendSnapshots(ctx, volumes, func() (err error) {
			out, err = g.s.SnapshotVM(ctx, name, req)
			return err
		})
		return out, err
	})
}

// RollbackVM also needs the role for all disks.
func (g Guard) RollbackVM(ctx context.Context, name string, req api.RollbackVM) (api.VMRollback, error) {
	refusal := g.needDisks(ctx, operator, name, anyDisk)
	if refusal == nil {
		refusal = g.needVM(ctx, name)
	}
	return pass(ctx, g.behind, refusal, func() (api.VMRollback, error) { return g.s.RollbackVM(ctx, name, req) })
}

func anyDisk(api.VMDisk) bool { return true }

// needDisks checks the role for a VM, and for some of its disks: they may be in another project.
func (g Guard) needDisks(ctx context.Context, role scstore.Role, name string, which func(api.VMDisk) bool) error {
	if err := caller.Need(ctx, role, name); err != nil || caller.RightsOf(ctx).Cluster >= role {
		return err
	}
	vm, err := g.s.VM(ctx, name)
	if slices.ContainsFunc(vm.Disks, func(d api.VMDisk) bool { return which(d) && caller.Need(ctx, role, d.Volume) != nil }) {
		return fmt.Errorf("virtual machine %q: one of its disks is in another project: %w", name, scstore.ErrDenied)
	}
	return g.redactor(ctx).answer(nil, err)
}

// smallBytes is more than the variables of UEFI have, and than a seed has beside the files of the request.
const smallBytes = 1 << 20

const uefi = "uefi"

// CreateVM needs roles for all that the request names, and counts against the quota.
func (g Guard) CreateVM(ctx context.Context, req api.CreateVM) (api.VM, error) {
	refusal := cmp.Or(caller.Need(ctx, operator, req.Name), caller.Need(ctx, operator, req.Volumes...), caller.Need(ctx, reader, req.Image, req.CDROM, req.From),
		caller.Need(ctx, reader, req.MoreImages...), caller.NeedNetwork(ctx, operator, req.Networks...))
	more := func() (api.Amount, error) { return g.newMachine(ctx, &req) }
	if refusal == nil && req.From != "" {
		amount, err := g.clone(ctx, &req)
		refusal, more = err, func() (api.Amount, error) { return amount, nil }
	}
	return spend(ctx, g.behind, refusal, req.Name, more, func() (api.VM, error) { return g.s.CreateVM(ctx, req) })
}

// newMachine returns the amount of a new VM.
func (g Guard) newMachine(ctx context.Context, req *api.CreateVM) (more api.Amount, err error) {
	if len(req.Volumes) == 0 {
		more, err = g.newDisk(ctx, req.Image, req.SizeBytes)
	}
	for _, image := range req.MoreImages {
		disk, failed := g.newDisk(ctx, image, 0)
		more.Volumes, more.Bytes, err = more.Volumes+1, more.Bytes+disk.Bytes, cmp.Or(err, failed)
	}
	if seed.Needed(req) {
		more.Volumes++
		more.Bytes += int64(len(req.Kernel) + len(req.Initrd) + len(req.UserData) + smallBytes)
	}
	if req.Firmware == uefi {
		more.Volumes, more.Bytes = more.Volumes+1, more.Bytes+smallBytes
	}
	more.Machines, more.MemoryBytes, more.CPUs = 1, req.MemoryBytes, int64(req.CPUs)
	return more, err
}

// clone checks the roles for all that a clone gets from its source, and returns its amount.
func (g Guard) clone(ctx context.Context, req *api.CreateVM) (more api.Amount, err error) {
	if err := g.needDisks(ctx, reader, req.From, anyDisk); err != nil {
		return more, err
	}
	source, err := g.s.VM(ctx, req.From)
	var disks []api.VMDisk
	if err == nil {
		disks, err = g.atSnapshot(ctx, &source, req.Snapshot)
	}
	seeds := slices.DeleteFunc(source.Disks, func(d api.VMDisk) bool { return !d.Seed })
	for _, d := range slices.Concat(disks, seeds) {
		if caller.RightsOf(ctx).In(caller.ProjectOf(d.Volume)) < reader {
			return more, fmt.Errorf("virtual machine %q: a disk of its snapshot is in another project: %w", req.From, scstore.ErrDenied)
		}
		more.Volumes, more.Bytes = more.Volumes+1, more.Bytes+d.SizeBytes
	}
	if len(req.Networks) == 0 && slices.ContainsFunc(source.Nets, func(n api.VMNet) bool { return caller.NeedNetwork(ctx, operator, n.Network) != nil }) {
		return more, scstore.Hint(fmt.Errorf("virtual machine %q is in a network of another project: %w", req.From, scstore.ErrDenied), "choose the clone's networks: scstore vm clone VM@SNAP NEW --net NETWORK")
	}
	more.Machines, more.MemoryBytes, more.CPUs = 1, cmp.Or(req.MemoryBytes, source.MemoryBytes), int64(cmp.Or(req.CPUs, source.CPUs))
	return more, g.redactor(ctx).answer(nil, err)
}

// ChangeVM needs roles for all that the request names, and counts against the quota.
func (g Guard) ChangeVM(ctx context.Context, name string, req api.ChangeVM) (api.VM, error) {
	refusal := cmp.Or(caller.Need(ctx, operator, name), caller.Need(ctx, operator, slices.Concat(req.Attach, req.Detach)...),
		caller.NeedNetwork(ctx, operator, slices.Concat(req.AddNetworks, req.RemoveNetworks)...))
	if req.CDROM != nil {
		refusal = cmp.Or(refusal, caller.Need(ctx, reader, *req.CDROM))
	}
	if refusal == nil {
		refusal = g.needChange(ctx, name, req.RemoveNetworks)
	}
	return spend(ctx, g.behind, refusal, name, func() (more api.Amount, err error) {
		vm, err := g.s.VM(ctx, name)
		more.MemoryBytes, more.CPUs = max(0, req.MemoryBytes-vm.MemoryBytes), int64(max(0, req.CPUs-vm.CPUs))
		if req.Firmware == uefi && !slices.ContainsFunc(vm.Disks, func(d api.VMDisk) bool { return d.Variables }) {
			more.Volumes, more.Bytes = 1, smallBytes
		}
		return more, err
	}, func() (api.VM, error) { return g.s.ChangeVM(ctx, name, req) })
}
