package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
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

// pointOf returns the restore point of a volume with a name, in whichever group it is.
func pointOf(log cluster.State, id scstore.VolumeID, name string) (p meta.RestorePoint, has bool) {
	atMs, isPoint := rules.ParsePointName(name)
	for _, g := range cluster.VolumeGroupIDs() {
		if isPoint && !has {
			_ = log.View(g, func(s *meta.State) { // the log only fails when the host ends
				if _, removed := s.Past().Removal(id); !removed {
					p, has = s.Past().Point(id, atMs)
				}
			})
		}
	}
	return p, has
}

// machineAt returns a VM as it was at a restore point.
func machineAt(log cluster.State, vm *record, name string) (rules.Machine, bool) {
	p, _ := pointOf(log, vm.Disks[0].Volume, name)
	return rules.DecodeMachine(p.Machine)
}

// snapOf returns a restore point or a snapshot of a volume.
func (r records) snapOf(id scstore.VolumeID, name string) (meta.Snap, bool) {
	if p, has := pointOf(r.Log, id, name); has {
		return meta.Snap{Name: name, Position: p.Position, SizeBytes: p.SizeBytes, CreatedAtMs: p.AtMs}, true
	}
	for _, s := range r.snapsOf(id) {
		if s.Name == name {
			return s, true
		}
	}
	return meta.Snap{}, false
}

// hasPart reports whether the snapshot of a disk is still the one that was taken with a VM's.
func (r records) hasPart(name string, d meta.VMSnapshotDisk) bool {
	now, has := r.snapOf(d.Volume, name)
	return has && now.Position == d.Position
}

// exists reports whether some part of a VM's snapshot is left.
func (r records) exists(s meta.VMSnapshot) bool {
	return slices.ContainsFunc(s.Disks, func(d meta.VMSnapshotDisk) bool { return r.hasPart(s.Name, d) })
}

// lostParts returns the volumes whose part of a VM's snapshot was removed, replaced, or left out by a promote.
func (r records) lostParts(s meta.VMSnapshot) (lost []scstore.VolumeID) {
	for _, d := range s.Disks {
		gone := !r.hasPart(s.Name, d)
		for _, g := range cluster.VolumeGroupIDs() {
			_ = r.Log.View(g, func(s *meta.State) { gone = gone || s.LeftOut(d.Volume, d.Position) }) // the log only fails when the host ends
		}
		if gone {
			lost = append(lost, d.Volume)
		}
	}
	return lost
}

// incomplete returns the error for a snapshot that has lost the parts of these volumes. verb is the command that
// uses a single part.
func (r records) incomplete(vm *record, snapshot string, lost []scstore.VolumeID, verb string) error {
	var names []string
	for _, id := range lost {
		names = append(names, r.nameOf(id)+"@"+snapshot)
	}
	err := fmt.Errorf("snapshot %q is incomplete without %s, which was removed or lost: %w", vm.Name+"@"+snapshot, shell.Some(names), scstore.ErrNotFound)
	var removal meta.Removal
	_ = r.Log.View(vm.group, func(s *meta.State) { removal, _ = s.Past().Removal(lost[0]) }) // the log only fails when the host ends
	if _, isPoint := rules.ParsePointName(snapshot); isPoint && removal.UntilMs != 0 {
		return scstore.Hint(err, "that disk is in the trash: scstore volume undelete %s", shell.Operand(history.DecodeLabel(removal.Details).Name))
	}
	return scstore.Hint(err, "use another snapshot, or use the remaining disk snapshots individually: scstore volume %s %s", shell.Quote(verb), shell.Operand("DISK@"+snapshot))
}

