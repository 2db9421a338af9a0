// Package policy has what the policies of folders and volumes have in common: placements, limits, histories and backups.
//
// A policy is a field in the settings of an inode (package settings). This package reads those fields into a Tree, finds
// the ones above a name, changes them, and says where a value comes from. A feature
// adds the type of its policy, and its rule for combining several. These rules differ on purpose:
//
//	placement  the volume's own one holds, or else that of the nearest folder
//	limit      all hold at once
//	history    as placement; locked ones hold in addition, and so do those of a VM's other disks
//	backup     as history, for each target; those of the cluster's operators hold in addition to those of tenants
//
// Concurrency: a Tree never changes, and a Store is safe for concurrent use.
package policy

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/family"
)

// Holder is the folder or the volume on which a policy is set.
type Holder struct {
	Volume scstore.VolumeID // zero for a folder
	Folder string           // it ends with a slash; that of the root is empty
}

// IsFolder reports whether the holder is a folder.
func (h Holder) IsFolder() bool { return h.Volume.IsZero() }

// Covers reports whether a policy of the holder is among those that decide about a family.
func (h Holder) Covers(f *family.Family) bool {
	if !f.InUse() {
		return false
	}
	if !h.IsFolder() {
		return slices.Contains(f.IDs, h.Volume)
	}
	return slices.ContainsFunc(f.Names(), func(name string) bool { return strings.HasPrefix(name, h.Folder) })
}

// Folder returns the holder for the name of a folder, which may begin or end with a slash.
func Folder(name string) Holder {
	return Holder{Folder: strings.TrimPrefix(strings.Trim(name, "/")+"/", "/")}
}

// FolderName returns the name of a folder as people write it.
func (h Holder) FolderName() string { return cmp.Or(h.Folder, "/") }

// depth orders holders from the root to the volumes.
func (h Holder) depth() int {
	if h.IsFolder() {
		return strings.Count(h.Folder, "/")
	}
	return math.MaxInt
}

// Tree has all policies of one kind. The zero value has none.
type Tree[T any] struct {
	policies map[Holder]T
	folders  int
}

// IsEmpty reports whether there is no policy.
func (t Tree[T]) IsEmpty() bool { return len(t.policies) == 0 }

// HasFolders reports whether any folder has a policy.
func (t Tree[T]) HasFolders() bool { return t.folders > 0 }

// All returns the policies, in no particular order.
func (t Tree[T]) All() iter.Seq2[Holder, T] { return maps.All(t.policies) }

// Get returns the policy that is set on a holder, or the zero value and false.
func (t Tree[T]) Get(h Holder) (T, bool) {
	p, has := t.policies[h]
	return p, has
}

// Own returns the policy that is set on a volume, or the zero value.
func (t Tree[T]) Own(id scstore.VolumeID) T { return t.policies[Holder{Volume: id}] }

// Above returns the policies of the folders above a volume or a folder, the nearest first.
func (t Tree[T]) Above(name string) iter.Seq2[Holder, T] {
	return func(yield func(Holder, T) bool) {
		for path := name; path != "" && t.HasFolders(); {
			path = path[:strings.LastIndex(strings.TrimSuffix(path, "/"), "/")+1]
			h := Holder{Folder: path}
			if p, has := t.policies[h]; has && !yield(h, p) {
				return
			}
		}
	}
}

// In is Above for whatever lies in a folder.
func (t Tree[T]) In(folder Holder) iter.Seq2[Holder, T] { return t.Above(folder.Folder + "name") }

// With returns a copy of the tree in which a holder has a policy. Dry runs resolve policies in such a copy.
func (t Tree[T]) With(h Holder, p T) Tree[T] {
	next := t.Without(h)
	next.put(h, p)
	return next
}

// Without returns a copy of the tree in which a holder has no policy.
func (t Tree[T]) Without(h Holder) (next Tree[T]) {
	for other, p := range t.policies {
		if other != h {
			next.put(other, p)
		}
	}
	return next
}

// Renamed returns a copy of the tree in which folders have other paths. These have no slash at their ends.
func (t Tree[T]) Renamed(rename func(path string) string) (next Tree[T]) {
	for h, p := range t.policies {
		if h.IsFolder() {
			h = Folder(rename(strings.TrimSuffix(h.Folder, "/")))
		}
		next.put(h, p)
	}
	return next
}

// put is only for a tree that nobody else has yet.
func (t *Tree[T]) put(h Holder, p T) {
	if t.policies == nil {
		t.policies = map[Holder]T{}
	}
	if _, has := t.policies[h]; !has && h.IsFolder() {
		t.folders++
	}
	t.policies[h] = p
}

// Candidates selects the volumes to which a policy of the tree may apply, and those that another selector adds. Unless a
// folder has a policy, its cost does not depend on the number of volumes.
func (t Tree[T]) Candidates(also family.Selector) family.Selector {
	if t.HasFolders() {
		return family.Every
	}
	return func(s *meta.State) []scstore.VolumeID {
		ids := also(s)
		for h := range t.policies {
			if _, here := s.Get(h.Volume); here {
				ids = append(ids, h.Volume)
			}
		}
		return ids
	}
}

// OriginSeparator joins several origins in the API.
const OriginSeparator = " and "

// Origins answers the question where the policy of a family comes from. It returns the names of the fewest volumes and
// folders whose policies give the same result as the whole tree. Of two folders with equal policies, it names the nearer one.
func Origins[T any, R comparable](t Tree[T], f *family.Family, resolve func(Tree[T]) R) (names []string) {
	type candidate struct {
		Holder
		name string
	}
	var candidates []candidate
	var needed Tree[T]
	add := func(h Holder, name string) {
		_, listed := needed.Get(h)
		if p, has := t.Get(h); has && !listed {
			candidates = append(candidates, candidate{h, name})
			needed.put(h, p)
		}
	}
	for i, id := range f.IDs {
		add(Holder{Volume: id}, f.Paths[i])
	}
	for _, name := range f.Names() {
		for h := range t.Above(name) {
			add(h, h.FolderName())
		}
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.depth(), a.depth()) })
	want := resolve(t)
	for _, c := range slices.Backward(candidates) {
		if rest := needed.Without(c.Holder); resolve(rest) == want {
			needed = rest
		} else {
			names = append(names, c.name)
		}
	}
	slices.Reverse(names)
	return names
}
