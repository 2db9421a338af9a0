package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/storage/replica"
)

// Disks move between VMs and keep their snapshots, so a name does not say which disks a VM's snapshot has. Its record
// does. Release 0.2 wrote none, and neither does a cluster that still has such a host. Those snapshots are told
// apart by their times.
const (
	togetherMs = 2000 // at most this lies between the disks of one snapshot
	jitterMs   = 10   // a smaller difference says nothing
)

// snapsOf returns the snapshots that users have made of a volume, in whichever group it is.
func (r records) snapsOf(id scstore.VolumeID) (list []meta.Snap) {
	for _, g := range cluster.VolumeGroupIDs() {
		if _ = r.Log.View(g, func(s *meta.State) { list = slices.Clone(s.Snapshots(id)) }); len(list) > 0 { // the log only fails when the host ends
			break
		}
	}
	return slices.DeleteFunc(list, func(s meta.Snap) bool { return strings.HasPrefix(s.Name, replica.CopyPrefix) })
}

// snapOf returns one of them.
func (r records) snapOf(id scstore.VolumeID, name string) (meta.Snap, bool) {
	for _, s := range r.snapsOf(id) {
		if s.Name == name {
			return s, true
		}
	}
	return meta.Snap{}, false
}

// remaining returns a record without the disks whose snapshot was removed or replaced. It ends with its first disk.
func (r records) remaining(s meta.VMSnapshot) (_ meta.VMSnapshot, exists bool) {
	gone := func(d meta.VMSnapshotDisk) bool {
		now, _ := r.snapOf(d.Volume, s.Name)
		return now.Position != d.Position
	}
	exists = !gone(s.Disks[0])
	s.Disks = slices.DeleteFunc(slices.Clone(s.Disks), gone)
	return s, exists
}

// snapshots returns those of a VM, by name.
func (r records) snapshots(vm *record) (list []meta.VMSnapshot) {
	for _, s := range vm.Snapshots {
		if s, exists := r.remaining(s); exists {
			list = append(list, s)
		}
	}
	for _, first := range r.snapsOf(vm.Disks[0].Volume) {
		if slices.ContainsFunc(list, func(s meta.VMSnapshot) bool { return s.Name == first.Name }) {
			continue
		}
		if !r.claimed(vm.Disks[0].Volume, first) {
			list = append(list, r.unrecorded(vm, first))
		}
	}
	slices.SortFunc(list, func(a, b meta.VMSnapshot) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// claimed reports whether the snapshot of a volume is part of a recorded one.
func (r records) claimed(id scstore.VolumeID, snap meta.Snap) bool {
	disk := meta.VMSnapshotDisk{Volume: id, Position: snap.Position}
	all, _ := r.collect(func(s *meta.State) []meta.PlacedVM { return s.VMsWithSnapshotOf(disk) }) // the log only fails when the host ends
	for i := range all {
		for _, s := range all[i].Snapshots {
			if s.Name == snap.Name && slices.Contains(s.Disks, disk) {
				_, exists := r.remaining(s)
				return exists
			}
		}
	}
	return false
}

// unrecorded completes a snapshot of a VM's first disk. An attached disk belongs to it if its snapshot was taken at
// that time, and not nearer to one of another VM.
func (r records) unrecorded(vm *record, first meta.Snap) meta.VMSnapshot {
	s := meta.VMSnapshot{Name: first.Name, Hardware: vm.Hardware()}
	for _, id := range writtenBy(&vm.VM) {
		snap, has := r.snapOf(id, first.Name)
		from := func(other meta.Snap) int64 {
			return max(snap.CreatedAtMs-other.CreatedAtMs, other.CreatedAtMs-snap.CreatedAtMs)
		}
		nearer := func(other record) bool {
			theirs, has := r.snapOf(other.Disks[0].Volume, first.Name)
			return has && from(theirs)+jitterMs < from(first)
		}
		own := id == vm.Disks[0].Volume || id == vm.Variables || slices.Contains(vm.Disks, meta.VMDisk{Volume: id, Made: true})
		if has && (own || from(first) <= togetherMs && !r.claimed(id, snap) && !r.anyVM(nearer)) {
			s.Disks = append(s.Disks, meta.VMSnapshotDisk{Volume: id, Position: snap.Position})
		}
	}
	return s
}

// anyVM reads all VMs. Only a snapshot without a record needs that, and only for a further disk that was attached.
func (r records) anyVM(is func(record) bool) bool {
	all, _ := r.all() // the log only fails when the host ends
	return slices.ContainsFunc(all, is)
}

// snapshotNamed returns a snapshot of a VM. Errors: ErrNotFound.
func (r records) snapshotNamed(vm *record, name string) (meta.VMSnapshot, error) {
	for _, s := range r.snapshots(vm) {
		if s.Name == name {
			return s, nil
		}
	}
	return meta.VMSnapshot{}, scstore.Hint(fmt.Errorf("snapshot %q: %w", vm.Name+"@"+name, scstore.ErrNotFound), "list them with scstore vm info %s", shell.Operand(vm.Name))
}

// recordSnapshot records the snapshots that the disks of a VM have just got. A crash before it leaves one without a record.
func (r records) recordSnapshot(ctx context.Context, vm *record, name string) error {
	if !r.Log.TryRaise(ctx, vm.group, meta.LevelOrigins) {
		return nil
	}
	op := meta.SnapshotVM{ID: vm.ID, Snapshot: meta.VMSnapshot{Name: name, Hardware: vm.Hardware()}}
	for _, id := range writtenBy(&vm.VM) {
		snap, has := r.snapOf(id, name)
		if !has {
			return fmt.Errorf("snapshot %q was removed meanwhile: %w", r.nameOf(id)+"@"+name, scstore.ErrNotFound)
		}
		op.Snapshot.Disks = append(op.Snapshot.Disks, meta.VMSnapshotDisk{Volume: id, Position: snap.Position})
	}
	for _, s := range vm.Snapshots {
		if _, exists := r.remaining(s); !exists {
			op.Gone = append(op.Gone, s.Name)
		}
	}
	return r.propose(ctx, vm.group, op)
}

// addSnapshots adds the snapshots of a VM to its description.
func (r records) addSnapshots(vm *record, out *api.VM) {
	out.SnapshotDisks = map[string][]api.VMDisk{}
	for _, s := range r.snapshots(vm) {
		out.Snapshots = append(out.Snapshots, s.Name)
		for _, d := range s.Disks {
			snap, _ := r.snapOf(d.Volume, s.Name)
			disk := api.VMDisk{Volume: r.pathOf(d.Volume), ID: d.Volume, SizeBytes: snap.SizeBytes, Variables: d.Volume == vm.Variables}
			out.SnapshotDisks[s.Name] = append(out.SnapshotDisks[s.Name], disk)
		}
	}
}
