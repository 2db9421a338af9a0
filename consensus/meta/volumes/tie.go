package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The disks of another platform's guest have no VM in the log. Their owner ties them instead, and they are then sealed,
// copied, taken over and promoted like the disks of one VM.
//
// Unlike a VM, a tie forbids nothing. It ends when one of its volumes leaves the others or is removed. It has no effect
// while their placements do not fit together, or while one of them is in the trash or is a disk of a VM.

// Tie replaces the ties of some volumes with one among them. A single volume only leaves its tie. Repeating it has no
// effect. Errors: ErrNotFound, ErrReadOnly; ErrBusy if another disk owns one of them, or none does.
type Tie struct {
	Holder  scstore.DiskID
	Volumes []scstore.VolumeID // ascending
}

// TieOps are the operations that subject.LevelTies adds.
var TieOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: Tie{}, Traits: subject.Repeatable, About: func(op subject.Op) []scstore.VolumeID {
		o, _ := op.(Tie)
		return o.Volumes
	}},
})

// Kind returns the number of the operation in the log.
func (Tie) Kind() subject.OpKind { return 173 }

func (o Tie) validate() error {
	if !subject.Rising(o.Volumes, subject.CompareBytes[scstore.VolumeID]) || slices.Contains(o.Volumes, scstore.VolumeID{}) {
		return fmt.Errorf("volumes are not in order, twice, or without an id: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateDisk(o.Holder), validateMoved(len(o.Volumes)))
}

func (o Tie) apply(s *State) subject.Result {
	for _, id := range o.Volumes {
		if v, refused := s.writable(id); v == nil {
			return refused
		} else if v.Holder != o.Holder {
			return v.refuse(subject.CodeHeld)
		}
	}
	if !slices.Equal(s.ties[o.Volumes[0]], o.Volumes) {
		for _, id := range o.Volumes {
			s.untie(id)
		}
		s.tie(slices.Clone(o.Volumes))
	}
	return subject.Result{Code: subject.CodeOK, ID: o.Volumes[0]}
}

func (s *State) tie(ids []scstore.VolumeID) {
	if len(ids) < 2 {
		return
	}
	for _, id := range ids {
		s.ties[id] = ids
	}
}

// untie ends the tie of a volume, for all its volumes.
func (s *State) untie(id scstore.VolumeID) {
	for _, each := range s.ties[id] {
		delete(s.ties, each)
		if !s.machines.Uses(each) {
			s.endMoments(s.records[each])
		}
	}
}

// untieParted ends the ties of which a hand-off moves only some volumes.
func (s *State) untieParted(moved []scstore.VolumeID) {
	for _, id := range moved {
		if slices.ContainsFunc(s.ties[id], func(other scstore.VolumeID) bool { return !slices.Contains(moved, other) }) {
			s.untie(id)
		}
	}
}

// Tied returns the volumes that are tied with one, ascending, whether the tie has an effect or not; nil without a tie.
func (s *State) Tied(id scstore.VolumeID) []scstore.VolumeID { return slices.Clone(s.ties[id]) }

// Together returns the volumes that fail over with one, ascending: those of its VM or its tie, or else the volume alone.
func (s *State) Together(id scstore.VolumeID) []scstore.VolumeID {
	tied := s.ties[id]
	if tied == nil || slices.ContainsFunc(tied, func(other scstore.VolumeID) bool {
		v := s.records[other]
		fits := (v.placement.Mode == ModeAsync || v.placement.Local > 1) && v.placement.Failover == s.records[id].placement.Failover
		return v.inTrash() || s.machines.Uses(other) || !fits
	}) {
		return s.machines.Together(id)
	}
	return slices.Clone(tied)
}

func wireTied(c *subject.Codec, ids *[]scstore.VolumeID) {
	subject.List(c, ids, subject.MaxMoveVolumes, func(c *subject.Codec, id *scstore.VolumeID) { c.Fixed(id[:]) })
}

func (o Tie) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Holder)
	wireTied(c, &o.Volumes)
	return o
}

// Ties is the subject.Part of TieOps.
type Ties struct{ *State }

// Apply implements subject.Part.
func (t Ties) Apply(o subject.Op) subject.Result { return o.(op).apply(t.State) }

// Wire implements subject.Part. The ties are in the order of their first volumes.
func (t Ties) Wire(c *subject.Codec) {
	var all [][]scstore.VolumeID
	for _, id := range subject.SortedBy(t.ties, subject.CompareBytes[scstore.VolumeID]) {
		if t.ties[id][0] == id {
			all = append(all, t.ties[id])
		}
	}
	if subject.List(c, &all, MaxRecords, wireTied); c.Mode != subject.Reading {
		return
	}
	for i, ids := range all {
		taken := slices.ContainsFunc(ids, func(id scstore.VolumeID) bool { return t.ties[id] != nil || t.records[id] == nil })
		if len(ids) < 2 || taken || i > 0 && subject.CompareBytes(all[i-1][0], ids[0]) >= 0 {
			c.Failed = true
			return
		}
		t.tie(ids)
	}
}

// Empty implements subject.Part.
func (t Ties) Empty() bool { return len(t.ties) == 0 }

// Check implements subject.Part.
func (t Ties) Check() error {
	for id, ids := range t.ties {
		if v, _ := t.writable(id); v == nil || !subject.Rising(ids, subject.CompareBytes[scstore.VolumeID]) || !slices.Equal(t.ties[ids[0]], ids) {
			return subject.Corruptf("tie of volume %v", id)
		}
	}
	return nil
}
