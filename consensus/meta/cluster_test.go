package meta_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

func addHost(disk meta.DiskID, name string, site meta.SiteID) meta.AddHost {
	return meta.AddHost{Disk: disk, Name: name, Site: site, Fingerprint: meta.Fingerprint{7}, Addresses: []string{name + ".example:7400"}}
}

// namespace returns the state of a namespace group with a site and a host.
func namespace(t *testing.T) *meta.State {
	t.Helper()
	s := meta.NewGroup(meta.GroupNamespace)
	apply(t, s, meta.SetCluster{ID: meta.ClusterID{1}, Incarnation: 1}, meta.CodeOK)
	apply(t, s, meta.SetSite{Name: siteA}, meta.CodeOK)
	apply(t, s, addHost(diskA, "alpha", siteA), meta.CodeOK)
	return s
}

func TestCluster_IncarnationOnlyRises(t *testing.T) {
	s := namespace(t)
	apply(t, s, meta.SetCluster{ID: meta.ClusterID{2}, Incarnation: 2}, meta.CodeOtherCluster)
	apply(t, s, meta.SetCluster{ID: meta.ClusterID{1}, Incarnation: 3}, meta.CodeOK)
	apply(t, s, meta.SetCluster{ID: meta.ClusterID{1}, Incarnation: 2}, meta.CodeOtherCluster)
	if got := s.Cluster(); got.Incarnation != 3 {
		t.Errorf("cluster: %+v", got)
	}
}

func TestSites_AreOfHostsAndVotersAreTheirHosts(t *testing.T) {
	s := namespace(t)
	apply(t, s, addHost(diskB, "beta", siteB), meta.CodeNoSite)
	apply(t, s, meta.SetSite{Name: siteB, Voters: []meta.DiskID{diskA}}, meta.CodeNoHost)
	apply(t, s, meta.SetSite{Name: siteA, Voters: []meta.DiskID{diskA}}, meta.CodeOK)
	apply(t, s, meta.RemoveSite{Name: siteA}, meta.CodeSiteInUse)
	apply(t, s, meta.RemoveDisk{Disk: diskA}, meta.CodeOK)
	if got := s.Sites(); len(got) != 1 || len(got[0].Voters) != 0 {
		t.Errorf("sites after its voter was removed: %+v", got)
	}
	apply(t, s, meta.RemoveSite{Name: siteA}, meta.CodeOK)
	apply(t, s, meta.RemoveSite{Name: siteA}, meta.CodeOK)
	reopen(t, s)
}

func TestHosts_NameAndDiskAreTakenOnceAndADiskNeverComesBack(t *testing.T) {
	s := namespace(t)
	apply(t, s, addHost(diskA, "alpha", siteA), meta.CodeOK)
	apply(t, s, addHost(diskA, "other", siteA), meta.CodeHostTaken)
	apply(t, s, addHost(diskB, "alpha", siteA), meta.CodeHostTaken)
	apply(t, s, meta.UpdateHost{Disk: diskB}, meta.CodeNoHost)
	apply(t, s, meta.UpdateHost{Disk: diskA, Active: true, Addresses: []string{"10.0.0.1:7400"}}, meta.CodeOK)
	if h, _ := s.Host(diskA); h.State != meta.HostActive || h.Addresses[0] != "10.0.0.1:7400" {
		t.Errorf("host: %+v", h)
	}
	apply(t, s, meta.RemoveDisk{Disk: diskA}, meta.CodeOK)
	apply(t, s, meta.RemoveDisk{Disk: diskA}, meta.CodeOK)
	r := apply(t, s, addHost(diskA, "alpha", siteA), meta.CodeDiskRemoved)
	var hint *scstore.HintError
	if !errors.As(r.Err(), &hint) || !errors.Is(r.Err(), scstore.ErrFenced) {
		t.Errorf("a removed disk joins: %v, want ErrFenced with a hint", r.Err())
	}
	apply(t, s, addHost(diskB, "alpha", siteA), meta.CodeOK) // its name is free
	reopen(t, s)
}

func TestBoot_ACopiedMachineIsRefused(t *testing.T) {
	s := namespace(t)
	first := meta.Boot{Disk: diskA, N: 1, Nonce: [16]byte{1}}
	apply(t, s, first, meta.CodeOK)
	apply(t, s, first, meta.CodeOK) // the same proposal again
	apply(t, s, meta.Boot{Disk: diskA, N: 2, Nonce: [16]byte{2}}, meta.CodeOK)
	copied := meta.Boot{Disk: diskA, N: 2, Nonce: [16]byte{3}}
	if r := apply(t, s, copied, meta.CodeStaleBoot); !errors.Is(r.Err(), scstore.ErrFenced) || r.Number != 2 {
		t.Errorf("a copy starts: %v, number %d", r.Err(), r.Number)
	}
	apply(t, s, first, meta.CodeStaleBoot)
	apply(t, s, meta.Boot{Disk: diskX, N: 1}, meta.CodeNoHost)
}

