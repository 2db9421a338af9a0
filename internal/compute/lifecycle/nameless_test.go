package lifecycle

import (
	"fmt"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster"
)

// states is a log that can only be viewed.
type states struct {
	WatchedLog
	groups map[meta.GroupID]*meta.State
}

func (l states) View(g meta.GroupID, f func(*meta.State)) error {
	if l.groups[g] == nil {
		l.groups[g] = meta.NewGroup(g)
	}
	f(l.groups[g])
	return nil
}

func TestNameless_OnlySuspectsAreRead(t *testing.T) {
	log, g := states{groups: map[meta.GroupID]*meta.State{}}, cluster.VolumeGroupIDs()[0]
	r := &runner{processes: &processes{records: records{Options{Log: log}}, turns: newTurns()}}
	apply := func(g meta.GroupID, op meta.Op) {
		t.Helper()
		_ = log.View(g, func(s *meta.State) {
			if err := s.Apply(meta.Command{Op: op}).Err(); err != nil {
				t.Fatal(err)
			}
		})
		r.notice(g, op)
	}
	want := func(read, nameless int) {
		t.Helper()
		if got := len(r.suspects.ids); got != read {
			t.Errorf("%d records are read, want %d", got, read)
		}
		found := map[meta.VMID]bool{}
		if r.addNameless(found); len(found) != nameless {
			t.Errorf("%d VMs have no name, want %d", len(found), nameless)
		}
	}
	for n := byte(1); n <= 3; n++ {
		vm := meta.VM{
			ID: meta.VMID{n}, Name: fmt.Sprint("vm", n), CPUs: 1, CPUModel: "any", MemoryBytes: 1 << 20, Restart: meta.RestartNo, Wanted: meta.VMStopped,
			Disks: []meta.VMDisk{{Volume: scstore.VolumeID{n}}},
		}
		apply(g, meta.CreateVolume{ID: scstore.VolumeID{n}, SizeBytes: 1 << 20})
		apply(g, meta.CreateVM{VM: vm})
		if n > 1 {
			apply(meta.GroupNamespace, meta.NameVM{Name: vm.Name, ID: vm.ID, Group: g})
		}
	}
	want(3, 1)
	want(1, 1)
	apply(meta.GroupNamespace, meta.UnnameVM{Name: "vm2", ID: meta.VMID{2}})
	want(2, 2)
	r.suspects.take() // as after a restart
	r.suspects.addAll()
	want(0, 2)
	if ids, _ := r.takeDue(); len(ids) > 0 {
		t.Errorf("stopped VMs are due: %v", ids)
	}
}
