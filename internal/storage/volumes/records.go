package volumes

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
)

// records joins the tree of names with the records in the volume groups, as this host has applied them.
type records struct {
	*state
}

// entry is a record with its path, group, snapshots and branches.
type entry struct {
	meta.Record
	Name     string
	length   int64 // of a file that a mount made, bytes
	group    meta.GroupID
	snaps    []meta.Snap   // by name; without those that copies are based on
	branches []meta.Record // by fence
	origins  []string      // of a clone: see originsOf
}

// snapshot returns the snapshot with this name (without the volume's), or nil.
func (e *entry) snapshot(name string) *meta.Snap {
	i := slices.IndexFunc(e.snaps, func(s meta.Snap) bool { return s.Name == name })
	if i < 0 {
		return nil
	}
	return &e.snaps[i]
}

// past returns the restore point of a volume with a name, or else its snapshot.
func (rs *records) past(e entry, name string) (p place, ok bool) {
	if s := e.snapshot(name); s != nil {
		p, ok = place{entry: e, snap: s}, true
	}
	if atMs, isPoint := rules.ParsePointName(name); isPoint {
		_ = rs.Log.View(e.group, func(s *meta.State) { // the log only fails when the host ends
			if point, has := s.Past().Point(e.ID, atMs); has {
				p, ok = place{entry: e, point: true, snap: &meta.Snap{Name: name, Position: point.Position, SizeBytes: point.SizeBytes, CreatedAtMs: atMs}}, true
			}
		})
	}
	return p, ok
}

// ownSnaps returns the snapshots that people made.
func ownSnaps(s *meta.State, id scstore.VolumeID) []meta.Snap {
	return slices.DeleteFunc(s.Snapshots(id), isKept)
}

func isKept(s meta.Snap) bool { return strings.HasPrefix(s.Name, replica.CopyPrefix) }

// branch returns the branch with this name, including the volume's.
func (e *entry) branch(name string) (meta.Record, bool) {
	for _, b := range e.branches {
		if e.Name+meta.BranchSuffix(b.Fence) == name {
			return b, true
		}
	}
	return meta.Record{}, false
}

// named has the part of a record that is in the namespace.
type named struct {
	path   string
	length int64 // bytes
}

// namesByGroup returns the paths of the files with content, by group and id. A file with
// several names has the first of them.
func namesByGroup(s *meta.State) map[meta.GroupID]map[scstore.VolumeID]named {
	names := map[meta.GroupID]map[scstore.VolumeID]named{}
	s.Files(func(path string, inode scstore.Inode) {
		if inode.Group == 0 {
			return
		}
		if names[inode.Group] == nil {
			names[inode.Group] = map[scstore.VolumeID]named{}
		}
		if _, known := names[inode.Group][inode.ID]; !known {
			names[inode.Group][inode.ID] = named{path, inode.SizeBytes}
		}
	})
	return names
}

// forward gives the names of volumes that have left a group to their new group.
func forward(s *meta.State, names map[meta.GroupID]map[scstore.VolumeID]named, group meta.GroupID) {
	for id, name := range names[group] {
		if to, ok := s.Forwarded(id); ok {
			if names[to] == nil {
				names[to] = map[scstore.VolumeID]named{}
			}
			names[to][id] = name
		}
	}
}

// collect returns the records of a state that have a name in names. group is the state's
// group.
func collect(s *meta.State, group meta.GroupID, names map[scstore.VolumeID]named) []entry {
	branches := map[scstore.VolumeID][]meta.Record{}
	var list []entry
	for _, r := range s.Records() {
		if r.Kind == meta.KindBranch {
			branches[r.Base] = append(branches[r.Base], r)
			continue
		}
		if name, ok := names[r.ID]; ok {
			list = append(list, entry{Record: r, Name: name.path, length: name.length, group: group, snaps: ownSnaps(s, r.ID), origins: originsOf(s, r)})
		}
	}
	for i := range list {
		list[i].branches = sortBranches(branches[list[i].ID])
	}
	return list
}

// entryOf returns the entry of one record.
func entryOf(s *meta.State, group meta.GroupID, id scstore.VolumeID, name string) (entry, bool) {
	r, ok := s.Get(id)
	if !ok || r.Life == meta.Tombstone {
		return entry{}, false
	}
	return entry{Record: r, Name: name, group: group, snaps: ownSnaps(s, id), branches: sortBranches(s.Branches(id)), origins: originsOf(s, r)}, true
}

// relatives returns the base and the clones of a place, by name, as far as they have names.
func (rs *records) relatives(p place) ([]entry, error) {
	id := p.key().id
	var ids []scstore.VolumeID
	if !p.Base.IsZero() {
		ids = append(ids, p.Base)
	}
	err := rs.Log.View(p.group, func(s *meta.State) {
		for _, r := range s.Refs(id) {
			ids = append(ids, r.Clone)
		}
	})
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	return rs.named(ids)
}

// named returns the records with these ids that have a name, by name.
func (rs *records) named(ids []scstore.VolumeID) (list []entry, err error) {
	var paths []string
	err = rs.Tree.View(func(s *meta.State) {
		for _, id := range ids {
			if path, ok := s.Path(id); ok {
				paths = append(paths, path)
			}
		}
	})
	for _, path := range paths {
		e, ok, failed := rs.resolve(path)
		if ok && failed == nil {
			list = append(list, e)
		} else if !errors.Is(failed, scstore.ErrBusy) { // its record is not here yet
			err = errors.Join(err, failed)
		}
	}
	return byName(list), err
}

