package volumes

import (
	"fmt"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// KeepFirstBytes keeps what a host has written to a new file, if another host has given that file its volume meanwhile. The bytes were
// written before the first fence, so their branch has the fence 0, and is based on nothing. Only Disk has it, at FirstBytesPosition.
// Repeating it has no effect. Errors: ErrNotFound, ErrReadOnly, ErrExists (the id), ErrNoSpace.
type KeepFirstBytes struct {
	ID          scstore.VolumeID
	Branch      scstore.VolumeID
	Digest      scstore.Digest // of all its blocks
	Bytes       int64
	Disk        scstore.DiskID
	CreatedAtMs int64
}

// FirstBytesPosition returns the only position of a branch of KeepFirstBytes.
func FirstBytesPosition() scstore.Position { return scstore.Position{Fence: 1, Epoch: 1} }

// FirstBytesOps are the operations on volumes that subject.LevelFirstBytes adds.
var FirstBytesOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: KeepFirstBytes{}, Traits: subject.Repeatable | subject.Makes, About: func(op subject.Op) []scstore.VolumeID {
		o, _ := op.(KeepFirstBytes)
		return []scstore.VolumeID{o.ID, o.Branch}
	}},
})

// Kind returns the number of the operation in the log.
func (KeepFirstBytes) Kind() subject.OpKind { return 174 }

func (o KeepFirstBytes) validate() error {
	if o.Branch == o.ID || o.Bytes < 0 {
		return fmt.Errorf("branch %v of %v with %d bytes: %w", o.Branch, o.ID, o.Bytes, scstore.ErrInvalid)
	}
	return subject.ValidateAll(
		subject.ValidateID(o.ID), subject.ValidateID(o.Branch), subject.ValidateDisk(o.Disk), subject.ValidateTime(o.CreatedAtMs))
}

func (o KeepFirstBytes) apply(s *State) subject.Result {
	if b := s.records[o.Branch]; b != nil && b.hasFirstBytes() && b.Base == o.ID && b.Digest == o.Digest {
		return subject.Result{Code: subject.CodeOK, ID: o.Branch, Position: b.Head}
	}
	v, refused := s.settled(o.ID)
	if v == nil {
		return refused
	}
	if _, code := s.admitted(o.Disk); code != subject.CodeOK {
		return v.refuse(code)
	}
	if v.Kind != KindVolume {
		return v.refuse(subject.CodeImage)
	}
	result := s.addBranch(v, RegisterBranch{
		ID: o.ID, Branch: o.Branch, Head: FirstBytesPosition(), Digest: o.Digest, Bytes: o.Bytes, Disk: o.Disk, CreatedAtMs: o.CreatedAtMs,
	})
	if result.Code == subject.CodeOK {
		s.changed(v)
	}
	return result
}

func (o KeepFirstBytes) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	c.Fixed(o.Branch[:])
	c.Fixed(o.Digest[:])
	subject.Number(c, &o.Bytes)
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.CreatedAtMs)
	return o
}

func (v *volume) hasFirstBytes() bool {
	return v.Kind == KindBranch && v.Fence == 0 && v.Head == FirstBytesPosition()
}

// FirstBytes is the subject.Part of FirstBytesOps. Its branches are among the other records.
type FirstBytes struct{ *State }

// Apply implements subject.Part.
func (f FirstBytes) Apply(o subject.Op) subject.Result { return o.(op).apply(f.State) }

// Wire implements subject.Part.
func (FirstBytes) Wire(*subject.Codec) {}

// Empty implements subject.Part.
func (f FirstBytes) Empty() bool { return len(f.filter((*volume).hasFirstBytes)) == 0 }

// Check implements subject.Part.
func (FirstBytes) Check() error { return nil }
