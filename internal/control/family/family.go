// Package family has the unit to which policies apply: a volume, or a VM with all of its volumes. The disks of a VM are
// placed, recorded and backed up together, because a guest cannot boot from disks of different moments.
//
// The package only reads the replicated state, and keeps nothing.
package family

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/cluster"
	"scstore/internal/control"
)

// Key identifies a volume. That of a family's first volume also identifies the family.
type Key struct {
	ID    scstore.VolumeID
	Group meta.GroupID
}

// Family is a volume, or all volumes of a VM, as this host has seen them at one moment.
type Family struct {
	Group meta.GroupID
	// IDs has the disks of a VM in their order, then its UEFI variables and its seed. Backups store them in this order.
	IDs       []scstore.VolumeID
	Paths     []string // one for each of IDs; empty for a volume without a name
	Name      string   // of the VM, or of the volume
	VM        *meta.VM // nil without one
	Owner     meta.HostID
	InTrash   bool
	SizeBytes int64 // of all volumes
	// Unfilled is set for the volume of a new file until the mount has copied the first bytes into it. Before that it
	// has a content that the file never had.
	Unfilled bool
}

// Lead returns the first volume. The policies of a VM are stored with it.
func (f *Family) Lead() scstore.VolumeID { return f.IDs[0] }

// Key returns the key of the family.
func (f *Family) Key() Key { return Key{f.Lead(), f.Group} }

// IsVM reports whether the volumes are those of a VM.
func (f *Family) IsVM() bool { return f.VM != nil }

// InUse reports whether policies apply to the family: it has a name and its content, and is neither in the trash nor the
// clone of a drill.
func (f *Family) InUse() bool {
	return !f.InTrash && !f.Unfilled && f.Name != "" && !api.InDrill(f.Name)
}

// Names returns the name of the family and those of its volumes. The folders of all of them count.
func (f *Family) Names() []string { return append([]string{f.Name}, f.Paths...) }

// VolumesOf returns the volumes of a VM in the order of Family.IDs.
func VolumesOf(vm *meta.VM) (ids []scstore.VolumeID) {
	for _, disk := range vm.Disks {
		ids = append(ids, disk.Volume)
	}
	return slices.DeleteFunc(append(ids, vm.Variables, vm.Seed), scstore.VolumeID.IsZero)
}

// In returns the family of a volume as far as its group knows it, which is without the names of the volumes. It returns
// false for an image, and for a volume that is gone.
func In(s *meta.State, id scstore.VolumeID) (Family, bool) {
	r, known := s.Get(id)
	if !known || r.Life != meta.Live || r.Kind != meta.KindVolume || s.Arriving(id) {
		return Family{}, false
	}
	f := Family{Group: s.Group(), IDs: []scstore.VolumeID{id}, Owner: r.Holder, InTrash: r.InTrash}
	if vm, has := s.VMOf(id); has {
		f.IDs, f.Name, f.VM, f.Owner = VolumesOf(&vm.VM), vm.Name, &vm.VM, vm.Host()
	}
	for _, each := range f.IDs {
		r, _ := s.Get(each)
		f.SizeBytes += r.SizeBytes
	}
	return f, true
}

// Finder finds families in the state that this host has applied.
type Finder struct{ Log cluster.State }

// Of returns the family of a volume. It returns false for an image, and for a volume that is gone.
func (fd Finder) Of(key Key) (f Family, ok bool) {
	control.View(fd.Log, key.Group, func(s *meta.State) { f, ok = In(s, key.ID) })
	if !ok {
		return f, false
	}
	f.Paths = make([]string, len(f.IDs))
	control.View(fd.Log, meta.GroupNamespace, func(s *meta.State) {
		lengths := int64(0) // the volume of a mount's file has the largest size, whatever the file's length is
		for i, id := range f.IDs {
			inode, named := s.Inode(id)
			f.Unfilled = f.Unfilled || named && inode.Group == 0
			f.Paths[i], _ = s.Path(id)
			lengths += inode.SizeBytes
		}
		f.SizeBytes = min(f.SizeBytes, lengths)
	})
	if !f.IsVM() {
		f.Name = f.Paths[0]
	}
	return f, true
}

// InAnyGroup is Of for a volume that may have changed its group, as one does that is attached to a VM.
func (fd Finder) InAnyGroup(id scstore.VolumeID) (Family, bool) {
	for _, g := range cluster.VolumeGroupIDs() {
		if f, ok := fd.Of(Key{id, g}); ok && f.InUse() {
			return f, true
		}
	}
	return Family{}, false
}

// Selector selects some volumes of a group.
type Selector func(*meta.State) []scstore.VolumeID

// Every selects all volumes.
func Every(s *meta.State) (ids []scstore.VolumeID) {
	for _, r := range s.Records() {
		ids = append(ids, r.ID)
	}
	return ids
}