// snapshots returns those of a VM, by name. They include the parts that are lost.
func (r records) snapshots(vm *record) (list []meta.VMSnapshot) {
	for _, s := range vm.Snapshots {
		if r.exists(s) {
			list = append(list, s)
		}
	}
	for _, first := range r.snapsOf(vm.Disks[0].Volume) {
		if slices.ContainsFunc(list, func(s meta.VMSnapshot) bool { return s.Name == first.Name }) {
			continue
		}
		recorded := false
		r.eachWith(meta.VMSnapshotDisk{Volume: vm.Disks[0].Volume, Position: first.Position}, first.Name, func(of *record, s meta.VMSnapshot) {
			recorded = true
			if of.ID == vm.ID { // after the caller has read the VM's record
				list = append(list, s)
			}
		})
		if !recorded {
			list = append(list, r.unrecorded(vm, first))
		}
	}
	slices.SortFunc(list, func(a, b meta.VMSnapshot) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// eachWith calls f with the recorded snapshots of a name that have a part.
func (r records) eachWith(disk meta.VMSnapshotDisk, name string, f func(vm *record, s meta.VMSnapshot)) {
	all, _ := r.collect(func(s *meta.State) []meta.PlacedVM { return s.VMsWithSnapshotOf(disk) }) // the log only fails when the host ends
	for i := range all {
		for _, s := range all[i].Snapshots {
			if s.Name == name && slices.Contains(s.Disks, disk) {
				f(&all[i], s)
			}
		}
	}
}

// claimed reports whether the snapshot of a volume is part of a recorded one.
func (r records) claimed(id scstore.VolumeID, snap meta.Snap) (yes bool) {
	r.eachWith(meta.VMSnapshotDisk{Volume: id, Position: snap.Position}, snap.Name, func(*record, meta.VMSnapshot) { yes = true })
	return yes
}

// SnapshotsWith returns the snapshots of VMs, as VM@SNAPSHOT, that have the snapshot of a volume and others.
func (p *processes) SnapshotsWith(id scstore.VolumeID, g meta.GroupID, snap meta.Snap) (names []string) {
	disk := meta.VMSnapshotDisk{Volume: id, Position: snap.Position}
	add := func(vm *record, s meta.VMSnapshot) {
		if slices.ContainsFunc(s.Disks, func(d meta.VMSnapshotDisk) bool { return d != disk && p.hasPart(s.Name, d) }) {
			names = append(names, vm.Name+"@"+s.Name)
		}
	}
	p.eachWith(disk, snap.Name, add)
	if placed, attached := p.MachineOf(id, g); attached && len(names) == 0 { // its snapshot may have no record
		vm := &record{PlacedVM: placed, group: g}
		if s, err := p.snapshotNamed(vm, snap.Name); err == nil && slices.Contains(s.Disks, disk) {
			add(vm, s)
		}
	}
	return names
}

// ForgetPart is called before a volume gets a snapshot with a name that is free. disk has the volume's head. If the
// snapshot of a VM had a part with this name and position, the new one would take its place, although it belongs to
// another VM or to none. So the record is told first that its part was removed.
func (r records) ForgetPart(ctx context.Context, disk meta.VMSnapshotDisk, name string) (err error) {
	r.eachWith(disk, name, func(vm *record, s meta.VMSnapshot) {
		if r.hasPart(name, disk) { // another command was faster, and this one will be refused
			return
		}
		s = s.Without(func(d meta.VMSnapshotDisk) bool { return !r.hasPart(name, d) })
		err = errors.Join(err, r.propose(ctx, vm.group, meta.SnapshotVM{ID: vm.ID, Snapshot: s}))
	})
	return err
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

// snapshotNamed returns a restore point or a snapshot of a VM. Errors: ErrNotFound.
func (r records) snapshotNamed(vm *record, name string) (meta.VMSnapshot, error) {
	if then, has := machineAt(r.Log, vm, name); has {
		s := meta.VMSnapshot{Name: name, Hardware: then.Hardware()}
		then.Seed = scstore.VolumeID{} // no guest writes it
		for _, id := range then.Volumes() {
			part, _ := pointOf(r.Log, id, name) // lostParts finds one that is gone
			s.Disks = append(s.Disks, meta.VMSnapshotDisk{Volume: id, Position: part.Position})
		}
		return s, nil
	}
	for _, s := range r.snapshots(vm) {
		if s.Name == name {
			return s, nil
		}
	}
	return meta.VMSnapshot{}, scstore.Hint(fmt.Errorf("snapshot %q: %w", vm.Name+"@"+name, scstore.ErrNotFound), "list the VM's snapshots with scstore vm info %s", shell.Operand(vm.Name))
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
		if !r.exists(s) {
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
		for _, id := range r.lostParts(s) {
			if out.IncompleteSnapshots == nil {
				out.IncompleteSnapshots = map[string][]string{}
			}
			out.IncompleteSnapshots[s.Name] = append(out.IncompleteSnapshots[s.Name], r.nameOf(id))
		}
		for _, d := range s.Disks {
			if !r.hasPart(s.Name, d) {
				continue
			}
			snap, _ := r.snapOf(d.Volume, s.Name)
			disk := api.VMDisk{Volume: r.pathOf(d.Volume), ID: d.Volume, SizeBytes: snap.SizeBytes, Variables: d.Volume == vm.Variables}
			out.SnapshotDisks[s.Name] = append(out.SnapshotDisks[s.Name], disk)
		}
	}
}
