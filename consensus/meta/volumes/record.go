package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/internal/base/invariant"
)

// CreateVolume creates a volume, which gets its name later (Make). If the base is in
// another group, it must have a reference (AddRef); in this state it gets one now. Errors:
// ErrExists, ErrInvalid (base), ErrNoSpace.
type CreateVolume struct {
	ID           scstore.VolumeID
	SizeBytes    int64            // multiple of scstore.BlockSize, at least the base's size
	Base         scstore.VolumeID // an image, a branch, or a volume with a snapshot; zero for none
	BasePosition scstore.Position // that of the image or snapshot; zero without a base
	CreatedAtMs  int64            // proposer's clock, milliseconds since 1970
}

// CreateImage creates the record of an image whose data are complete and durable. Errors:
// ErrExists, ErrNoSpace.
type CreateImage struct {
	ID          scstore.VolumeID
	SizeBytes   int64
	Position    scstore.Position // the image's only position
	Digest      scstore.Digest   // of the whole content (fs/volume, digest tree)
	CreatedAtMs int64
}

// Remove turns a record into a tombstone. Its name is removed before (Unlink). Errors:
// ErrNotFound, ErrBusy while another record is based on it, a move is in progress, a VM has it, or it
// is in the trash.
type Remove struct{ ID scstore.VolumeID }

// Forget removes a tombstone once all of its data are deleted. Errors: ErrNotFound,
// ErrInvalid if the record is in use, ErrBusy while a branch or an old owner needs it.
type Forget struct {
	ID scstore.VolumeID
}

// OpenFence makes a disk the owner of a volume without another one: it raises the fence by
// one and records the owner. The result has the new fence and the current head. If another
// host is the owner, only HandOff and Promote can change that. Errors: ErrNotFound,
// ErrReadOnly for an image, ErrBusy if another disk owns it or a move is in progress,
// ErrFenced after Revoke.
type OpenFence struct {
	ID     scstore.VolumeID
	Holder scstore.DiskID
}

// CommitEpoch makes a sealed epoch the volume's head. Under a new fence, its parent is the
// last head of the previous fence. Committing an epoch again has no effect. Errors:
// ErrNotFound, ErrReadOnly, ErrFenced, ErrInvalid if the parent is not the head.
type CommitEpoch struct {
	ID     scstore.VolumeID
	Fence  scstore.Fence    // under which the epoch was sealed
	Parent scstore.Position // the previous head
	Epoch  scstore.Epoch
	Digest scstore.Digest // of the epoch's manifest; zero if it was not hashed
}

// Resize enlarges a volume. The current size has no effect. Errors: ErrNotFound,
// ErrReadOnly, ErrInvalid for a smaller size, ErrBusy while a move is in progress.
type Resize struct {
	ID        scstore.VolumeID
	SizeBytes int64
}

func (o CreateVolume) validate() error {
	if o.Base.IsZero() && o.BasePosition != (scstore.Position{}) {
		return fmt.Errorf("base position %v without a base: %w", o.BasePosition, scstore.ErrInvalid)
	}
	if !o.Base.IsZero() {
		if err := validatePosition(o.BasePosition); err != nil {
			return err
		}
	}
	if o.Base == o.ID && !o.ID.IsZero() {
		return fmt.Errorf("volume based on itself: %w", scstore.ErrInvalid)
	}
	return validateNew(o.ID, o.SizeBytes, o.CreatedAtMs)
}

func (o CreateImage) validate() error {
	return subject.ValidateAll(validateNew(o.ID, o.SizeBytes, o.CreatedAtMs), validatePosition(o.Position))
}

func (o Remove) validate() error { return subject.ValidateID(o.ID) }

func (o Forget) validate() error { return subject.ValidateID(o.ID) }

func (o OpenFence) validate() error {
	return subject.ValidateAll(subject.ValidateDisk(o.Holder), subject.ValidateID(o.ID))
}

func (o CommitEpoch) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), validatePosition(scstore.Position{Fence: o.Fence, Epoch: o.Epoch}))
}

func (o Resize) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateSize(o.SizeBytes))
}

func validateNew(id scstore.VolumeID, sizeBytes, createdAtMs int64) error {
	return subject.ValidateAll(subject.ValidateID(id), subject.ValidateTime(createdAtMs), validateSize(sizeBytes))
}

func validateSize(sizeBytes int64) error {
	switch {
	case sizeBytes <= 0 || sizeBytes > scstore.MaxVolumeBytes:
		return fmt.Errorf("size of %d bytes, want 1 to %d: %w", sizeBytes, int64(scstore.MaxVolumeBytes), scstore.ErrInvalid)
	case sizeBytes%scstore.BlockSize != 0:
		return fmt.Errorf("size of %d bytes is not a multiple of %d: %w", sizeBytes, scstore.BlockSize, scstore.ErrInvalid)
	}
	return nil
}

