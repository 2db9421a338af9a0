package meta_test

import (
	"slices"
	"testing"

	"scstore/consensus/meta"
	"scstore/consensus/meta/machines"
)

func TestVM_QueriesFollowTheRecords(t *testing.T) {
	s := volumeGroup(t)
	addVolume(t, s, 2)
	made(t, s, meta.SetLevel{Level: meta.LevelOrigins}, machine(1, 1), machine(2, 2))
	disk := meta.VMSnapshotDisk{Volume: volumeID(1)}
	want := func(active, withCD, withSnapshot bool, usage machines.Usage) {
		t.Helper()
		for _, s := range []*meta.State{s, reopen(t, s)} {
			for _, c := range []struct {
				query string
				got   []meta.PlacedVM
				want  bool
			}{{"active", s.ActiveVMs(), active}, {"CD", s.VMsWithCD(volumeID(9)), withCD}, {"snapshot", s.VMsWithSnapshotOf(disk), withSnapshot}} {
				if found := len(c.got) > 0; found != c.want || slices.ContainsFunc(c.got, func(vm meta.PlacedVM) bool { return vm.ID != vmID(1) }) {
					t.Errorf("%s: got %+v, want the first VM: %v", c.query, c.got, c.want)
				}
			}
			if got := s.VMUsage("prod"); got != usage {
				t.Errorf("usage: got %+v, want %+v", got, usage)
			}
		}
	}
	both := machines.Usage{VMs: 2, CPUs: 4, MemoryBytes: 2 << 30}
	want(false, false, false, both)
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, vmReport(1, meta.VMRunning, diskA))
	want(true, false, false, both)
	smaller := changed(0, 1)
	smaller.CPUs = 1
	made(t, s, smaller, meta.SnapshotVM{ID: vmID(1), Snapshot: meta.VMSnapshot{Name: "s", Disks: []meta.VMSnapshotDisk{disk}, Hardware: smaller.Hardware()}})
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMStopped})
	want(true, true, true, both) // its process is still there
	made(t, s, vmReport(1, meta.VMStopped, diskA))
	want(false, true, true, machines.Usage{VMs: 2, CPUs: 3, MemoryBytes: 2 << 30})
	made(t, s, meta.RemoveVM{ID: vmID(1)})
	want(false, false, false, machines.Usage{VMs: 1, CPUs: 2, MemoryBytes: 1 << 30})
	if _, found := s.VMOf(volumeID(1)); found || !s.HasVMAt(diskA) || s.HasVMAt(diskB) {
		t.Errorf("the removed VM has its volume: %v; VMs at a: %v, at b: %v", found, s.HasVMAt(diskA), s.HasVMAt(diskB))
	}
}
