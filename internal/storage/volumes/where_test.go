package volumes

import (
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// stateOf applies operations to a group of volumes with a disk at each of some sites, which
// is named like it.
func stateOf(t *testing.T, sites []meta.SiteID, ops ...meta.Op) *meta.State {
	t.Helper()
	s := meta.NewGroup(meta.FirstVolumes)
	var all []meta.Op
	for _, site := range sites {
		all = append(all, meta.AdmitDisk{Disk: meta.HostID(site), Site: site})
	}
	for _, op := range append(all, ops...) {
		if err := s.Apply(meta.Command{ID: meta.CommandID{}, Op: op}).Err(); err != nil {
			t.Fatalf("%T: %v", op, err)
		}
	}
	return s
}

// whereOf describes a volume as volume info does.
func whereOf(s *meta.State, id scstore.VolumeID, names map[scstore.VolumeID]string) (depends []api.Dependency, off map[meta.SiteID]string) {
	var f facts
	f.read(s, id, true)
	hosts := cluster.Hosts{}
	for _, d := range []meta.HostID{"a", "b", "c"} {
		hosts[d] = meta.Host{Disk: d, Name: "host-" + string(d), Site: meta.SiteID(d)}
	}
	off = map[meta.SiteID]string{}
	for _, site := range f.sites() {
		off[site] = strings.Join(f.reasons(site, hosts, &api.Where{}, id, names), "; ")
	}
	return f.dependencies(hosts, names), off
}

func TestWhere_ACloneDependsOnTheHostsOfItsBases(t *testing.T) {
	at := scstore.Position{Fence: 1, Epoch: 1}
	image, clone, second := scstore.VolumeID{1}, scstore.VolumeID{2}, scstore.VolumeID{3}
	names := map[scstore.VolumeID]string{image: "base", clone: "clone@one", second: "second"}
	ops := []meta.Op{
		meta.CreateImage{ID: image, SizeBytes: 4096, Position: at, Digest: scstore.Digest{1}, CreatedAtMs: 1},
		meta.Ack{Disk: "a", Seq: 1, Items: []meta.AckItem{{ID: image, Position: at, Complete: true}}},
		meta.CreateVolume{ID: clone, SizeBytes: 4096, Base: image, BasePosition: at, CreatedAtMs: 1},
		meta.OpenFence{ID: clone, Holder: "b"},
		meta.CommitEpoch{ID: clone, Fence: 1, Epoch: 1, Digest: scstore.Digest{2}},
		meta.Ack{Disk: "b", Seq: 1, Items: []meta.AckItem{{ID: clone, Position: at, Complete: true}}},
		meta.Snapshot{ID: clone, Name: "one", Position: at},
		meta.CreateVolume{ID: second, SizeBytes: 4096, Base: clone, BasePosition: at, CreatedAtMs: 1},
		meta.OpenFence{ID: second, Holder: "c"},
	}
	s := stateOf(t, []meta.SiteID{"a", "b", "c"}, ops...)
	depends, off := whereOf(s, second, names)
	for n, want := range []api.Dependency{
		{Host: "host-c", Volume: "clone@one", On: []string{"b/host-b"}},
		{Host: "host-c", Volume: "base", On: []string{"a/host-a"}},
	} {
		if len(depends) != 2 || depends[n].Host != want.Host || depends[n].Volume != want.Volume || !slices.Equal(depends[n].On, want.On) {
			t.Fatalf("depends: %+v, want %+v", depends, want)
		}
	}
	for site, base := range map[meta.SiteID]string{"a": "base", "b": "clone@one"} {
		if !strings.Contains(off[site], "the only complete copy of the volume's base "+base) {
			t.Errorf("site %s: %q", site, off[site])
		}
	}

	// The bases have come to where the volume is written: nothing hangs on the others.
	s = stateOf(t, []meta.SiteID{"a", "b", "c"}, append(ops,
		meta.Ack{Disk: "c", Seq: 1, Items: []meta.AckItem{{ID: image, Position: at, Complete: true}, {ID: clone, Position: at, Complete: true}}})...)
	if depends, off = whereOf(s, second, names); len(depends) != 0 || off["a"] != "" || off["b"] != "" {
		t.Errorf("complete: depends %+v, switch off %+v", depends, off)
	}
}

func TestWhere_ACopyThatFetchesWhenReadDependsOnWhoHasIt(t *testing.T) {
	at, id := scstore.Position{Fence: 1, Epoch: 1}, scstore.VolumeID{1}
	s := stateOf(t, []meta.SiteID{"a", "b"},
		meta.CreateVolume{ID: id, SizeBytes: 4096, CreatedAtMs: 1}, meta.OpenFence{ID: id, Holder: "a"},
		meta.CommitEpoch{ID: id, Fence: 1, Epoch: 1, Digest: scstore.Digest{2}},
		meta.Ack{Disk: "a", Seq: 1, Items: []meta.AckItem{{ID: id, Position: at, Complete: true}}},
		meta.Ack{Disk: "b", Seq: 1, Items: []meta.AckItem{{ID: id, Position: at}}},
	)
	depends, off := whereOf(s, id, map[scstore.VolumeID]string{id: "v"})
	if len(depends) != 1 || depends[0].Host != "host-b" || depends[0].Volume != "v" || !slices.Equal(depends[0].On, []string{"a/host-a"}) {
		t.Errorf("depends: %+v", depends)
	}
	if !strings.Contains(off["a"], "the only complete copy of the newest epoch") || off["b"] != "" {
		t.Errorf("switch off: %+v", off)
	}
}
