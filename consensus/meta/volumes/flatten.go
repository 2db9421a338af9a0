package volumes

import (
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Flatten ends a clone's reference to its base. Its owner proposes it when it has copied the base's blocks, so every
// position of the clone is complete there without the base. Each other host flattens its copy after it has
// applied this operation, and keeps the base's blocks until it is done. A repetition has no effect. Errors: ErrNotFound,
// ErrFenced, ErrInvalid without a base; ErrBusy before the first commit, during a move, and while NeedsItsBase.
type Flatten struct {
	ID    scstore.VolumeID
	Fence scstore.Fence // of the owner that has the blocks
}

// Kind returns the number of the operation in the log.
func (Flatten) Kind() subject.OpKind { return 160 }

func (o Flatten) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence))
}

func (o Flatten) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	return o
}

func (o Flatten) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	base := s.records[v.Base]
	switch {
	case v.Flattened():
		return subject.Result{Code: subject.CodeOK, ID: o.ID}
	case v.Base.IsZero():
		return v.refuse(subject.CodeBadBase)
	case v.revoked:
		return v.refuse(subject.CodeRevoked)
	case o.Fence != v.Fence:
		return v.refuse(subject.CodeFenced)
	case !v.intent.IsZero():
		return v.refuse(subject.CodeMoving)
	case v.Head == scstore.Position{} || len(v.tethers) > 0:
		return v.refuse(subject.CodeIncomplete)
	case s.NeedsItsBase(o.ID):
		return v.refuse(subject.CodeInUse)
	case base != nil && base.passage != passage{}:
		return v.refuse(subject.CodeFrozen)
	}
	v.Base, v.origin = scstore.VolumeID{}, ""
	s.changed(v)
	if base != nil { // else the reference in the other group is left to DropRef
		base.dropRef(o.ID)
		s.changed(base)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// Flattened reports whether the volume had a base, and was freed from it. Disks differ in what such a volume shows at
// the zero position: its base, or nothing.
func (r Record) Flattened() bool { return r.Base.IsZero() && r.BasePosition != scstore.Position{} }

// NeedsItsBase reports whether a clone has or may get a branch that only the base completes: one that left the
// history at the zero position, or the writes of an old owner that has not reported.
func (s *State) NeedsItsBase(id scstore.VolumeID) bool {
	v := s.records[id]
	return v != nil && (v.waiting() || slices.ContainsFunc(v.refs, func(r Ref) bool { return r.Position == scstore.Position{} }))
}
