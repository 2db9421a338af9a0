package groups

import (
	"slices"
	"testing"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// A cluster.json with other groups is refused as corrupt, so a change here would lock out every existing host.
func TestAll_AreThoseOfExistingClusters(t *testing.T) {
	if got, want := All(), []meta.GroupID{1, 2, 3, 4, 5}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestHosts_AreSortedAcrossSets(t *testing.T) {
	a, b, c := scstore.StoreID{1}, scstore.StoreID{2}, scstore.StoreID{3}
	got := Hosts(map[consensus.ReplicaID]scstore.StoreID{1: c, 2: a}, map[consensus.ReplicaID]scstore.StoreID{3: b})
	if want := []meta.HostID{a.Disk(), b.Disk(), c.Disk()}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
