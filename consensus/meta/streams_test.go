package meta_test

import (
	"slices"
	"testing"

	"scstore/consensus/meta"
)

// joinOf returns the entry with which the owner of volume 1 would admit a disk now.
func joinOf(s *meta.State, d meta.DiskID) meta.JoinMember {
	r := record(s, 1)
	ownerBoot, diskBoot := s.Reported(r.Holder)>>32, s.Reported(d)>>32
	return meta.JoinMember{ID: r.ID, Fence: r.Fence, Disk: d, Head: r.Head, OwnerBoot: ownerBoot, DiskBoot: diskBoot}
}

// adoptionOf returns the entry by which a disk continues volume 1, which is revoked, from the head and its own tail.
func adoptionOf(s *meta.State, d meta.DiskID) meta.Adopt {
	r := record(s, 1)
	promote := meta.Promote{ID: r.ID, Fence: r.Fence, Position: r.Head, Holder: d}
	return meta.Adopt{Promote: promote, From: d, Members: []meta.DiskID{diskB, diskC}}
}

// restart lets a disk report the head of volume 1 in its next start.
func restart(t testing.TB, s *meta.State, d meta.DiskID) {
	made(t, s, meta.Complete{Disk: d, Seq: (s.Reported(d)>>32 + 1) << 32, ID: volumeID(1), Position: record(s, 1).Head})
}

// streamsGroup has volume 1 in mode sync at meta.LevelStreams. The copies at the other two sites have its head, and are no members yet.
func streamsGroup(t testing.TB) *meta.State {
	s := made(t, promisesGroup(t), meta.SetLevel{Level: meta.LevelStreams}, automatic(1, meta.ModeSync, siteB, siteC))
	for _, d := range []meta.DiskID{diskA, diskB, diskC} {
		restart(t, s, d)
	}
	return s
}

func revoked(t testing.TB, s *meta.State) *meta.State {
	return made(t, s, meta.Revoke{ID: volumeID(1), Fence: record(s, 1).Fence})
}

func TestStreams_NeedTheirLevel(t *testing.T) {
	s := made(t, promisesGroup(t), automatic(1, meta.ModeSync, siteB))
	restart(t, s, diskA)
	restart(t, s, diskB)
	if s.Apply(meta.Command{Op: joinOf(s, diskB)}).Code == meta.CodeOK {
		t.Error("a group that earlier releases follow has taken a JoinMember")
	}
	if s.Apply(meta.Command{Op: adoptionOf(revoked(t, s), diskB)}).Code == meta.CodeOK {
		t.Error("a group that earlier releases follow has taken an Adopt")
	}
}

func TestJoinMember_CountsOnlyWhileTheOwnerWaitsForTheDisk(t *testing.T) {
	for name, meanwhile := range map[string]func(*meta.State){
		"the head has changed":    func(s *meta.State) { write(t, s, 1); fetch(t, s, diskB, 1) },
		"the owner has restarted": func(s *meta.State) { restart(t, s, diskA) },
		"the disk has restarted":  func(s *meta.State) { restart(t, s, diskB) },
	} {
		t.Run(name, func(t *testing.T) {
			s := streamsGroup(t)
			late := joinOf(s, diskB)
			meanwhile(s)
			apply(t, s, late, meta.CodeStale)
			if apply(t, s, joinOf(s, diskB), meta.CodeOK); !replicaAt(s, 1, diskB).Synced {
				t.Error("the disk is no member")
			}
		})
	}
}

func TestJoinMember_IsTheOnlyWayToJoin(t *testing.T) {
	s := streamsGroup(t)
	apply(t, s, syncDisk(s, diskB, true), meta.CodeStale)
	apply(t, s, meta.JoinInSync{ID: volumeID(1), Fence: 1, Site: siteB}, meta.CodeStale)
}

func TestAdopt_BeginsTheFenceWithAPositionOfItsOwn(t *testing.T) {
	s := streamsGroup(t)
	parent := record(s, 1).Head
	adopt := adoptionOf(revoked(t, made(t, s, joinOf(s, diskB), joinOf(s, diskC))), diskB)
	s = reopen(t, made(t, s, adopt, adopt))
	r := record(s, 1)
	if r.Head != meta.AdoptedPosition(2, parent) || r.Parent != parent || r.Holder != diskB {
		t.Errorf("the record is %+v", r)
	}
	if !slices.Contains(replicaAt(s, 1, diskB).Holds, r.Head) || slices.Contains(replicaAt(s, 1, diskC).Holds, r.Head) {
		t.Errorf("only the adopted disk has the new head, but the copies are %+v", s.Replicas(r.ID))
	}
	if !replicaAt(s, 1, diskC).Synced {
		t.Error("the other member has every flush, and has left the set")
	}
	apply(t, s, commit(1, 1, parent, uint64(parent.Epoch)+1), meta.CodeFenced)
}

func TestAdopt_KeepsNoMemberThatWasSilent(t *testing.T) {
	s := streamsGroup(t)
	adopt := adoptionOf(revoked(t, made(t, s, joinOf(s, diskB), joinOf(s, diskC))), diskB)
	adopt.Members = []meta.DiskID{diskB}
	if made(t, s, adopt); replicaAt(s, 1, diskC).Synced {
		t.Error("a copy that may have given up its tail is still a member")
	}
}

func TestAdopt_FromADiskThatIsNoMemberEmptiesTheSet(t *testing.T) {
	s := streamsGroup(t)
	revoked(t, made(t, s, joinOf(s, diskC)))
	if made(t, s, adoptionOf(s, diskB)); replicaAt(s, 1, diskC).Synced {
		t.Error("a copy with flushes that the history has left out is still a member")
	}
}

func TestAdopt_NeedsARevokedFenceAndACopy(t *testing.T) {
	s := streamsGroup(t)
	early := adoptionOf(s, diskB)
	if early.Fence++; s.Apply(meta.Command{Op: early}).Code == meta.CodeOK {
		t.Error("a tail was adopted while its owner could still add to it")
	}
	stranger := adoptionOf(revoked(t, s), diskB)
	stranger.From = diskA2
	apply(t, s, stranger, meta.CodeIncomplete)
}
