package volumes

import (
	"fmt"
	"hash/fnv"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// A successor has to know what its copy lacks, and cannot ask the owner. So the owner gives its word beforehand, through
// the log, for each copy. It keeps that word until it has applied the entry that takes it back, and stalls if it cannot.

// SyncDisk says whether flushes wait for one disk. Its site is in the in-sync set as long as one of its disks is.
// From subject.LevelStreams on, a disk joins by JoinMember. Errors: ErrNotFound, ErrFenced; for joining, those of JoinInSync; for leaving,
// ErrBusy if the placement never degrades, counts hosts, and cannot go on without this one (Placement.MayGoOnWithout).
type SyncDisk struct {
	ID     scstore.VolumeID
	Fence  scstore.Fence // of the owner
	Disk   scstore.DiskID
	Synced bool
}

// BoundLag is the owner's word that it answers no request later than WithinMs after the oldest write that a disk lacks.
// 0 takes the word back. The owner learns of a new or a lower bound at the latest with its next renewal, so that is
// refused after one. Errors: ErrNotFound, ErrFenced, ErrBusy for an old revision or renewal, ErrInvalid beyond the loss
// that the timing allows.
type BoundLag struct {
	ID       scstore.VolumeID
	Fence    scstore.Fence
	Disk     scstore.DiskID
	WithinMs int64
	Revision uint64 // of the placement
	Renewal  uint64 // the latest of the owner's session; 0 if this may only raise a bound
}

// TakeOverIf is a TakeOver that takes effect only if the owner's words about the copies are still those on which its
// proposer has decided. An owner that was merely slow may take one back at the same time. A plain TakeOver would then
// revoke its fence, and no copy would be allowed to succeed it. Errors: those of TakeOver; ErrBusy for other words.
type TakeOverIf struct {
	TakeOver
	Words uint64 // see State.DigestWords
}

// Kind returns the number of the operation in the log.
func (TakeOverIf) Kind() subject.OpKind { return 153 }

// Kind returns the number of the operation in the log.
func (SyncDisk) Kind() subject.OpKind { return 147 }

// Kind returns the number of the operation in the log.
func (BoundLag) Kind() subject.OpKind { return 148 }

func (o SyncDisk) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), subject.ValidateDisk(o.Disk))
}

func (o BoundLag) validate() error {
	if o.WithinMs < 0 || o.WithinMs > MaxTimingMs || o.Renewal > subject.MaxCounter {
		return fmt.Errorf("a lag of %d ms after renewal %d: %w", o.WithinMs, o.Renewal, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), subject.ValidateDisk(o.Disk), validateNumber(o.Revision))
}

func (o SyncDisk) apply(s *State) subject.Result {
	v, refused := s.held(o.ID, o.Fence)
	if v == nil {
		return refused
	}
	if o.Synced && s.group.Level >= subject.LevelStreams { // It may be a late one, of which the owner no longer thinks.
		return v.refuse(subject.CodeStale)
	}
	if r, _ := subject.Find(v.replicas, o.Disk, compareReplica); !o.Synced && r != nil && r.synced && s.isAtFloor(v, r) {
		return v.refuse(subject.CodeLastCopy)
	}
	return s.setSynced(v, o.Disk, o.Synced)
}

// setSynced makes a disk join or leave the in-sync set.
func (s *State) setSynced(v *volume, d scstore.DiskID, synced bool) subject.Result {
	r, _ := subject.Find(v.replicas, d, compareReplica)
	switch {
	case synced == (r != nil && r.synced):
	case !synced:
		s.unsync(v, r)
	case v.placement.ModeAt(s.siteOf(d)) != ModeSync || d == v.Holder:
		return v.refuse(subject.CodeNotPlaced)
	case r == nil || !r.holds(v.Head):
		return v.refuse(subject.CodeIncomplete)
	default:
		s.sync(v, r)
	}
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: v.ID, Position: v.Head}
}

// sync makes flushes wait for a replica that has the head.
func (s *State) sync(v *volume, r *replica) {
	r.synced, v.protection.InSyncSinceMs = true, 0
	if i, found := slices.BinarySearch(v.inSync, s.siteOf(r.Disk)); !found {
		v.inSync = slices.Insert(v.inSync, i, s.siteOf(r.Disk))
	}
}

// unsync ends the wait for a replica, and for its site unless that has another one or the owner.
func (s *State) unsync(v *volume, r *replica) {
	if !r.synced {
		return
	}
	r.synced, v.protection.InSyncSinceMs = false, 0
	if site := s.siteOf(r.Disk); site != s.siteOf(v.Holder) {
		s.doubtSite(v, site)
	}
}

