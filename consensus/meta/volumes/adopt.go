package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// From subject.LevelStreams on, a flush in mode sync is answered before the log knows of its writes. So a member of the in-sync set may
// have flushed writes after its newest committed position, and the log cannot tell from a disk's reports that it has every flush.

// JoinMember makes flushes wait for a disk. The owner has waited for that disk in every flush since it first proposed this, and does so
// until it sees a later head. So the entry is refused at any other head, and after a restart: the owner has then forgotten its promise, or
// the disk may have lost its data. From subject.LevelStreams on, it is the only way for a copy to join. Errors: those of SyncDisk; ErrBusy
// for another head or start.
type JoinMember struct {
	ID    scstore.VolumeID
	Fence scstore.Fence // This is the owner's fence.
	Disk  scstore.DiskID
	Head  scstore.Position
	// These are the numbers of the owner's start, and of the start in which the disk has confirmed the earlier flushes.
	OwnerBoot, DiskBoot uint64
}

// Adopt is a Promote that also keeps the writes which one disk has after Position. They become the position [AdoptedPosition], at which the
// new fence begins. If that disk is a member of the in-sync set, those in Members stay: each has every flush, although not in that
// position. Repeating it has no effect. Errors: those of Promote; ErrBusy if From has no copy.
type Adopt struct {
	Succeed
	From scstore.DiskID
	// Members are the members that have answered the successor. Any other one may have exchanged its tail for a later position of the
	// revoked fence, which this entry takes out of the history.
	Members   []scstore.DiskID
	ByCluster bool // The other fields of Succeed report a takeover. Otherwise only those of its Promote count.
}

// AdoptedPosition returns the position that a fence adopts after a committed one. It is named after the new fence, because the old owner
// may have given each name of its own to another content.
func AdoptedPosition(f scstore.Fence, parent scstore.Position) scstore.Position {
	return scstore.Position{Fence: f, Epoch: parent.Epoch + 1}
}

// StreamOps are the operations on volumes that subject.LevelStreams adds.
var StreamOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: JoinMember{}, Traits: subject.Repeatable, About: subject.One(func(o JoinMember) scstore.VolumeID { return o.ID })},
	{Op: Adopt{}, Traits: subject.Repeatable, About: subject.One(func(o Adopt) scstore.VolumeID { return o.ID })},
})

// Kind returns the number of the operation in the log.
func (JoinMember) Kind() subject.OpKind { return 175 }

// Kind returns the number of the operation in the log.
func (Adopt) Kind() subject.OpKind { return 176 }

func (o JoinMember) validate() error {
	return subject.ValidateAll(
		subject.ValidateID(o.ID), validateFence(o.Fence), subject.ValidateDisk(o.Disk), validatePosition(o.Head),
		validateNumber(o.OwnerBoot), validateNumber(o.DiskBoot))
}

func (o Adopt) validate() error {
	if o.Position.Fence >= o.Fence || o.Position.Epoch >= subject.MaxCounter {
		return fmt.Errorf("fence %d cannot adopt writes after position %v: %w", o.Fence, o.Position, scstore.ErrInvalid)
	}
	if len(o.Members) > MaxReplicas {
		return fmt.Errorf("%d members, more than %d: %w", len(o.Members), MaxReplicas, scstore.ErrInvalid)
	}
	for _, member := range o.Members {
		if err := subject.ValidateDisk(member); err != nil {
			return err
		}
	}
	return subject.ValidateAll(o.Succeed.validate(), validatePosition(o.Position), subject.ValidateDisk(o.From))
}

func (o JoinMember) apply(s *State) subject.Result {
	v, refused := s.held(o.ID, o.Fence)
	if v == nil {
		return refused
	}
	if v.Head != o.Head || s.Reported(v.Holder)>>32 != o.OwnerBoot || s.Reported(o.Disk)>>32 != o.DiskBoot {
		return v.refuse(subject.CodeStale)
	}
	return s.setSynced(v, o.Disk, true)
}

func (o Adopt) apply(s *State) subject.Result {
	result := s.promote(o.Promote, &o)
	if result.Code == subject.CodeOK && o.ByCluster {
		s.recordTakeover(o.Succeed, AdoptedPosition(o.Fence, o.Position))
	}
	return result
}

// adopt makes the writes that a disk has after a position the head of a revoked volume.
func (s *State) adopt(v *volume, o *Adopt, from *replica) {
	var members []*replica
	for i := range v.replicas {
		if r := &v.replicas[i]; r.synced && from.synced && slices.Contains(o.Members, r.Disk) {
			members = append(members, r)
		} else {
			s.unsync(v, r)
		}
	}
	s.rewind(v, o.Position, o.Loss)
	for _, r := range members {
		s.sync(v, r)
	}
	v.append(Point{Position: AdoptedPosition(o.Fence, o.Position), Parent: o.Position})
	from.hold(v.Head)
}

// Adopted reports whether the fence begins at a position that an [Adopt] has made.
func (g Grant) Adopted() bool { return g.Start.Fence == g.Fence }

// adoptedAfter returns the position that the successor of a fork's owner has adopted, or zero. The owner compares its own writes with that
// position, so it stays for as long as the fork waits.
func (v *volume) adoptedAfter(f Fork) scstore.Position {
	g, _ := subject.Find(v.grants, f.Fence+1, compareGrant)
	if g == nil || !f.Waiting || !g.Adopted() || v.point(g.Start) == nil {
		return scstore.Position{}
	}
	return g.Start
}

// lacksAdopted reports whether a disk that is no member has yet to report the latest adopted position, or a later one.
func (v *volume) lacksAdopted(r *replica) bool {
	return !r.synced && slices.ContainsFunc(v.grants, func(g Grant) bool {
		return g.Adopted() && g.Start.Compare(v.Head) <= 0 && v.newest(r).Compare(g.Start) < 0
	})
}

func (o JoinMember) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.WireDisk(c, &o.Disk)
	c.Position(&o.Head)
	subject.Number(c, &o.OwnerBoot)
	subject.Number(c, &o.DiskBoot)
	return o
}

func (o Adopt) wire(c *subject.Codec) subject.Op {
	o.Succeed, _ = o.Succeed.wire(c).(Succeed)
	subject.WireDisk(c, &o.From)
	subject.List(c, &o.Members, MaxReplicas, subject.WireDisk)
	c.Flag(&o.ByCluster)
	return o
}

// Streams is the subject.Part of StreamOps. What they change is in the records of the volumes.
type Streams struct{ *State }

// Apply implements subject.Part.
func (p Streams) Apply(o subject.Op) subject.Result { return o.(op).apply(p.State) }

// Wire implements subject.Part.
func (Streams) Wire(*subject.Codec) {}

// Empty implements subject.Part.
func (p Streams) Empty() bool {
	return len(p.filter(func(v *volume) bool { return slices.ContainsFunc(v.grants, Grant.Adopted) })) == 0
}

// Check implements subject.Part.
func (Streams) Check() error { return nil }
