package volumes

import (
	"cmp"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of reports.
const (
	MaxDisks = subject.MaxHosts // of a volume group, including removed ones
)

// disk is the state of a disk in a volume group.
type disk struct {
	ID        scstore.DiskID
	Site      scstore.SiteID
	Seq       uint64 // of its latest report
	Renewal   uint64 // number of the latest renewal of its session; 0 without a session
	RemovedAt uint64 // State.Applied at that time; 0: not removed
	Transient bool   // see MarkDisk

	absence // not in wire: see Promises
}

// AdmitDisk allows a disk to store volumes of the group. Repeating it has no effect.
// Errors: ErrExists under another site, ErrFenced for a disk that was removed, ErrNoSpace.
type AdmitDisk struct {
	Disk scstore.DiskID
	Site scstore.SiteID
}

// AckItem says that a disk has a position of a volume: all of it, or its manifest.
type AckItem struct {
	ID       scstore.VolumeID
	Position scstore.Position
	Complete bool
}

// Ack reports the positions that a disk has stored durably. Seq increases with each report,
// release and completion of the disk (the upper half is the number of the host's start). So
// a report that arrives late or twice has no effect: CodeStale. Result.Each has one result
// for each item, in order. Errors: ErrNotFound (disk; in Each: volume, position), ErrBusy
// (stale), in Each ErrFenced for a position that left the history in a promote.
type Ack struct {
	Disk  scstore.DiskID
	Seq   uint64
	Items []AckItem
}

// Complete is a report of one volume. From the owner's disk, at or after the position of
// the hand-off, it ends the tether. Errors as Ack.
type Complete struct {
	Disk     scstore.DiskID
	Seq      uint64
	ID       scstore.VolumeID
	Position scstore.Position
}

// Release requests permission to drop a disk's replica of a position or, with the zero
// position, everything that it has of the volume: all or nothing. Once it is applied, the
// disk may delete the data. Errors: ErrBusy if fewer complete copies than the placement
// requires (at least one) would remain, the disk owns the volume, or a later report was
// applied.
//
// With Lost, and a position, the disk reports that it lost a copy which it had reported.
// The report is accepted whatever the placement asks for. A writer that lost the head
// becomes tethered to it.
type Release struct {
	Disk     scstore.DiskID
	Seq      uint64
	ID       scstore.VolumeID
	Position scstore.Position
	Lost     bool
}

func (o AdmitDisk) validate() error {
	return subject.ValidateAll(subject.ValidateDisk(o.Disk), subject.ValidateSite(o.Site))
}

func (o Ack) validate() error {
	if len(o.Items) > subject.MaxAcks {
		return fmt.Errorf("report of %d items, want at most %d: %w", len(o.Items), subject.MaxAcks, scstore.ErrInvalid)
	}
	for _, item := range o.Items {
		if err := subject.ValidateAll(subject.ValidateID(item.ID), validatePosition(item.Position)); err != nil {
			return err
		}
	}
	return validateSeq(o.Disk, o.Seq)
}

func (o Complete) validate() error {
	return subject.ValidateAll(validateSeq(o.Disk, o.Seq), subject.ValidateID(o.ID), validatePosition(o.Position))
}

func (o Release) validate() error {
	if o.Position == (scstore.Position{}) && !o.Lost {
		return subject.ValidateAll(validateSeq(o.Disk, o.Seq), subject.ValidateID(o.ID))
	}
	return subject.ValidateAll(validateSeq(o.Disk, o.Seq), subject.ValidateID(o.ID), validatePosition(o.Position))
}

func validateSeq(d scstore.DiskID, seq uint64) error {
	return subject.ValidateAll(validateNumber(seq), subject.ValidateDisk(d))
}

// validateNumber checks a number that starts at 1.
func validateNumber(n uint64) error {
	if n == 0 || n > subject.MaxCounter {
		return fmt.Errorf("number %d is out of range: %w", n, scstore.ErrInvalid)
	}
	return nil
}

func (o AdmitDisk) apply(s *State) subject.Result {
	known := s.disks[o.Disk]
	switch {
	case known != nil && known.RemovedAt > 0:
		return subject.Result{Code: subject.CodeDiskRemoved}
	case known != nil && known.Site != o.Site:
		return subject.Result{Code: subject.CodeHostTaken}
	case known != nil:
		return subject.Result{Code: subject.CodeOK}
	case !s.makeRoomForDisk():
		return subject.Result{Code: subject.CodeLimit}
	}
	s.disks[o.Disk] = &disk{ID: o.Disk, Site: o.Site}
	return subject.Result{Code: subject.CodeOK}
}

// makeRoomForDisk forgets the disk that was removed first, if necessary.
func (s *State) makeRoomForDisk() bool {
	if len(s.disks) < MaxDisks {
		return true
	}
	var oldest *disk
	for _, d := range s.disks {
		if d.RemovedAt > 0 && (oldest == nil || cmp.Or(cmp.Compare(d.RemovedAt, oldest.RemovedAt), cmp.Compare(d.ID, oldest.ID)) < 0) {
			oldest = d
		}
	}
	if oldest == nil {
		return false
	}
	delete(s.disks, oldest.ID)
	return true
}

// removed reports whether a disk id was removed from the group.
func (s *State) removed(d scstore.DiskID) bool {
	known := s.disks[d]
	return known != nil && known.RemovedAt > 0
}

// admitted returns a disk that may store volumes.
func (s *State) admitted(d scstore.DiskID) (*disk, subject.Code) {
	known := s.disks[d]
	switch {
	case known == nil:
		return nil, subject.CodeNoDisk
	case known.RemovedAt > 0:
		return nil, subject.CodeDiskRemoved
	}
	return known, subject.CodeOK
}

// report registers a disk's next report.
func (s *State) report(id scstore.DiskID, seq uint64) subject.Code {
	d, code := s.admitted(id)
	switch {
	case d == nil:
		return code
	case seq <= d.Seq:
		return subject.CodeStale
	}
	d.Seq = seq
	return subject.CodeOK
}

// RemoveDisk removes everything that depends on a disk. Result.Number counts the records that change.
func (s Subject) RemoveDisk(d scstore.DiskID) subject.Result {
	if s.removed(d) {
		return subject.Result{Code: subject.CodeOK}
	}
	if s.disks[d] == nil {
		if !s.makeRoomForDisk() {
			return subject.Result{Code: subject.CodeLimit}
		}
		s.disks[d] = &disk{ID: d}
	}
	s.disks[d].RemovedAt = s.group.Applied
	for _, h := range subject.SortedBy(s.moves, subject.CompareBytes[scstore.HandOffID]) {
		if m := s.moves[h]; m.From == d || m.To == d {
			s.decide(m, subject.OutcomeDropped)
		}
	}
	count, site := uint64(0), s.siteOf(d)
	last := len(s.disksAt(site)) == 0
	for _, v := range s.records {
		if r, _ := subject.Find(v.replicas, d, compareReplica); r != nil {
			s.unsyncRemoved(v, r)
		}
		if ended := last && v.endStandIn(site); v.takeOut(d) || ended {
			v.leaveEmptySites(s.State)
			s.changed(v)
			count++
		}
	}
	return subject.Result{Code: subject.CodeOK, Number: count}
}

// takeOut removes a disk from a record and reports whether the record had contained it.
func (v *volume) takeOut(d scstore.DiskID) bool {
	found := false
	if r, i := subject.Find(v.replicas, d, compareReplica); r != nil {
		v.replicas, found = slices.Delete(v.replicas, i, i+1), true
	}
	v.pins = slices.DeleteFunc(v.pins, func(p Pin) bool {
		found = found || p.Disk == d
		return p.Disk == d
	})
	for i := range v.forks {
		if f := &v.forks[i]; f.Owner == d && f.Waiting {
			f.Waiting, found = false, true
		}
	}
	return found
}

func (o Ack) apply(s *State) subject.Result {
	if code := s.report(o.Disk, o.Seq); code != subject.CodeOK {
		return subject.Result{Code: code}
	}
	each := make([]subject.Result, len(o.Items))
	for i, item := range o.Items {
		each[i] = s.acknowledge(o.Disk, item)
	}
	return subject.Result{Code: subject.CodeOK, Each: each}
}

func (o Complete) apply(s *State) subject.Result {
	if code := s.report(o.Disk, o.Seq); code != subject.CodeOK {
		return subject.Result{Code: code}
	}
	return s.acknowledge(o.Disk, AckItem{ID: o.ID, Position: o.Position, Complete: true})
}

// acknowledge records that a disk has a position of a volume.
func (s *State) acknowledge(d scstore.DiskID, item AckItem) subject.Result {
	v, refused := s.usable(item.ID)
	if v == nil {
		return refused
	}
	p := v.point(item.Position)
	known, _ := subject.Find(v.replicas, d, compareReplica)
	switch {
	case p == nil:
		return v.refuse(subject.CodeUnknownPosition)
	case p.Line != 0 && (!item.Complete || !v.isRoot(item.Position)):
		return v.refuse(subject.CodeLeftOut)
	case known == nil && (!v.hasRoom(d) || s.full()), s.full() && item.Position.Compare(v.Head) < 0:
		return v.refuse(subject.CodeLimit)
	}
	r := v.replicaOf(d)
	r.AckedAt = v.Head
	switch {
	case item.Complete:
		r.hold(item.Position)
		s.untether(v, r, item.Position)
	case item.Position.Compare(v.newest(r)) > 0:
		r.Partial = item.Position
	}
	s.changed(v)
	s.followMoments(v)
	return subject.Result{Code: subject.CodeOK, ID: v.ID, Fence: v.Fence, Position: v.Head}
}

// untether ends a tether: the owner now has all data of the hand-off, and its own writes
// anyway.
func (s *State) untether(v *volume, r *replica, at scstore.Position) {
	if r.Disk != v.Holder || v.revoked || v.point(at).Line != 0 {
		return
	}
	if n := len(v.tethers); n > 0 && at.Compare(v.tethers[n-1]) >= 0 {
		v.tethers, v.past.memos[MemoRestore] = nil, ""
		r.hold(v.Head)
	}
}

func (o Release) apply(s *State) subject.Result {
	if code := s.report(o.Disk, o.Seq); code != subject.CodeOK {
		return subject.Result{Code: code}
	}
	v, refused := s.settled(o.ID)
	if v == nil {
		return refused
	}
	r, _ := subject.Find(v.replicas, o.Disk, compareReplica)
	if r == nil {
		return subject.Result{Code: subject.CodeOK, ID: o.ID}
	}
	drop := []scstore.Position{o.Position}
	if o.Position == (scstore.Position{}) {
		if o.Disk == v.Holder && v.Life != Tombstone {
			return v.refuse(subject.CodeHolder)
		}
		drop = append(slices.Clone(r.Holds), r.Partial)
	}
	if o.Lost && v.Life == Live && len(v.tethers) >= MaxTethers {
		return v.refuse(subject.CodeLimit)
	}
	if code := s.checkReleases(v, r, drop); code != subject.CodeOK && !o.Lost {
		return v.refuse(code)
	}
	if slices.Contains(drop, r.Partial) && o.Disk != v.Holder {
		r.Partial = scstore.Position{}
	}
	held := r.holds(o.Position)
	if slices.Contains(drop, v.newest(r)) || o.Lost && held { // what is left may be older than the owner's word allows
		r.withinMs = 0
	}
	r.Holds = slices.DeleteFunc(r.Holds, func(at scstore.Position) bool { return slices.Contains(drop, at) })
	if o.Lost && held {
		s.unsync(v, r)
		s.lose(v, o.Disk)
	}
	s.changed(v)
	s.followMoments(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// lose updates the record after a disk has lost a copy.
func (s *State) lose(v *volume, d scstore.DiskID) {
	if v.Life != Live {
		return
	}
	if d == v.Holder && v.Head != (scstore.Position{}) && !v.completeAt(d, v.Head) {
		v.tether(d)
	}
	v.inSync = slices.DeleteFunc(v.inSync, func(site scstore.SiteID) bool {
		return v.Head != scstore.Position{} && !s.siteComplete(v, site, v.Head)
	})
}

// checkReleases checks whether a disk may drop its replicas of some positions.
func (s *State) checkReleases(v *volume, r *replica, drop []scstore.Position) subject.Code {
	if v.Life == Tombstone {
		return subject.CodeOK
	}
	if r.synced { // it may have a flush that the log does not know of yet
		return subject.CodeLastCopy
	}
	roots := v.rootPositions()
	for _, at := range drop {
		if _, root := slices.BinarySearchFunc(roots, at, comparePositions); !root || !r.holds(at) {
			continue
		}
		if code := s.checkRelease(v, r.Disk, at); code != subject.CodeOK {
			return code
		}
	}
	return subject.CodeOK
}

// checkRelease checks whether the other disks have enough copies of a position that is a root.
func (s *State) checkRelease(v *volume, d scstore.DiskID, at scstore.Position) subject.Code {
	if v.Holder == d && at == v.Head {
		return subject.CodeHolder
	}
	remain := 0
	sites := map[scstore.SiteID]bool{}
	for i := range v.replicas {
		if r := &v.replicas[i]; r.Disk != d && r.holds(at) && (s.IsTransient(d) || !s.IsTransient(r.Disk)) {
			remain++
			sites[s.siteOf(r.Disk)] = true
		}
	}
	if remain == 0 {
		return subject.CodeLastCopy
	}
	for _, site := range v.placement.Sites {
		if !sites[site] && v.placement.ModeAt(site) != ModeLazy {
			return subject.CodeLastCopy
		}
	}
	return subject.CodeOK
}

// siteOf returns a disk's site, or "" if the disk is unknown.
func (s *State) siteOf(d scstore.DiskID) scstore.SiteID {
	if known := s.disks[d]; known != nil {
		return known.Site
	}
	return ""
}

func (o AdmitDisk) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	subject.WireSite(c, &o.Site)
	return o
}

func (o Ack) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.Seq)
	subject.List(c, &o.Items, subject.MaxAcks, func(c *subject.Codec, item *AckItem) {
		c.Fixed(item.ID[:])
		c.Position(&item.Position)
		c.Flag(&item.Complete)
	})
	return o
}

func (o Complete) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.Seq)
	c.Fixed(o.ID[:])
	c.Position(&o.Position)
	return o
}

func (o Release) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.Seq)
	c.Fixed(o.ID[:])
	c.Position(&o.Position)
	c.Flag(&o.Lost)
	return o
}

func (d *disk) wire(c *subject.Codec) {
	subject.WireDisk(c, &d.ID)
	subject.WireSite(c, &d.Site)
	subject.Number(c, &d.Seq)
	subject.Number(c, &d.Renewal)
	subject.Number(c, &d.RemovedAt)
}
