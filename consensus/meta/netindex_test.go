package meta_test

import (
	"slices"
	"testing"

	"scstore/consensus/meta"
)

func TestNetworksAt_FollowsThePorts(t *testing.T) {
	s := made(t, networksHosts(t), createNetwork("red", "10.2.0.0/24"), createNetwork("blue", "10.1.0.0/24"))
	want := func(want ...string) {
		t.Helper()
		for _, s := range []*meta.State{s, reopen(t, s)} {
			var got []string
			for _, n := range s.NetworksAt(socket(2).Volume, socket(1).Volume, socket(1).Volume) {
				for _, p := range n.Ports {
					got = append(got, n.Name+"/"+p.Name)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		}
	}
	made(t, s, meta.AttachPort{Network: "red", Name: "a", Place: socket(1)}, meta.AttachPort{Network: "blue", Name: "b", Place: socket(2)},
		meta.AttachPort{Network: "blue", Name: "a", Place: socket(3)})
	want("blue/b", "red/a")
	made(t, s, meta.AttachPort{Network: "blue", Name: "a", Place: socket(1), Move: true}, meta.AttachPort{Network: "red", Name: "a", Place: socket(3), Move: true})
	want("blue/a", "blue/b")
	made(t, s, meta.DetachPort{Network: "blue", Name: "b"})
	want("blue/a")
}
