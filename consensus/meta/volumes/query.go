package volumes

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// record returns the exported form of a record.
func (s *State) record(v *volume) Record {
	r := v.Record
	r.Phase, r.InTrash = v.phase(), v.inTrash()
	return r
}

// Get returns the record with this id, which may be a tombstone.
func (s *State) Get(id scstore.VolumeID) (Record, bool) {
	v := s.records[id]
	if v == nil {
		return Record{}, false
	}
	return s.record(v), true
}

// Records returns all records that are not tombstones, by id.
func (s *State) Records() []Record {
	return s.filter(func(v *volume) bool { return v.Life != Tombstone })
}

// Tombstones returns the removed records that are not forgotten yet, by id: those whose
// data have to be deleted.
func (s *State) Tombstones() []Record {
	return s.filter(func(v *volume) bool { return v.Life == Tombstone })
}

// Trash returns the branches of removed volumes, by id.
func (s *State) Trash() []Record {
	return s.filter(func(v *volume) bool { return v.Life == Trash && !v.inTrash() })
}

// Snapshotted returns the volumes with snapshots, by id.
func (s *State) Snapshotted() []Record {
	return s.filter(func(v *volume) bool { return len(v.snapshots) > 0 })
}

// Branches returns the branches of a volume, by id. Their names are the volume's name with
// a suffix (BranchSuffix).
func (s *State) Branches(id scstore.VolumeID) []Record {
	base := s.records[id]
	if base == nil {
		return nil
	}
	var list []Record
	for _, r := range base.refs { // by id
		if v := s.records[r.Clone]; v != nil && v.Kind == KindBranch {
			list = append(list, s.record(v))
		}
	}
	return list
}

