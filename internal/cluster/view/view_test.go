package view

import (
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
	"scstore/propagate/quicnet"
)

var storeA, storeB = scstore.StoreID{1}, scstore.StoreID{2}

// namespace is the state of a namespace without a log.
type namespace struct{ state *meta.State }

func (n namespace) View(_ meta.GroupID, f func(*meta.State)) error {
	f(n.state)
	return nil
}

func (n namespace) apply(t *testing.T, ops ...meta.Op) {
	t.Helper()
	for _, op := range ops {
		if err := n.state.Apply(meta.Command{Op: op}).Err(); err != nil {
			t.Fatalf("%T: %v", op, err)
		}
	}
}

func twoHosts(t *testing.T) namespace {
	t.Helper()
	n := namespace{meta.NewGroup(meta.GroupNamespace)}
	n.apply(t, meta.SetSite{Name: "x"},
		meta.AddHost{Disk: storeA.Disk(), Name: "a", Site: "x"}, meta.AllocReplica{Group: meta.GroupNamespace, Disk: storeA.Disk()},
		meta.AddHost{Disk: storeB.Disk(), Name: "b", Site: "x"}, meta.AllocReplica{Group: meta.GroupNamespace, Disk: storeB.Disk()})
	return n
}

func refresh(t *testing.T, tracker *Tracker, n namespace) {
	t.Helper()
	if err := tracker.Refresh(n); err != nil {
		t.Fatal(err)
	}
}

func TestTracker_AnOlderStateDoesNotReadmitHosts(t *testing.T) {
	saved := clusterfile.Known{Applied: 1000, Hosts: []clusterfile.KnownHost{
		{Disk: storeA.Disk(), Name: "a", Boots: 5}, {Disk: storeB.Disk(), Name: "b", Removed: true},
	}}
	tracker := NewTracker(saved, func(h meta.Host) { t.Errorf("the removal of %s is reported again", h.Name) })
	refresh(t, tracker, twoHosts(t))
	for peer, want := range map[quicnet.Peer]error{
		{Disk: storeA, Boot: 4}:    scstore.ErrFenced,
		{Disk: storeA, Boot: 5}:    nil,
		{Disk: storeB, Boot: 9}:    scstore.ErrFenced,
		{Disk: scstore.StoreID{3}}: nil,
	} {
		if err := tracker.Allowed(peer); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", peer, err, want)
		}
	}
}

func TestTracker_ReportsARemovalOnce(t *testing.T) {
	var removed []string
	tracker, n := NewTracker(clusterfile.Known{}, func(h meta.Host) { removed = append(removed, h.Name) }), twoHosts(t)
	refresh(t, tracker, n)
	before, changed := tracker.Load(), tracker.Changed()
	n.apply(t, meta.RemoveDisk{Disk: storeB.Disk()})
	refresh(t, tracker, n)
	refresh(t, tracker, n)
	if !slices.Equal(removed, []string{"b"}) {
		t.Errorf("reported %v", removed)
	}
	if before.Hosts[storeB.Disk()].State == meta.HostRemoved {
		t.Error("a published view has changed")
	}
	select {
	case <-changed:
	default:
		t.Error("the new view was not announced")
	}
}

func TestTracker_OnlyItsHostSendsForAReplica(t *testing.T) {
	tracker := NewTracker(clusterfile.Known{}, nil)
	refresh(t, tracker, twoHosts(t))
	replica := tracker.Load().Replica(meta.GroupNamespace, storeA.Disk())
	if err := tracker.CheckOwner(uint64(meta.GroupNamespace), replica, storeA); err != nil {
		t.Errorf("its host: %v", err)
	}
	if err := tracker.CheckOwner(uint64(meta.GroupNamespace), replica, storeB); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("another host: %v", err)
	}
}

func TestForJoiner_HasVotersFirstAndNoRemovedHosts(t *testing.T) {
	v := FromFile(clusterfile.Known{Hosts: []clusterfile.KnownHost{{Disk: "a"}, {Disk: "b", Removed: true}, {Disk: "c"}, {Disk: "d"}}})
	v.Sites = []meta.Site{{Voters: []meta.HostID{"d"}}}
	var got []meta.HostID
	for _, h := range v.ForJoiner().Hosts {
		got = append(got, h.Disk)
	}
	if want := []meta.HostID{"d", "a", "c"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
