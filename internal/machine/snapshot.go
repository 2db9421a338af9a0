package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/job"
	"scstore/internal/retry"
	"scstore/internal/shell"
	"scstore/vmm"
)

// SnapshotVM creates a snapshot of each disk while the guest is paused.
func (m *Machines) SnapshotVM(ctx context.Context, name string, req api.SnapshotVM) (api.VMSnapshot, error) {
	return atOwner(ctx, m, "snapshot", name, false, func(ctx context.Context, vm *record) (api.VMSnapshot, error) { return m.snapshot(ctx, vm, req) },
		func(there api.VMHost) (api.VMSnapshot, error) { return there.SnapshotVM(ctx, name, req) })
}

func (p *processes) snapshot(ctx context.Context, vm *record, req api.SnapshotVM) (out api.VMSnapshot, err error) {
	out = api.VMSnapshot{VM: vm.Name, Snapshot: req.Snapshot}
	if out.Volumes, err = p.checkSnapshot(vm, req.Snapshot); err != nil {
		return out, err
	}
	ended, err := p.claim(vm)
	if err != nil {
		return out, err
	}
	defer ended()
	var made []string
	take := func() (err error) {
		made, err = p.snapshotAll(ctx, out.Volumes, req.Snapshot)
		return err
	}
	err = p.alone(ctx, vm.ID, func() error {
		if process, err := p.Hypervisor.Process(ctx, vm.ID); err != nil {
			return err
		} else if process.Phase == vmm.Absent {
			return take()
		}
		begun := time.Now()
		defer func() { out.PauseMs = api.Milliseconds(time.Since(begun)) }()
		return p.Hypervisor.Still(ctx, vm.ID, req.Quiesce, take)
	})
	if err != nil {
		for _, name := range made {
			err = errors.Join(err, p.Volumes.Remove(retry.Anew(ctx), name, false))
		}
	}
	return out, err
}

// checkSnapshot returns the names of the volumes, if all of them can get a snapshot. Errors: ErrInvalid,
// ErrExists, ErrNotFound.
func (p *processes) checkSnapshot(vm *record, snapshot string) (volumes []string, err error) {
	for _, id := range writtenBy(&vm.VM) {
		if err := (meta.Command{Op: meta.Snapshot{ID: id, Name: snapshot, Position: scstore.Position{Epoch: 1}}}).Validate(); err != nil {
			return nil, err
		}
		name := p.pathOf(id)
		have, err := p.snapshotsOf(id, vm.group)
		switch {
		case err != nil:
			return nil, err
		case name == "":
			return nil, fmt.Errorf("its disk %s has no name: %w", id, scstore.ErrNotFound)
		case slices.Contains(have, snapshot):
			return nil, scstore.Hint(fmt.Errorf("snapshot %q: %w", name+"@"+snapshot, scstore.ErrExists), "choose another name, or remove it first: scstore vm rm %s", shell.Operand(vm.Name+"@"+snapshot))
		}
		volumes = append(volumes, name)
	}
	return volumes, nil
}

// snapshotAll creates the snapshots at the same time, so that they share a round trip. It returns those that exist.
func (p *processes) snapshotAll(ctx context.Context, volumes []string, snapshot string) (made []string, err error) {
	errs := make([]error, len(volumes))
	var all sync.WaitGroup
	for i, name := range volumes {
		all.Go(func() { errs[i] = p.Snapshots.Snapshot(ctx, name, snapshot) })
	}
	all.Wait()
	for i, name := range volumes {
		if errs[i] == nil {
			made = append(made, name+"@"+snapshot)
		} else if err == nil {
			err = fmt.Errorf("its disk %q: %w", name, errs[i])
		}
	}
	return made, err
}

// RollbackVM returns the disks of a machine to a snapshot, after each of them was checked.
func (m *Machines) RollbackVM(ctx context.Context, name string, req api.RollbackVM) (api.VMRollback, error) {
	return atOwner(ctx, m, "roll back", name, true, func(ctx context.Context, vm *record) (api.VMRollback, error) { return m.rollback(ctx, vm, req) },
		func(there api.VMHost) (api.VMRollback, error) { return there.RollbackVM(ctx, name, req) })
}

func (p *processes) rollback(ctx context.Context, vm *record, req api.RollbackVM) (out api.VMRollback, err error) {
	out = api.VMRollback{VM: vm.Name, Snapshot: req.Snapshot, DryRun: req.DryRun, Kept: []string{}}
	with, without, err := p.disksAt(vm, req.Snapshot)
	if err != nil {
		return out, err
	}
	for _, id := range without {
		out.Kept = append(out.Kept, p.nameOf(id))
	}
	each := func(ctx context.Context, dryRun bool) error {
		out.Disks = nil
		for _, id := range with {
			r, err := p.Snapshots.Rollback(ctx, p.nameOf(id)+"@"+req.Snapshot, dryRun)
			if err != nil {
				return err
			}
			out.Disks = append(out.Disks, r)
		}
		return nil
	}
	if err := each(ctx, true); err != nil || req.DryRun {
		return out, err
	}
	job.NoReturn(ctx)
	err = p.alone(ctx, vm.ID, func() error { return each(retry.Anew(ctx), false) }) // so no process starts between two disks
	if err != nil && len(out.Disks) > 0 {
		err = scstore.Hint(fmt.Errorf("only %d of %d disks have returned: %w", len(out.Disks), len(with), err), "repeat the command while the machine is stopped")
	}
	return out, err
}
