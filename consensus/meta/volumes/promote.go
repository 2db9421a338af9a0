package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Revoke withdraws the right to write from an owner that does not answer. The fence
// increases, no disk owns the volume, and nothing more is committed under the previous
// fence. An intended move is dropped. Repeating it has no effect. Errors: ErrNotFound,
// ErrReadOnly, ErrFenced if the fence is not Fence any more, ErrNoSpace while too many old
// owners of the volume have not reported.
type Revoke struct {
	ID    scstore.VolumeID
	Fence scstore.Fence // the one to revoke
}

// Promote follows Revoke: the history continues from Position, which some disk has
// completely, with a new owner. Later positions leave the history. Position is kept until
// the old owner has reported what it has beyond it.
//
// The zero position is the volume as it was created: an empty disk, or its base. No disk
// needs to have it. Promoting it loses everything that was ever committed, so the proposer
// must ask a person first. The proposer also has to check that the old owner does not
// answer.
//
// Repeating it has no effect. Errors: ErrNotFound (volume, disk, position), ErrInvalid if
// the fence was not revoked, ErrFenced, ErrBusy if no disk has the position.
type Promote struct {
	ID       scstore.VolumeID
	Fence    scstore.Fence    // the one after Revoke
	Position scstore.Position // zero to start again
	Holder   scstore.DiskID
	Loss     Loss
}

// RegisterBranch keeps the writes of an old owner beyond the fork as an immutable record in
// the same group. Its base is the volume at the fork, and only the old owner's disk has it.
// If the volume was removed meanwhile, the branch is in the trash. Repeating it has no
// effect. Errors: ErrNotFound (the report is not expected), ErrExists (the id), ErrNoSpace.
type RegisterBranch struct {
	ID          scstore.VolumeID
	Branch      scstore.VolumeID // a new random id
	Fence       scstore.Fence    // the fence under which the owner wrote
	Fork        scstore.Position
	Head        scstore.Position // the last position of the branch, under Fence or an earlier one
	Digest      scstore.Digest   // of the manifest from Fork to Head
	Bytes       int64            // size of the branch's own data
	Disk        scstore.DiskID
	CreatedAtMs int64
}

// ReportNoBranch says that an old owner has nothing beyond the fork. If the report is not
// expected, nothing changes. Errors: ErrNotFound (the volume).
type ReportNoBranch struct {
	ID    scstore.VolumeID
	Fence scstore.Fence
	Disk  scstore.DiskID
}

// Renew opens or renews a disk's session in the group. N is one more than at the last
// renewal. The owner of a volume with automatic failover measures its time from before this
// proposal, a successor from the moment at which it applied the entry. Errors: ErrNotFound
// (the disk), ErrBusy for an N that was applied.
type Renew struct {
	Disk scstore.DiskID
	N    uint64
}

// TakeOver is a Revoke by the cluster instead of a person: the proposer has measured that
// the owner's session has expired since renewal N. From subject.LevelFailover on, it revokes all volumes of a
// VM or none: the owner has accepted a lease for each, and that of ID is the longest. Errors: those of Revoke, ErrBusy if the
// session was renewed meanwhile, ErrInvalid if the placement does not allow it or the owner is under Maintenance.
type TakeOver struct {
	ID    scstore.VolumeID
	Fence scstore.Fence
	N     uint64
}

func (o Revoke) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence))
}

func (o Promote) validate() error {
	if o.Position != (scstore.Position{}) {
		if err := validatePosition(o.Position); err != nil {
			return err
		}
	}
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), subject.ValidateDisk(o.Holder), o.Loss.validate())
}

func (l Loss) validate() error {
	if l.Epochs > subject.MaxCounter || l.Bytes < 0 || l.Extents > subject.MaxCounter || l.Seconds < 0 {
		return fmt.Errorf("loss %+v is out of range: %w", l, scstore.ErrInvalid)
	}
	return nil
}