func (s *State) filter(match func(*volume) bool) []Record {
	var list []Record
	for _, v := range s.records {
		if match(v) {
			list = append(list, s.record(v))
		}
	}
	slices.SortFunc(list, func(a, b Record) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	return list
}

// Clones returns the number of volumes that are based on a record, including tombstones and
// branches.
func (s *State) Clones(id scstore.VolumeID) int {
	if v := s.records[id]; v != nil {
		return len(v.refs)
	}
	return 0
}

// RootKind is a reason to keep a position.
type RootKind uint8

// The kinds of roots.
const (
	RootHead      RootKind = 1 // the newest
	RootSnapshot  RootKind = 2
	RootClone     RootKind = 3  // the base of a clone or branch
	RootRead      RootKind = 4  // a reader
	RootJump      RootKind = 5  // the position to which replicas are moving
	RootTether    RootKind = 6  // handed over, but the new owner does not have all data yet
	RootFork      RootKind = 7  // an old owner has not reported
	RootMap       RootKind = 8  // a replica that knows which blocks are newest there, and fetches them on read
	RootMoment    RootKind = 9  // of a VM: the latest, or one that a copy is fetching
	RootPoint     RootKind = 10 // a restore point
	RootMilestone RootKind = 11 // a restore point that outlasts those around it, so that no copy skips it
	RootBackup    RootKind = 12 // a backup has it, or is getting it
)

// String returns the kind's name.
func (k RootKind) String() string {
	names := [...]string{"none", "head", "snapshot", "clone", "read", "jump", "hand-off", "fork", "map", "moment", "restore point", "restore point", "backup"}
	if int(k) < len(names) {
		return names[k]
	}
	return "unknown"
}

// IsPoint reports whether the kind is that of a restore point, or of a backup, which hosts copy in the same way.
func (k RootKind) IsPoint() bool { return k == RootPoint || k == RootMilestone || k == RootBackup }

// Root is one reason to keep a position of a volume.
type Root struct {
	Kind     RootKind
	Position scstore.Position
	Name     string           // of a snapshot
	Clone    scstore.VolumeID // of a clone
	Disk     scstore.DiskID   // of a pin, a fork's owner, or a map
}

// Roots returns the reasons to keep positions of a volume, by position and kind. A host may
// drop a version only if no root refers to it, or after a Release.
func (s *State) Roots(id scstore.VolumeID) []Root {
	v := s.records[id]
	if v == nil {
		return nil
	}
	roots := v.roots()
	slices.SortStableFunc(roots, compareRoots)
	return roots
}

// Tenure is the ownership of a volume.
type Tenure struct {
	Holder scstore.DiskID // empty: no owner
	Fence  scstore.Fence
	Phase  Phase
	Move   scstore.HandOffID // of the intended move; zero for none
}

// Holder returns the ownership of a volume.
func (s *State) Holder(id scstore.VolumeID) (Tenure, bool) {
	v := s.records[id]
	if v == nil || v.Life == Tombstone {
		return Tenure{}, false
	}
	return Tenure{Holder: v.Holder, Fence: v.Fence, Phase: v.phase(), Move: v.intent}, true
}

// Writers returns the number of volumes that each disk owns.
func (s *State) Writers() map[scstore.DiskID]int {
	return maps.Clone(s.writers)
}

// Grants returns the latest grants of the right to write a volume, the oldest first.
func (s *State) Grants(id scstore.VolumeID) []Grant {
	if v := s.records[id]; v != nil {
		return slices.Clone(v.grants)
	}
	return nil
}

// Replica describes what one disk has of a volume.
type Replica struct {
	Disk       scstore.DiskID
	Site       scstore.SiteID     // empty if the disk is unknown
	Complete   scstore.Position   // the newest complete position in the history, zero for none
	Partial    scstore.Position   // a later position whose manifest it has, but not all blocks; zero for none
	AckedAt    scstore.Position   // the head at its last report
	Holds      []scstore.Position // complete positions: Complete and roots, ascending
	Transient  bool               // see MarkDisk
	Unreliable bool               // its site should have its copy on another disk: see SiteChoices

	Synced     bool             // see SyncDisk
	Outdated   bool             // it lacks flushed writes that a successor has adopted, even if its site is in the in-sync set
	WithinMs   int64            // see BoundLag
	Kept, Next scstore.Position // in the moment of its VM that the disk has, and in the one that it fetches; zero: none

	Away bool // see MarkAway
}

// Replicas returns the replicas of a volume, by disk.
func (s *State) Replicas(id scstore.VolumeID) []Replica {
	v := s.records[id]
	if v == nil {
		return nil
	}
	var list []Replica
	for i := range v.replicas {
		r := &v.replicas[i]
		list = append(list, Replica{
			Disk: r.Disk, Site: s.siteOf(r.Disk), Complete: v.newest(r), Partial: r.Partial, AckedAt: r.AckedAt, Holds: slices.Clone(r.Holds),
			Transient: s.IsTransient(r.Disk), Unreliable: s.unreliable(v, r.Disk), Synced: r.synced, Outdated: v.lacksAdopted(r),
			WithinMs: r.withinMs, Kept: r.kept.Position, Next: r.next.Position, Away: s.IsAway(r.Disk),
		})
	}
	return list
}

// Refs returns the clones and branches that are based on a record, by id.
func (s *State) Refs(id scstore.VolumeID) []Ref {
	if v := s.records[id]; v != nil {
		return slices.Clone(v.refs)
	}
	return nil
}

// MayRelease reports whether a disk could now release everything that it has of a volume.
func (s *State) MayRelease(id scstore.VolumeID, d scstore.DiskID) bool {
	v := s.records[id]
	if v == nil || v.Holder == d {
		return false
	}
	r, _ := subject.Find(v.replicas, d, compareReplica)
	return r == nil || s.checkReleases(v, r, r.Holds) == subject.CodeOK
}

// Reported returns the number of a disk's latest report, or 0 without one. Reports with a
// lower number have no effect any more. So a restarted host drops nothing before a report
// of this start is applied. Until then it may have acted on more of the log than it sees,
// and one of its earlier reports may still be in flight.
func (s *State) Reported(d scstore.DiskID) uint64 {
	if known := s.disks[d]; known != nil {
		return known.Seq
	}
	return 0
}

// CompleteHolders returns the disks that have a complete position of a volume.
func (s *State) CompleteHolders(id scstore.VolumeID, at scstore.Position) []scstore.DiskID {
	v := s.records[id]
	if v == nil {
		return nil
	}
	return v.completeHolders(at)
}

func (v *volume) completeHolders(at scstore.Position) []scstore.DiskID {
	var list []scstore.DiskID
	for i := range v.replicas {
		if v.replicas[i].holds(at) {
			list = append(list, v.replicas[i].Disk)
		}
	}
	return list
}

// Tethers returns the positions of hand-offs whose owner does not have all data yet.
func (s *State) Tethers(id scstore.VolumeID) []scstore.Position {
	if v := s.records[id]; v != nil {
		return slices.Clone(v.tethers)
	}
	return nil
}

// Forks returns the positions at which revoked fences left the history.
func (s *State) Forks(id scstore.VolumeID) []Fork {
	if v := s.records[id]; v != nil {
		return slices.Clone(v.forks)
	}
	return nil
}

// History returns the known positions of a volume, ascending, including those that left the
// history.
func (s *State) History(id scstore.VolumeID) []Point {
	if v := s.records[id]; v != nil {
		return slices.Clone(v.points)
	}
	return nil
}

// IsAncestor reports whether q is p or a descendant of it. known is false unless both are
// among the latest MaxRecent positions, kept alive or reported. The zero position is an
// ancestor of all.
func (s *State) IsAncestor(id scstore.VolumeID, p, q scstore.Position) (yes, known bool) {
	v := s.records[id]
	if v == nil {
		return false, false
	}
	return v.isAncestor(p, q)
}

// PlacementOf returns a volume's policy and its in-sync set, for which flushes wait.
func (s *State) PlacementOf(id scstore.VolumeID) (p Placement, inSync []scstore.SiteID) {
	v := s.records[id]
	if v == nil {
		return Placement{}, nil
	}
	return v.placement.clone(), slices.Clone(v.inSync)
}

// Missing is a volume that a site should have, but does not.
type Missing struct {
	ID     scstore.VolumeID
	Head   scstore.Position
	Newest scstore.Position // the newest complete position at the site, zero for none
}

// MissingAt returns the volumes and images that should have a replica at a site where no
// disk is complete at the head, by id. In mode lazy it is enough that a disk knows the
// head's manifest.
func (s *State) MissingAt(site scstore.SiteID) []Missing {
	var list []Missing
	for _, id := range subject.SortedBy(s.records, subject.CompareBytes[scstore.VolumeID]) {
		v := s.records[id]
		if v.Life != Live || v.passage.Arriving || v.Head == (scstore.Position{}) || !slices.Contains(v.placement.Sites, site) || s.siteHas(v, site) {
			continue
		}
		m := Missing{ID: id, Head: v.Head}
		for i := range v.replicas {
			if r := &v.replicas[i]; s.siteOf(r.Disk) == site {
				if at := v.newest(r); at.Compare(m.Newest) > 0 {
					m.Newest = at
				}
			}
		}
		list = append(list, m)
	}
	return list
}

// siteHas reports whether a site has the replicas of the head that the placement requires, on disks that stay.
func (s *State) siteHas(v *volume, site scstore.SiteID) bool {
	home, lazy := s.siteOf(v.Holder), v.placement.ModeAt(site) == ModeLazy
	lacking := v.placement.CopiesAt(site, home)
	if site == home {
		lacking++
	}
	if lacking = min(lacking, max(s.CountDisks(site), 1)); lazy {
		lacking = 1
	}
	for i := range v.replicas {
		if r := &v.replicas[i]; s.siteOf(r.Disk) == site && !s.unreliable(v, r.Disk) && (r.holds(v.Head) || lazy && r.Partial == v.Head) {
			lacking--
		}
	}
	return lacking <= 0
}

// Candidate is a position from which a forced promote can continue.
type Candidate struct {
	Position scstore.Position
	Digest   scstore.Digest
	Disks    []scstore.DiskID // reachable disks with the complete position
}

// PromoteCandidates returns the positions of a volume's history of which the reachable
// disks have complete replicas, the newest first. Positions between the first one and the
// head would be lost.
func (s *State) PromoteCandidates(id scstore.VolumeID, reachable []scstore.DiskID) []Candidate {
	v := s.records[id]
	if v == nil {
		return nil
	}
	var list []Candidate
	for _, p := range slices.Backward(v.points) {
		if p.Line != 0 {
			continue
		}
		disks := slices.DeleteFunc(v.completeHolders(p.Position), func(d scstore.DiskID) bool { return !slices.Contains(reachable, d) })
		if len(disks) > 0 {
			list = append(list, Candidate{Position: p.Position, Digest: p.Digest, Disks: disks})
		}
	}
	return list
}

// Exposure is a position that would be lost, or an owner that would stop, without some
// disks.
type Exposure struct {
	ID       scstore.VolumeID
	Root     Root // the reason to keep the position; RootHead for the owner
	Writer   bool // one of the disks owns the volume
	LastCopy bool // no other disk has the complete position
}

// CanSwitchOff returns everything that depends only on these disks, by volume and root. If
// there is nothing, they can be switched off. It does not cover writes that were never
// committed; only the owner knows these.
func (s *State) CanSwitchOff(disks ...scstore.DiskID) []Exposure {
	return s.exposures(subject.SortedBy(s.records, subject.CompareBytes[scstore.VolumeID]), disks)
}

func (s *State) exposures(ids []scstore.VolumeID, disks []scstore.DiskID) []Exposure {
	var list []Exposure
	for _, id := range ids {
		v := s.records[id]
		if v == nil || v.Life == Tombstone || PastOf(s).Expendable(id) {
			continue
		}
		writer := !v.inTrash() && v.Holder != "" && slices.Contains(disks, v.Holder)
		seen := false
		for _, root := range s.Roots(id) {
			if root.Kind == RootMoment { // a later one takes its place
				continue
			}
			holders := v.completeHolders(root.Position)
			gone := slices.ContainsFunc(holders, func(d scstore.DiskID) bool { return slices.Contains(disks, d) })
			left := slices.ContainsFunc(holders, func(d scstore.DiskID) bool { return !slices.Contains(disks, d) })
			e := Exposure{ID: id, Root: root, Writer: writer && root.Kind == RootHead, LastCopy: gone && !left}
			// A tethered owner is not complete, but only it has its own blocks.
			e.LastCopy = e.LastCopy || e.Writer && !left
			if e.Writer || e.LastCopy {
				list = append(list, e)
				seen = true
			}
		}
		if writer && !seen {
			list = append(list, Exposure{ID: id, Root: Root{Kind: RootHead}, Writer: true})
		}
	}
	return list
}

// CanSwitchOffSite is CanSwitchOff for all disks of a site.
func (s *State) CanSwitchOffSite(site scstore.SiteID) []Exposure {
	return s.CanSwitchOff(s.disksAt(site)...)
}

// Exposures is CanSwitchOffSite for these volumes alone, in their order.
func (s *State) Exposures(site scstore.SiteID, ids ...scstore.VolumeID) []Exposure {
	return s.exposures(ids, s.disksAt(site))
}

// disksAt returns the disks of a site that were not removed.
func (s *State) disksAt(site scstore.SiteID) (disks []scstore.DiskID) {
	for _, d := range subject.SortedBy(s.disks, cmp.Compare[scstore.DiskID]) {
		if known := s.disks[d]; known.Site == site && known.RemovedAt == 0 {
			disks = append(disks, d)
		}
	}
	return disks
}

// Orphan is a remainder of an interrupted command across groups: a volume that never got a
// name or lost it, or a reference whose clone was not created or is gone.
type Orphan struct {
	ID    scstore.VolumeID // the volume, or the base of the reference
	Clone scstore.VolumeID // zero for a volume
}

// Orphans returns the remainders in this group, by id. inodeOf reads the namespace.
func (s Subject) Orphans(inodeOf func(scstore.VolumeID) (scstore.Inode, bool), others map[scstore.GroupID]*State) []Orphan {
	var list []Orphan
	for _, id := range subject.SortedBy(s.records, subject.CompareBytes[scstore.VolumeID]) {
		v := s.records[id]
		inode, named := inodeOf(id)
		named = named && inode.Group == s.group.ID
		if v.Life == Live && v.Kind != KindBranch && !named && !v.inTrash() {
			list = append(list, Orphan{ID: id})
		}
		for _, r := range v.refs {
			_, readable := others[r.Group]
			if (readable || r.Group == s.group.ID) && !s.knows(r.Clone) && !anyKnows(others, r.Clone) {
				list = append(list, Orphan{ID: id, Clone: r.Clone})
			}
		}
	}
	return list
}

// knows reports whether a record is in this state or was forwarded from it.
func (s *State) knows(id scstore.VolumeID) bool { return s.records[id] != nil || s.forwards[id] != nil }

func anyKnows(groups map[scstore.GroupID]*State, id scstore.VolumeID) bool {
	for _, g := range groups {
		if g.knows(id) {
			return true
		}
	}
	return false
}
