package volumes

import (
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Snapshot gives a position of a volume a name and keeps it until the snapshot is deleted.
// Something must keep the position alive already: it is the head, pinned, or has another
// snapshot. Repeating it has no effect.
//
// Errors: ErrNotFound, ErrReadOnly, ErrExists (the name), ErrInvalid (nothing keeps the
// position), ErrNoSpace; ErrBusy while a move is in progress, or while no disk has the
// complete position: the epochs of a tethered owner need the position of the hand-off,
// which is only kept until the tether ends.
type Snapshot struct {
	ID          scstore.VolumeID
	Name        string // one segment, and not the name of a branch
	Position    scstore.Position
	CreatedAtMs int64
}

// DeleteSnapshot removes a snapshot. Errors: ErrNotFound, ErrBusy while volumes are
// based on it (see Keepers).
type DeleteSnapshot struct {
	ID   scstore.VolumeID
	Name string
}

// AddRef keeps a position of a base for a clone that will be created in this group or
// another. Repeating it has no effect. Errors: ErrNotFound, ErrInvalid (no image, branch or
// snapshot at that position), ErrNoSpace.
type AddRef struct {
	Base scstore.VolumeID
	Ref  Ref
}

// DropRef removes the reference of AddRef after the clone is gone or was not created. If
// the reference does not exist, this is no error. Errors: ErrNotFound (the base), ErrBusy
// while the clone is in this state.
type DropRef struct {
	Base  scstore.VolumeID
	Clone scstore.VolumeID
}

// Rollback restores a snapshot's content: it commits a new position whose parent is the
// head. For replicas this is a normal epoch whose manifest has the changes since the
// snapshot. A replica that has both the head and the snapshot needs no data for it. Errors:
// those of CommitEpoch; ErrNotFound (no such snapshot), ErrBusy while a move is in
// progress.
type Rollback struct {
	ID       scstore.VolumeID
	Snapshot string
	Fence    scstore.Fence
	Parent   scstore.Position
	Epoch    scstore.Epoch
	Digest   scstore.Digest // of the manifest from Parent
}

func (o Snapshot) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateSnapshot(o.Name), validatePosition(o.Position), subject.ValidateTime(o.CreatedAtMs))
}

// validateSnapshot checks the part after the '@'.
func validateSnapshot(name string) error {
	if strings.HasPrefix("@"+name, branchPrefix) {
		return fmt.Errorf("snapshot name %q is that of a branch: %w", name, scstore.ErrInvalid)
	}
	return subject.ValidateSegment("snapshot", name)
}

func (o DeleteSnapshot) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateSnapshot(o.Name))
}

func (r Ref) validate() error {
	if r.Group < subject.FirstVolumes || r.Group > subject.MaxCounter {
		return fmt.Errorf("clone in group %d: %w", r.Group, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(r.Clone), validatePosition(r.Position), subject.ValidateTime(r.AddedAtMs))
}

func (o AddRef) validate() error {
	if o.Base == o.Ref.Clone {
		return fmt.Errorf("volume based on itself: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(o.Base), o.Ref.validate())
}

func (o DropRef) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.Base), subject.ValidateID(o.Clone))
}

func (o Rollback) validate() error {
	commit := CommitEpoch{ID: o.ID, Fence: o.Fence, Parent: o.Parent, Epoch: o.Epoch}
	return subject.ValidateAll(commit.validate(), validateSnapshot(o.Snapshot))
}

func (v *volume) snapshot(name string) (*Snap, int) {
	return subject.Find(v.snapshots, name, compareSnap)
}

func (o Snapshot) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	known, i := v.snapshot(o.Name)
	switch {
	case known != nil && known.Position == o.Position:
		return subject.Result{Code: subject.CodeOK, ID: o.ID, Position: o.Position}
	case known != nil:
		return v.refuse(subject.CodeSnapshotTaken)
	case !v.intent.IsZero():
		return v.refuse(subject.CodeMoving)
	case !v.isRoot(o.Position):
		return v.refuse(subject.CodeNotKept)
	case v.point(o.Position).Line != 0:
		return v.refuse(subject.CodeLeftOut)
	case !v.completeAnywhere(o.Position):
		return v.refuse(subject.CodeIncomplete)
	case s.namedPositions(v) >= subject.MaxSnapshots:
		return v.refuse(subject.CodeManySnapshots)
	case s.full():
		return v.refuse(subject.CodeLimit)
	}
	v.snapshots = slices.Insert(v.snapshots, i, Snap{Name: o.Name, Position: o.Position, SizeBytes: v.SizeBytes, CreatedAtMs: o.CreatedAtMs})
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Position: o.Position}
}