func (o RegisterBranch) validate() error {
	if o.Fork != (scstore.Position{}) {
		if err := validatePosition(o.Fork); err != nil {
			return err
		}
	}
	if o.Branch == o.ID || o.Head.Fence > o.Fence || o.Head.Compare(o.Fork) <= 0 || o.Bytes < 0 {
		return fmt.Errorf("branch %v of %v with %d bytes, head %v, fork %v: %w", o.Branch, o.ID, o.Bytes, o.Head, o.Fork, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(o.ID), subject.ValidateID(o.Branch), validateFence(o.Fence), validatePosition(o.Head), subject.ValidateDisk(o.Disk), subject.ValidateTime(o.CreatedAtMs))
}

func (o ReportNoBranch) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), subject.ValidateDisk(o.Disk))
}

func (o Renew) validate() error { return validateSeq(o.Disk, o.N) }

func (o TakeOver) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), validateNumber(o.N))
}

func (o Revoke) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	return s.revoke(v, o.Fence, false)
}

// revoke ends a fence.
func (s *State) revoke(v *volume, f scstore.Fence, byCluster bool) subject.Result {
	switch {
	case v.revoked && v.Fence == f+1:
		return subject.Result{Code: subject.CodeOK, ID: v.ID, Fence: v.Fence, Position: v.Head}
	case v.revoked && v.Fence == f:
		return v.refuse(subject.CodeRevoked)
	case f != v.Fence:
		return v.refuse(v.checkFence(f))
	case len(v.forks) >= MaxForks || v.Fence >= subject.MaxCounter-1:
		return v.refuse(subject.CodeLimit)
	}
	if !v.intent.IsZero() {
		s.decide(s.moves[v.intent], subject.OutcomeDropped)
	}
	s.machines.EndRun(v.ID, byCluster)
	if v.Holder != "" && !s.removed(v.Holder) {
		v.forks = append(v.forks, Fork{Fence: f, Owner: v.Holder, Position: v.Head, Left: v.Head, Waiting: true})
	}
	v.grant("", v.Head)
	v.revoked = true
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: v.ID, Fence: v.Fence, Position: v.Head}
}

func (o Promote) apply(s *State) subject.Result { return s.promote(o, nil) }

// promote gives a revoked volume its next owner. adopt is nil unless the entry is an [Adopt].
func (s *State) promote(o Promote, adopt *Adopt) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	start := o.Position
	if adopt != nil {
		start = AdoptedPosition(o.Fence, o.Position)
	}
	if !v.revoked && v.Fence == o.Fence && v.Holder == o.Holder && v.grantedAt(o.Fence, start) {
		return subject.Result{Code: subject.CodeOK, ID: o.ID, Fence: v.Fence, Position: v.Head}
	}
	if _, code := s.admitted(o.Holder); code != subject.CodeOK {
		return v.refuse(code)
	}
	switch code := v.checkFence(o.Fence); {
	case code == subject.CodeOK:
		return v.refuse(subject.CodeNotRevoked)
	case code != subject.CodeRevoked:
		return v.refuse(code)
	case !v.hasRoom(o.Holder):
		return v.refuse(subject.CodeLimit)
	}
	if code := v.checkPromoted(o.Position); code != subject.CodeOK {
		return v.refuse(code)
	}
	former := v.formerOwner()
	if adopt == nil {
		s.rewind(v, o.Position, o.Loss)
	} else if from, _ := subject.Find(v.replicas, adopt.From, compareReplica); from != nil {
		s.adopt(v, adopt, from)
	} else {
		return v.refuse(subject.CodeIncomplete)
	}
	v.revoked = false
	v.Holder = o.Holder
	last := &v.grants[len(v.grants)-1]
	last.Holder, last.Start = o.Holder, start
	v.tethers = nil
	v.tether(o.Holder)
	s.changeOwner(v, former)
	s.notePromote(v, former)
	if lost := s.siteOf(former); s.group.Level >= subject.LevelHosts && v.protection.DegradeMs > 0 && lost != s.siteOf(o.Holder) {
		s.doubtSite(v, lost) // The first flush would wait for that site, only to go on without it.
	}
	s.changed(v)
	s.followMoments(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Fence: v.Fence, Position: v.Head}
}

// grantedAt reports whether a fence was granted at this position.
func (v *volume) grantedAt(f scstore.Fence, at scstore.Position) bool {
	g, _ := subject.Find(v.grants, f, compareGrant)
	return g != nil && g.Start == at
}

