package machines

import (
	"encoding/hex"
	"fmt"
	"slices"
	"unicode/utf8"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of virtual machines.
const (
	MaxVMs         = 4096 // of a group
	MaxVMNames     = 1 << 16
	MaxVMDisks     = subject.MaxMoveVolumes - 1 // the seed is one more
	MaxVMCPUs      = 256
	MaxVMMemory    = 16 << 40 // bytes
	MaxVMArguments = 2048     // bytes of the kernel's command line
	MaxVMDetail    = 1024     // bytes of a report's text
)

// VMID identifies a virtual machine. It is random.
type VMID [16]byte

// String returns the id as 32 hexadecimal digits.
func (v VMID) String() string { return hex.EncodeToString(v[:]) }

// RunState is what a VM should do, or what its host reports.
type RunState uint8

// The states; stored, never renumber.
const (
	VMStopped RunState = 1
	VMRunning RunState = 2
	VMMoving  RunState = 3 // only wanted: it stops for a hand-off, whose decision starts it again
	VMFailed  RunState = 4 // only reported: it did not start, or ended without being asked to
	// VMMigrating is only wanted: its run continues at whichever host owns the disks once a
	// hand-off is decided. Until then the guest runs, or is paused, where it was.
	VMMigrating RunState = 5
)

// VMRestart says what happens when a VM fails.
type VMRestart uint8

// The policies; stored, never renumber.
const (
	RestartNo        VMRestart = 1 // it stays stopped
	RestartOnFailure VMRestart = 2 // it starts again
	RestartAnywhere  VMRestart = 3 // also at the host that takes its disks over; from subject.LevelFailover on
)

// VMDisk is a disk of a VM.
type VMDisk struct {
	Volume scstore.VolumeID
	Made   bool // it was created with the VM, and is removed with it
}

// VMReport is the latest report about a run.
type VMReport struct {
	Run    uint64 // the run; 0 before the first report
	State  RunState
	Disk   scstore.DiskID // of the host that reported
	Detail string         // how the run ended
}

// VM is a virtual machine. It runs at the host that owns all of its volumes, which are in
// its group. So whatever moves the volumes moves the VM, in the same log entry.
type VM struct {
	ID          VMID
	Name        string // as in the namespace (NameVM)
	CPUs        uint32
	CPUModel    string // what the guest sees, the same at every host
	MemoryBytes int64
	Disks       []VMDisk         // in the guest's order; it boots from the first one
	Seed        scstore.VolumeID // read-only disk with the guest's configuration; zero for none
	Kernel      bool             // boots the kernel on the seed
	Arguments   string           // of that kernel
	Restart     VMRestart
	CreatedAtMs int64 // proposer's clock
	Settings
	Revision uint64 // how often the definition was changed

	// These have operations of their own, which replace their lists and never change them.
	Layout    Layout
	Snapshots []Snapshot
	Identity  Identity

	Peak     Peak
	Wanted   RunState
	Run      uint64 // number of the latest run that was asked for
	Restarts uint32 // runs since the last SetVM that began because the one before had failed
	Report   VMReport

	PausedRun uint64 // see Paused
}

// CreateVM creates a VM, stopped. Repeating it has no effect. Errors: ErrNotFound or
// ErrReadOnly for a volume, ErrBusy for one that has a VM, moves, or is owned by another
// host than the first one; ErrExists, ErrNoSpace.
type CreateVM struct{ VM }

// RemoveVM removes the record of a stopped VM; its volumes stay. Errors: ErrNotFound,
// ErrBusy.
type RemoveVM struct{ ID VMID }

// SetVM sets what a VM should do. VMRunning begins a run unless there is one; after VMMoving
// and VMMigrating it continues that run if the VM has not ended. These two have no effect on a
// stopped VM. Errors: ErrNotFound, ErrBusy while its volumes move.
type SetVM struct {
	ID     VMID
	Wanted RunState
}

// ReportVM reports the state of a run at the host that owns the volumes. If the VM should
// run and has stopped, it stays stopped. If it has failed, the policy decides whether the
// next run begins. Errors: ErrNotFound, ErrBusy for a run that is not the latest or a host
// that is not the owner.
type ReportVM struct {
	ID     VMID
	Report VMReport
}

func validateVMID(id VMID) error {
	if id == (VMID{}) {
		return fmt.Errorf("id of a virtual machine is zero: %w", scstore.ErrInvalid)
	}
	return nil
}

// validateText checks a text for people or guests.
func validateText(what, text string, limit int) error {
	if len(text) > limit || !utf8.ValidString(text) {
		return fmt.Errorf("%s of %d bytes, want at most %d of UTF-8: %w", what, len(text), limit, scstore.ErrInvalid)
	}
	return nil
}

// validate checks the definition of a VM.
func (v VM) validate() error {
	switch {
	case v.CPUs == 0 || v.CPUs > MaxVMCPUs:
		return fmt.Errorf("%d CPUs, want 1 to %d: %w", v.CPUs, MaxVMCPUs, scstore.ErrInvalid)
	case v.MemoryBytes < 1<<20 || v.MemoryBytes > MaxVMMemory || v.MemoryBytes%(1<<20) != 0:
		return fmt.Errorf("%d bytes of memory, want 1 MiB to 16 TiB in whole MiB: %w", v.MemoryBytes, scstore.ErrInvalid)
	case len(v.Disks) == 0 || len(v.Disks) > MaxVMDisks:
		return fmt.Errorf("%d disks, want 1 to %d: %w", len(v.Disks), MaxVMDisks, scstore.ErrInvalid)
	case v.Restart < RestartNo || v.Restart > RestartAnywhere:
		return fmt.Errorf("restart policy %d: %w", v.Restart, scstore.ErrInvalid)
	case v.Kernel && v.Seed.IsZero(), v.Arguments != "" && !v.Kernel:
		return fmt.Errorf("a kernel needs a seed, and its arguments a kernel: %w", scstore.ErrInvalid)
	}
	volumes := v.Volumes()
	if len(volumes) > subject.MaxMoveVolumes {
		return fmt.Errorf("%d volumes, at most %d: %w", len(volumes), subject.MaxMoveVolumes, scstore.ErrInvalid)
	}
	for i, id := range volumes {
		if id.IsZero() || i > 0 && id == volumes[i-1] {
			return fmt.Errorf("disk %v is zero, or named twice: %w", id, scstore.ErrInvalid)
		}
	}
	return subject.ValidateAll(validateVMID(v.ID), subject.ValidateName(v.Name), subject.ValidateSegment("CPU model", v.CPUModel),
		validateText("arguments", v.Arguments, MaxVMArguments), subject.ValidateTime(v.CreatedAtMs), v.Settings.validate())
}

func (o CreateVM) validate() error {
	if o.Wanted != VMStopped || o.Run != 0 || o.Restarts != 0 || o.Report != (VMReport{}) || o.Revision != 0 || o.Peak != (Peak{}) || !o.Default() ||
		!o.Layout.Equal(Layout{}) || len(o.Snapshots)+len(o.Identity.Serials) > 0 || o.Identity.Generation != 0 || o.PausedRun != 0 {
		return fmt.Errorf("a new virtual machine that has run, or has settings: %w", scstore.ErrInvalid)
	}
	return o.VM.validate()
}

func (o RemoveVM) validate() error { return validateVMID(o.ID) }

// wanted reports whether a VM can be asked for this state.
func (r RunState) wanted() bool {
	return r == VMStopped || r == VMRunning || r == VMMoving || r == VMMigrating
}

func (o SetVM) validate() error {
	if !o.Wanted.wanted() {
		return fmt.Errorf("state %d: %w", o.Wanted, scstore.ErrInvalid)
	}
	return validateVMID(o.ID)
}

func (r VMReport) validate() error {
	if r.Run == 0 || r.Run >= subject.MaxCounter || r.State != VMStopped && r.State != VMRunning && r.State != VMFailed {
		return fmt.Errorf("report of run %d with state %d: %w", r.Run, r.State, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateDisk(r.Disk), validateText("report", r.Detail, MaxVMDetail))
}

func (o ReportVM) validate() error {
	return subject.ValidateAll(validateVMID(o.ID), o.Report.validate())
}

// Volumes returns the volumes of the VM, with its seed and variables, ascending.
func (v VM) Volumes() []scstore.VolumeID {
	var list []scstore.VolumeID
	for _, d := range v.Disks {
		list = append(list, d.Volume)
	}
	for _, id := range []scstore.VolumeID{v.Seed, v.Variables} {
		if !id.IsZero() {
			list = append(list, id)
		}
	}
	slices.SortFunc(list, subject.CompareBytes[scstore.VolumeID])
	return list
}

func (o CreateVM) apply(s *State) subject.Result {
	if known := s.vms[o.ID]; known != nil {
		if !known.sameAs(o.VM) {
			return subject.Result{Code: subject.CodeIDTaken}
		}
		return subject.Result{Code: subject.CodeOK}
	}
	if len(s.vms) >= MaxVMs {
		return subject.Result{Code: subject.CodeLimit}
	}
	r := s.checkVolumes(o.VM)
	if r.Code == subject.CodeOK {
		s.vms[o.ID] = new(o.Clone())
		s.index.add(s.vms[o.ID])
	}
	return r
}

// checkVolumes returns why a VM cannot have its volumes, or CodeOK.
func (s *State) checkVolumes(v VM) subject.Result {
	holder := scstore.DiskID("")
	for i, id := range v.Volumes() {
		r := s.volumes.Writable(id)
		switch user := s.vmOf(id); {
		case r.Code != subject.CodeOK:
		case user != nil && user.ID != v.ID:
			r.Code = subject.CodeVMDisk
		case s.volumes.Moving(id):
			r.Code = subject.CodeMoving
		case i > 0 && s.volumes.Owner(id) != holder:
			r.Code = subject.CodeVMApart
		}
		if r.Code != subject.CodeOK {
			return r
		}
		holder = s.volumes.Owner(id)
	}
	return subject.Result{Code: subject.CodeOK}
}

// sameAs reports whether two VMs have the same definition.
func (v VM) sameAs(w VM) bool {
	return v.Name == w.Name && v.CPUs == w.CPUs && v.CPUModel == w.CPUModel && v.MemoryBytes == w.MemoryBytes && slices.Equal(v.Disks, w.Disks) &&
		v.Seed == w.Seed && v.Kernel == w.Kernel && v.Arguments == w.Arguments && v.Restart == w.Restart && v.CreatedAtMs == w.CreatedAtMs
}

func (o RemoveVM) apply(s *State) subject.Result {
	v := s.vms[o.ID]
	switch {
	case v == nil:
		return subject.Result{Code: subject.CodeNoVM}
	case v.Active():
		return subject.Result{Code: subject.CodeVMRuns}
	}
	s.index.remove(v)
	delete(s.vms, o.ID)
	return subject.Result{Code: subject.CodeOK}
}

func (o SetVM) apply(s *State) subject.Result {
	v := s.vms[o.ID]
	switch {
	case v == nil:
		return subject.Result{Code: subject.CodeNoVM}
	case v.Wanted == o.Wanted, v.Wanted == VMStopped && o.Wanted != VMRunning:
		return subject.Result{Code: subject.CodeOK, Number: v.Run}
	case s.vmMoves(v):
		return subject.Result{Code: subject.CodeMoving}
	case v.Run >= subject.MaxCounter-1:
		return subject.Result{Code: subject.CodeLimit}
	}
	s.edit(v, func() {
		if o.Wanted == VMRunning && (v.Wanted == VMStopped || v.ended()) {
			v.Run++
			v.Restarts = 0
		}
		v.Wanted = o.Wanted
	})
	return subject.Result{Code: subject.CodeOK, Number: v.Run}
}

// ended reports whether the latest run has ended.
func (v *VM) ended() bool { return v.Report.Run == v.Run && v.Report.State != VMRunning }

// vmMoves reports whether a hand-off of the VM's volumes is intended.
func (s *State) vmMoves(v *VM) bool {
	return slices.ContainsFunc(v.Volumes(), s.volumes.Moving)
}

func (o ReportVM) apply(s *State) subject.Result {
	v := s.vms[o.ID]
	switch {
	case v == nil:
		return subject.Result{Code: subject.CodeNoVM}
	case o.Report.Run != v.Run || s.vmDisk(v) != o.Report.Disk:
		return subject.Result{Code: subject.CodeStale}
	}
	s.edit(v, func() { v.report(o.Report) })
	return subject.Result{Code: subject.CodeOK, Number: v.Run}
}

// report records the state of the latest run. If it has ended, the policy decides what follows.
func (v *VM) report(r VMReport) {
	v.Report = r
	switch {
	case v.Wanted != VMRunning && v.Wanted != VMMigrating || r.State == VMRunning:
	case r.State == VMFailed && v.Restart != RestartNo && v.Run < subject.MaxCounter-1:
		v.Wanted = VMRunning
		v.Run++
		v.Restarts++
	default:
		v.Wanted = VMStopped
	}
}

// vmDisk returns the owner of all volumes of a VM, or "" if there is none.
func (s *State) vmDisk(v *VM) scstore.DiskID {
	volumes := v.Volumes()
	owner := s.volumes.Owner(volumes[0])
	for _, id := range volumes {
		if s.volumes.Owner(id) != owner {
			return ""
		}
	}
	return owner
}

// PlacedVM is a VM with the owner of its volumes.
type PlacedVM struct {
	VM
	Disk   scstore.DiskID // empty if no host owns all of them
	Moving bool           // a hand-off of them is intended
}

// Host returns the host that owns all its disks, or "".
func (v PlacedVM) Host() scstore.HostID { return v.Disk }

func (s *State) placed(v *VM) PlacedVM {
	return PlacedVM{VM: v.Clone(), Disk: s.vmDisk(v), Moving: s.vmMoves(v)}
}

// VM returns a virtual machine.
func (s *State) VM(id VMID) (PlacedVM, bool) {
	v := s.vms[id]
	if v == nil {
		return PlacedVM{}, false
	}
	return s.placed(v), true
}

// VMOf returns the virtual machine that has a volume.
func (s *State) VMOf(id scstore.VolumeID) (PlacedVM, bool) {
	v := s.vmOf(id)
	if v == nil {
		return PlacedVM{}, false
	}
	return s.placed(v), true
}

// CountVMs returns how many virtual machines a group has.
func (s *State) CountVMs() int { return len(s.vms) }