// Keys returns the keys of the selected volumes in all groups.
func (fd Finder) Keys(selected Selector) (keys []Key) {
	for _, g := range cluster.VolumeGroupIDs() {
		control.View(fd.Log, g, func(s *meta.State) {
			for _, id := range selected(s) {
				keys = append(keys, Key{id, g})
			}
		})
	}
	return keys
}

// With returns each family that has a selected volume.
func (fd Finder) With(selected Selector) []Family { return fd.OfAll(fd.Keys(selected)) }

// OfAll returns each family that has one of some volumes.
func (fd Finder) OfAll(keys []Key) (list []Family) {
	seen := map[Key]bool{}
	for _, key := range keys {
		if seen[key] {
			continue
		}
		f, ok := fd.Of(key)
		if !ok {
			continue
		}
		list = append(list, f)
		for _, id := range f.IDs {
			seen[Key{id, f.Group}] = true
		}
	}
	return list
}

// At returns the key of the volume with a name, or those of all volumes below the folder with that name.
func (fd Finder) At(path string) (keys []Key) {
	control.View(fd.Log, meta.GroupNamespace, func(s *meta.State) {
		if inode, _, err := s.Resolve(path); err == nil {
			keys = appendKeys(keys, s, inode)
		}
	})
	return keys
}

// VMsIn returns the first disks of the VMs whose names are in a folder. Their disks may be anywhere.
func (fd Finder) VMsIn(folder string) (keys []Key) {
	var names []string
	control.View(fd.Log, meta.GroupNamespace, func(s *meta.State) { names = s.VMNames() })
	for _, name := range names {
		if !strings.HasPrefix(name, folder+"/") {
			continue
		}
		if vm, err := fd.Named(name, api.SubjectVM); err == nil {
			keys = append(keys, vm.Key())
		}
	}
	return keys
}

func appendKeys(keys []Key, s *meta.State, inode scstore.Inode) []Key {
	if inode.Group != 0 {
		return append(keys, Key{inode.ID, inode.Group})
	}
	entries, err := s.List(inode.ID, "", s.Inodes())
	if err != nil { // it is a link, or a file without content
		return keys
	}
	for _, entry := range entries {
		keys = appendKeys(keys, s, entry.Inode)
	}
	return keys
}

// Match is what a user's name stands for.
type Match struct {
	Family
	Volume   scstore.VolumeID // the named volume, or the first disk of the named VM
	NamesAVM bool
}

// Named returns the VM or the volume with a name. If a VM has a disk of its own name, the name stands for the VM, unless
// of says otherwise. Errors: ErrNotFound, ErrInvalid.
func (fd Finder) Named(name string, of api.Subject) (Match, error) {
	if of != "" && of != api.SubjectVM && of != api.SubjectVolume {
		return Match{}, fmt.Errorf("kind %.40q, want volume or vm: %w", of, scstore.ErrInvalid)
	}
	var inode scstore.Inode
	var machine meta.VMName
	control.View(fd.Log, meta.GroupNamespace, func(s *meta.State) {
		if found, _, err := s.Resolve(name); err == nil && of != api.SubjectVM && name != "" {
			inode = found
		}
		if of != api.SubjectVolume {
			machine, _ = s.VMName(name)
		}
	})
	key, isVM := Key{inode.ID, inode.Group}, false
	if machine.Group != 0 {
		control.View(fd.Log, machine.Group, func(s *meta.State) {
			if vm, known := s.VM(machine.ID); known && (inode.Group == 0 || slices.Contains(vm.Volumes(), inode.ID)) {
				key, isVM = Key{vm.Disks[0].Volume, machine.Group}, true
			}
		})
	}
	if key.Group != 0 {
		if f, ok := fd.Of(key); ok {
			return Match{f, key.ID, isVM}, nil
		}
	}
	return Match{}, whyNoFamily(inode)
}

func whyNoFamily(inode scstore.Inode) error {
	switch inode.Type {
	case scstore.FileFolder:
		err := fmt.Errorf("it is a folder: %w", scstore.ErrInvalid)
		return scstore.Hint(err, "name a volume or a VM; to set the policy of the folder, end its name with a slash")
	case scstore.FileRegular:
		return fmt.Errorf("it is an image or an empty file, and has no history or backups of its own: %w", scstore.ErrInvalid)
	default:
		const hint = "list the names with scstore volume ls and scstore vm ls, and removed ones with scstore trash ls"
		return scstore.Hint(scstore.ErrNotFound, hint)
	}
}

// ProjectID returns the id of the project to which a name belongs; empty if it belongs to none.
func (fd Finder) ProjectID(name string) (id string) {
	control.View(fd.Log, meta.GroupNamespace, func(s *meta.State) {
		if p, exists := s.Accounts().Project(caller.ProjectOf(name)); exists {
			id = hex.EncodeToString(p.ID[:])
		}
	})
	return id
}
