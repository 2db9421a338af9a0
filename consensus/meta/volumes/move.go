package volumes

import (
	"cmp"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/internal/base/invariant"
)

// Limits of hand-offs.
const (
	MaxMoves   = 1024 // intended at the same time in a group
	MaxDecided = 1024 // kept; beyond it the oldest decision is forgotten
)

// refusalAfter returns the code for a command that asked for another outcome.
func refusalAfter(o subject.Outcome) subject.Code {
	switch o {
	case subject.OutcomeHandedOff:
		return subject.CodeHandedOff
	case subject.OutcomeCancelled:
		return subject.CodeCancelled
	case subject.OutcomeDropped:
	}
	return subject.CodeDropped
}

// Move is an intended hand-off of one or more volumes of a group. They all move, or none.
type Move struct {
	ID       scstore.HandOffID
	From, To scstore.DiskID
	Volumes  []scstore.VolumeID // ascending
	LeaseMs  int64              // duration of the intent unless it is renewed (Lease)
	Renewal  uint64             // see Lease; zero in Intent
}

// MovedVolume is the effect of a decision on one volume.
type MovedVolume struct {
	ID    scstore.VolumeID
	Fence scstore.Fence    // the new fence
	Start scstore.Position // the end of the previous fence; the head if the fence did not change
}

// Decision is a hand-off that was decided.
type Decision struct {
	ID       scstore.HandOffID
	Outcome  subject.Outcome
	From, To scstore.DiskID
	At       uint64        // State.Applied at that time
	Volumes  []MovedVolume // rising
}

// Intent announces a hand-off. Until it is decided, the volumes refuse resizes, snapshots,
// removal and other moves. Repeating it renews the lease. Errors: ErrNotFound (a volume, or
// the target's disk), ErrReadOnly, ErrBusy (From does not own a volume, another move is in
// progress, or a VM with a volume runs), ErrInvalid (a VM has other volumes, too), ErrExists (the id belongs to another move), ErrNoSpace, and the codes of a
// decided hand-off.
type Intent struct {
	Move
}

// DropIntent withdraws a hand-off before it was started, which is then decided as dropped.
// Errors: ErrNotFound, and the codes of one that was decided differently.
type DropIntent struct {
	ID scstore.HandOffID
}

// Handed is one volume in a hand-off.
type Handed struct {
	ID     scstore.VolumeID
	Fence  scstore.Fence    // of the source
	Parent scstore.Position // the head before Final
	Final  scstore.Position // the last position under Fence; the head, if nothing was written since
	Digest scstore.Digest   // of Final's manifest
}

// HandOff commits the last position of each volume, raises its fence and makes the target
// its owner, for all volumes or for none. Any host may repeat it: the same id gets the same
// result while the decision is kept (MaxDecided); after that there is no intent, and
// nothing changes. Result.Outcome is the decision; Fence and Position are those of the
// first volume. Errors: ErrFenced, ErrInvalid (it does not follow a head, does not match
// the intent, or was cancelled or dropped first), ErrNotFound (no intent).
type HandOff struct {
	ID      scstore.HandOffID
	To      scstore.DiskID
	Volumes []Handed // ascending; those of the intent
}

// Cancel ends a hand-off that was started. The source gets a new fence, so that messages in
// flight have no effect. Errors: ErrFenced if the hand-off was committed first, ErrInvalid
// if it was dropped, ErrNotFound (no intent).
type Cancel struct {
	ID scstore.HandOffID
}

