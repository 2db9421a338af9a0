package vmm_test

import (
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/vmm"
)

// evacuated has three sites, of which b has two hosts and d none that is active.
func evacuated() *vmm.Cluster {
	c := &vmm.Cluster{Silent: map[meta.HostID]bool{"c2": true}, Copies: map[scstore.VolumeID][]meta.Replica{
		{3}: {{Disk: "c1", Complete: scstore.Position{Fence: 3, Epoch: 1}}, {Disk: "b2", Complete: scstore.Position{Fence: 4, Epoch: 1}}, {Disk: "a1"}},
		{4}: {{Disk: "a1", Complete: scstore.Position{Fence: 1, Epoch: 9}}, {Disk: "c1", Complete: scstore.Position{Fence: 2, Epoch: 1}}},
	}}
	for _, name := range []string{"a1", "b1", "b2", "c1", "c2", "d1", "e1"} {
		c.Hosts = append(c.Hosts, meta.Host{Disk: meta.HostID(name), Name: name, Site: meta.SiteID(name[:1]), State: meta.HostActive, Witness: name == "e1"})
	}
	c.Hosts[5].State = meta.HostRemoved
	vm := func(name, host string, wanted meta.RunState, memory int64) {
		id := scstore.VolumeID{byte(len(c.VMs) + 1)}
		c.VMs = append(c.VMs, meta.PlacedVM{Disk: meta.HostID(host), Name: name, Wanted: wanted, MemoryBytes: memory,
			Disks: []meta.VMDisk{{Volume: id}}})
	}
	vm("elsewhere", "c1", meta.VMRunning, 3)
	vm("one", "b1", meta.VMRunning, 4)
	vm("placed", "b2", meta.VMRunning, 4)
	vm("returns", "b1", meta.VMRunning, 4)
	vm("stopped", "b1", meta.VMStopped, 100)
	vm("two", "b1", meta.VMRunning, 4)
	return c
}

func TestEvacuate_PrefersLatestCopiesThenFreeMemory(t *testing.T) {
	for _, c := range []struct {
		from, to string
		want     [][]string
	}{
		{"b", "", [][]string{
			{"one", "a1", "c1", "c2"}, {"placed", "c1", "a1", "c2"}, {"returns", "c1", "a1", "c2"}, {"stopped", "a1", "c1", "c2"}, {"two", "a1", "c1", "c2"},
		}},
		{"b/b2", "", [][]string{{"placed", "c1", "a1", "b1", "c2"}}},
		{"b/b2", "b", [][]string{{"placed", "b1"}}},
		{"a", "c/c2", nil},
	} {
		list, err := evacuated().Evacuate(c.from, c.to)
		if err != nil {
			t.Fatal(err)
		}
		var got [][]string
		for _, l := range list {
			one := []string{l.Name}
			for _, h := range l.To {
				one = append(one, h.Name)
			}
			got = append(got, one)
		}
		if !slices.EqualFunc(got, c.want, slices.Equal) {
			t.Errorf("from %q to %q: got %v, want %v", c.from, c.to, got, c.want)
		}
	}
}

func TestEvacuate_NamesWhatDoesNotExist(t *testing.T) {
	for _, place := range [][2]string{{"x", ""}, {"d", ""}, {"b/b3", ""}, {"b", "x"}, {"b", "b"}, {"b", "b/b1"}, {"b", "d"}, {"b", "e"}} {
		_, err := evacuated().Evacuate(place[0], place[1])
		if hint, ok := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrNotFound) || !ok || hint.Hint == "" {
			t.Errorf("from %q to %q: %v, want ErrNotFound and a hint", place[0], place[1], err)
		}
	}
}
