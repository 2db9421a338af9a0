package backup

import (
	"scstore"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

var _ policy.Comparer = (*Policies)(nil)

// HasPolicies is that of policy.Comparer.
func (ps *Policies) HasPolicies() bool { return !ps.policies.Tree().IsEmpty() }

// Remember is that of policy.Comparer.
func (ps *Policies) Remember(f *family.Family, _ scstore.VolumeID) func(*family.Family) []policy.Weakening {
	before := resolve(ps.policies.Tree(), f)
	return func(later *family.Family) (list []policy.Weakening) {
		after := resolve(ps.policies.Tree(), later)
		for target, was := range before {
			where := " at target " + target
			if !after[target].exists() {
				list = append(list, policy.Ended("backups", where, "backup"))
			} else if after[target].KeepMs < was.KeepMs {
				consequence := where + ", whose older backups are then deleted for good"
				list = append(list, policy.Weakening{Before: "this shortens the retention of ", After: consequence})
			}
		}
		return list
	}
}
