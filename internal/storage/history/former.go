package history

import (
	"context"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history/rules"
)

// Tree returns the policies, and the time by which their delayed changes are due. own adds those of volumes in the trash.
func (ps *Policies) Tree(own policy.Records) (_ Tree, nowMs int64) {
	now, _ := ps.now()
	return ps.policies.TreeWith(own), now.UnixMilli()
}

// Resolve returns the policy that the folders and the volumes of a family give it at a time.
func Resolve(t Tree, f *family.Family, nowMs int64) rules.Policy {
	return resolve(t, f, func(s rules.Setting) rules.Policy { return s.At(nowMs).Policy })
}

// Former keeps the past of a volume under its present policy.
type Former struct {
	policy.Former
	rules.Past
}

// Former returns the setting that keeps the past of a volume under a policy. It returns false if the volume has no past.
func (ps *Policies) Former(key family.Key, p rules.Policy, familyBytes int64) (_ Former, exists bool) {
	past := rules.Past{Policy: p, CapBytes: p.Cap(familyBytes)}
	ps.view(key.Group, func(s *meta.State) {
		past.Newest = s.Past().Newest(key.ID)
		past.HasSnapshots = slices.ContainsFunc(s.Snapshots(key.ID), func(snap meta.Snap) bool {
			_, scheduled := rules.Scheduled(snap)
			return scheduled
		})
	})
	if past.Newest.AtMs == 0 && !past.HasSnapshots {
		return Former{}, false
	}
	_, now := ps.now()
	previous := ps.storedFormer(key.ID)
	value := rules.DecodeFormer(previous).With(past.Former(now.UnixMilli())).Encode()
	return Former{policy.Former{Tag: meta.TagFormerHistory, Value: value, Previous: previous}, past}, true
}

func (st *state) storedFormer(id scstore.VolumeID) (text string) {
	st.view(meta.GroupNamespace, func(s *meta.State) { text = s.Settings().Value(id, meta.TagFormerHistory) })
	return text
}

// formersOf returns the former policy of each volume of a family, which is zero for most.
func (st *state) formersOf(f *family.Family) (list []rules.Former) {
	for _, id := range f.IDs {
		list = append(list, rules.DecodeFormer(st.storedFormer(id)))
	}
	return list
}

// formerOf returns the former policies of a family as one. Its clock means nothing, because each volume has its own.
func (st *state) formerOf(f *family.Family) (all rules.Former) {
	for _, each := range st.formersOf(f) {
		all = all.With(each)
	}
	return all
}

// endFormer lets the present policy of a family decide about its whole past.
func (st *state) endFormer(ctx context.Context, f *family.Family) error {
	for i, former := range st.formersOf(f) {
		if former.IsZero() {
			continue
		}
		op := meta.SetSetting{Of: f.IDs[i], Tag: meta.TagFormerHistory}
		if err := st.propose(ctx, meta.GroupNamespace, op); err != nil {
			return err
		}
	}
	return nil
}

// Return is what an undelete brings back.
type Return struct {
	Group   meta.GroupID
	Volumes map[scstore.VolumeID]Returning // that leave the trash
	VM      *meta.VM                       // as it was; nil for a volume
	NewName string
}

// Returning is a volume that leaves the trash.
type Returning struct {
	RemovedVolume
	NewName string
}
