package volumes_test

import (
	"maps"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster"
	"scstore/internal/storage/volumes"
)

func TestMatchNames_FreesNamesWithoutAVolumeAndNamesVolumesWithoutOne(t *testing.T) {
	g := cluster.VolumeGroupIDs()[0]
	states := map[meta.GroupID]*meta.State{meta.GroupNamespace: meta.NewGroup(meta.GroupNamespace)}
	for _, g := range cluster.VolumeGroupIDs() {
		states[g] = meta.NewGroup(g)
	}
	apply := func(g meta.GroupID, op meta.Op) {
		t.Helper()
		if err := states[g].Apply(meta.Command{Op: op}).Err(); err != nil {
			t.Fatal(err)
		}
	}
	folder, whole, nameless, removed := volumes.NewID(), volumes.NewID(), volumes.NewID(), volumes.NewID()
	prod := scstore.Inode{ID: folder, Type: scstore.FileFolder}
	apply(meta.GroupNamespace, meta.Make{Folder: scstore.RootFolder, Name: "prod", Inode: prod})
	name := func(in scstore.VolumeID, name string, id scstore.VolumeID, g meta.GroupID) {
		apply(meta.GroupNamespace, meta.Make{Folder: in, Name: name, Inode: scstore.Inode{ID: id, Type: scstore.FileRegular, Group: g}})
	}
	for _, id := range []scstore.VolumeID{whole, nameless, removed} {
		apply(g, meta.CreateVolume{ID: id, SizeBytes: 1 << 20})
	}
	apply(g, meta.Remove{ID: removed})
	empty := volumes.NewID()
	name(folder, "whole", whole, g)
	name(folder, "empty", empty, 0)
	name(folder, "unheard", volumes.NewID(), g)
	name(scstore.RootFolder, "removed", removed, g)

	if err := volumes.MatchNames(states, 1); err != nil {
		t.Fatal(err)
	}
	got := map[string]scstore.VolumeID{}
	states[meta.GroupNamespace].Files(func(path string, inode scstore.Inode) {
		if inode.Type == scstore.FileRegular {
			got[path] = inode.ID
		}
	})
	want := map[string]scstore.VolumeID{"prod/whole": whole, "prod/empty": empty, "forgotten-" + nameless.String(): nameless}
	if !maps.Equal(got, want) {
		t.Errorf("the names are %v, want %v", got, want)
	}
}
