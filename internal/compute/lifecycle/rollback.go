package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/storage/history"
	"scstore/internal/storage/users"
	"scstore/vmm"
)

// RollbackVM returns the disks of a VM to a snapshot or a restore point, after each of them was checked.
func (m *Manager) RollbackVM(ctx context.Context, name string, req api.RollbackVM) (api.VMRollback, error) {
	return atOwner(ctx, m, "roll back", name, true, func(ctx context.Context, vm *record) (api.VMRollback, error) {
		r := rollback{Manager: m, vm: vm, req: req, out: api.VMRollback{VM: vm.Name, Snapshot: req.Snapshot, DryRun: req.DryRun, Kept: []string{}}}
		err := r.run(ctx)
		return r.out, err
	}, func(there api.VMHost) (api.VMRollback, error) { return there.RollbackVM(ctx, name, req) })
}

// rollback is one call of RollbackVM at the host of the VM.
type rollback struct {
	*Manager
	vm       *record
	req      api.RollbackVM
	out      api.VMRollback
	disks    []scstore.VolumeID // that return
	restored meta.VM            // the record afterwards
}

func (r *rollback) run(ctx context.Context) error {
	pause, err := r.History.Recorder.Pause(ctx, r.vm.Disks[0].Volume, r.vm.group, r.req.Snapshot, r.prepare)
	if err != nil {
		return err
	}
	end := sync.OnceFunc(pause.End)
	defer end()
	if r.out.Restarted {
		_, err := r.Disks.CheckUsers(ctx, users.Rollback, r.disks)
		if err != nil {
			return err
		}
		release, err := r.reserve(ctx)  // so that no guest is stopped for a rollback that does not fit
		if err != nil || r.req.DryRun { // the guest goes on writing, so a dry run reports no sizes
			return err
		}
		defer release()
		job.NoReturn(ctx)
		if err := r.stop(ctx, r.vm, true); err != nil {
			return err
		}
	}
	if err = r.each(ctx, true); err == nil {
		err = r.carryOut(ctx, pause)
	}
	if end(); !r.out.Restarted {
		return err
	} else if err != nil {
		return fmt.Errorf("it is stopped now: %w", err)
	}
	if _, err := r.StartVM(retry.Anew(ctx), r.vm.Name); err != nil {
		return fmt.Errorf("its disks have returned, and it is stopped: %s", err.Error()) // its code would say that nothing has changed
	}
	return nil
}

// prepare does what can be done while the guest runs, so that it is neither stopped for a rollback that would be
// refused, nor down while data arrive from another host.
func (r *rollback) prepare(ctx context.Context) error {
	if err := r.plan(); err != nil {
		return err
	}
	r.out.Restarted = r.req.Restart && vmm.UsesDisks(&r.vm.PlacedVM)
	if !r.out.Restarted {
		return nil
	}
	for _, id := range r.disks {
		if err := r.Snapshots.PrepareRollback(ctx, r.nameOf(id)+"@"+r.req.Snapshot); err != nil {
			return err
		}
	}
	return nil
}

// plan finds the disks and the hardware that return.
func (r *rollback) plan() error {
	s, err := r.snapshotNamed(r.vm, r.req.Snapshot)
	if err != nil {
		return err
	}
	if r.disks = r.divide(r.vm, s, &r.out); len(r.disks) == 0 {
		return scstore.Hint(fmt.Errorf("none of the snapshot's disks is still attached to the VM: %w", scstore.ErrInvalid), "attach these disks again: %s", shell.Some(r.out.Detached))
	}
	// A disk without its part would keep its present content beside the older one of the others.
	if lost := slices.DeleteFunc(r.lostParts(s), func(id scstore.VolumeID) bool { return !slices.Contains(r.disks, id) }); len(lost) > 0 {
		return r.incomplete(r.vm, s.Name, lost, "rollback")
	}
	if err := r.checkNewer(); err != nil {
		return err
	}
	r.restored = r.vm.Clone()
	setHardware(&r.restored, s.Hardware)
	if err := (&draft{vm: r.restored}).check(len(r.vm.Disks), 0); err != nil {
		return fmt.Errorf("the hardware of the snapshot: %w", err)
	}
	return nil
}

// checkNewer keeps a refusal on which programs of release 0.3 rely, for the requests that these can make. Errors: ErrBusy.
func (r *rollback) checkNewer() error {
	if r.req.KeepNewer || r.req.Restart || r.unfinishedRollback(r.vm).To != "" || !r.History.PolicyOf(r.vm.Disks[0].Volume, r.vm.group).IsZero() {
		return nil
	}
	for _, id := range r.disks {
		all := r.snapsOf(id)
		i := slices.IndexFunc(all, func(s meta.Snap) bool { return s.Name == r.req.Snapshot })
		if i >= 0 && slices.ContainsFunc(all, func(s meta.Snap) bool { return s.Position.Compare(all[i].Position) > 0 }) {
			return scstore.Hint(fmt.Errorf("newer snapshots exist: %w", scstore.ErrBusy), "to roll back anyway and keep the newer snapshots, use scstore vm rollback VM@SNAP --keep-newer")
		}
	}
	return nil
}