// doubtSite takes a site out of the in-sync set, unless flushes wait for one of its disks by name.
func (s *State) doubtSite(v *volume, site scstore.SiteID) {
	if i, found := slices.BinarySearch(v.inSync, site); found && !s.syncedAt(v, site) {
		v.inSync, v.protection.InSyncSinceMs = slices.Delete(v.inSync, i, i+1), 0
	}
}

// unsyncRemoved is called before the replica of a removed disk is forgotten. If its site is in the in-sync set as a
// whole, it may have been the only one there with the last flush.
func (s *State) unsyncRemoved(v *volume, r *replica) {
	s.unsync(v, r)
	if site := s.siteOf(r.Disk); s.group.Level >= subject.LevelPromises && (r.Disk == v.Holder || site != s.siteOf(v.Holder)) {
		s.doubtSite(v, site)
	}
}

func (s *State) syncedAt(v *volume, site scstore.SiteID) bool {
	return slices.ContainsFunc(v.replicas, func(r replica) bool { return r.synced && s.siteOf(r.Disk) == site })
}

// tidySynced keeps the disks for which flushes wait within the sites of the in-sync set. The owner is none of them.
func (s *State) tidySynced(v *volume) {
	for i := range v.replicas {
		if r := &v.replicas[i]; r.synced {
			r.synced = r.Disk != v.Holder && slices.Contains(v.inSync, s.siteOf(r.Disk))
		}
	}
}

// syncFormer makes flushes wait for the source of a hand-off, if it keeps a copy. It has every write, so the volume is
// protected from the new owner's first flush on. A source that still lacks data of an earlier hand-off cannot vouch for
// its site.
func (s *State) syncFormer(v *volume, former scstore.DiskID) {
	r, _ := subject.Find(v.replicas, former, compareReplica)
	site, p := s.siteOf(former), v.placement
	switch {
	case s.group.Level < subject.LevelPromises || p.ModeAt(site) != ModeSync || p.CopiesAt(site, s.siteOf(v.Holder)) == 0:
	case r != nil && r.holds(v.Head):
		s.sync(v, r)
	case site != s.siteOf(v.Holder):
		s.doubtSite(v, site)
	}
}

func (o BoundLag) apply(s *State) subject.Result {
	v, refused := s.held(o.ID, o.Fence)
	if v == nil {
		return refused
	}
	r, _ := subject.Find(v.replicas, o.Disk, compareReplica)
	switch {
	case r == nil || o.Disk == v.Holder:
		return v.refuse(subject.CodeIncomplete)
	case o.WithinMs == 0:
	case o.Revision != v.protection.Revision:
		return v.refuse(subject.CodeStale)
	case v.protection.LeaseMs == 0 || o.WithinMs > v.protection.MaxLossMs:
		return v.refuse(subject.CodeNotAuto)
	case (r.withinMs == 0 || o.WithinMs < r.withinMs) && s.Session(v.Holder) != o.Renewal:
		return v.refuse(subject.CodeRenewed)
	}
	r.withinMs = o.WithinMs
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// DigestWords covers the placements of a volume and of the others of its VM, and what their owner has said about each
// copy. All hosts of all releases have to compute the same value.
func (s *State) DigestWords(id scstore.VolumeID) uint64 {
	h := fnv.New64a()
	for _, each := range s.Together(id) {
		v := s.records[each]
		if v == nil {
			continue
		}
		fmt.Fprintf(h, "%x %d %q\n", each[:], v.protection.Revision, v.inSync)
		for i := range v.replicas {
			if r := &v.replicas[i]; r.synced || r.withinMs > 0 {
				fmt.Fprintf(h, "%q %t %d\n", r.Disk, r.synced, r.withinMs)
			}
		}
	}
	return h.Sum64()
}

func (o TakeOverIf) apply(s *State) subject.Result {
	if v, _ := s.held(o.ID, o.Fence); v != nil && s.DigestWords(o.ID) != o.Words {
		return v.refuse(subject.CodeStale)
	}
	return o.TakeOver.apply(s)
}

func (v *volume) endBounds() {
	for i := range v.replicas {
		v.replicas[i].withinMs = 0
	}
}

// endWords forgets what the owner has said about the copies. It is for a state that may lack later entries.
func (v *volume) endWords() {
	v.endBounds()
	if len(v.inSync) > 0 {
		v.inSync, v.protection.InSyncSinceMs = nil, 0
	}
}

func (o SyncDisk) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.WireDisk(c, &o.Disk)
	c.Flag(&o.Synced)
	return o
}

func (o BoundLag) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.WithinMs)
	subject.Number(c, &o.Revision)
	subject.Number(c, &o.Renewal)
	return o
}

func (o TakeOverIf) wire(c *subject.Codec) subject.Op {
	o.TakeOver, _ = o.TakeOver.wire(c).(TakeOver)
	subject.Number(c, &o.Words)
	return o
}