func TestToken_AdmitsOneDiskUntilItsLeaseEnds(t *testing.T) {
	s := namespace(t)
	token := meta.AddToken{Hash: meta.TokenHash{1}, Site: siteA, LeaseMs: 5_000}
	apply(t, s, token, meta.CodeOK)
	apply(t, s, token, meta.CodeOK)
	apply(t, s, meta.AddToken{Hash: meta.TokenHash{2}, Site: siteB, LeaseMs: 5_000}, meta.CodeNoSite)
	apply(t, s, meta.AddToken{Hash: meta.TokenHash{3}, Site: siteA, LeaseMs: 9_000}, meta.CodeOK)
	use := func(hash byte, disk meta.DiskID) meta.UseToken {
		return meta.UseToken{Hash: meta.TokenHash{hash}, Disk: disk}
	}
	apply(t, s, use(9, diskB), meta.CodeNoToken)
	apply(t, s, use(1, diskB), meta.CodeOK)
	apply(t, s, use(1, diskB), meta.CodeOK) // asked again
	apply(t, s, use(1, diskC), meta.CodeTokenUsed)
	var timer meta.LeaseTimer
	for _, c := range []struct {
		now  time.Duration
		want int
	}{{0, 0}, {4999 * time.Millisecond, 0}, {5 * time.Second, 1}, {9 * time.Second, 1}} {
		due := timer.Due(s, 1, c.now)
		if len(due) != c.want {
			t.Fatalf("at %v: due %+v, want %d", c.now, due, c.want)
		}
		if c.want > 0 {
			if r := apply(t, s, meta.Expire{Lapses: due}, meta.CodeOK); r.Number != 1 {
				t.Errorf("at %v: %d ended", c.now, r.Number)
			}
		}
	}
	if r := apply(t, s, use(3, diskC), meta.CodeNoToken); !errors.Is(r.Err(), scstore.ErrInvalid) || len(s.Tokens()) != 0 {
		t.Errorf("expired token: %v, left %v", r.Err(), s.Tokens())
	}
	reopen(t, s)
}

func TestReplicaIDs_AreNeverGivenTwice(t *testing.T) {
	s := namespace(t)
	apply(t, s, addHost(diskB, "beta", siteA), meta.CodeOK)
	alloc := func(g meta.GroupID, disk meta.DiskID) uint64 {
		return apply(t, s, meta.AllocReplica{Group: g, Disk: disk}, meta.CodeOK).Number
	}
	if got := []uint64{alloc(2, diskA), alloc(2, diskB), alloc(2, diskA), alloc(3, diskB)}; fmt.Sprint(got) != "[1 2 1 1]" {
		t.Errorf("replica ids: %v", got)
	}
	apply(t, s, meta.FreeReplica{Group: 2, Disk: diskA}, meta.CodeOK)
	apply(t, s, meta.FreeReplica{Group: 9, Disk: diskA}, meta.CodeOK)
	s = reopen(t, s)
	if got := alloc(2, diskA); got != 3 {
		t.Errorf("a disk that comes back to the group: replica id %d, want 3", got)
	}
	apply(t, s, meta.RemoveDisk{Disk: diskA}, meta.CodeOK)
	apply(t, s, meta.AllocReplica{Group: 2, Disk: diskA}, meta.CodeDiskRemoved)
	apply(t, s, meta.AllocReplica{Group: 2, Disk: diskX}, meta.CodeNoHost)
	if got := s.Members(2); len(got) != 1 || got[0].Disk != diskB {
		t.Errorf("members: %+v", got)
	}
}

func TestScope_ACommandOfAnotherKindOfGroupIsRefused(t *testing.T) {
	names, volumes := namespace(t), volumeGroup(t)
	apply(t, names, volume(9), meta.CodeWrongGroup)
	apply(t, volumes, makeFile(1, "a"), meta.CodeWrongGroup)
	apply(t, volumes, meta.SetSite{Name: siteA}, meta.CodeWrongGroup)
	apply(t, names, meta.Batch{Ops: []meta.Op{commit(1, 1, pos(0, 0), 1)}}, meta.CodeWrongGroup)
}

func TestOrphans_AreWhatACrashBetweenGroupsLeft(t *testing.T) {
	names, volumes := namespace(t), meta.NewGroup(2)
	base := image(1)
	apply(t, volumes, base, meta.CodeOK)
	apply(t, names, makeFile(1, "debian"), meta.CodeOK)
	unnamed := volume(2)
	apply(t, volumes, unnamed, meta.CodeOK)
	apply(t, volumes, meta.AddRef{Base: base.ID, Ref: meta.Ref{Clone: volumeID(8), Position: base.Position, Group: 3}}, meta.CodeOK)
	apply(t, volumes, meta.AddRef{Base: base.ID, Ref: meta.Ref{Clone: volumeID(9), Position: base.Position, Group: 3}}, meta.CodeOK)
	others := map[meta.GroupID]*meta.State{3: meta.NewGroup(3)}
	got := meta.Orphans(names, volumes, others)
	want := []meta.Orphan{{ID: base.ID, Clone: volumeID(8)}, {ID: base.ID, Clone: volumeID(9)}, {ID: unnamed.ID}}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("orphans: got %v, want %v", got, want)
	}
	if got := meta.Orphans(names, volumes, nil); len(got) != 1 || got[0].ID != unnamed.ID {
		t.Errorf("orphans without the clones' group: %v", got)
	}
	inOther := volume(8)
	inOther.Base, inOther.BasePosition = base.ID, base.Position
	apply(t, others[3], inOther, meta.CodeOK)
	if got := meta.Orphans(names, volumes, others); len(got) != 2 {
		t.Errorf("orphans once the clone exists: %v", got)
	}
	apply(t, volumes, meta.Remove{ID: base.ID}, meta.CodeInUse)
	for n := byte(8); n < 10; n++ {
		apply(t, volumes, meta.DropRef{Base: base.ID, Clone: volumeID(n)}, meta.CodeOK)
		apply(t, volumes, meta.DropRef{Base: base.ID, Clone: volumeID(n)}, meta.CodeOK)
	}
	apply(t, volumes, meta.Remove{ID: base.ID}, meta.CodeOK)
}
