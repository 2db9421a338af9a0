package volumes

import (
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// A clone's record has the position of its base. Snapshots without a write between them share one position, so the
// position does not say from which of them the clone was made. Below subject.LevelClones the clone keeps all of
// them. From that level on it keeps the one that SetOrigin has named, or else the last one that can be its base.

// SetOrigin names the snapshot from which a clone was made. Repeating it has no effect. Errors: ErrNotFound (the
// clone or the snapshot), ErrInvalid if the snapshot cannot be its base or another one was named.
type SetOrigin struct {
	ID       scstore.VolumeID // of the clone
	Snapshot string           // of its base, which is in this group
}

// OriginOps are the operations that subject.LevelClones adds.
var OriginOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: SetOrigin{}, Traits: subject.Repeatable, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (SetOrigin) Kind() subject.OpKind { return 145 }

func (o SetOrigin) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateSnapshot(o.Snapshot))
}

func (o SetOrigin) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Text(c, &o.Snapshot, subject.MaxSegmentBytes)
	return o
}

func (o SetOrigin) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	base := s.records[v.Base]
	if base == nil || v.origin != "" && v.origin != o.Snapshot {
		return v.refuse(subject.CodeBadBase)
	}
	switch snap, _ := base.snapshot(o.Snapshot); {
	case snap == nil:
		return v.refuse(subject.CodeNoSnapshot)
	case !snap.carries(&v.Record):
		return v.refuse(subject.CodeBadBase)
	}
	v.origin = o.Snapshot
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// carries reports whether a snapshot can be the base of a clone of its volume.
func (s Snap) carries(clone *Record) bool {
	return s.Position == clone.BasePosition && s.SizeBytes <= clone.SizeBytes
}

// Origins returns the snapshots from which a clone may have been made, by name: the one that SetOrigin has named,
// or else all that can be its base. A clone of an image or a branch has none.
func (s *State) Origins(id scstore.VolumeID) (list []Snap) {
	v := s.records[id]
	if v == nil || v.Kind != KindVolume || s.records[v.Base] == nil {
		return nil
	}
	for _, snap := range s.records[v.Base].snapshots {
		switch {
		case !snap.carries(&v.Record):
		case snap.Name == v.origin:
			return []Snap{snap}
		default:
			list = append(list, snap)
		}
	}
	return list
}

// Keepers returns the clones and branches, also removed ones, because of which DeleteSnapshot is refused at a level.
func (s *State) Keepers(id scstore.VolumeID, snapshot string, level subject.Level) (list []scstore.VolumeID) {
	v := s.records[id]
	if v == nil {
		return nil
	}
	snap, _ := v.snapshot(snapshot)
	for _, r := range v.refs {
		if snap != nil && r.Position == snap.Position && (level < subject.LevelClones || s.keeps(r.Clone, snapshot)) {
			list = append(list, r.Clone)
		}
	}
	return list
}

// keeps reports whether a record that refers to the position of a snapshot needs that very snapshot.
func (s *State) keeps(id scstore.VolumeID, snapshot string) bool {
	switch clone := s.records[id]; {
	case clone == nil: // it is in another group, so its size is unknown
		return true
	case clone.Kind == KindBranch, clone.inTrash(): // its reference keeps the position
		return false
	}
	return !slices.ContainsFunc(s.Origins(id), func(other Snap) bool { return other.Name != snapshot })
}

// OriginNames is the subject.Part of OriginOps. Its records are a field of the volumes. They do not go along to
// another group.
type OriginNames struct{ *State }

// Apply implements subject.Part.
func (n OriginNames) Apply(o subject.Op) subject.Result { return o.(op).apply(n.State) }

func (n OriginNames) byClone() map[scstore.VolumeID]*SetOrigin {
	all := map[scstore.VolumeID]*SetOrigin{}
	for id, v := range n.records {
		if v.origin != "" {
			all[id] = &SetOrigin{id, v.origin}
		}
	}
	return all
}

// Wire implements subject.Part.
func (n OriginNames) Wire(c *subject.Codec) {
	subject.Table(c, n.byClone(), MaxRecords, subject.CompareBytes[scstore.VolumeID], func(e *SetOrigin) scstore.VolumeID { return e.ID }, func(c *subject.Codec, e *SetOrigin) {
		if *e, _ = e.wire(c).(SetOrigin); c.Mode != subject.Reading {
			return
		}
		if v := n.records[e.ID]; v != nil && e.Snapshot != "" {
			v.origin = e.Snapshot
		} else {
			c.Failed = true
		}
	})
}

// Empty implements subject.Part.
func (n OriginNames) Empty() bool { return len(n.byClone()) == 0 }

// Check implements subject.Part.
func (n OriginNames) Check() error {
	for id, e := range n.byClone() {
		if v := n.records[id]; e.validate() != nil || v.Kind != KindVolume || v.Base.IsZero() {
			return subject.Corruptf("origin %q of volume %v", e.Snapshot, id)
		}
	}
	return nil
}
