package lifecycle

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
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/vmm"
)

// SnapshotVM creates a snapshot of each disk while the guest is paused.
func (m *Manager) SnapshotVM(ctx context.Context, name string, req api.SnapshotVM) (api.VMSnapshot, error) {
	return atOwner(ctx, m, "snapshot", name, false, func(ctx context.Context, vm *record) (api.VMSnapshot, error) {
		arrives := m.disksArrive(vm)
		out, err := m.snapshot(ctx, vm, req)
		if !arrives || !errors.Is(err, scstore.ErrBusy) {
			return out, err
		}
		// What was written since a move is complete nowhere, until the rest of the disks is here. The guest runs meanwhile.
		if err := m.await(ctx, vm.ID, 0, "the rest of its disks to arrive from its last host or its backup", func(now record) (bool, error) { return !m.disksArrive(&now), nil }); err != nil {
			return out, scstore.Hint(err, "repeat the command once scstore volume info %s shows no missing blocks", shell.Operand(m.nameOf(vm.Disks[0].Volume)))
		}
		return m.snapshot(ctx, vm, req)
	}, func(there api.VMHost) (api.VMSnapshot, error) { return there.SnapshotVM(ctx, name, req) })
}

// disksArrive reports whether the host of a VM still fetches blocks that it has not got with a move.
func (r records) disksArrive(vm *record) (yes bool) {
	_ = r.Log.View(vm.group, func(s *meta.State) { // the log only fails when the host ends
		yes = slices.ContainsFunc(writtenBy(&vm.VM), func(id scstore.VolumeID) bool { return len(s.Tethers(id)) > 0 })
	})
	return yes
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
	if err := p.forgetParts(ctx, vm, req.Snapshot); err != nil {
		return out, err
	}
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
		defer p.WaiveLimits(&vm.VM)()
		return p.Hypervisor.Still(ctx, vm.ID, req.Quiesce, take)
	})
	if err == nil {
		err = p.recordSnapshot(ctx, vm, req.Snapshot)
	}
	if err != nil {
		for _, name := range made {
			err = errors.Join(err, p.Volumes.Discard(retry.Anew(ctx), name))
		}
		return out, err
	}
	return out, p.Volumes.Protect(ctx, vm.Disks[0].Volume, vm.group)
}

// checkSnapshot returns the names of the volumes, if all of them can get a snapshot. Errors: ErrInvalid,
// ErrExists, ErrNotFound.
func (p *processes) checkSnapshot(vm *record, snapshot string) (volumes []string, err error) {
	old, _ := p.snapshotNamed(vm, snapshot) // without one it has no disks
	if slices.ContainsFunc(old.Disks, func(d meta.VMSnapshotDisk) bool {
		return p.hasPart(snapshot, d) && (d == old.Disks[0] || slices.Contains(writtenBy(&vm.VM), d.Volume))
	}) {
		return nil, scstore.Hint(fmt.Errorf("snapshot %q: %w", vm.Name+"@"+snapshot, scstore.ErrExists), "choose another name, or remove the existing snapshot first: scstore vm rm %s", shell.Operand(vm.Name+"@"+snapshot))
	}
	for _, id := range writtenBy(&vm.VM) {
		if err := (meta.Command{Op: meta.Snapshot{ID: id, Name: snapshot, Position: scstore.Position{Epoch: 1}}}).Validate(); err != nil {
			return nil, err
		}
		name := p.pathOf(id)
		switch _, taken := p.snapOf(id, snapshot); {
		case name == "":
			return nil, fmt.Errorf("its disk %s has no name: %w", id, scstore.ErrNotFound)
		case taken:
			return nil, scstore.Hint(fmt.Errorf("snapshot %q: %w", name+"@"+snapshot, scstore.ErrExists), "choose another name, or remove the existing snapshot first: scstore volume rm %s", shell.Operand(name+"@"+snapshot))
		}
		volumes = append(volumes, name)
	}
	return volumes, nil
}

// forgetParts calls ForgetPart for each disk of a VM now, so that the guest is not paused meanwhile.
func (p *processes) forgetParts(ctx context.Context, vm *record, snapshot string) error {
	for _, id := range writtenBy(&vm.VM) {
		var volume meta.Record
		_ = p.Log.View(vm.group, func(s *meta.State) { volume, _ = s.Get(id) }) // the log only fails when the host ends
		if err := p.ForgetPart(ctx, meta.VMSnapshotDisk{Volume: id, Position: volume.Head}, snapshot); err != nil {
			return err
		}
	}
	return nil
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
