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
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history/rules"
)

// DefaultEvery is the time between two backups of something that changes, unless its policy says otherwise.
const DefaultEvery = 10 * time.Second

// targetPolicy is what holds for one target. It is stored as JSON, so the names of its fields there must not change.
type targetPolicy struct {
	KeepMs  int64 `json:"keep_ms"`
	EveryMs int64 `json:"every_ms"`
	// ByTenant says that an account without a role in the cluster has set it. Such a policy only adds to the others, or a
	// stolen account could make the backups expire.
	ByTenant bool `json:"by_tenant,omitempty"`
}

func (p targetPolicy) exists() bool { return p.KeepMs > 0 }

func (p targetPolicy) describe(name, target string) api.BackupPolicy {
	return api.BackupPolicy{Name: name, Target: target, KeepMs: p.KeepMs, EveryMs: p.EveryMs}
}

func validPeriod(ms int64) bool {
	return ms >= time.Second.Milliseconds() && ms <= rules.MaxKeep.Milliseconds()
}

// byTarget is the setting meta.TagBackup.
type byTarget map[string]targetPolicy

// decodePolicies returns false for a setting that cannot be read. No backup is pruned without a policy.
func decodePolicies(text string) (ps byTarget, ok bool) {
	if json.Unmarshal([]byte(text), &ps) != nil {
		return nil, false
	}
	return ps, true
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

// Tree has the backup policies of the namespace.
type Tree = policy.Tree[byTarget]

// folderPath returns the path of a folder as in policy.Holder, and false for anything else.
func folderPath(s *meta.State, id scstore.VolumeID) (string, bool) {
	_, is := s.Parent(id)
	path, named := s.Path(id)
	return policy.Folder(path).Folder, is && named
}

// resolve returns the policies of a family. For each target, that of its first volume holds, or else that of the nearest
// folder. Those of its other volumes hold in addition, since attaching a disk must not shorten a retention.
func resolve(t Tree, f *family.Family) byTarget {
	if !f.InUse() {
		return nil
	}
	if len(f.IDs) == 0 {
		ofRoot, _ := t.Get(policy.Holder{})
		return ofRoot
	}
	all := among(t, f, func(ps byTarget) byTarget { return ps })
	all.join(among(t, f, byTarget.ofCluster))
	return all
}

// ofCluster returns the policies that no tenant has set.
func (ps byTarget) ofCluster() byTarget {
	ps = maps.Clone(ps)
	maps.DeleteFunc(ps, func(_ string, p targetPolicy) bool { return p.ByTenant })
	return ps
}

// among is resolve for some of the policies.
func among(t Tree, f *family.Family, some func(byTarget) byTarget) byTarget {
	all := byTarget{}
	for _, name := range f.Names() {
		all.join(above(t, name, some))
	}
	maps.Copy(all, some(t.Own(f.Lead())))
	for _, id := range f.IDs[1:] {
		all.join(some(t.Own(id)))
	}
	return all
}

// above returns, for each target, the policy of the nearest folder above a name.
func above(t Tree, name string, some func(byTarget) byTarget) byTarget {
	nearest := byTarget{}
	for _, policies := range t.Above(name) {
		for target, p := range some(policies) {
			nearest[target] = cmp.Or(nearest[target], p)
		}
	}
	return nearest
}

// join makes each policy at least as strict as another one for its target.
func (ps byTarget) join(others byTarget) {
	for target, other := range others {
		p := cmp.Or(ps[target], other)
		ps[target] = targetPolicy{KeepMs: max(p.KeepMs, other.KeepMs), EveryMs: min(p.EveryMs, other.EveryMs)}
	}
}

func withMarks(s *meta.State) []scstore.VolumeID {
	return slices.DeleteFunc(s.Past().Volumes(), func(id scstore.VolumeID) bool { return len(s.Past().Backups(id)) == 0 })
}

// originOf names the volumes and folders from which a subject has its policy.
func (st *state) originOf(s *subject) string {
	switch {
	case !s.policy.exists():
		return ""
	case len(s.IDs) == 0:
		return policy.Holder{}.FolderName()
	}
	forTarget := func(t Tree) targetPolicy { return resolve(t, &s.Family)[s.target] }
	return strings.Join(policy.Origins(st.policies.Tree(), &s.Family, forTarget), policy.OriginSeparator)
}

// listPolicies returns all policies, by name and target.
func (st *state) listPolicies() []api.BackupPolicy {
	list := []api.BackupPolicy{}
	for _, entry := range st.policies.List() {
		list = append(list, entry.Policy.describe(entry.Name)...)
	}
	return list
}

func comparePolicies(a, b api.BackupPolicy) int {
	return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Target, b.Target))
}
