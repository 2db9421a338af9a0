package machines

import (
	"maps"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Usage is what some VMs count for a quota.
type Usage struct{ VMs, CPUs, MemoryBytes int64 }

// vmSet is a set of records.
type vmSet map[*VM]struct{}

// index answers questions about VMs without a scan. It is derived from the records and never encoded. So whoever
// changes a record removes it from the index first, and adds it again afterwards (State.edit).
type index struct {
	byVolume   map[scstore.VolumeID]*VM
	byCD       map[scstore.VolumeID]vmSet
	bySnapshot map[SnapshotDisk]vmSet
	byFolder   map[string]Usage // by the first part of a name that has several
	active     vmSet
	awaited    vmSet // see awaitsReport
}

func indexOf(vms map[VMID]*VM) index {
	x := index{
		byVolume: map[scstore.VolumeID]*VM{}, byCD: map[scstore.VolumeID]vmSet{}, bySnapshot: map[SnapshotDisk]vmSet{},
		byFolder: map[string]Usage{}, active: vmSet{}, awaited: vmSet{},
	}
	for _, v := range vms {
		x.add(v)
	}
	return x
}

func (x *index) add(v *VM) {
	for _, id := range v.Volumes() {
		x.byVolume[id] = v
	}
	if !v.CD.IsZero() {
		join(x.byCD, v.CD, v)
	}
	for _, s := range v.Snapshots {
		for _, d := range s.Disks {
			join(x.bySnapshot, d, v)
		}
	}
	if v.Active() {
		x.active[v] = struct{}{}
	}
	if v.awaitsReport() {
		x.awaited[v] = struct{}{}
	}
	x.count(v, 1)
}

func (x *index) remove(v *VM) {
	for _, id := range v.Volumes() {
		delete(x.byVolume, id)
	}
	leave(x.byCD, v.CD, v)
	for _, s := range v.Snapshots {
		for _, d := range s.Disks {
			leave(x.bySnapshot, d, v)
		}
	}
	delete(x.active, v)
	delete(x.awaited, v)
	x.count(v, -1)
}

// count adds a VM to the usage of its folder, or subtracts it if sign is -1.
func (x *index) count(v *VM, sign int64) {
	folder, _, inFolder := strings.Cut(v.Name, "/")
	if !inFolder {
		return
	}
	cpus, memory := v.Uses()
	u := x.byFolder[folder]
	x.byFolder[folder] = Usage{u.VMs + sign, u.CPUs + sign*int64(cpus), u.MemoryBytes + sign*memory}
	if u.VMs+sign == 0 {
		delete(x.byFolder, folder)
	}
}

func join[K comparable](sets map[K]vmSet, key K, v *VM) {
	if sets[key] == nil {
		sets[key] = vmSet{}
	}
	sets[key][v] = struct{}{}
}

func leave[K comparable](sets map[K]vmSet, key K, v *VM) {
	if delete(sets[key], v); len(sets[key]) == 0 {
		delete(sets, key)
	}
}

func (x *index) equal(y index) bool {
	same := maps.Equal[vmSet, vmSet]
	return maps.Equal(x.byVolume, y.byVolume) && maps.EqualFunc(x.byCD, y.byCD, same) && maps.EqualFunc(x.bySnapshot, y.bySnapshot, same) &&
		maps.Equal(x.byFolder, y.byFolder) && same(x.active, y.active) && same(x.awaited, y.awaited)
}

// edit calls change, which changes a record, and keeps the index up to date.
func (s *State) edit(v *VM, change func()) {
	s.index.remove(v)
	change()
	s.index.add(v)
}

// vmOf returns the VM that has a volume, or nil.
func (s *State) vmOf(id scstore.VolumeID) *VM { return s.index.byVolume[id] }

// Active reports whether a VM should run, or still does.
func (v VM) Active() bool { return v.Wanted != VMStopped || v.Report.State == VMRunning }

// awaitsReport reports whether the latest run cannot end without a report from its host.
func (v *VM) awaitsReport() bool {
	return v.Run > 0 && (v.Report.State == VMRunning || v.Wanted != VMRunning && v.Report.Run != v.Run)
}

// VMs returns the virtual machines of a group, by id.
func (s *State) VMs() []PlacedVM { return s.placedByID(slices.Collect(maps.Values(s.vms))) }

// ActiveVMs returns the VMs that are Active, by id. The others cost nothing.
func (s *State) ActiveVMs() []PlacedVM { return s.placedSet(s.index.active) }

// VMsWithCD returns the VMs that have an image in their drive, by id. The others cost nothing.
func (s *State) VMsWithCD(image scstore.VolumeID) []PlacedVM { return s.placedSet(s.index.byCD[image]) }

// VMsWithSnapshotOf returns the VMs that have recorded a snapshot with this disk, by id. The others cost nothing.
func (s *State) VMsWithSnapshotOf(d SnapshotDisk) []PlacedVM {
	return s.placedSet(s.index.bySnapshot[d])
}

// VMUsage returns the sum of VM.Uses for the VMs below a folder of the root.
func (s *State) VMUsage(folder string) Usage { return s.index.byFolder[folder] }

// HasVMAt reports whether a disk owns the volumes of some VM. It stops at the first one, and copies no record.
func (s *State) HasVMAt(disk scstore.DiskID) bool {
	for _, v := range s.vms {
		if s.volumes.Owner(v.Disks[0].Volume) == disk && s.vmDisk(v) == disk {
			return true
		}
	}
	return false
}

func (s *State) placedSet(set vmSet) []PlacedVM { return s.placedByID(slices.Collect(maps.Keys(set))) }

func (s *State) placedByID(vms []*VM) (list []PlacedVM) {
	slices.SortFunc(vms, func(a, b *VM) int { return subject.CompareBytes(a.ID, b.ID) })
	list = slices.Grow(list, len(vms))
	for _, v := range vms {
		list = append(list, s.placed(v))
	}
	return list
}
