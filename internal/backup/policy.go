package backup

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
)

// DefaultEvery is the time between two backups of something that changes, unless its policy says otherwise.
const DefaultEvery = 10 * time.Second

// policy is what holds for one target. It is stored as JSON, so the names of its fields there must not change.
type policy struct {
	KeepMs  int64 `json:"keep_ms"`
	EveryMs int64 `json:"every_ms"`
	// ByTenant says that an account without a role in the cluster has set it. Such a policy only adds to the others, or a
	// stolen account could make the backups expire.
	ByTenant bool `json:"by_tenant,omitempty"`
}

func (p policy) exists() bool { return p.KeepMs > 0 }

func (p policy) describe(name, target string) api.BackupPolicy {
	return api.BackupPolicy{Name: name, Target: target, KeepMs: p.KeepMs, EveryMs: p.EveryMs}
}

func validPeriod(ms int64) bool {
	return ms >= time.Second.Milliseconds() && ms <= rules.MaxKeep.Milliseconds()
}

// byTarget is the setting meta.TagBackup.
type byTarget map[string]policy

func decodePolicies(text string) (ps byTarget) {
	_ = json.Unmarshal([]byte(text), &ps) // the empty text has none
	return ps
}

func (ps byTarget) encode() string {
	if len(ps) == 0 {
		return ""
	}
	return encode(ps)
}

func (ps byTarget) describe(name string) []api.BackupPolicy {
	list := []api.BackupPolicy{}
	for _, target := range slices.Sorted(maps.Keys(ps)) {
		list = append(list, ps[target].describe(name, target))
	}
	return list
}

// policyTable has the policies of the namespace. It never changes.
type policyTable struct {
	applied uint64
	folders map[string]byTarget // by their paths, which end with a slash; that of the root is empty
	volumes map[scstore.VolumeID]byTarget
}

// policyTable returns the policies as this host has applied them.
func (st *state) policyTable() *policyTable {
	t := cmp.Or(st.policies.Load(), &policyTable{})
	st.view(meta.GroupNamespace, func(s *meta.State) {
		if t.applied == s.Applied() {
			return
		}
		t = &policyTable{s.Applied(), map[string]byTarget{}, map[scstore.VolumeID]byTarget{}}
		for _, id := range s.Settings().Having(meta.TagBackup) {
			ps := decodePolicies(s.Settings().Value(id, meta.TagBackup))
			if path, is := folderPath(s, id); is {
				t.folders[path] = ps
			} else {
				t.volumes[id] = ps
			}
		}
		st.policies.Store(t)
	})
	return t
}

// folderPath returns the path of a folder as in policyTable, and false for anything else.
func folderPath(s *meta.State, id scstore.VolumeID) (string, bool) {
	_, is := s.Parent(id)
	path, named := s.Path(id)
	return strings.TrimPrefix(path+"/", "/"), is && named
}

// resolve returns the policies of a family. For each target, that of its first volume holds, or else that of the nearest
// folder. Those of its other volumes hold in addition, since attaching a disk must not shorten a retention.
func (t *policyTable) resolve(f *history.Family) byTarget {
	if !f.InUse {
		return nil
	} else if len(f.IDs) == 0 {
		return t.folders[""]
	}
	all := t.among(f, func(ps byTarget) byTarget { return ps })
	all.join(t.among(f, byTarget.ofCluster))
	return all
}

// ofCluster returns the policies that no tenant has set.
func (ps byTarget) ofCluster() byTarget {
	ps = maps.Clone(ps)
	maps.DeleteFunc(ps, func(_ string, p policy) bool { return p.ByTenant })
	return ps
}

// among is resolve for some of the policies.
func (t *policyTable) among(f *history.Family, some func(byTarget) byTarget) byTarget {
	all := byTarget{}
	for _, path := range append([]string{f.Name}, f.Paths...) {
		all.join(t.above(path, some))
	}
	maps.Copy(all, some(t.volumes[f.IDs[0]]))
	for _, id := range f.IDs[1:] {
		all.join(some(t.volumes[id]))
	}
	return all
}

// above returns, for each target, the policy of the nearest folder above a name.
func (t *policyTable) above(path string, some func(byTarget) byTarget) byTarget {
	nearest := byTarget{}
	for path != "" {
		path = path[:strings.LastIndex(strings.TrimSuffix(path, "/"), "/")+1]
		for target, p := range some(t.folders[path]) {
			nearest[target] = cmp.Or(nearest[target], p)
		}
	}
	return nearest
}

// join makes each policy at least as strict as another one for its target.
func (ps byTarget) join(others byTarget) {
	for target, other := range others {
		p := cmp.Or(ps[target], other)
		ps[target] = policy{KeepMs: max(p.KeepMs, other.KeepMs), EveryMs: min(p.EveryMs, other.EveryMs)}
	}
}

// concerned selects the volumes that may have a policy of the table, or backups.
func (t *policyTable) concerned(s *meta.State) []scstore.VolumeID {
	if len(t.folders) > 0 {
		return everyVolume(s)
	}
	return slices.AppendSeq(withMarks(s), maps.Keys(t.volumes))
}

func withMarks(s *meta.State) []scstore.VolumeID {
	return slices.DeleteFunc(s.Past().Volumes(), func(id scstore.VolumeID) bool { return len(s.Past().Backups(id)) == 0 })
}

func everyVolume(s *meta.State) (ids []scstore.VolumeID) {
	for _, r := range s.Records() {
		ids = append(ids, r.ID)
	}
	return ids
}

// listPolicies returns all policies, by name and target.
func (st *state) listPolicies() []api.BackupPolicy {
	t, list := st.policyTable(), []api.BackupPolicy{}
	for path, ps := range t.folders {
		list = append(list, ps.describe(cmp.Or(path, "/"))...)
	}
	st.view(meta.GroupNamespace, func(s *meta.State) {
		for id, ps := range t.volumes {
			if path, named := s.Path(id); named {
				list = append(list, ps.describe(path)...)
			}
		}
	})
	slices.SortFunc(list, comparePolicies)
	return list
}

func comparePolicies(a, b api.BackupPolicy) int {
	return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Target, b.Target))
}