func (r *rollback) each(ctx context.Context, dryRun bool) error {
	for _, id := range r.disks {
		one, err := r.Snapshots.Rollback(ctx, r.nameOf(id)+"@"+r.req.Snapshot, dryRun)
		if err != nil {
			return err
		}
		r.out.Disks = append(r.out.Disks, one)
	}
	return nil
}

// reserve reserves the space for all disks. A dry run only checks it.
func (r *rollback) reserve(ctx context.Context) (release func(), err error) {
	var names []string
	for _, id := range r.disks {
		names = append(names, r.nameOf(id)+"@"+r.req.Snapshot)
	}
	return r.Snapshots.ReserveRollback(ctx, names, r.req.DryRun)
}

// carryOut reserves the space, keeps the present as a restore point, and then returns the disks one by one.
func (r *rollback) carryOut(ctx context.Context, pause *history.Pause) error {
	release, err := r.reserve(ctx)
	if err != nil || r.req.DryRun {
		return err
	}
	defer release()
	job.NoReturn(ctx)
	r.out.Disks = nil
	err = r.alone(ctx, r.vm.ID, func() (err error) { // so no process starts between two disks
		ctx := retry.Anew(ctx)
		if r.out.Undo, err = pause.KeepPresent(ctx, meta.PointUndo); err != nil {
			return err
		}
		if err := r.nextGeneration(ctx, &r.restored, r.vm.group); err != nil { // first: one too many does no harm
			return err
		}
		return r.markedUnfinished(ctx, r.restore)
	})
	if err != nil && len(r.out.Disks) > 0 {
		err = r.partlyRolledBack(err)
	}
	return err
}

func (r *rollback) restore(ctx context.Context) error {
	if err := r.each(ctx, false); err != nil || r.restored.Hardware() == r.vm.Hardware() {
		return err
	}
	return r.propose(ctx, r.vm.group, meta.ChangeVM{VM: r.restored})
}

// markedUnfinished keeps the VM from starting until a function has returned all its disks.
func (r *rollback) markedUnfinished(ctx context.Context, restore func(context.Context) error) error {
	earlier := r.unfinishedRollback(r.vm)
	if r.out.Undo == "" || len(r.disks) == 1 && earlier.To == "" { // without restore points the log has no memos either
		return restore(ctx)
	}
	if earlier.To != "" && earlier.Undo != r.req.Snapshot { // nobody wants the mixture back
		r.out.Undo = earlier.Undo
	}
	if err := r.setUnfinished(ctx, r.vm, unfinished{r.req.Snapshot, r.out.Undo}); err != nil {
		return err
	}
	switch err := restore(ctx); {
	case err == nil:
		return r.setUnfinished(retry.Anew(ctx), r.vm, unfinished{})
	case len(r.out.Disks) == 0 && (errors.Is(err, scstore.ErrNoSpace) || errors.Is(err, scstore.ErrBusy)): // nothing has changed
		return errors.Join(err, r.setUnfinished(retry.Anew(ctx), r.vm, earlier))
	default:
		return err
	}
}

// partlyRolledBack returns the error of a rollback that has changed some disks. It wraps only a cause that leaves
// the outcome open, because the others promise that nothing was changed.
func (r *rollback) partlyRolledBack(cause error) error {
	hint := "repeat the command before you start the VM, or its disks will be from different points in time"
	if r.out.Undo != "" {
		hint = "repeat the command, or undo it with scstore vm rollback " + shell.Operand(r.vm.Name+"@"+r.out.Undo) + "; the VM does not start until then"
	}
	if errors.Is(cause, scstore.ErrNoSpace) {
		hint = "free space, and " + hint
	}
	if !errors.Is(cause, scstore.ErrIndeterminate) {
		cause = errors.New(cause.Error())
	}
	return scstore.Hint(fmt.Errorf("only %d of %d disks were rolled back: %w", len(r.out.Disks), len(r.disks), cause), "%s", hint)
}

// divide returns the disks that both a VM and its snapshot have, and names the others in the result.
func (p *processes) divide(vm *record, s meta.VMSnapshot, out *api.VMRollback) (both []scstore.VolumeID) {
	now := writtenBy(&vm.VM)
	for _, d := range s.Disks {
		if slices.Contains(now, d.Volume) {
			both = append(both, d.Volume)
		} else {
			out.Detached = append(out.Detached, p.nameOf(d.Volume))
		}
	}
	for _, id := range now {
		if !slices.Contains(both, id) {
			out.Kept = append(out.Kept, p.nameOf(id))
		}
	}
	return both
}

func setHardware(vm *meta.VM, h meta.VMHardware) {
	vm.CPUModel, vm.Firmware, vm.Bus, vm.NIC = h.CPUModel, h.Firmware, h.Bus, h.NIC
}
