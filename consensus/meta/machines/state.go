package machines

import (
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Volumes are the volumes of the group, which VMs have as disks.
type Volumes interface {
	// Writable returns CodeOK with the id, fence and head of a volume, or why it cannot be written.
	Writable(scstore.VolumeID) subject.Result
	// Owner returns the owner of a volume that exists; "" if it has none, as after Revoke.
	Owner(scstore.VolumeID) scstore.DiskID
	// Moving reports whether a hand-off of a volume that exists is intended.
	Moving(scstore.VolumeID) bool
	// Removed reports whether a disk was removed from the group.
	Removed(scstore.DiskID) bool
}

// State has virtual machines, or their names. Its exported methods are queries, which meta.State promotes.
type State struct {
	group   *subject.Group
	volumes Volumes
	unnamed func(name string)

	vmNames map[string]*VMName // in the namespace group
	vms     map[VMID]*VM       // in a volume group
	index   index              // of vms
}

// Subject is a State with the methods that only package meta and other subjects call.
type Subject struct{ *State }

// Init makes s the state of a new group. unnamed is called when a VM has lost its name.
func Init(s *State, group *subject.Group, volumes Volumes, unnamed func(name string)) Subject {
	*s = State{
		group:   group,
		volumes: volumes,
		unnamed: unnamed,
		vmNames: map[string]*VMName{},
		vms:     map[VMID]*VM{},
		index:   indexOf(nil),
	}
	return Subject{s}
}

// Apply implements subject.Part.
func (s Subject) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Empty implements subject.Part.
func (s Subject) Empty() bool {
	return len(s.vmNames)+len(s.vms) == 0
}

// Uses reports whether a volume is a disk of a VM.
func (s Subject) Uses(id scstore.VolumeID) bool { return s.vmOf(id) != nil }

// CheckMove checks a hand-off against the VMs that have its volumes: a VM does not run
// during one unless it migrates, and all volumes of a VM that the source owns move together.
func (s Subject) CheckMove(from scstore.DiskID, moved []scstore.VolumeID) subject.Result {
	for _, id := range moved {
		v := s.vmOf(id)
		switch {
		case v == nil:
			continue
		case v.Wanted == VMRunning || v.Wanted != VMMigrating && v.Report.State == VMRunning:
			return subject.Result{Code: subject.CodeVMRuns, ID: id}
		}
		for _, other := range v.Volumes() {
			if s.volumes.Owner(other) == from && !slices.Contains(moved, other) {
				return subject.Result{Code: subject.CodeVMTogether, ID: other}
			}
		}
	}
	return subject.Result{Code: subject.CodeOK}
}

// Resume lets the VMs run whose hand-off is decided now: those that have stopped for it
// begin their next run, and the others continue.
func (s Subject) Resume(moved []scstore.VolumeID) {
	for _, id := range moved {
		v := s.vmOf(id)
		switch {
		case v == nil:
		case v.Wanted == VMMigrating:
			s.edit(v, func() { v.Wanted = VMRunning })
		case v.Wanted == VMMoving && v.Run < subject.MaxCounter-1:
			s.edit(v, func() { v.Wanted, v.Run = VMRunning, v.Run+1 })
		}
	}
}

// EndRun ends the latest run of the VM that has a volume, because its owner loses the right to
// write. Wherever that run has a process, it may know of writes that the volume will not have.
func (s Subject) EndRun(id scstore.VolumeID, byCluster bool) {
	v := s.vmOf(id)
	if v != nil && s.group.Level >= subject.LevelIdentity {
		v.Identity.Generation = min(v.Identity.Generation+1, subject.MaxCounter-1)
	}
	if v == nil || v.Run == 0 || v.ended() {
		return
	}
	failed := VMReport{Run: v.Run, State: VMFailed, Disk: s.vmDisk(v), Detail: detailPromoted}
	if failed.Disk == "" {
		return
	}
	s.edit(v, func() { v.lose(failed, byCluster) })
}

// These say why a run has ended with the loss of its disks. They are stored, so they must not change.
const (
	detailPromoted  = "a disk was promoted"
	detailTakenOver = "its host was lost, and its disks were taken over"
)

// EndedByFailover reports whether the VM's last run has ended because a promote or a takeover took its disks.
func (r VMReport) EndedByFailover() bool {
	return r.State == VMFailed && (r.Detail == detailPromoted || r.Detail == detailTakenOver)
}

// lose records that the latest run has failed with the loss of its disks.
func (v *VM) lose(failed VMReport, byCluster bool) {
	if byCluster {
		failed.Detail = detailTakenOver
		if v.Restart != RestartAnywhere {
			v.Wanted = VMStopped
		} else if v.Wanted == VMMoving {
			v.Wanted = VMRunning
		}
	}
	if v.report(failed); byCluster {
		v.Restarts = 0 // it has not failed by itself, so it does not rest
	}
}

// Together returns the volumes of the VM that has a volume, ascending; without a VM, the volume.
func (s *State) Together(id scstore.VolumeID) []scstore.VolumeID {
	if v := s.vmOf(id); v != nil {
		return v.Volumes()
	}
	return []scstore.VolumeID{id}
}

var _ subject.Heir = Subject{}

// AfterRemovals implements subject.Heir.
func (s Subject) AfterRemovals() (list []subject.Op) {
	for _, v := range s.placedSet(s.index.awaited) {
		if v.Disk != "" && s.volumes.Removed(v.Disk) {
			list = append(list, ReportVM{ID: v.ID, Report: VMReport{Run: v.Run, State: VMFailed, Disk: v.Disk, Detail: "its host was removed"}})
		}
	}
	return list
}