// checkPromoted checks that the history can continue from a position.
func (v *volume) checkPromoted(at scstore.Position) subject.Code {
	p := v.point(at)
	switch {
	case at == scstore.Position{}:
		return subject.CodeOK
	case p == nil:
		return subject.CodeUnknownPosition
	case p.Line != 0:
		return subject.CodeLeftOut
	case !v.completeAnywhere(at):
		return subject.CodeIncomplete
	}
	return subject.CodeOK
}

// rewind makes a position of the history its head again. Later positions leave the history
// and form the line of the revoked fence.
func (s *State) rewind(v *volume, at scstore.Position, loss Loss) {
	revoked := v.Fence - 1
	fork, i := subject.Find(v.forks, revoked, compareFork)
	if fork == nil && at != v.Head { // no owner has to report, but the points must be distinguished
		v.forks = slices.Insert(v.forks, i, Fork{Fence: revoked, Left: v.Head})
		fork = &v.forks[i]
	}
	if fork != nil {
		fork.Position, fork.Loss = at, loss
	}
	for i := range v.points {
		if p := &v.points[i]; p.Line == 0 && p.Position.Compare(at) > 0 {
			p.Line = revoked
		}
	}
	v.past.rewind(at)
	v.pins = slices.DeleteFunc(v.pins, func(p Pin) bool { return p.Kind == PinJump && p.Position.Compare(at) > 0 })
	for i := range v.replicas {
		if r := &v.replicas[i]; r.Partial.Compare(at) > 0 {
			r.Partial = scstore.Position{}
		}
		if r := &v.replicas[i]; !r.holds(at) {
			s.unsync(v, r)
		}
	}
	v.Head, v.Parent, v.Digest = scstore.Position{}, scstore.Position{}, scstore.Digest{}
	if p := v.point(at); p != nil {
		v.Head, v.Parent, v.Digest = p.Position, p.Parent, p.Digest
	}
	v.inSync = slices.DeleteFunc(v.inSync, func(site scstore.SiteID) bool {
		return v.Head != scstore.Position{} && !s.siteComplete(v, site, v.Head)
	})
}

// fork returns the fork that waits for the report of this owner.
func (v *volume) fork(f scstore.Fence, owner scstore.DiskID) *Fork {
	fork, _ := subject.Find(v.forks, f, compareFork)
	if fork == nil || !fork.Waiting || fork.Owner != owner {
		return nil
	}
	return fork
}

func (o RegisterBranch) apply(s *State) subject.Result {
	if b := s.records[o.Branch]; b != nil {
		if b.Kind == KindBranch && b.Base == o.ID && b.BasePosition == o.Fork && b.Head == o.Head && b.Digest == o.Digest {
			return subject.Result{Code: subject.CodeOK, ID: o.Branch, Position: o.Head}
		}
		return subject.Result{Code: subject.CodeIDTaken}
	}
	v, refused := s.settled(o.ID)
	if v == nil {
		return refused
	}
	fork := v.fork(o.Fence, o.Disk)
	switch {
	case s.baseElsewhere(o.Branch):
		return subject.Result{Code: subject.CodeIDTaken}
	case fork == nil || v.revoked && o.Fence == v.Fence-1:
		return v.refuse(subject.CodeNoFork) // there is no fork, or Promote has not set it yet
	case fork.Position != o.Fork:
		return v.refuse(subject.CodeNoFork)
	}
	result := s.addBranch(v, o)
	if result.Code == subject.CodeOK {
		fork.Waiting = false
		v.protection.reported(o.Fence, o.Bytes)
		s.changed(v)
	}
	return result
}

