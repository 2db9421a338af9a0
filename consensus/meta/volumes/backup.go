package volumes

import (
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The limits of BackupMark.
const (
	MaxBackupMarks     = 4 // of a volume: one for each target
	MaxBackupPositions = 4 // of a mark
	MaxProblemBytes    = 1024
	maxTargetBytes     = 64
)

// BackupMark is what the log keeps of a volume's backups at one target, so that any owner can continue them.
type BackupMark struct {
	Target string
	// Positions are roots: those from which the next backup may send the changes, and the one that is being sent.
	Positions []scstore.Position

	// Of a VM, only the first disk has these.
	AtMs    int64  // the moment of the newest backup; 0 if there is none
	Problem string // why the backups are not as their policy asks; empty if they are
	Note    string // the state does not interpret it
}

// SetBackupMark replaces the mark for a target. It leaves out positions that are not in the history any more.
// Errors: ErrNotFound, ErrNoSpace; ErrBusy if another disk owns the volume.
type SetBackupMark struct {
	ID     scstore.VolumeID
	Holder scstore.DiskID
	Mark   BackupMark
}

// DropBackupMark removes the mark for a target, or only its positions. A missing one is no error. Errors: ErrNotFound.
type DropBackupMark struct {
	ID            scstore.VolumeID
	Target        string
	OnlyPositions bool
}

// Restored is the first position of a volume that is restored from a backup.
var Restored = scstore.Position{Fence: 1, Epoch: 1}

// BeginRestore is OpenFence for a new volume whose content is in a backup. The volume is then as after a hand-off from that
// backup: its owner writes under the second fence, and is tethered to Restored until it has all blocks. For so long, Source
// is its MemoRestore. Errors: ErrNotFound; ErrBusy if the volume is a clone or has had an owner.
type BeginRestore struct {
	ID     scstore.VolumeID
	Holder scstore.DiskID
	Source string
}

// Kind returns the number of the operation in the log.
func (SetBackupMark) Kind() subject.OpKind { return 169 }

// Kind returns the number of the operation in the log.
func (DropBackupMark) Kind() subject.OpKind { return 170 }

// Kind returns the number of the operation in the log.
func (BeginRestore) Kind() subject.OpKind { return 171 }

func (m BackupMark) validate() error {
	if m.Target == "" || len(m.Target) > maxTargetBytes || len(m.Positions) > MaxBackupPositions || len(m.Problem) > MaxProblemBytes || len(m.Note) > MaxMemoBytes {
		return fmt.Errorf("the record of the backups at target %.64q is beyond its limits: %w", m.Target, scstore.ErrInvalid)
	}
	for _, at := range m.Positions {
		if err := validatePosition(at); err != nil {
			return err
		}
	}
	return subject.ValidateTime(m.AtMs)
}

func (o SetBackupMark) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), subject.ValidateDisk(o.Holder), o.Mark.validate())
}

func (o DropBackupMark) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), BackupMark{Target: o.Target}.validate())
}

func (o BeginRestore) validate() error {
	if o.Source == "" {
		return fmt.Errorf("a restore without a backup: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateDisk(o.Holder), SetMemo{o.ID, MemoRestore, o.Source}.validate())
}

func compareBackupMark(m BackupMark, target string) int { return strings.Compare(m.Target, target) }

func (o SetBackupMark) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	o.Mark.Positions = slices.DeleteFunc(slices.Clone(o.Mark.Positions), func(at scstore.Position) bool { return !v.continues(at) })
	switch known, i := subject.Find(v.past.backups, o.Mark.Target, compareBackupMark); {
	case v.Holder != o.Holder:
		return v.refuse(subject.CodeHeld)
	case known != nil:
		*known = o.Mark
	case len(v.past.backups) == MaxBackupMarks || s.pastBytes >= 2*MaxPastBytes:
		return v.refuse(subject.CodeLimit)
	default:
		v.past.backups = slices.Insert(v.past.backups, i, o.Mark)
	}
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o DropBackupMark) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	if known, i := subject.Find(v.past.backups, o.Target, compareBackupMark); known != nil && o.OnlyPositions {
		known.Positions = nil
	} else if known != nil {
		v.past.backups = slices.Delete(v.past.backups, i, i+1)
	}
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o BeginRestore) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	switch {
	case v == nil:
		return refused
	case v.Fence != 0 || !v.Base.IsZero() || len(v.inSync) > 0:
		return v.refuse(subject.CodeHeld)
	case s.removed(o.Holder):
		return v.refuse(subject.CodeDiskRemoved)
	}
	v.Fence, v.past.memos[MemoRestore] = Restored.Fence, o.Source
	v.append(Point{Position: Restored})
	v.grant(o.Holder, Restored)
	v.tether(o.Holder)
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Fence: v.Fence, Position: v.Head}
}

// backupPositions returns the positions of all marks.
func (p *past) backupPositions() (list []scstore.Position) {
	for _, m := range p.backups {
		list = append(list, m.Positions...)
	}
	return list
}

// rewind drops what a promote to a position leaves out.
func (p *past) rewind(to scstore.Position) {
	p.drop(func(point RestorePoint) bool { return point.Position.Compare(to) > 0 })
	for i, m := range p.backups { // queries share the old lists
		p.backups[i].Positions = slices.DeleteFunc(slices.Clone(m.Positions), func(at scstore.Position) bool { return at.Compare(to) > 0 })
	}
	p.memos[MemoRestore] = ""
}

func (v *volume) checkBackups() error {
	for i, m := range v.past.backups {
		leftOut := slices.ContainsFunc(m.Positions, func(at scstore.Position) bool { return !v.continues(at) })
		if m.validate() != nil || leftOut || i > 0 && v.past.backups[i-1].Target >= m.Target {
			return subject.Corruptf("backups at target %q", m.Target)
		}
	}
	return nil
}

func wireBackupMark(c *subject.Codec, m *BackupMark) {
	subject.Text(c, &m.Target, maxTargetBytes)
	subject.List(c, &m.Positions, MaxBackupPositions, wirePosition)
	subject.Number(c, &m.AtMs)
	subject.Text(c, &m.Problem, MaxProblemBytes)
	subject.Text(c, &m.Note, MaxMemoBytes)
}

func (o SetBackupMark) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.WireDisk(c, &o.Holder)
	wireBackupMark(c, &o.Mark)
	return o
}

func (o DropBackupMark) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Text(c, &o.Target, maxTargetBytes)
	c.Flag(&o.OnlyPositions)
	return o
}

func (o BeginRestore) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.WireDisk(c, &o.Holder)
	subject.Text(c, &o.Source, MaxMemoBytes)
	return o
}
