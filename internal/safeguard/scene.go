package safeguard

import (
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control/family"
	"scstore/internal/storage/protection"
)

// scene has the families that a change concerns, with all policies.
type scene struct {
	policies Policies
	subjects []Subject
}

// profiles returns the profile of each volume to which policies apply.
func (sc scene) profiles() map[scstore.VolumeID]Profile {
	all := map[scstore.VolumeID]Profile{}
	for _, s := range sc.subjects {
		for i, id := range s.IDs {
			if s.InUse() {
				all[id] = Of(sc.policies, &s, i)
			}
		}
	}
	return all
}

func (sc scene) volumes() (list []Volume) {
	for _, s := range sc.subjects {
		list = append(list, s.Volumes...)
	}
	return list
}

// renamed returns the scene once some files or folders have other names. A VM keeps its name.
func (sc scene) renamed(renames []api.Renaming) scene {
	rename := func(path string) string {
		for _, r := range renames {
			if rest, is := strings.CutPrefix(path, r.From); is && (rest == "" || rest[0] == '/') {
				return r.To + rest
			}
		}
		return path
	}
	next := scene{policies: sc.policies.renamed(rename)}
	for _, s := range sc.subjects {
		next.subjects = append(next.subjects, s.withPaths(func(_ scstore.VolumeID, path string) string { return rename(path) }))
	}
	return next
}

func (s Subject) withPaths(pathOf func(id scstore.VolumeID, was string) string) Subject {
	s.Paths, s.Volumes = slices.Clone(s.Paths), slices.Clone(s.Volumes)
	for i, id := range s.IDs {
		s.Paths[i], s.Volumes[i].Placement.Path = pathOf(id, s.Paths[i]), pathOf(id, s.Volumes[i].Placement.Path)
	}
	if !s.IsVM() {
		s.Name = s.Paths[0]
	}
	return s
}

// part is one volume of a scene, apart from its family.
type part struct {
	Volume
	path      string
	sizeBytes int64 // its share of the family's
}

func (sc scene) parts() (ids []scstore.VolumeID, parts map[scstore.VolumeID]part) {
	parts = map[scstore.VolumeID]part{}
	for _, s := range sc.subjects {
		for i, id := range s.IDs {
			ids, parts[id] = append(ids, id), part{s.Volumes[i], s.Paths[i], s.SizeBytes / int64(len(s.IDs))}
		}
	}
	return ids, parts
}

// idOf returns the volume with a name; zero if the scene has none.
func (sc scene) idOf(name string) (none scstore.VolumeID) {
	for _, s := range sc.subjects {
		if i := slices.Index(s.Paths, strings.Trim(name, "/")); i >= 0 {
			return s.IDs[i]
		}
	}
	return none
}

// vmNamed returns a copy of the record of a VM, or a new record if the scene has none.
func (sc scene) vmNamed(name string) meta.VM {
	for _, s := range sc.subjects {
		if s.IsVM() && s.Name == name {
			return s.VM.Clone()
		}
	}
	return meta.VM{Name: name}
}

// withVM returns the scene once a VM has a record. All volumes that are not its own then stand alone.
func (sc scene) withVM(vm meta.VM) scene {
	ids, parts := sc.parts()
	own := slices.DeleteFunc(family.VolumesOf(&vm), func(id scstore.VolumeID) bool { return !slices.Contains(ids, id) })
	next := scene{policies: sc.policies}
	for _, id := range ids {
		if !slices.Contains(own, id) {
			next.subjects = append(next.subjects, subjectOf(parts, nil, id))
		}
	}
	if len(own) > 0 {
		s := subjectOf(parts, &vm, own...)
		for i, m := range protection.Combine(sc.policies.Placements, s.members()) {
			s.Volumes[i].Placement = m
		}
		next.subjects = append(next.subjects, s)
	}
	return next
}

func subjectOf(parts map[scstore.VolumeID]part, vm *meta.VM, ids ...scstore.VolumeID) Subject {
	s := Subject{IDs: ids, VM: vm, Name: parts[ids[0]].path}
	if vm != nil {
		s.Name = vm.Name
	}
	for _, id := range ids {
		p := parts[id]
		s.Paths, s.Volumes, s.SizeBytes = append(s.Paths, p.path), append(s.Volumes, p.Volume), s.SizeBytes+p.sizeBytes
	}
	return s
}

// withDisks returns the scene once a VM has got some disks and lost others.
func (sc scene) withDisks(change api.Rearrangement) scene {
	vm := sc.vmNamed(change.VM)
	for _, name := range change.Detach {
		vm.Disks = slices.DeleteFunc(vm.Disks, func(d meta.VMDisk) bool { return d.Volume == sc.idOf(name) })
	}
	for _, name := range change.Attach {
		if id := sc.idOf(name); !id.IsZero() && !slices.Contains(vm.Volumes(), id) {
			vm.Disks = append(vm.Disks, meta.VMDisk{Volume: id})
		}
	}
	return sc.withVM(vm)
}

// withoutVM returns the scene once a VM is removed, with the volumes that it has made.
func (sc scene) withoutVM(name string) scene {
	vm := sc.vmNamed(name)
	next := sc.withVM(meta.VM{})
	next.subjects = slices.DeleteFunc(next.subjects, func(s Subject) bool {
		return !slices.Contains(vm.Disks, meta.VMDisk{Volume: s.Lead()})
	})
	return next
}