func (o CreateVolume) apply(s *State) subject.Result {
	if code := s.checkNew(o.ID); code != subject.CodeOK {
		return subject.Result{Code: code}
	}
	base, refused := s.settled(o.Base)
	switch {
	case o.Base.IsZero():
	case refused.Code == subject.CodeFrozen:
		return refused
	case base == nil: // it is in another group, and has a reference there
	default:
		if code := s.checkBase(base, o.ID, o.BasePosition, o.SizeBytes); code != subject.CodeOK {
			return subject.Result{Code: code}
		}
	}
	v := &volume{
		ID: o.ID, Kind: KindVolume, Life: Live, SizeBytes: o.SizeBytes,
		Base: o.Base, BasePosition: o.BasePosition, CreatedAtMs: o.CreatedAtMs}
	s.create(v)
	if base != nil {
		base.addRef(Ref{Clone: o.ID, Position: o.BasePosition, Group: s.group.ID, AddedAtMs: o.CreatedAtMs})
		s.changed(base)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o CreateImage) apply(s *State) subject.Result {
	if code := s.checkNew(o.ID); code != subject.CodeOK {
		return subject.Result{Code: code}
	}
	s.create(&volume{
		ID: o.ID, Kind: KindImage, Life: Live, SizeBytes: o.SizeBytes,
		Fence: o.Position.Fence, Head: o.Position, Digest: o.Digest, CreatedAtMs: o.CreatedAtMs,
		points: []Point{{Position: o.Position, Digest: o.Digest}},
	})
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Position: o.Position}
}

// create adds a record.
func (s *State) create(v *volume) {
	s.records[v.ID] = v
	s.changed(v)
}

// checkNew checks whether a record with this id can be created.
func (s *State) checkNew(id scstore.VolumeID) subject.Code {
	switch {
	case s.records[id] != nil || s.forwards[id] != nil || s.baseElsewhere(id):
		return subject.CodeIDTaken
	case len(s.records) >= MaxRecords || s.full():
		return subject.CodeLimit
	}
	return subject.CodeOK
}

// baseElsewhere reports whether a record of this state has a base with this id in another
// group. Then the id cannot be used here too.
func (s *State) baseElsewhere(id scstore.VolumeID) bool {
	return s.based[id] > 0 && s.records[id] == nil
}

// checkBase checks whether a volume of this size can have this base (I3).
func (s *State) checkBase(base *volume, clone scstore.VolumeID, at scstore.Position, sizeBytes int64) subject.Code {
	if base == nil || base.Life == Tombstone || base.inTrash() {
		return subject.CodeBadBase
	}
	size, ok := base.cloneable(at, s.group.Level)
	if !ok || size > sizeBytes {
		return subject.CodeBadBase
	}
	if ref := base.ref(clone); ref != nil {
		if ref.Position != at {
			return subject.CodeBadBase
		}
	} else if len(base.refs) >= MaxRefs {
		return subject.CodeLimit
	}
	named := slices.ContainsFunc(base.snapshots, func(snap Snap) bool { return snap.Position == at })
	if base.Kind == KindVolume && !named && s.namedPositions(base) >= subject.MaxSnapshots {
		return subject.CodeManySnapshots
	}
	return subject.CodeOK
}

func (o Remove) apply(s *State) subject.Result {
	id := o.ID
	v := s.records[id]
	switch {
	case v == nil:
		return s.missing(id)
	case v.Life == Tombstone:
		return subject.Result{Code: subject.CodeNoVolume}
	case v.passage != passage{}:
		return subject.Result{Code: subject.CodeFrozen, ID: id}
	case len(v.refs) > 0, v.inTrash():
		return subject.Result{Code: subject.CodeInUse, ID: id}
	}
	return s.bury(v)
}

// bury turns a record into a tombstone, unless it moves or a VM has it.
func (s *State) bury(v *volume) subject.Result {
	id := v.ID
	switch {
	case !v.intent.IsZero():
		return subject.Result{Code: subject.CodeMoving, ID: id}
	case s.machines.Uses(id):
		return subject.Result{Code: subject.CodeVMDisk, ID: id}
	}
	s.untie(id)
	v.Life, v.past = Tombstone, past{}
	v.revoked = false // no host will be promoted: its end is final
	v.snapshots, v.pins, v.tethers, v.inSync = nil, nil, nil, nil
	s.endMoments(v)
	return subject.Result{Code: subject.CodeOK, ID: id}
}

