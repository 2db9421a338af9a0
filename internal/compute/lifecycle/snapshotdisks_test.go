package lifecycle

import (
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster"
)

func TestSnapshots_StayListedWhileTheyAreRecorded(t *testing.T) {
	g := cluster.VolumeGroupIDs()[0]
	state := meta.NewGroup(g)
	r := records{Options{Log: states{groups: map[meta.GroupID]*meta.State{g: state}}}}
	apply := func(op meta.Op) {
		t.Helper()
		if err := state.Apply(meta.Command{Op: op}).Err(); err != nil {
			t.Fatal(err)
		}
	}
	disk := meta.VMSnapshotDisk{Volume: scstore.VolumeID{1}, Position: scstore.Position{Fence: 1, Epoch: 1}}
	vm := meta.VM{
		ID: meta.VMID{1}, Name: "web", CPUs: 1, CPUModel: "any", MemoryBytes: 1 << 20, Restart: meta.RestartNo, Wanted: meta.VMStopped,
		Disks: []meta.VMDisk{{Volume: disk.Volume}},
	}
	apply(meta.SetLevel{Level: meta.LevelOrigins})
	apply(meta.CreateVolume{ID: disk.Volume, SizeBytes: 1 << 20})
	apply(meta.OpenFence{ID: disk.Volume, Holder: "a1"})
	apply(meta.CommitEpoch{ID: disk.Volume, Fence: 1, Epoch: 1})
	apply(meta.CreateVM{VM: vm})
	apply(meta.Snapshot{ID: disk.Volume, Name: "daily", Position: disk.Position, CreatedAtMs: 1})
	readBefore, err := r.all()
	if err != nil {
		t.Fatal(err)
	}
	apply(meta.SnapshotVM{ID: vm.ID, Snapshot: meta.VMSnapshot{Name: "daily", Disks: []meta.VMSnapshotDisk{disk}, Hardware: vm.Hardware()}})
	if got := r.snapshots(&readBefore[0]); len(got) != 1 || got[0].Name != "daily" {
		t.Errorf("the VM has the snapshots %v", got)
	}
}
