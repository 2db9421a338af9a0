package history

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/storage/history/rules"
)

// table has the policies of the namespace. It never changes.
type table struct {
	applied uint64
	folders map[string]rules.Setting // by their paths, which end with a slash; that of the root is empty
	volumes map[scstore.VolumeID]rules.Setting
}

// policies returns the table as this host has applied it.
func (st *state) policies() *table {
	t := cmp.Or(st.table.Load(), &table{})
	st.view(meta.GroupNamespace, func(s *meta.State) {
		if t.applied == s.Applied() {
			return
		}
		t = &table{s.Applied(), map[string]rules.Setting{}, map[scstore.VolumeID]rules.Setting{}}
		for _, id := range s.Settings().Having(meta.TagHistory) {
			setting := rules.Decode(s.Settings().Value(id, meta.TagHistory))
			if _, isFolder := s.Parent(id); !isFolder {
				t.volumes[id] = setting
			} else if path, named := s.Path(id); named {
				t.folders[strings.TrimPrefix(path+"/", "/")] = setting
			}
		}
		st.table.Store(t)
	})
	return t
}

func (t *table) equal(u *table) bool {
	return t == u || maps.Equal(t.folders, u.folders) && maps.Equal(t.volumes, u.volumes)
}

// above calls f with the settings of the folders above a name, the nearest first.
func (t *table) above(path string, f func(rules.Setting)) {
	for path != "" {
		path = path[:strings.LastIndex(strings.TrimSuffix(path, "/"), "/")+1]
		if s, ok := t.folders[path]; ok {
			f(s)
		}
	}
}

// resolve returns the policy of a family: that of its first volume, or else that of the nearest folders. The locked
// policies of all folders above it hold in addition. So do those of its other volumes, since attaching a disk must not
// shorten a history. of selects the policy of a setting.
func (t *table) resolve(f *family, of func(rules.Setting) rules.Policy) rules.Policy {
	var others, inherited, locked rules.Policy
	for _, id := range f.ids[1:] {
		others = rules.Join(others, of(t.volumes[id]))
	}
	for _, path := range append([]string{f.name}, f.paths...) {
		var nearest rules.Policy
		t.above(path, func(s rules.Setting) {
			if nearest = cmp.Or(nearest, of(s)); of(s).LockMs > 0 {
				locked = rules.Join(locked, of(s))
			}
		})
		inherited = rules.Join(inherited, nearest)
	}
	return rules.Join(locked, rules.Join(cmp.Or(of(t.volumes[f.lead()]), inherited), others))
}

// family is a volume, or all volumes of a VM.
type family struct {
	group   meta.GroupID
	ids     []scstore.VolumeID // a VM's first disk comes first, and stands for the family
	paths   []string           // one for each of ids; empty without a name
	name    string             // of the VM, or of the volume
	machine string             // see meta.RestorePoint; empty without a VM
	owner   meta.HostID
	inTrash bool

	sizeBytes int64
	locks     []rules.Setting // one for each of ids (I2)
}

func (f *family) lead() scstore.VolumeID { return f.ids[0] }

// familyOf returns the family of a volume. It returns false for an image, and for a volume that is gone.
func (st *state) familyOf(id scstore.VolumeID, g meta.GroupID) (f family, ok bool) {
	st.view(g, func(s *meta.State) {
		r, known := s.Get(id)
		if ok = known && r.Life == meta.Live && r.Kind == meta.KindVolume && !s.Arriving(id); !ok {
			return
		}
		f = family{group: g, ids: []scstore.VolumeID{id}, owner: r.Holder, inTrash: r.InTrash}
		if vm, has := s.VMOf(id); has {
			m := rules.MachineOf(&vm.VM)
			f.ids, f.name, f.machine, f.owner = m.Volumes(), vm.Name, m.Encode(), vm.Host()
		}
		for _, each := range f.ids {
			r, _ := s.Get(each)
			f.sizeBytes, f.locks = f.sizeBytes+r.SizeBytes, append(f.locks, rules.Decode(s.Past().Memo(each, meta.MemoLock)))
		}
	})
	if !ok {
		return f, false
	}
	f.paths = make([]string, len(f.ids))
	st.view(meta.GroupNamespace, func(s *meta.State) {
		lengths := int64(0) // the volume of a mount's file has the largest size, whatever the file's length is
		for i, each := range f.ids {
			inode, _ := s.Inode(each)
			f.paths[i], _ = s.Path(each)
			lengths += inode.SizeBytes
		}
		f.sizeBytes = min(f.sizeBytes, lengths)
	})
	f.name = cmp.Or(f.name, f.paths[0])
	return f, true
}

// families returns each family that has one of the volumes which a function selects in each group.
func (st *state) families(of func(*meta.State) []scstore.VolumeID) (list []family) {
	for _, g := range cluster.VolumeGroupIDs() {
		var ids []scstore.VolumeID
		st.view(g, func(s *meta.State) { ids = of(s) })
		seen := map[scstore.VolumeID]bool{}
		for _, id := range ids {
			if seen[id] {
				continue
			}
			if f, ok := st.familyOf(id, g); ok {
				list = append(list, f)
				for _, each := range f.ids {
					seen[each] = true
				}
			}
		}
	}
	return list
}

func withPast(s *meta.State) []scstore.VolumeID { return s.Past().Volumes() }

// concerned selects the volumes that may have a policy of the table, or a past.
func (t *table) concerned(s *meta.State) (ids []scstore.VolumeID) {
	if len(t.folders) == 0 {
		return slices.AppendSeq(withPast(s), maps.Keys(t.volumes))
	}
	for _, r := range s.Records() {
		ids = append(ids, r.ID)
	}
	return ids
}

// mayHavePolicy reports whether a family is in use, and no clone of a drill.
func (f *family) mayHavePolicy() bool { return !f.inTrash && f.name != "" && !api.InDrill(f.name) }

// policyOf returns the policy that holds for a family now.
func (st *state) policyOf(t *table, f *family) (p rules.Policy) {
	if !f.mayHavePolicy() {
		return p
	}
	now, _ := st.now()
	present := func(s rules.Setting) rules.Policy { return s.At(now.UnixMilli()).Policy }
	for _, lock := range f.locks {
		p = rules.Join(p, present(lock))
	}
	return rules.Join(p, t.resolve(f, present))
}

// upToDate reports whether the newest restore point of a family shows it as it is, as far as this host can know.
func (st *state) upToDate(f *family) bool {
	newest, same := make([]meta.RestorePoint, len(f.ids)), true
	st.view(f.group, func(s *meta.State) {
		for i, id := range f.ids {
			r, _ := s.Get(id)
			newest[i] = s.Past().Newest(id)
			same = same && newest[i].AtMs == newest[0].AtMs && newest[i].Position == r.Head && newest[i].SizeBytes == r.SizeBytes
		}
	})
	for i, id := range f.ids {
		same = same && !st.Replicas().Unsealed(id, newest[i].Position)
	}
	return same && newest[0].Machine == f.machine
}
