package meta_test

import (
	"fmt"
	"strings"
	"testing"

	"scstore/consensus/meta"
)

// sealedVM has a stopped VM at disk a, whose volumes 1 and 2 have copies at the other sites.
func sealedVM(t testing.TB) *meta.State {
	s := promisesGroup(t)
	addVolume(t, s, 2)
	made(t, s, machine(1, 1, 2), automatic(1, meta.ModeAsync, siteB, siteC), automatic(2, meta.ModeAsync, siteB, siteC))
	return made(t, s, accept(s, 1), accept(s, 2))
}

func momentOf(s *meta.State, volumes ...byte) (o meta.SealMoment) {
	for _, n := range volumes {
		r := record(s, n)
		o.Volumes = append(o.Volumes, meta.Sealed{ID: r.ID, Fence: r.Fence, Position: r.Head})
	}
	return o
}

func sealAll(t testing.TB, s *meta.State, volumes ...byte) {
	t.Helper()
	apply(t, s, momentOf(s, volumes...), meta.CodeOK)
}

func wantCommons(t *testing.T, s *meta.State, want string) {
	t.Helper()
	var got strings.Builder
	for _, c := range reopen(t, s).Commons(volumeID(1)) {
		fmt.Fprint(&got, c.Disk, c.Positions)
	}
	if got.String() != want {
		t.Errorf("moments: got %s, want %s", got.String(), want)
	}
}

// followedVM is sealedVM after two moments. Disk b has the first, and is fetching the second.
func followedVM(t testing.TB) *meta.State {
	s := sealedVM(t)
	sealAll(t, s, 1, 2)
	fetch(t, s, diskB, 1, 2)
	write(t, s, 1, 2)
	sealAll(t, s, 1, 2)
	return s
}

func TestSealMoment_NamesTheHeadsOfAllVolumes(t *testing.T) {
	s := sealedVM(t)
	apply(t, s, momentOf(s, 1), meta.CodeStale)
	late := momentOf(s, 1, 2)
	write(t, s, 2)
	apply(t, s, late, meta.CodeStale)
	if sealAll(t, s, 1, 2); !s.AtMoment(volumeID(1)) {
		t.Error("the heads are no moment")
	}
	if write(t, s, 2); s.AtMoment(volumeID(1)) {
		t.Error("a volume that was sealed alone is in the moment")
	}
	apply(t, made(t, s, automatic(2, meta.ModeSync, siteB)), momentOf(s, 1, 2), meta.CodeStale)
}

func TestSealMoment_IsRefusedForVolumesAtDifferentHosts(t *testing.T) {
	s := followedVM(t)
	promoteTo(t, s, diskB, 1, pos(1, 1))
	apply(t, s, momentOf(s, 1, 2), meta.CodeVMApart)
}

func TestSiteChoices_GatherTheCopiesOfVolumesThatAreSealedTogether(t *testing.T) {
	const neighbour = meta.DiskID("disk-e")
	s := made(t, sealedVM(t), meta.AdmitDisk{Disk: neighbour, Site: siteB})
	fetch(t, s, diskB, 1)
	fetch(t, s, neighbour, 2)
	if one, two := s.SiteChoices(volumeID(1), siteB), s.SiteChoices(volumeID(2), siteB); one[0] != two[0] {
		t.Errorf("the choices are %v and %v, so no disk gets a moment", one, two)
	}
}

func TestMoment_IsKeptUntilTheNextIsComplete(t *testing.T) {
	s := followedVM(t)
	fetch(t, s, diskB, 1)
	for range 2 * meta.MaxRecent { // a slow copy still arrives
		write(t, s, 1, 2)
		sealAll(t, s, 1, 2)
	}
	wantCommons(t, s, "disk-b[1.1 1.1]")
	has(t, s, diskB, 2, pos(1, 2))
	if wantCommons(t, s, "disk-b[1.2 1.2]"); replicaAt(s, 1, diskB).Next != record(s, 1).Head {
		t.Errorf("it goes on with %+v", replicaAt(s, 1, diskB))
	}
}

func TestMoment_IsNotKeptAtTheOwnerForADiskThatIsAway(t *testing.T) {
	s := made(t, followedVM(t), meta.MarkAway{Disk: diskB, Away: true})
	write(t, s, 1, 2)
	sealAll(t, s, 1, 2)
	if wantCommons(t, s, "disk-b[1.1 1.1]"); len(replicaAt(s, 1, diskA).Holds) != 1 {
		t.Errorf("the owner has %+v", replicaAt(s, 1, diskA))
	}
	if made(t, s, meta.MarkAway{Disk: diskB}); replicaAt(s, 1, diskB).Next != pos(1, 3) {
		t.Errorf("it goes on with %+v", replicaAt(s, 1, diskB))
	}
}

func TestMoment_StaysWhileAPromoteIsUnderWay(t *testing.T) {
	s := followedVM(t)
	made(t, s, takeOver(s, 1))
	fetch(t, s, diskB, 2)
	promoteTo(t, s, diskC, 1, pos(1, 1))
	wantCommons(t, s, "disk-b[1.1 1.1]")
	promoteTo(t, s, diskC, 2, pos(1, 1))
	wantCommons(t, s, "disk-b[1.1 1.1]")
	for _, root := range s.Roots(volumeID(1)) {
		if root.Position != pos(1, 1) {
			t.Errorf("%+v keeps what has left the history", root)
		}
	}
}

func TestMoment_ThatLeftTheHistoryIsNotOffered(t *testing.T) {
	s := followedVM(t)
	fetch(t, s, diskC, 1, 2)
	promoteTo(t, s, diskB, 1, pos(1, 1))
	wantCommons(t, s, "disk-b[1.1 1.1]")
	handTo(t, s, diskB, 2)
	wantCommons(t, s, "")
}

func TestMoment_TakesTheBoundsOnItsVolumesWithIt(t *testing.T) {
	s := followedVM(t)
	bound(t, s, 1, diskB, 4000)
	made(t, s, meta.Release{Disk: diskB, Seq: 9, ID: volumeID(2), Position: pos(1, 1), Lost: true})
	if wantCommons(t, s, ""); replicaAt(s, 1, diskB).WithinMs != 0 {
		t.Errorf("the other volume has %+v", replicaAt(s, 1, diskB))
	}
}
