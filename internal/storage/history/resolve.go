package history

import (
	"cmp"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history/rules"
)

// Tree has the history policies of the namespace.
type Tree = policy.Tree[rules.Setting]

func decodeSetting(text string) (rules.Setting, bool) { return rules.Decode(text), true }

// resolve returns the policy of a family: that of its first volume, or else that of the nearest folders. The locked
// policies of all folders above it hold in addition. So do those of its other volumes, since attaching a disk must not
// shorten a history. of selects the policy of a setting.
func resolve(t Tree, f *family.Family, of func(rules.Setting) rules.Policy) rules.Policy {
	var others, inherited, locked rules.Policy
	for _, id := range f.IDs[1:] {
		others = rules.Join(others, of(t.Own(id)))
	}
	for _, name := range f.Names() {
		var nearest rules.Policy
		for _, s := range t.Above(name) {
			nearest = cmp.Or(nearest, of(s))
			if of(s).LockMs > 0 {
				locked = rules.Join(locked, of(s))
			}
		}
		inherited = rules.Join(inherited, nearest)
	}
	return rules.Join(locked, rules.Join(cmp.Or(of(t.Own(f.Lead())), inherited), others))
}

// present returns the function that selects the policy of a setting which holds now.
func (st *state) present() func(rules.Setting) rules.Policy {
	now, _ := st.now()
	return func(s rules.Setting) rules.Policy { return s.At(now.UnixMilli()).Policy }
}

// locksOf returns the copy of a locked policy that each volume of a family has (I2).
func (st *state) locksOf(f *family.Family) (locks []rules.Setting) {
	st.view(f.Group, func(s *meta.State) {
		for _, id := range f.IDs {
			locks = append(locks, rules.Decode(s.Past().Memo(id, meta.MemoLock)))
		}
	})
	return locks
}

// policyOf returns the policy that holds for a family now.
func (st *state) policyOf(t Tree, f *family.Family) (p rules.Policy) {
	if !f.InUse() {
		return p
	}
	present := st.present()
	for _, lock := range st.locksOf(f) {
		p = rules.Join(p, present(lock))
	}
	return rules.Join(p, resolve(t, f, present))
}

// originOf names the volumes and folders from which a family has its policy.
func (st *state) originOf(t Tree, f *family.Family) string {
	if !f.InUse() {
		return ""
	}
	present := st.present()
	return strings.Join(policy.Origins(t, f, func(t Tree) rules.Policy { return resolve(t, f, present) }), policy.OriginSeparator)
}

func withPast(s *meta.State) []scstore.VolumeID { return s.Past().Volumes() }

// machineOf returns the VM of a family as meta.RestorePoint has it; empty without a VM.
func machineOf(f *family.Family) string {
	if !f.IsVM() {
		return ""
	}
	return rules.MachineOf(f.VM).Encode()
}

// upToDate reports whether the newest restore point of a family shows it as it is, as far as this host can know.
func (st *state) upToDate(f *family.Family) bool {
	newest, same := make([]meta.RestorePoint, len(f.IDs)), true
	st.view(f.Group, func(s *meta.State) {
		for i, id := range f.IDs {
			r, _ := s.Get(id)
			newest[i] = s.Past().Newest(id)
			same = same && newest[i].AtMs == newest[0].AtMs && newest[i].Position == r.Head && newest[i].SizeBytes == r.SizeBytes
		}
	})
	for i, id := range f.IDs {
		same = same && !st.Replicas.Unsealed(id, newest[i].Position)
	}
	return same && newest[0].Machine == machineOf(f)
}
