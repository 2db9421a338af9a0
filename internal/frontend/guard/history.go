package guard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// Undelete counts against the quota.
func (g Guard) Undelete(ctx context.Context, req api.Undelete) (api.Undeleted, error) {
	return spend(ctx, g.behind, caller.Need(ctx, operator, req.Name, req.As), cmp.Or(req.As, req.Name), func() (api.Amount, error) {
		trial := req
		trial.DryRun = true
		out, err := g.Calls.Undelete(ctx, trial)
		req.ID = out.Removed.ID // a larger one may be removed under this name meanwhile
		return out.Amount, err
	}, func() (api.Undeleted, error) { return g.Calls.Undelete(ctx, req) })
}

// Drill also needs a role for all disks.
func (g Guard) Drill(ctx context.Context, name string, req api.Drill) (api.DrillReport, error) {
	for _, vm := range append([]string{name}, req.With...) {
		if err := g.needDisks(ctx, operator, vm, anyDisk); err != nil && req.From == "" { // the disks of a backup are checked when it is read
			return api.DrillReport{}, err
		}
	}
	return g.Calls.Drill(ctx, name, req)
}

// atSnapshot returns the disks that a clone gets from a snapshot or a restore point of a VM, without the seed. For a
// restore point it gives the VM the size that it had then.
func (b behind) atSnapshot(ctx context.Context, vm *api.VM, snapshot string) ([]api.VMDisk, error) {
	disks, known := vm.SnapshotDisks[snapshot]
	if _, notATime := time.Parse(time.RFC3339, snapshot); known || notATime != nil {
		return disks, nil //nolint:nilerr // the clone reports a wrong name
	}
	h, err := b.s.History(ctx, api.HistoryQuery{Name: vm.Name, Of: api.SubjectVM, At: snapshot})
	if err != nil {
		return nil, err
	} else if h.Points[0].Name != snapshot {
		return nil, fmt.Errorf("restore point %q: %w", vm.Name+"@"+snapshot, scstore.ErrNotFound)
	}
	vm.CPUs, vm.MemoryBytes = h.Points[0].CPUs, h.Points[0].MemoryBytes
	return slices.DeleteFunc(h.Points[0].Disks, func(d api.VMDisk) bool { return d.Seed }), nil
}

// history removes the hidden parts of histories, of the trash and of drills.
func (s redactor) history(v any) (known bool) {
	seen := func(snapshot api.ScheduledSnapshot) bool { return s.Sees(snapshot.Name) }
	switch v := v.(type) {
	case *[]api.HistorySetting:
		keep(s, v, func(h api.HistorySetting) bool { return h.Name == "/" || s.Sees(h.Name) })
	case *api.HistoryChange:
		keep(s, &v.Snapshots, seen)
		v.Warnings = s.texts(v.Warnings)
	case *api.History:
		v.From = s.text(v.From)
		keep(s, &v.Snapshots, seen)
		for i := range v.Points {
			keep(s, &v.Points[i].Disks, func(d api.VMDisk) bool { return s.Sees(d.Volume) })
		}
		if v.LastDrill != nil && s.Sees(v.LastDrill.VM) {
			s.result(v.LastDrill)
		} else {
			v.LastDrill = nil
		}
	case *[]api.Removed:
		keep(s, v, func(r api.Removed) bool { return s.Sees(r.Name) })
	case *api.Removed: // it is what the caller has named
	case *api.Undeleted:
		keep(s, &v.Volumes, s.Sees)
		v.Warnings = s.texts(v.Warnings)
	case *api.DrillReport:
		keep(s, &v.Verdicts, func(d api.DrillVerdict) bool { return s.Sees(d.VM) })
		v.Warnings = s.texts(v.Warnings)
	case *api.DrillVerdict:
		v.Failure = s.text(v.Failure)
	default:
		return false
	}
	return true
}