func (o Forget) apply(s *State) subject.Result {
	v := s.records[o.ID]
	switch {
	case v == nil:
		return s.missing(o.ID)
	case v.Life != Tombstone:
		return subject.Result{Code: subject.CodeNotRemoved, ID: o.ID}
	case len(v.refs) > 0 || v.waiting():
		return subject.Result{Code: subject.CodeInUse, ID: o.ID}
	}
	s.uncount(v)
	delete(s.records, o.ID)
	if base := s.records[v.Base]; base != nil && base.passage == (passage{}) {
		base.dropRef(o.ID)
		s.changed(base)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// writable returns a volume that can be written, or the result that explains why there is
// none.
func (s *State) writable(id scstore.VolumeID) (*volume, subject.Result) {
	v, refused := s.usable(id)
	if v != nil && v.Kind != KindVolume {
		return nil, subject.Result{Code: subject.CodeImage, ID: id}
	}
	return v, refused
}

// refuse returns the result of a command on a volume that exists.
func (v *volume) refuse(code subject.Code) subject.Result {
	return subject.Result{Code: code, ID: v.ID, Fence: v.Fence, Position: v.Head}
}

func (o OpenFence) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	switch {
	case v.revoked:
		return v.refuse(subject.CodeRevoked)
	case v.Holder != "" && v.Holder != o.Holder:
		return v.refuse(subject.CodeHeld)
	case !v.intent.IsZero():
		return v.refuse(subject.CodeMoving)
	case v.Holder == "" && v.Head != scstore.Position{} && !v.completeAt(o.Holder, v.Head):
		return v.refuse(subject.CodeIncomplete)
	case s.removed(o.Holder):
		return v.refuse(subject.CodeDiskRemoved)
	case !v.hasRoom(o.Holder):
		return v.refuse(subject.CodeLimit)
	case v.Fence >= subject.MaxCounter-1:
		return v.refuse(subject.CodeLimit)
	}
	v.grant(o.Holder, v.Head)
	v.replicaOf(o.Holder) // reserves a replica, so that commits cannot fail for lack of one
	s.followOwner(v)
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Fence: v.Fence, Position: v.Head}
}

// checkFence checks whether the owner with this fence may change the volume.
func (v *volume) checkFence(f scstore.Fence) subject.Code {
	switch {
	case f < v.Fence:
		return subject.CodeFenced
	case f > v.Fence:
		return subject.CodeNotGranted
	case v.revoked:
		return subject.CodeRevoked
	}
	return subject.CodeOK
}

func (o CommitEpoch) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	p := Point{Position: scstore.Position{Fence: o.Fence, Epoch: o.Epoch}, Parent: o.Parent, Digest: o.Digest}
	if code := s.commit(v, o.Fence, p); code != subject.CodeOK {
		return v.refuse(code)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Fence: v.Fence, Position: v.Head}
}

// commit makes p the head, unless it is in the history already.
func (s *State) commit(v *volume, f scstore.Fence, p Point) subject.Code {
	if v.inHistory(p) {
		return subject.CodeOK
	}
	code := v.checkFence(f)
	if invariant.Plants && code == subject.CodeFenced && s.group.Planted == subject.BugRevokedCommits && v.revoked {
		code = subject.CodeOK
	}
	switch {
	case code != subject.CodeOK:
		return code
	case s.removed(v.Holder):
		return subject.CodeDiskRemoved
	}
	if p.Parent != v.Head || p.Position.Compare(v.Head) <= 0 {
		if !invariant.Plants || s.group.Planted != subject.BugReusedEpoch || p.Parent != v.Head {
			return subject.CodeBadParent
		}
	}
	v.append(p)
	s.changed(v)
	return subject.CodeOK
}

func (o Resize) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	switch {
	case v == nil:
		return refused
	case o.SizeBytes < v.SizeBytes:
		return subject.Result{Code: subject.CodeShrink, ID: o.ID}
	case o.SizeBytes > v.SizeBytes && !v.intent.IsZero():
		return subject.Result{Code: subject.CodeMoving, ID: o.ID}
	}
	v.SizeBytes = o.SizeBytes
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// grant raises the fence by one for this owner. start is the end of the previous fence.
func (v *volume) grant(holder scstore.DiskID, start scstore.Position) {
	invariant.Check(v.Fence < subject.MaxCounter, "fence %d of %v", v.Fence, v.ID)
	v.Fence++
	v.Holder = holder
	v.grants = append(v.grants, Grant{Fence: v.Fence, Holder: holder, Start: start})
	if len(v.grants) > MaxGrants {
		v.grants = v.grants[1:]
	}
}

func (o CreateVolume) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.SizeBytes)
	c.Fixed(o.Base[:])
	c.Position(&o.BasePosition)
	subject.Number(c, &o.CreatedAtMs)
	return o
}

func (o CreateImage) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.SizeBytes)
	c.Position(&o.Position)
	c.Fixed(o.Digest[:])
	subject.Number(c, &o.CreatedAtMs)
	return o
}

func (o Remove) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	return o
}

func (o Forget) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	return o
}

func (o OpenFence) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Text(c, &o.Holder, subject.MaxDiskIDBytes)
	return o
}

func (o CommitEpoch) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	c.Position(&o.Parent)
	subject.Number(c, &o.Epoch)
	c.Fixed(o.Digest[:])
	return o
}

func (o Resize) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.SizeBytes)
	return o
}

// validateFence checks a granted fence; the first is 1.
func validateFence(f scstore.Fence) error {
	if f == 0 || f >= subject.MaxCounter {
		return fmt.Errorf("fence %d is out of range: %w", f, scstore.ErrInvalid)
	}
	return nil
}

// validatePosition checks the position of an existing epoch; the first epoch is 1.
func validatePosition(p scstore.Position) error {
	if p.Epoch == 0 || p.Epoch > subject.MaxCounter || p.Fence > subject.MaxCounter {
		return fmt.Errorf("position %v is out of range: %w", p, scstore.ErrInvalid)
	}
	return nil
}
