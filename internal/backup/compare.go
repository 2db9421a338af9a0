package backup

import (
	"slices"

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
			now := after[target]
			if !now.exists() {
				list = append(list, policy.Ended("backups", where, "backup"))
				continue
			}
			if now.EveryMs > was.EveryMs {
				list = append(list, policy.Weakening{Before: "this lengthens the interval between the backups of ", After: where})
			}
			if now.KeepMs < was.KeepMs {
				if slices.Equal(f.IDs, later.IDs) { // otherwise they are spared
					where += ", whose older backups are then deleted for good"
				}
				list = append(list, policy.Weakening{Before: "this shortens the retention of ", After: where})
			}
		}
		return list
	}
}