// addBranch creates the record of a branch.
func (s *State) addBranch(v *volume, o RegisterBranch) subject.Result {
	switch {
	case s.baseElsewhere(o.Branch), s.knows(o.Branch), v.ref(o.Branch) != nil: // a forwarded record has the id, or a clone in another group
		return subject.Result{Code: subject.CodeIDTaken}
	case len(s.records) >= MaxRecords || len(v.refs) >= MaxRefs || s.full() || s.branches(v) >= MaxBranches:
		return v.refuse(subject.CodeLimit)
	}
	life := Live
	if v.Life == Tombstone || v.inTrash() {
		life = Trash
	}
	s.create(&volume{
		ID: o.Branch, Kind: KindBranch, Life: life, SizeBytes: v.SizeBytes, Base: o.ID, BasePosition: o.Fork,
		Fence: o.Fence, Head: o.Head, Parent: o.Fork, Digest: o.Digest, CreatedAtMs: o.CreatedAtMs, DeltaBytes: o.Bytes,
		points:   []Point{{Position: o.Head, Parent: o.Fork, Digest: o.Digest}},
		replicas: []replica{{Disk: o.Disk, AckedAt: o.Head, Holds: []scstore.Position{o.Head}}},
	})
	v.addRef(Ref{Clone: o.Branch, Position: o.Fork, Group: s.group.ID, AddedAtMs: o.CreatedAtMs})
	return subject.Result{Code: subject.CodeOK, ID: o.Branch, Position: o.Head}
}

// branches returns the number of a volume's branches.
func (s *State) branches(v *volume) (n int) {
	for _, r := range v.refs {
		if b := s.records[r.Clone]; b != nil && b.Kind == KindBranch {
			n++
		}
	}
	return n
}

// branchPrefix separates the volume's name and the fence in the name of a branch.
const branchPrefix = "@diverged-"

// BranchSuffix returns the part of a branch's name after the volume's name.
func BranchSuffix(f scstore.Fence) string { return fmt.Sprint(branchPrefix, uint64(f)) }

func (o ReportNoBranch) apply(s *State) subject.Result {
	v, refused := s.settled(o.ID)
	if v == nil {
		return refused
	}
	if fork := v.fork(o.Fence, o.Disk); fork != nil {
		if v.revoked && o.Fence == v.Fence-1 {
			return v.refuse(subject.CodeNoFork) // Promote has not set the fork yet
		}
		fork.Waiting = false
		v.protection.reported(o.Fence, 0)
		s.changed(v)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o Renew) apply(s *State) subject.Result {
	d, code := s.admitted(o.Disk)
	switch {
	case d == nil:
		return subject.Result{Code: code}
	case o.N <= d.Renewal:
		return subject.Result{Code: subject.CodeStale, Number: d.Renewal}
	}
	d.Renewal = o.N
	return subject.Result{Code: subject.CodeOK, Number: o.N}
}

func (o TakeOver) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	if !v.revoked {
		holder := s.disks[v.Holder]
		switch {
		case v.placement.Failover != FailoverAuto || holder == nil || holder.Maintenance != Maintenance{}:
			return v.refuse(subject.CodeNotAuto)
		case holder.Renewal != o.N:
			return subject.Result{Code: subject.CodeRenewed, ID: o.ID, Fence: v.Fence, Number: holder.Renewal}
		case s.group.Level >= subject.LevelFailover && o.Fence == v.Fence:
			return s.takeOver(v)
		}
	}
	return s.revoke(v, o.Fence, false)
}

// Session returns the number of the latest renewal of a disk's session, or 0 without one.
func (s *State) Session(d scstore.DiskID) uint64 {
	if known := s.disks[d]; known != nil {
		return known.Renewal
	}
	return 0
}

func (o Revoke) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	return o
}

func (o Promote) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	c.Position(&o.Position)
	subject.WireDisk(c, &o.Holder)
	o.Loss.wire(c)
	return o
}

func (l *Loss) wire(c *subject.Codec) {
	subject.Number(c, &l.Epochs)
	subject.Number(c, &l.Bytes)
	subject.Number(c, &l.Extents)
	subject.Number(c, &l.Seconds)
}

func (o RegisterBranch) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	c.Fixed(o.Branch[:])
	subject.Number(c, &o.Fence)
	c.Position(&o.Fork)
	c.Position(&o.Head)
	c.Fixed(o.Digest[:])
	subject.Number(c, &o.Bytes)
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.CreatedAtMs)
	return o
}

func (o ReportNoBranch) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.WireDisk(c, &o.Disk)
	return o
}

func (o Renew) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.N)
	return o
}

func (o TakeOver) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.Number(c, &o.N)
	return o
}
