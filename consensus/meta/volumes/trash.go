package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// A volume in the trash is a live record without a name. It keeps its owner, its copies and its restore points, and
// counts as no volume. It is marked before it loses its name, and gets a name before it loses the mark. So a crash
// between two steps leaves a marked volume that has a name, and never one that would be taken for a remainder.

// Removal says since when a record is in the trash, and for how long.
type Removal struct {
	AtMs    int64 // the proposer's clock; it also tells one removal of a volume from the next
	UntilMs int64 // 0: it cannot be brought back, and only waits for the clones that are based on it
	Kept    bool  // a policy promises it until then; otherwise it gives way when space is short
	// Details has its name, and what else is needed to bring it back. The state does not interpret it.
	Details string
}

// PutInTrash marks a record as removed, or replaces the mark. Errors: ErrNotFound; ErrBusy during a move, and below
// subject.LevelFirstBytes while something that is not in the trash is based on it.
type PutInTrash struct {
	ID scstore.VolumeID
	Removal
}

// TakeFromTrash removes that mark. Repeating it has no effect. Errors: ErrNotFound; ErrBusy after another removal.
type TakeFromTrash struct {
	ID   scstore.VolumeID
	AtMs int64 // of the removal
}

// Purge is Remove for a record in the trash. Errors: those of Remove; ErrBusy if it has left the trash.
type Purge struct {
	ID   scstore.VolumeID
	AtMs int64 // of the removal
}

// Kind returns the number of the operation in the log.
func (PutInTrash) Kind() subject.OpKind { return 164 }

// Kind returns the number of the operation in the log.
func (TakeFromTrash) Kind() subject.OpKind { return 165 }

// Kind returns the number of the operation in the log.
func (Purge) Kind() subject.OpKind { return 166 }

func (r Removal) validate() error {
	if r.AtMs <= 0 || r.UntilMs < 0 || len(r.Details) > MaxMemoBytes {
		return fmt.Errorf("removal at %d until %d, with %d bytes: %w", r.AtMs, r.UntilMs, len(r.Details), scstore.ErrInvalid)
	}
	return nil
}

func (o PutInTrash) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), o.Removal.validate())
}

func (o TakeFromTrash) validate() error { return PutInTrash{o.ID, Removal{AtMs: o.AtMs}}.validate() }

func (o Purge) validate() error { return TakeFromTrash(o).validate() }

func (v *volume) inTrash() bool { return v.past.removal.AtMs != 0 }

func (o PutInTrash) apply(s *State) subject.Result {
	v, refused := s.usable(o.ID)
	inUse := func(r Ref) bool {
		clone := s.records[r.Clone]
		return clone == nil || clone.Life == Live && !clone.inTrash()
	}
	switch {
	case v == nil:
		return refused
	case !v.inTrash() && s.group.Level < subject.LevelFirstBytes && slices.ContainsFunc(v.refs, inUse):
		return v.refuse(subject.CodeInUse)
	case !v.intent.IsZero():
		return v.refuse(subject.CodeMoving)
	}
	if v.past.removal = o.Removal; o.UntilMs == 0 {
		v.past, v.snapshots = past{removal: o.Removal}, nil
	}
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o TakeFromTrash) apply(s *State) subject.Result {
	v, refused := s.usable(o.ID)
	switch {
	case v == nil:
		return refused
	case v.inTrash() && v.past.removal.AtMs != o.AtMs:
		return v.refuse(subject.CodeStale)
	}
	v.past.removal = Removal{}
	s.changed(v)
	for _, r := range v.refs { // a former owner has brought these back meanwhile
		if branch := s.records[r.Clone]; branch != nil && branch.Life == Trash {
			branch.Life = Live
			s.changed(branch)
		}
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o Purge) apply(s *State) subject.Result {
	v, refused := s.usable(o.ID)
	switch {
	case v == nil:
		return refused
	case v.past.removal.AtMs != o.AtMs:
		return v.refuse(subject.CodeStale)
	case s.hasClones(v):
		return v.refuse(subject.CodeInUse)
	}
	return s.bury(v)
}

// hasClones reports whether something other than a branch is based on a record.
func (s *State) hasClones(v *volume) bool {
	return slices.ContainsFunc(v.refs, func(r Ref) bool { return s.records[r.Clone] == nil || s.records[r.Clone].Kind != KindBranch })
}

// promisedInTrash reports whether a policy promises a record in the trash, or something needs it as its base.
func (s *State) promisedInTrash(v *volume) bool {
	return v.past.removal.Kept || slices.ContainsFunc(v.refs, func(r Ref) bool {
		clone := s.records[r.Clone]
		return clone == nil || clone.Life != Tombstone && (!clone.inTrash() || s.promisedInTrash(clone))
	})
}

func (r *Removal) wire(c *subject.Codec) {
	subject.Number(c, &r.AtMs)
	subject.Number(c, &r.UntilMs)
	c.Flag(&r.Kept)
	subject.Text(c, &r.Details, MaxMemoBytes)
}

func (o PutInTrash) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	o.Removal.wire(c)
	return o
}

func (o TakeFromTrash) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.AtMs)
	return o
}

func (o Purge) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.AtMs)
	return o
}