// sortBranches sorts by fence and leaves out removed branches.
func sortBranches(list []meta.Record) []meta.Record {
	list = slices.DeleteFunc(list, func(r meta.Record) bool { return r.Life != meta.Live || r.InTrash })
	slices.SortFunc(list, func(a, b meta.Record) int { return cmp.Compare(a.Fence, b.Fence) })
	return list
}

// byName sorts entries.
func byName(list []entry) []entry {
	slices.SortFunc(list, func(a, b entry) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// resolve returns the volume or image at a path. If its record is not on this host yet, only
// the group is set, and the error is ErrBusy.
func (rs *records) resolve(path string) (e entry, ok bool, err error) {
	inode, err := rs.Tree.Resolve(path)
	switch _, posix := errors.AsType[syscall.Errno](err); {
	case posix, err == nil && inode.Group == 0: // for example a folder
		return entry{}, false, nil
	case err != nil:
		return entry{}, false, err
	}
	g, next, found := inode.Group, inode.Group, false
	for n := 0; next != 0 && n < cluster.VolumeGroups && err == nil; n++ { // more than once while the volume changes its group
		g = next
		err = rs.Log.View(g, func(s *meta.State) {
			next, _ = s.Forwarded(inode.ID)
			e, found = entryOf(s, g, inode.ID, path)
		})
	}
	if err != nil {
		return entry{}, false, err
	}
	e.length = inode.SizeBytes
	if !found {
		err := fmt.Errorf("its record is not on this host yet, or was removed: %w", scstore.ErrBusy)
		return entry{group: g}, true, scstore.Hint(err, "try again in a moment")
	}
	return e, true, nil
}

// entries returns all records on this host that have a name.
func (rs *records) entries() ([]entry, error) {
	var names map[meta.GroupID]map[scstore.VolumeID]named
	var all []entry
	err := rs.Log.View(meta.GroupNamespace, func(s *meta.State) { names = namesByGroup(s) })
	for _, g := range cluster.VolumeGroupIDs() { // a volume may be changing its group
		err = errors.Join(err, rs.Log.View(g, func(s *meta.State) { forward(s, names, g) }))
	}
	for g, list := range names {
		err = errors.Join(err, rs.Log.View(g, func(s *meta.State) { all = append(all, collect(s, g, list)...) }))
	}
	return byName(all), err
}

// places returns everything that can be exported: records by name, each followed by its
// snapshots and branches.
func (rs *records) places() (list []place, err error) {
	all, err := rs.entries()
	if err != nil {
		return nil, err
	}
	for _, e := range all {
		list = append(list, place{entry: e})
		for _, s := range e.snaps {
			list = append(list, place{entry: e, snap: &s})
		}
		for _, b := range e.branches {
			list = append(list, place{entry: e, branch: &b})
		}
	}
	return list, nil
}

// nameOf returns the name of a volume, or its id if it has none.
func (rs *records) nameOf(id scstore.VolumeID) string {
	name, ok := "", false
	_ = rs.Tree.View(func(s *meta.State) { name, ok = s.Path(id) }) // without the names, the id is shown
	if !ok {
		return id.String()
	}
	return name
}

// pathOf returns a path of a file, or its id if it has no name. It searches all names.
func (rs *records) pathOf(id scstore.VolumeID) string {
	path := id.String()
	_ = rs.Tree.View(func(s *meta.State) { // if it fails, the id is the name
		s.Files(func(p string, inode scstore.Inode) {
			if inode.ID == id {
				path = p
			}
		})
	})
	return path
}

// The trash has the branches of removed volumes: writes that an owner had flushed before it
// lost its right, and brought back after the removal. The volume has no name any more, so
// its id is used instead. The branches stay until they are removed explicitly.

// trash returns the content of the trash, sorted by name.
func (rs *records) trash() (list []place, err error) {
	for _, g := range cluster.VolumeGroupIDs() {
		err := rs.Log.View(g, func(s *meta.State) {
			for _, r := range s.Trash() {
				removed, _ := s.Get(r.Base)
				removed.ID = r.Base
				list = append(list, place{Record: removed, Name: r.Base.String(), group: g, branch: &r})
			}
		})
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(list, func(a, b place) int { return strings.Compare(a.name(), b.name()) })
	return list, nil
}

// findTrash returns the place with a name in the trash.
func (rs *records) findTrash(name string) (place, bool) {
	list, err := rs.trash()
	if err != nil {
		return place{}, false
	}
	i := slices.IndexFunc(list, func(p place) bool { return p.name() == name })
	if i < 0 {
		return place{}, false
	}
	return list[i], true
}

// byID returns the volume or image with an id, which stands for its name. Errors: ErrNotFound.
func (rs *records) byID(id scstore.VolumeID) (place, error) {
	for _, g := range cluster.VolumeGroupIDs() {
		var p place
		found := false
		if err := rs.Log.View(g, func(s *meta.State) { p.entry, found = entryOf(s, g, id, id.String()) }); err != nil || found {
			return p, err
		}
	}
	return place{}, fmt.Errorf("volume %s: %w", id, scstore.ErrNotFound)
}
