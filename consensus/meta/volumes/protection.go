package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of Timing, in milliseconds.
const (
	MinLeaseMs  = 3000
	MinLossMs   = 4000
	MaxTimingMs = 24 * 3600 * 1000
)

// Timing has the times of a placement with mode sync or automatic failover, in milliseconds.
type Timing struct {
	DegradeMs int64 // after which a site that lacks an epoch leaves the in-sync set; 0: never
	LeaseMs   int64 // of the owner; 0 with manual failover
	MaxLossMs int64 // writes of this span may be lost in a takeover; 0: no flushed write
}

// Protection holds a volume's failover timing, its accepted lease and its last takeover.
type Protection struct {
	Timing
	Revision      uint64 // counts the changes of the placement; 0: it never had a timing
	AcceptedMs    int64  // the lease that the owner is known to obey; 0: it can't be taken over
	InSyncSinceMs int64  // wall clock of the last change of the in-sync set; 0: not known yet
	Last          Takeover
}

// Takeover is the report of an automatic failover. It is only for people, apart from Fence and From.
type Takeover struct {
	Fence    scstore.Fence  // that was revoked; 0: there was none
	From, To scstore.DiskID // To is empty until Succeed
	Position scstore.Position
	Loss     Loss
	Lossless bool // every write that was flushed is kept

	Reported    bool  // the old owner is back, and has said what it had beyond Position
	BranchBytes int64 // of these writes

	// By the successor's wall clock.
	RenewedAtMs, LapsedAtMs, TakenAtMs int64
}

// Protect is SetPlacement with a timing. Errors: those of SetPlacement; ErrReadOnly for an image.
type Protect struct {
	SetPlacement
	Timing Timing
}

// AcceptLease is the owner's word that it obeys the lease of a revision. It counts as a renewal of its
// session, so that no successor acts on what it measured before. Errors: ErrNotFound, ErrFenced, ErrBusy for
// an old revision, ErrInvalid without automatic failover.
type AcceptLease struct {
	ID       scstore.VolumeID
	Fence    scstore.Fence
	Revision uint64
}

// DateInSync gives the last change of the in-sync set a time, unless it has one. Errors: ErrNotFound.
type DateInSync struct {
	ID   scstore.VolumeID
	AtMs int64
}

// Succeed is the Promote after a TakeOver, with its report. The old owner's site leaves the in-sync set, unless
// the timing says never. Errors: those of Promote.
type Succeed struct {
	Promote
	Lossless                           bool
	RenewedAtMs, LapsedAtMs, TakenAtMs int64
}

// ProtectionOps are the operations that subject.LevelFailover adds.
var ProtectionOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: Protect{}, About: subject.One(func(o Protect) scstore.VolumeID { return o.ID })},
	{Op: AcceptLease{}, Traits: subject.Repeatable, About: subject.One(func(o AcceptLease) scstore.VolumeID { return o.ID })},
	{Op: DateInSync{}, Traits: subject.Repeatable, About: subject.One(func(o DateInSync) scstore.VolumeID { return o.ID })},
	{Op: Succeed{}, Traits: subject.Repeatable, About: subject.One(func(o Succeed) scstore.VolumeID { return o.ID })},
	{Op: PinHead{}, Traits: subject.Repeatable, About: subject.One(func(o PinHead) scstore.VolumeID { return o.ID })},
	{Op: ClaimFork{}, Traits: subject.Repeatable, About: subject.One(func(o ClaimFork) scstore.VolumeID { return o.ID })},
})

// Kind returns the number of the operation in the log.
func (Protect) Kind() subject.OpKind { return 127 }

// Kind returns the number of the operation in the log.
func (AcceptLease) Kind() subject.OpKind { return 128 }

// Kind returns the number of the operation in the log.
func (DateInSync) Kind() subject.OpKind { return 129 }

// Kind returns the number of the operation in the log.
func (Succeed) Kind() subject.OpKind { return 130 }

// Kind returns the number of the operation in the log.
func (PinHead) Kind() subject.OpKind { return 131 }

// Kind returns the number of the operation in the log.
func (ClaimFork) Kind() subject.OpKind { return 132 }

func (t Timing) validate() error {
	within := func(ms, least int64) bool { return ms == 0 || ms >= least && ms <= MaxTimingMs }
	if !within(t.DegradeMs, 1) || !within(t.LeaseMs, MinLeaseMs) || !within(t.MaxLossMs, MinLossMs) {
		return fmt.Errorf("timing %+v is out of range: %w", t, scstore.ErrInvalid)
	}
	return nil
}