func (o DeleteSnapshot) apply(s *State) subject.Result {
	v, refused := s.usable(o.ID)
	if v == nil {
		return refused
	}
	snap, i := v.snapshot(o.Name)
	if snap == nil {
		return v.refuse(subject.CodeNoSnapshot)
	}
	if len(s.Keepers(o.ID, o.Name, s.group.Level)) > 0 {
		return v.refuse(subject.CodeInUse)
	}
	v.snapshots = slices.Delete(v.snapshots, i, i+1)
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o AddRef) apply(s *State) subject.Result {
	v, refused := s.usable(o.Base)
	if v == nil {
		return refused
	}
	if code := s.checkBase(v, o.Ref.Clone, o.Ref.Position, scstore.MaxVolumeBytes); code != subject.CodeOK {
		return v.refuse(code)
	}
	if v.ref(o.Ref.Clone) == nil && s.full() {
		return v.refuse(subject.CodeLimit)
	}
	v.addRef(o.Ref)
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.Base, Position: o.Ref.Position}
}

func (o DropRef) apply(s *State) subject.Result {
	v, refused := s.settled(o.Base)
	if v == nil {
		return refused
	}
	if clone := s.records[o.Clone]; clone != nil && clone.Base == o.Base {
		return v.refuse(subject.CodeInUse)
	}
	v.dropRef(o.Clone)
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.Base}
}

func (o Rollback) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	p := Point{Position: scstore.Position{Fence: o.Fence, Epoch: o.Epoch}, Parent: o.Parent, Digest: o.Digest}
	if known := v.point(p.Position); known != nil {
		p.Content = known.Content // it was applied before; the snapshot may be gone
	}
	if p.Content == (scstore.Position{}) || !v.inHistory(p) {
		snap, _ := v.snapshot(o.Snapshot)
		switch {
		case snap == nil:
			return v.refuse(subject.CodeNoSnapshot)
		case !v.intent.IsZero():
			return v.refuse(subject.CodeMoving)
		case snap.Position.Compare(v.Head) > 0 || v.point(snap.Position).Line != 0:
			return v.refuse(subject.CodeLeftOut)
		}
		p.Content = snap.Position
	}
	if code := s.commit(v, o.Fence, p); code != subject.CodeOK {
		return v.refuse(code)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Fence: v.Fence, Position: v.Head}
}

// Snapshots returns a volume's snapshots by name.
func (s *State) Snapshots(id scstore.VolumeID) []Snap {
	if v := s.records[id]; v != nil {
		return slices.Clone(v.snapshots)
	}
	return nil
}

// LeftOut reports whether a promote has taken a position of a volume, such as that of a snapshot, out of its history.
func (s *State) LeftOut(id scstore.VolumeID, at scstore.Position) bool {
	v := s.records[id]
	return v != nil && v.point(at) != nil && v.point(at).Line != 0
}

func (o Snapshot) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Text(c, &o.Name, subject.MaxSegmentBytes)
	c.Position(&o.Position)
	subject.Number(c, &o.CreatedAtMs)
	return o
}

func (o DeleteSnapshot) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Text(c, &o.Name, subject.MaxSegmentBytes)
	return o
}

func (o AddRef) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Base[:])
	o.Ref.wire(c)
	return o
}

func (r *Ref) wire(c *subject.Codec) {
	c.Fixed(r.Clone[:])
	c.Position(&r.Position)
	subject.Number(c, &r.Group)
	subject.Number(c, &r.AddedAtMs)
}

func (o DropRef) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Base[:])
	c.Fixed(o.Clone[:])
	return o
}

func (o Rollback) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Text(c, &o.Snapshot, subject.MaxSegmentBytes)
	subject.Number(c, &o.Fence)
	c.Position(&o.Parent)
	subject.Number(c, &o.Epoch)
	c.Fixed(o.Digest[:])
	return o
}
