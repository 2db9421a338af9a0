package backup

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/storage/history"
)

// RenameWarnings says which backups have ended or will expire sooner, after a volume or a folder has been renamed.
func (ps *Policies) RenameWarnings(from, to string) (warnings []string) {
	now := ps.policyTable()
	if len(now.folders) == 0 { // the policies of volumes go with them
		return nil
	}
	from, to = strings.Trim(from, "/"), strings.Trim(to, "/")
	formerPath := func(path string) string {
		if path == to || strings.HasPrefix(path, to+"/") {
			return from + path[len(to):]
		}
		return path
	}
	before := &policyTable{folders: map[string]byTarget{}, volumes: now.volumes}
	for path, own := range now.folders {
		before.folders[formerPath(path)] = own
	}
	ended, shortened := map[string][]string{}, map[string][]string{}
	for _, f := range ps.familiesAt(to) {
		left := now.resolve(&f)
		for target, was := range before.resolve(withPaths(f, formerPath)) {
			if !left[target].exists() {
				ended[target] = append(ended[target], f.Name)
			} else if left[target].KeepMs < was.KeepMs {
				shortened[target] = append(shortened[target], f.Name)
			}
		}
	}
	say := func(names map[string][]string, format string) {
		for _, target := range slices.Sorted(maps.Keys(names)) {
			warnings = append(warnings, fmt.Sprintf(format, shell.Some(slices.Compact(slices.Sorted(slices.Values(names[target])))), target))
		}
	}
	say(ended, "this ends the backups of %s at target %s, because no backup policy applies to the new name: set one with scstore backup set")
	say(shortened, "this shortens the retention of %s at target %s, whose older backups are then deleted for good")
	return warnings
}

// withPaths returns a family whose volumes have other names. A VM keeps its own.
func withPaths(f history.Family, rename func(string) string) *history.Family {
	f.Paths = slices.Clone(f.Paths)
	for i, path := range f.Paths {
		f.Paths[i] = rename(path)
	}
	if !f.IsVM {
		f.Name = f.Paths[0]
	}
	return &f
}

// familiesAt returns the family of a volume, or that of each volume in a folder.
func (st *state) familiesAt(path string) (list []history.Family) {
	var files []scstore.Inode
	st.view(meta.GroupNamespace, func(s *meta.State) {
		if inode, _, _ := s.Resolve(path); inode.Type != scstore.FileFolder {
			files = append(files, inode)
			return
		}
		s.Files(func(name string, inode scstore.Inode) {
			if within(name, path+"/") {
				files = append(files, inode)
			}
		})
	})
	for _, inode := range those(files, func(inode scstore.Inode) bool { return inode.Group != 0 }) {
		if f, ok := st.Families.Of(inode.ID, inode.Group); ok {
			list = append(list, f)
		}
	}
	return list
}