func (o Protect) validate() error {
	if (o.Placement.Failover == FailoverAuto) != (o.Timing.LeaseMs > 0) {
		return fmt.Errorf("automatic failover and a lease belong together: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(o.SetPlacement.validate(), o.Timing.validate())
}

func (o AcceptLease) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), validateNumber(o.Revision))
}

func (o DateInSync) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), subject.ValidateTime(o.AtMs))
}

func (o Succeed) validate() error {
	return subject.ValidateAll(o.Promote.validate(),
		subject.ValidateTime(o.RenewedAtMs), subject.ValidateTime(o.LapsedAtMs), subject.ValidateTime(o.TakenAtMs))
}

func (o Protect) apply(s *State) subject.Result {
	v, result := s.writable(o.ID)
	if v != nil {
		v.protection.Revision++
		result = o.SetPlacement.apply(s)
		v.protection.Timing = o.Timing
	}
	return result
}

// replace is called when the volume gets another placement.
func (p *Protection) replace(with Placement) {
	if p.Revision == 0 {
		return
	}
	if p.Revision++; with.Failover != FailoverAuto {
		p.LeaseMs, p.AcceptedMs = 0, 0
	}
}

func (o AcceptLease) apply(s *State) subject.Result {
	v, refused := s.held(o.ID, o.Fence)
	if v == nil {
		return refused
	}
	holder, code := s.admitted(v.Holder)
	switch p := &v.protection; {
	case holder == nil:
		return v.refuse(code)
	case o.Revision != p.Revision:
		return v.refuse(subject.CodeStale)
	case p.LeaseMs == 0:
		return v.refuse(subject.CodeNotAuto)
	case p.AcceptedMs != p.LeaseMs:
		p.AcceptedMs, holder.Renewal = p.LeaseMs, min(holder.Renewal+1, subject.MaxCounter)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o DateInSync) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	if v.protection.InSyncSinceMs == 0 {
		v.protection.InSyncSinceMs = o.AtMs
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// takeOver revokes a volume, with the others of its VM.
func (s *State) takeOver(v *volume) subject.Result {
	var all []*volume
	for _, id := range s.Together(v.ID) {
		other, refused := s.writable(id)
		switch {
		case other == nil:
			return refused
		case other.Holder != v.Holder:
			return other.refuse(subject.CodeVMApart)
		case other.protection.AcceptedMs == 0, other.protection.AcceptedMs > v.protection.AcceptedMs:
			return other.refuse(subject.CodeNotAuto)
		case len(other.forks) >= MaxForks || other.Fence >= subject.MaxCounter-1:
			return other.refuse(subject.CodeLimit)
		}
		all = append(all, other)
	}
	for _, each := range all {
		each.protection.Last = Takeover{Fence: each.Fence, From: each.Holder}
		s.revoke(each, each.Fence, true)
	}
	return subject.Result{Code: subject.CodeOK, ID: v.ID, Fence: v.Fence, Position: v.Head}
}

func (o Succeed) apply(s *State) subject.Result {
	result := o.Promote.apply(s)
	if result.Code == subject.CodeOK {
		s.recordTakeover(o, o.Position)
	}
	return result
}

// recordTakeover follows the promote of a takeover, whose history continues from a position.
func (s *State) recordTakeover(o Succeed, start scstore.Position) {
	v := s.records[o.ID]
	p := &v.protection
	if p.Last.Fence != o.Fence-1 || p.Last.To != "" { // it is repeated, or a person has revoked the fence
		return
	}
	p.Last = Takeover{
		Fence: p.Last.Fence, From: p.Last.From, To: o.Holder, Position: start, Loss: o.Loss, Lossless: o.Lossless,
		RenewedAtMs: o.RenewedAtMs, LapsedAtMs: o.LapsedAtMs, TakenAtMs: o.TakenAtMs,
	}
	if lost := s.siteOf(p.Last.From); p.DegradeMs > 0 && lost != s.siteOf(o.Holder) {
		v.inSync = slices.DeleteFunc(v.inSync, func(site scstore.SiteID) bool { return site == lost })
	}
	p.InSyncSinceMs = o.TakenAtMs
	s.changed(v)
}

// reported is called when the owner of a revoked fence has said how many bytes it has beyond the fork.
func (p *Protection) reported(f scstore.Fence, bytes int64) {
	if p.Last.Fence == f {
		p.Last.Reported, p.Last.BranchBytes = true, bytes
	}
}

// Degraded returns the volumes in mode sync of which a site is not in the in-sync set, by id.
func (s *State) Degraded() []scstore.VolumeID {
	return slices.DeleteFunc(subject.SortedBy(s.noted, subject.CompareBytes[scstore.VolumeID]), func(id scstore.VolumeID) bool { return !s.records[id].degraded() })
}

func (v *volume) degraded() bool {
	return slices.ContainsFunc(v.placement.Sites, func(site scstore.SiteID) bool {
		return v.placement.ModeAt(site) == ModeSync && !slices.Contains(v.inSync, site)
	})
}

// ProtectionOf returns the timing of a volume's placement, and what has come of it.
func (s *State) ProtectionOf(id scstore.VolumeID) Protection {
	if v := s.records[id]; v != nil {
		return v.protection
	}
	return Protection{}
}

// Protections is the subject.Part of ProtectionOps. Its records are a field of the volumes. At most the timing
// goes along to another group: see exportLater.
type Protections struct{ *State }

// protected is the record of a volume whose Protection is not zero.
type protected struct {
	id scstore.VolumeID
	Protection
}

// Apply implements subject.Part.
func (p Protections) Apply(o subject.Op) subject.Result { return o.(op).apply(p.State) }

func (p Protections) byVolume() map[scstore.VolumeID]*protected {
	all := map[scstore.VolumeID]*protected{}
	for id, v := range p.records {
		if v.protection != (Protection{}) {
			all[id] = &protected{id, v.protection}
		}
	}
	return all
}

// Wire implements subject.Part.
func (p Protections) Wire(c *subject.Codec) {
	all := p.byVolume()
	subject.Table(c, all, MaxRecords, subject.CompareBytes[scstore.VolumeID], func(e *protected) scstore.VolumeID { return e.id }, func(c *subject.Codec, e *protected) {
		c.Fixed(e.id[:])
		if e.wire(c); c.Mode != subject.Reading {
			return
		}
		if v := p.records[e.id]; v != nil && e.Protection != (Protection{}) {
			v.protection = e.Protection
		} else {
			c.Failed = true
		}
	})
}

// Empty implements subject.Part.
func (p Protections) Empty() bool { return len(p.byVolume()) == 0 }

// Check implements subject.Part.
func (p Protections) Check() error {
	for id, e := range p.byVolume() {
		if e.validate() != nil || (Timing{LeaseMs: e.AcceptedMs}).validate() != nil || e.AcceptedMs > 0 && p.records[id].placement.Failover != FailoverAuto {
			return subject.Corruptf("timing %+v of volume %v", e.Protection, id)
		}
	}
	return nil
}

func (t *Timing) wire(c *subject.Codec) { wireNumbers(c, &t.DegradeMs, &t.LeaseMs, &t.MaxLossMs) }

func wireNumbers(c *subject.Codec, all ...*int64) {
	for _, n := range all {
		subject.Number(c, n)
	}
}

func (p *Protection) wireTiming(c *subject.Codec) {
	p.Timing.wire(c)
	subject.Number(c, &p.Revision)
}

func (p *Protection) wire(c *subject.Codec) {
	t := &p.Last
	p.wireTiming(c)
	wireNumbers(c, &p.AcceptedMs, &p.InSyncSinceMs)
	subject.Number(c, &t.Fence)
	subject.WireDisk(c, &t.From)
	subject.WireDisk(c, &t.To)
	c.Position(&t.Position)
	t.Loss.wire(c)
	c.Flag(&t.Lossless)
	c.Flag(&t.Reported)
	wireNumbers(c, &t.BranchBytes, &t.RenewedAtMs, &t.LapsedAtMs, &t.TakenAtMs)
}

func (o Protect) wire(c *subject.Codec) subject.Op {
	o.SetPlacement, _ = o.SetPlacement.wire(c).(SetPlacement)
	o.Timing.wire(c)
	return o
}

func (o AcceptLease) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.Number(c, &o.Revision)
	return o
}

func (o DateInSync) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.AtMs)
	return o
}

func (o Succeed) wire(c *subject.Codec) subject.Op {
	o.Promote, _ = o.Promote.wire(c).(Promote)
	c.Flag(&o.Lossless)
	wireNumbers(c, &o.RenewedAtMs, &o.LapsedAtMs, &o.TakenAtMs)
	return o
}
