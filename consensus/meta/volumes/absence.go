package volumes

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// MarkAway says whether a disk has not answered for a while. Another one of its site then takes its copies over.
// Errors: ErrNotFound, ErrFenced.
type MarkAway struct {
	Disk scstore.DiskID
	Away bool
}

// Maintenance is a time in which nothing is taken over from a disk.
type Maintenance struct {
	ForMs   int64 // the remaining time; 0: the disk is not under maintenance
	UntilMs int64 // by the proposer's clock; only for people
}

// Maintain begins, changes or ends the maintenance of a disk. Errors: ErrNotFound, ErrFenced.
type Maintain struct {
	Disk scstore.DiskID
	Maintenance
}

// absence is what subject.LevelPromises adds to a disk.
type absence struct {
	Away bool
	Maintenance
	maintained uint64 // State.Applied at Maintain; it identifies the lease
}

// Kind returns the number of the operation in the log.
func (MarkAway) Kind() subject.OpKind { return 150 }

// Kind returns the number of the operation in the log.
func (Maintain) Kind() subject.OpKind { return 151 }

func (o MarkAway) validate() error { return subject.ValidateDisk(o.Disk) }

func (o Maintain) validate() error {
	if o.Maintenance == (Maintenance{}) {
		return subject.ValidateDisk(o.Disk)
	}
	return subject.ValidateAll(subject.ValidateDisk(o.Disk), subject.ValidateLease(o.ForMs), subject.ValidateTime(o.UntilMs))
}

func (o MarkAway) apply(s *State) subject.Result {
	d, code := s.admitted(o.Disk)
	if d == nil || d.Away == o.Away {
		return subject.Result{Code: code}
	}
	d.Away = o.Away
	for _, id := range s.Promised() {
		s.followMoments(s.records[id])
	}
	return subject.Result{Code: code}
}

func (o Maintain) apply(s *State) subject.Result {
	d, code := s.admitted(o.Disk)
	if d != nil {
		if d.Maintenance, d.maintained = o.Maintenance, s.group.Applied; o.ForMs == 0 {
			d.maintained = 0
		}
	}
	return subject.Result{Code: code}
}

// IsAway reports what MarkAway has said about a disk.
func (s *State) IsAway(d scstore.DiskID) bool { return s.disks[d] != nil && s.disks[d].Away }

// MaintenanceOf returns the maintenance of a disk, or the zero value.
func (s *State) MaintenanceOf(d scstore.DiskID) Maintenance {
	if known := s.disks[d]; known != nil {
		return known.Maintenance
	}
	return Maintenance{}
}

// Leases implements subject.Lessor.
func (p Promises) Leases(f func(l subject.Lease, ms int64)) {
	for _, d := range p.disks {
		if d.ForMs > 0 {
			f(subject.Lease{Kind: subject.LeaseMaintenance, Renewal: d.maintained}, d.ForMs)
		}
	}
}

// Lapse implements subject.Lessor.
func (p Promises) Lapse(l subject.Lapse) (ended bool, each []subject.Result) {
	if l.Kind != subject.LeaseMaintenance {
		return false, nil
	}
	for _, id := range Marks(p).sorted() {
		if d := p.disks[id]; d.ForMs > 0 && subject.Shorten(&d.ForMs, d.maintained, l) {
			d.Maintenance, d.maintained, ended = Maintenance{}, 0, true
		}
	}
	return ended, nil
}

func (a *absence) wire(c *subject.Codec) {
	c.Flag(&a.Away)
	wireNumbers(c, &a.ForMs, &a.UntilMs)
	subject.Number(c, &a.maintained)
}

func (o MarkAway) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	c.Flag(&o.Away)
	return o
}

func (o Maintain) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	wireNumbers(c, &o.ForMs, &o.UntilMs)
	return o
}
