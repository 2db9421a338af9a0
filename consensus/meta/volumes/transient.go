package volumes

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// MarkDisk says whether a disk may be gone soon. The copies on a transient disk do not replace those on others.
// Errors: ErrNotFound, ErrFenced.
type MarkDisk struct {
	Disk      scstore.DiskID
	Transient bool
}

// MarkOps are the operations that subject.LevelSchedule adds.
var MarkOps = subject.NewOps(op.validate, op.wire, []subject.Row{{Op: MarkDisk{}}})

// Kind returns the number of the operation in the log.
func (MarkDisk) Kind() subject.OpKind { return 124 }

func (o MarkDisk) validate() error { return subject.ValidateDisk(o.Disk) }

func (o MarkDisk) apply(s *State) subject.Result {
	d, code := s.admitted(o.Disk)
	if d != nil {
		d.Transient = o.Transient
	}
	return subject.Result{Code: code}
}

func (o MarkDisk) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	c.Flag(&o.Transient)
	return o
}

// IsTransient reports what MarkDisk has said about a disk.
func (s *State) IsTransient(d scstore.DiskID) bool { return s.disks[d] != nil && s.disks[d].Transient }

// Marks is the subject.Part of MarkOps. Its records are a field of the disks.
type Marks struct{ *State }

// Apply implements subject.Part.
func (m Marks) Apply(o subject.Op) subject.Result { return o.(op).apply(m.State) }

// Wire implements subject.Part.
func (m Marks) Wire(c *subject.Codec) {
	for _, d := range m.sorted() {
		c.Flag(&m.disks[d].Transient)
	}
}

// Empty implements subject.Part.
func (m Marks) Empty() bool { return !slices.ContainsFunc(m.sorted(), m.IsTransient) }

// Check implements subject.Part.
func (Marks) Check() error { return nil }

func (m Marks) sorted() []scstore.DiskID {
	return subject.SortedBy(m.disks, cmp.Compare[scstore.DiskID])
}
