package meta

import (
	"slices"

	"scstore"
)

// A VM needs, at whichever host it is:
//
//	its disks, its seed and its UEFI variables   VM.Volumes: one log entry hands them over, one command promotes them
//	their snapshots and base images              each follows its volume (internal/storage/replica)
//	its ports, with their addresses              each belongs to one of its volumes, and is where that is owned
//	the image in its CD drive                    VM.CD: a host fetches it before the VM runs there
//
// So everything follows from VM.Volumes and VM.CD.

// PlacedWith returns the volumes that get a placement which is set for one volume; that one is the last.
//
// The placement of a VM's first disk is that of the VM. It also holds for the seed, the variables, and each disk that
// has no other one of its own. Automatic failover takes all volumes or none, so all get a placement that begins or
// ends it.
func (s *State) PlacedWith(id scstore.VolumeID, next Placement) []scstore.VolumeID {
	vm, isVM := s.VMOf(id)
	if !isVM {
		return []scstore.VolumeID{id}
	}
	was, _ := s.PlacementOf(id)
	others := slices.DeleteFunc(vm.Volumes(), func(other scstore.VolumeID) bool {
		own, _ := s.PlacementOf(other)
		follows := other == vm.Seed || other == vm.Variables || own.Mode == 0 || own.Mode == was.Mode && slices.Equal(own.Sites, was.Sites)
		return other == id || was.Failover != FailoverAuto && next.Failover != FailoverAuto && (id != vm.Disks[0].Volume || !follows)
	})
	return append(others, id)
}

// Inherited returns the operations that give the volumes of a VM the placement that they lack, which is that of the first
// disk. The placement of a volume with automatic failover is that of all, unless the first disk would lose by it.
func (s *State) Inherited(vm *VM) (ops []Op) {
	first := vm.Disks[0].Volume
	from := first
	for _, id := range vm.Volumes() {
		if s.ProtectionOf(from).LeaseMs == 0 && s.ProtectionOf(id).LeaseMs > 0 && covers(s, id, first) {
			from = id
		}
	}
	p, _ := s.PlacementOf(from)
	timing := s.ProtectionOf(from).Timing
	for _, id := range vm.Volumes() {
		set := SetPlacement{ID: id, Placement: p}
		own, _ := s.PlacementOf(id)
		switch auto := s.ProtectionOf(id).LeaseMs > 0; {
		case p.Mode == 0, own.Mode != 0 && auto == (timing.LeaseMs > 0):
		case s.Level() >= LevelPromises:
			terms := s.TermsOf(from)
			terms.Inherited = terms.Inherited && s.Inherits(id)
			ops = append(ops, PlaceVolume{Protect: Protect{SetPlacement: set, Timing: timing}, Terms: terms})
		case p.Mode == ModeSync || timing.LeaseMs > 0:
			ops = append(ops, Protect{SetPlacement: set, Timing: timing})
		default:
			ops = append(ops, set)
		}
	}
	return ops
}

// covers reports whether the placement of a volume gives at least the copies that the placement of another one gives.
func covers(s *State, id, other scstore.VolumeID) bool {
	has, _ := s.PlacementOf(id)
	wants, _ := s.PlacementOf(other)
	if wants.Mode == ModeSync && (has.Mode != ModeSync || s.ProtectionOf(other).DegradeMs == 0 && s.ProtectionOf(id).DegradeMs != 0) {
		return false
	}
	if s.TermsOf(other).Copies > 0 { // any sites will do
		return len(has.Sites) >= len(wants.Sites)
	}
	return !slices.ContainsFunc(wants.Sites, func(site SiteID) bool { return !slices.Contains(has.Sites, site) })
}

// Definition returns the operations that create a stopped VM with the definition of a record, without its snapshots.
func Definition(vm *VM) []Op {
	plain := VM{
		ID: vm.ID, Name: vm.Name, CPUs: vm.CPUs, CPUModel: vm.CPUModel, MemoryBytes: vm.MemoryBytes, Disks: vm.Disks, Seed: vm.Seed,
		Kernel: vm.Kernel, Arguments: vm.Arguments, Restart: vm.Restart, CreatedAtMs: vm.CreatedAtMs, Wanted: VMStopped,
	}
	whole := plain
	whole.Settings = vm.Settings
	return []Op{CreateVM{VM: plain}, ChangeVM{VM: whole}, SetVMLayout{ID: vm.ID, Layout: vm.Layout}, SetVMIdentity{ID: vm.ID, Identity: vm.Identity}}
}
