package volumes

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// SiteChoices says which disk keeps the one replica of a volume at a site: the first of the list whose
// host may hold volumes, which only the namespace knows. The order is:
//
//  1. disks that can be relied on before the others: transient ones, those that are away, and owners that a promote
//     has given up;
//  2. the owner;
//  3. a copy for which flushes wait, then the newest complete copy, then the newest map, so a copy that follows stays the choice;
//  4. the one with most copies of the other volumes of its VM, so that one host has the whole VM;
//  5. a hash of VM or volume and disk, which spreads them and moves few when a disk comes or goes.
//
// Volumes that are sealed together follow the choice of the first one.
//
// If a disk that can be relied on has a replica, the list has only such disks.
//
// A placement that names only the owner's site would protect nothing if the owner counted. Then the owner comes
// last, so that a cluster of one site has a second copy too.
func (s *State) SiteChoices(id scstore.VolumeID, site scstore.SiteID) []scstore.DiskID {
	v := s.records[id]
	if v == nil {
		return nil
	}
	if all := s.together(id); len(all) > 0 && all[0] != v && all[0].Holder == v.Holder && slices.Equal(all[0].placement.Sites, v.placement.Sites) {
		return s.SiteChoices(all[0].ID, site) // only a disk that has all of them can have a moment
	}
	owned := s.siteOf(v.Holder) == site && !s.IsTransient(v.Holder) && !s.removed(v.Holder)
	if owned && len(v.placement.Sites) > 1 {
		return []scstore.DiskID{v.Holder}
	}
	var disks []scstore.DiskID
	for i := range v.replicas {
		if d := v.replicas[i].Disk; s.siteOf(d) == site && !s.unreliable(v, d) && d != v.Holder {
			disks = append(disks, d)
		}
	}
	if len(disks) == 0 || len(disks) == 1 && s.KeptTwice(id) {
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

// unreliable reports whether a disk may be gone soon, or has not been heard of for a while or since a volume was taken
// from it.
func (s *State) unreliable(v *volume, d scstore.DiskID) bool {
	return s.IsTransient(d) || d != v.Holder && (s.IsAway(d) || slices.ContainsFunc(v.forks, func(f Fork) bool { return f.Waiting && f.Owner == d }))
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