func (m Move) validate() error {
	if m.From == m.To {
		return fmt.Errorf("move from %q to itself: %w", m.From, scstore.ErrInvalid)
	}
	for _, id := range m.Volumes {
		if err := subject.ValidateID(id); err != nil {
			return err
		}
	}
	if !subject.Rising(m.Volumes, subject.CompareBytes[scstore.VolumeID]) {
		return fmt.Errorf("volumes are not in order, or twice: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(validateHandOff(m.ID), subject.ValidateDisk(m.From), subject.ValidateDisk(m.To), validateMoved(len(m.Volumes)), subject.ValidateLease(m.LeaseMs))
}

func validateMoved(n int) error {
	if n == 0 || n > subject.MaxMoveVolumes {
		return fmt.Errorf("move of %d volumes, want 1 to %d: %w", n, subject.MaxMoveVolumes, scstore.ErrInvalid)
	}
	return nil
}

func (o Intent) validate() error {
	if o.Renewal != 0 {
		return fmt.Errorf("intent with a renewal: %w", scstore.ErrInvalid)
	}
	return o.Move.validate()
}

func (o DropIntent) validate() error { return validateHandOff(o.ID) }

func (o HandOff) validate() error {
	for _, v := range o.Volumes {
		if err := subject.ValidateAll(subject.ValidateID(v.ID), validateFence(v.Fence)); err != nil {
			return err
		}
		if v.Final != (scstore.Position{}) {
			if err := validatePosition(v.Final); err != nil {
				return err
			}
		}
	}
	if !subject.Rising(o.Volumes, func(a, b Handed) int { return subject.CompareBytes(a.ID, b.ID) }) {
		return fmt.Errorf("volumes are not in order, or twice: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(validateHandOff(o.ID), subject.ValidateDisk(o.To), validateMoved(len(o.Volumes)))
}

func (o Cancel) validate() error { return validateHandOff(o.ID) }

// answer returns a decision's result for a command that asked for an outcome.
func (d *Decision) answer(asked subject.Outcome) subject.Result {
	r := subject.Result{Code: subject.CodeOK, Outcome: d.Outcome}
	if d.Outcome != asked {
		r.Code = refusalAfter(d.Outcome)
	}
	if len(d.Volumes) > 0 {
		r.ID, r.Fence, r.Position = d.Volumes[0].ID, d.Volumes[0].Fence, d.Volumes[0].Start
	}
	return r
}

// decide ends a move, once, and keeps the decision.
func (s *State) decide(m *Move, outcome subject.Outcome) *Decision {
	d := &Decision{ID: m.ID, Outcome: outcome, From: m.From, To: m.To, At: s.group.Applied}
	for _, id := range m.Volumes {
		v := s.records[id]
		v.intent = scstore.HandOffID{}
		d.Volumes = append(d.Volumes, MovedVolume{ID: id, Fence: v.Fence, Start: v.Head})
		s.changed(v)
	}
	delete(s.moves, m.ID)
	if len(s.decided) >= MaxDecided {
		var oldest *Decision
		for _, other := range s.decided {
			if oldest == nil || cmp.Or(cmp.Compare(other.At, oldest.At), subject.CompareBytes(other.ID, oldest.ID)) < 0 {
				oldest = other
			}
		}
		delete(s.decided, oldest.ID)
	}
	s.decided[m.ID] = d
	s.machines.Resume(m.Volumes)
	return d
}

func (o Intent) apply(s *State) subject.Result {
	if d := s.decided[o.ID]; d != nil {
		return d.answer(0)
	}
	if m := s.moves[o.ID]; m != nil {
		if m.From != o.From || m.To != o.To || !slices.Equal(m.Volumes, o.Volumes) {
			return subject.Result{Code: subject.CodeIDTaken}
		}
		m.LeaseMs, m.Renewal = o.LeaseMs, s.group.Applied
		return subject.Result{Code: subject.CodeOK}
	}
	if _, code := s.admitted(o.To); code != subject.CodeOK {
		return subject.Result{Code: code}
	}
	switch {
	case s.removed(o.From):
		return subject.Result{Code: subject.CodeDiskRemoved}
	case len(s.moves) >= MaxMoves:
		return subject.Result{Code: subject.CodeLimit}
	}
	for _, id := range o.Volumes {
		v, refused := s.writable(id)
		switch {
		case v == nil:
			return refused
		case v.revoked:
			return v.refuse(subject.CodeRevoked)
		case !v.intent.IsZero():
			return v.refuse(subject.CodeMoving)
		case v.Holder != o.From:
			return v.refuse(subject.CodeHeld)
		case !v.hasRoom(o.To) || len(v.tethers) >= MaxTethers || v.Fence >= subject.MaxCounter-1:
			return v.refuse(subject.CodeLimit)
		}
	}
	if r := s.machines.CheckMove(o.From, o.Volumes); r.Code != subject.CodeOK {
		return r
	}
	m := o.Move
	m.Volumes, m.Renewal = slices.Clone(o.Volumes), s.group.Applied
	s.moves[o.ID] = &m
	for _, id := range o.Volumes {
		s.records[id].intent = o.ID
		s.changed(s.records[id])
	}
	return subject.Result{Code: subject.CodeOK}
}

func (o DropIntent) apply(s *State) subject.Result {
	if d := s.decided[o.ID]; d != nil {
		return d.answer(subject.OutcomeDropped)
	}
	m := s.moves[o.ID]
	if m == nil {
		return subject.Result{Code: subject.CodeNoIntent}
	}
	return s.decide(m, subject.OutcomeDropped).answer(subject.OutcomeDropped)
}

func (o HandOff) apply(s *State) subject.Result {
	if d := s.decided[o.ID]; d != nil {
		return d.answer(subject.OutcomeHandedOff)
	}
	m := s.moves[o.ID]
	switch {
	case m == nil:
		return subject.Result{Code: subject.CodeNoIntent}
	case o.To != m.To || len(o.Volumes) != len(m.Volumes):
		return subject.Result{Code: subject.CodeBadMove}
	}
	for i, h := range o.Volumes {
		if h.ID != m.Volumes[i] {
			return subject.Result{Code: subject.CodeBadMove, ID: h.ID}
		}
		v := s.records[h.ID]
		if code := v.checkHanded(h); code != subject.CodeOK {
			return v.refuse(code)
		}
		// Replicas may have been added since Intent checked this.
		if !v.hasRoom(m.To) || v.Fence >= subject.MaxCounter-1 {
			return v.refuse(subject.CodeLimit)
		}
	}
	for _, h := range o.Volumes {
		v := s.records[h.ID]
		v.handOver(h, m.To)
		s.changeOwner(v, m.From)
		s.syncFormer(v, m.From)
		s.noteHandOff(v, m.From)
	}
	s.untieParted(m.Volumes)
	for _, h := range o.Volumes {
		s.followMoments(s.records[h.ID])
	}
	return s.decide(m, subject.OutcomeHandedOff).answer(subject.OutcomeHandedOff)
}

// checkHanded checks that a volume's part of a hand-off follows its head.
func (v *volume) checkHanded(h Handed) subject.Code {
	if code := v.checkFence(h.Fence); code != subject.CodeOK {
		return code
	}
	if h.Final == v.Head {
		if h.Parent != v.Parent || h.Digest != v.Digest {
			return subject.CodeBadParent
		}
		return subject.CodeOK
	}
	if h.Parent != v.Head || h.Final.Fence != h.Fence || h.Final.Compare(v.Head) <= 0 {
		return subject.CodeBadParent
	}
	return subject.CodeOK
}

// handOver commits the last position and grants the next fence.
func (v *volume) handOver(h Handed, to scstore.DiskID) {
	if h.Final != v.Head {
		v.append(Point{Position: h.Final, Parent: h.Parent, Digest: h.Digest})
	}
	v.grant(to, v.Head)
	v.tether(to)
}

// tether keeps the head for a new owner that does not have all of its data yet.
func (v *volume) tether(to scstore.DiskID) {
	r := v.replicaOf(to)
	switch {
	case v.Head == scstore.Position{} || r.holds(v.Head):
		v.tethers, v.past.memos[MemoRestore] = nil, ""
	case len(v.tethers) == 0 || v.tethers[len(v.tethers)-1] != v.Head:
		v.tethers = append(v.tethers, v.Head)
		r.Partial = v.Head
	default:
		r.Partial = v.Head
	}
}

func (o Cancel) apply(s *State) subject.Result {
	if d := s.decided[o.ID]; d != nil {
		if invariant.Plants && s.group.Planted == subject.BugBothWin && d.Outcome == subject.OutcomeHandedOff {
			for _, moved := range d.Volumes {
				v := s.records[moved.ID]
				v.Fence--
				v.grant(d.From, v.Head)
				s.changed(v)
			}
			return d.answer(subject.OutcomeHandedOff)
		}
		return d.answer(subject.OutcomeCancelled)
	}
	m := s.moves[o.ID]
	if m == nil {
		return subject.Result{Code: subject.CodeNoIntent}
	}
	for _, id := range m.Volumes {
		if v := s.records[id]; v.Fence >= subject.MaxCounter-1 {
			return v.refuse(subject.CodeLimit)
		}
	}
	for _, id := range m.Volumes {
		v := s.records[id]
		v.grant(m.From, v.Head)
	}
	return s.decide(m, subject.OutcomeCancelled).answer(subject.OutcomeCancelled)
}

// Decided returns the decision about a hand-off while it is kept.
func (s *State) Decided(h scstore.HandOffID) (Decision, bool) {
	d := s.decided[h]
	if d == nil {
		return Decision{}, false
	}
	decision := *d
	decision.Volumes = slices.Clone(d.Volumes)
	return decision, true
}

// Moves returns the intended hand-offs that are not decided, by id.
func (s *State) Moves() []Move {
	var list []Move
	for _, h := range subject.SortedBy(s.moves, subject.CompareBytes[scstore.HandOffID]) {
		m := *s.moves[h]
		m.Volumes = slices.Clone(m.Volumes)
		list = append(list, m)
	}
	return list
}

func (m *Move) wire(c *subject.Codec) {
	c.Fixed(m.ID[:])
	subject.WireDisk(c, &m.From)
	subject.WireDisk(c, &m.To)
	subject.List(c, &m.Volumes, subject.MaxMoveVolumes, subject.WireVolumeID)
	subject.Number(c, &m.LeaseMs)
	subject.Number(c, &m.Renewal)
}

func (o Intent) wire(c *subject.Codec) subject.Op {
	o.Move.wire(c)
	return o
}

func (o DropIntent) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	return o
}

func (o HandOff) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.WireDisk(c, &o.To)
	subject.List(c, &o.Volumes, subject.MaxMoveVolumes, func(c *subject.Codec, h *Handed) {
		c.Fixed(h.ID[:])
		subject.Number(c, &h.Fence)
		c.Position(&h.Parent)
		c.Position(&h.Final)
		c.Fixed(h.Digest[:])
	})
	c.Absent() // where the ports of the VM are from now on
	return o
}

func (o Cancel) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	return o
}

func (d *Decision) wire(c *subject.Codec) {
	c.Fixed(d.ID[:])
	subject.Octet(c, &d.Outcome)
	subject.WireDisk(c, &d.From)
	subject.WireDisk(c, &d.To)
	subject.Number(c, &d.At)
	subject.List(c, &d.Volumes, subject.MaxMoveVolumes, func(c *subject.Codec, m *MovedVolume) {
		c.Fixed(m.ID[:])
		subject.Number(c, &m.Fence)
		c.Position(&m.Start)
	})
}

func validateHandOff(h scstore.HandOffID) error {
	if h.IsZero() {
		return fmt.Errorf("hand-off id is zero: %w", scstore.ErrInvalid)
	}
	return nil
}
