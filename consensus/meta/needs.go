package meta

import (
	"cmp"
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
		same := own.Mode == was.Mode && own.Local == was.Local && slices.Equal(own.Sites, was.Sites)
		follows := other == vm.Seed || other == vm.Variables || own.Mode == 0 || same
		return other == id || was.Failover != FailoverAuto && next.Failover != FailoverAuto && (id != vm.Disks[0].Volume || !follows)
	})
	return append(others, id)
}

// Inherited returns the operations that give the volumes of a VM the placements that Share chooses.
func (s *State) Inherited(vm *VM) (ops []Op) {
	var now []PlaceVolume
	for _, id := range append([]scstore.VolumeID{vm.Disks[0].Volume}, vm.Volumes()...) {
		if len(now) == 0 || id != now[0].ID {
			p, _ := s.PlacementOf(id)
			protect := Protect{ID: id, Placement: p, Timing: s.ProtectionOf(id).Timing}
			now = append(now, PlaceVolume{Protect: protect, Terms: s.TermsOf(id)})
		}
	}
	for _, op := range Share(now) {
		switch {
		case s.Level() >= LevelPromises:
			ops = append(ops, op.Entry())
		case op.Placement.Protects():
			ops = append(ops, op.Protect)
		default:
			ops = append(ops, op.SetPlacement)
		}
	}
	return ops
}

// Share takes the placements of a VM's volumes, that of the first disk first, and returns those that have to change. A volume
// without a placement gets that of the first disk.
//
// Automatic failover takes all volumes or none, and needs them in one mode at one host. So if the first disk has it, or another
// one whose placement is no weaker, all get a placement that gives each what it had. Otherwise the other disks lose automatic
// failover, but nothing else.
func Share(volumes []PlaceVolume) (changed []PlaceVolume) {
	isAuto := func(v PlaceVolume) bool { return v.Placement.Failover == FailoverAuto }
	shared := volumes[0]
	if i := slices.IndexFunc(volumes, func(v PlaceVolume) bool { return isAuto(v) && covers(v, volumes[0]) }); i >= 0 {
		shared = volumes[i]
		for _, v := range volumes {
			shared = widen(shared, v)
			shared.Timing = stricter(shared.Timing, v)
		}
	}
	for _, v := range volumes {
		next := widen(shared, v)
		sameTakeover := v.Timing.LeaseMs == next.Timing.LeaseMs && v.Timing.MaxLossMs == next.Timing.MaxLossMs
		same := isAuto(v) && covers(v, next) && v.Placement.Mode == next.Placement.Mode && sameTakeover
		if shared.Placement.Mode == 0 || v.Placement.Mode != 0 && (same || !isAuto(v) && !isAuto(shared)) {
			continue
		}
		isOwn := !v.Terms.Inherited && (v.Placement.Mode != 0 || v.Terms.Copies != 0)
		next.ID, next.Terms.Inherited = v.ID, next.Terms.Inherited && !isOwn
		changed = append(changed, next)
	}
	return changed
}

// stricter returns a timing with automatic failover that also keeps the times which a volume has.
func stricter(t Timing, v PlaceVolume) Timing {
	if v.Placement.Failover == FailoverAuto {
		t.LeaseMs, t.MaxLossMs = min(t.LeaseMs, v.Timing.LeaseMs), min(t.MaxLossMs, v.Timing.MaxLossMs)
	}
	if v.Placement.Waits() && t.DegradeMs != 0 {
		t.DegradeMs = max(t.DegradeMs, v.Timing.DegradeMs)
	}
	return t
}

// covers reports whether a placement gives at least the copies that another one gives.
func covers(has, wants PlaceVolume) bool {
	h, w := has.Placement, wants.Placement
	switch {
	case w.Copies() && h.Mode < distantMode(w), max(h.Local, 1) < w.Local:
		return false
	case w.Waits() && wants.Timing.DegradeMs == 0 && has.Timing.DegradeMs != 0:
		return false
	case wants.Terms.Copies > 0: // any sites will do
		return len(h.Sites) >= len(w.Sites) && len(h.Sites)+len(h.Extra) >= len(w.Sites)+len(w.Extra)
	}
	return !slices.ContainsFunc(w.Sites, func(site SiteID) bool { return site != w.Home && !slices.Contains(h.Sites, site) })
}

// distantMode returns the mode of a placement, or 0 if it has only local copies.
func distantMode(p Placement) Mode {
	if p.Local > 0 && !slices.ContainsFunc(p.Sites, func(site SiteID) bool { return site != p.Home }) {
		return 0
	}
	return p.Mode
}

// widen returns a placement with the failover of one, and the copies of both.
func widen(p, other PlaceVolume) PlaceVolume {
	if !other.Placement.Copies() || covers(p, other) {
		return p
	}
	a, b := p.Placement, other.Placement
	if sites := slices.Compact(slices.Sorted(slices.Values(slices.Concat(a.Sites, b.Sites)))); len(sites) <= MaxPlacementSites {
		p.Placement.Sites = sites
	}
	if b.Waits() && (!a.Waits() || other.Timing.DegradeMs == 0) {
		p.Timing.DegradeMs = other.Timing.DegradeMs
	}
	if len(b.Extra) > len(a.Extra) {
		p.Placement.Extra = b.Extra
	}
	p.Placement.Mode = cmp.Or(max(distantMode(a), distantMode(b)), ModeSync)
	p.Placement.Local, p.Placement.Home, p.Terms = max(a.Local, b.Local), cmp.Or(a.Home, b.Home), PlacementTerms{}
	return p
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
