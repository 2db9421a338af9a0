package volumes

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// SiteChoices says which disks keep the replicas of a volume at a site: the first [State.CountKeepers] of the list whose
// hosts may hold volumes, which only the namespace knows. The order is:
//
//  1. disks that can be relied on before the others: transient ones, those that are away, and owners that a promote
//     has given up;
//  2. the owner;
//  3. a copy for which flushes wait, then the newest complete copy, then the newest map, so a copy that follows stays the choice;
//  4. the one with most copies of the other volumes of its VM, so that one host has the whole VM;
//  5. a hash of VM or volume and disk, which spreads them and moves few when a disk comes or goes.
//
// The volumes of a VM follow the choice of the first one if they are sealed together, or if their placements count hosts.
//
// If enough disks that can be relied on have a replica, the list has only such disks.
//
// If the placement asks for copies at the owner's site besides that of the owner, the owner comes last.
func (s *State) SiteChoices(id scstore.VolumeID, site scstore.SiteID) []scstore.DiskID {
	v := s.records[id]
	if v == nil {
		return nil
	}
	if first := s.firstAlike(v); first != v {
		return s.SiteChoices(first.ID, site) // only a disk that has all of them can have a moment, or start the VM at once
	}
	owned := s.siteOf(v.Holder) == site && !s.IsTransient(v.Holder) && !s.removed(v.Holder)
	if owned && len(v.placement.Sites) > 0 && v.placement.CopiesAt(site, site) == 0 {
		return []scstore.DiskID{v.Holder}
	}
	var disks []scstore.DiskID
	for i := range v.replicas {
		if d := v.replicas[i].Disk; s.siteOf(d) == site && !s.unreliable(v, d) && d != v.Holder {
			disks = append(disks, d)
		}
	}
	if len(disks) < s.CountKeepers(id, site) {
		disks = s.disksAt(site)
	}
	if owned {
		disks = slices.DeleteFunc(disks, func(d scstore.DiskID) bool { return d == v.Holder || s.unreliable(v, d) })
	}
	ranks := make([]siteRank, len(disks))
	for i, d := range disks {
		ranks[i] = s.siteRank(v, d)
	}
	slices.SortFunc(ranks, siteRank.compare)
	for i, rank := range ranks {
		disks[i] = rank.disk
	}
	if owned {
		disks = append(disks, v.Holder)
	}
	return disks
}

// firstAlike returns the volume whose choices hold for another one, which may be that one itself.
func (s *State) firstAlike(v *volume) *volume {
	ids := s.SealedTogether(v.ID)
	if v.placement.CountsHosts() {
		ids = s.Together(v.ID)
	}
	if len(ids) == 0 {
		return v
	}
	first := s.records[ids[0]]
	p, q := v.placement, first.placement
	if first.Holder == v.Holder && slices.Equal(q.Sites, p.Sites) && q.Local == p.Local && slices.Equal(q.Extra, p.Extra) {
		return first
	}
	return v
}

// CountKeepers returns how many of the [State.SiteChoices] keep a copy. It is at least 1.
func (s *State) CountKeepers(id scstore.VolumeID, site scstore.SiteID) int {
	v := s.records[id]
	switch {
	case v == nil:
		return 1
	case s.KeptTwice(id):
		return 2
	}
	return max(v.placement.CopiesAt(site, s.siteOf(v.Holder)), 1)
}

// unreliable reports whether a disk may be gone soon, or has not been heard of for a while or since a volume was taken
// from it. Where the volume has other copies at the same site, its former owner gets as much time to return as they would.
func (s *State) unreliable(v *volume, d scstore.DiskID) bool {
	isFormerOwner := slices.ContainsFunc(v.forks, func(f Fork) bool { return f.Waiting && f.Owner == d })
	hurries := isFormerOwner && (!v.placement.CountsHosts() || s.siteOf(d) != s.siteOf(v.Holder))
	return s.IsTransient(d) || d != v.Holder && (s.IsAway(d) || hurries)
}

// CountDisks returns how many disks a site has that were not removed.
func (s *State) CountDisks(site scstore.SiteID) int { return len(s.disksAt(site)) }

// KeptTwice reports whether the first two of SiteChoices keep a copy: the placement of an image, which has no owner,
// names one site.
func (s *State) KeptTwice(id scstore.VolumeID) bool {
	v := s.records[id]
	return v != nil && v.Kind == KindImage && len(v.placement.Sites) == 1
}

// siteRank has what SiteChoices compares.
type siteRank struct {
	disk              scstore.DiskID
	unreliable, other int // 1: it is unreliable; it is not the owner
	complete, partial scstore.Position
	synced, siblings  int
	hash              uint64
}

func (s *State) siteRank(v *volume, d scstore.DiskID) siteRank {
	together := s.Together(v.ID)
	sum := sha256.Sum256(slices.Concat(together[0][:], []byte(d)))
	rank := siteRank{disk: d, hash: binary.BigEndian.Uint64(sum[:])}
	if s.unreliable(v, d) {
		rank.unreliable = 1
	}
	if d != v.Holder {
		rank.other = 1
	}
	if r, _ := subject.Find(v.replicas, d, compareReplica); r != nil {
		rank.complete, rank.partial = v.newest(r), r.Partial
		if r.synced {
			rank.synced = 1
		}
		if r.synced && v.placement.CountsHosts() { // Members report in turn, and their order must not change with that.
			rank.complete, rank.partial = v.Head, scstore.Position{}
		}
	}
	for _, id := range together {
		if r, _ := subject.Find(s.records[id].replicas, d, compareReplica); r != nil && id != v.ID {
			rank.siblings++
		}
	}
	return rank
}

func (a siteRank) compare(b siteRank) int {
	return cmp.Or(cmp.Compare(a.unreliable, b.unreliable), cmp.Compare(a.other, b.other), cmp.Compare(b.synced, a.synced),
		b.complete.Compare(a.complete), b.partial.Compare(a.partial), cmp.Compare(b.siblings, a.siblings), cmp.Compare(a.hash, b.hash), cmp.Compare(a.disk, b.disk))
}
