package volumes

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
)

// bond is what keeps a volume in its consensus group, and how a user can release it.
type bond struct {
	cause, remedy string
}

// bondOf returns nil if a volume can change its group. It names no clone, because a clone may belong to another tenant.
func bondOf(s *meta.State, p place) *bond {
	hasClone := func(matches func(meta.Record) bool) bool {
		return slices.ContainsFunc(s.Refs(p.ID), func(ref meta.Ref) bool {
			clone, known := s.Get(ref.Clone)
			return known && clone.Life != meta.Tombstone && matches(clone)
		})
	}
	placement, _ := s.PlacementOf(p.ID)
	name := shell.Operand(p.Name)
	switch {
	case !p.Base.IsZero():
		return &bond{"its base", "run scstore volume flatten " + name + " first, or use a clone of an image in the same group: scstore image import FILE NAME --beside DISK"}
	case hasClone(func(r meta.Record) bool { return r.Kind == meta.KindBranch }):
		return &bond{"its branches", "export the branches that you need, then remove them; list them with scstore volume info " + name}
	case hasClone(func(r meta.Record) bool { return !r.InTrash }):
		return &bond{"its clones", "flatten the clones first; list them with scstore volume info " + name}
	case hasClone(func(r meta.Record) bool { return r.InTrash }):
		return &bond{"clones in the trash", "find the clones with scstore trash ls; then either undelete and flatten them, or delete them permanently with scstore trash rm"}
	case s.Clones(p.ID) > 0:
		return &bond{"removed clones whose data are not deleted yet", "start every host that has their data (scstore host ls), and try again"}
	case placement.Protects() && !s.TermsOf(p.ID).Inherited && !keepsTiming(s, p.ID):
		return &bond{"sync mode or automatic failover", "switch " + name + " to async mode and manual failover for now, with scstore placement set"}
	}
	return nil
}

// keepsTiming reports whether a volume takes its automatic failover along to another group.
func keepsTiming(s *meta.State, id scstore.VolumeID) bool {
	placement, _ := s.PlacementOf(id)
	return s.Level() >= meta.LevelTies && placement.Mode == meta.ModeAsync
}
