package core

import (
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

// group is a real state at meta.LevelPromises. The site of each disk is its first letter.
type group struct {
	*meta.State
	t *testing.T
}

func id(n byte) scstore.VolumeID { return scstore.VolumeID{n} }

// newGroup has some volumes that disk a1 owns at 1.1, with automatic failover to the sites b and c. Several are a VM.
func newGroup(t *testing.T, volumes byte, timing meta.Timing) group {
	g := group{meta.NewGroup(meta.FirstVolumes), t}
	g.do(meta.SetLevel{Level: meta.LevelPromises})
	for _, d := range []meta.DiskID{"a1", "b1", "c1"} {
		g.do(meta.AdmitDisk{Disk: d, Site: meta.SiteID(d[:1])})
	}
	vm := meta.VM{ID: meta.VMID{1}, Name: "vm", CPUs: 1, CPUModel: "host", MemoryBytes: 1 << 30, Restart: meta.RestartAnywhere, Wanted: meta.VMStopped}
	p := meta.Placement{Sites: []meta.SiteID{"b", "c"}, Mode: meta.ModeAsync, Failover: meta.FailoverAuto}
	for n := byte(1); n <= volumes; n++ {
		g.do(meta.CreateVolume{ID: id(n), SizeBytes: scstore.BlockSize}, meta.OpenFence{ID: id(n), Holder: "a1"},
			meta.Protect{ID: id(n), Placement: p, Timing: timing})
		g.do(meta.AcceptLease{ID: id(n), Fence: 1, Revision: g.ProtectionOf(id(n)).Revision})
		g.write(n)
		vm.Disks = append(vm.Disks, meta.VMDisk{Volume: id(n)})
	}
	if volumes > 1 {
		g.do(meta.CreateVM{VM: vm})
	}
	return g
}

func (g group) do(ops ...meta.Op) {
	g.t.Helper()
	for _, op := range ops {
		if err := g.Apply(meta.Command{Op: op}).Err(); err != nil {
			g.t.Fatalf("%T%+v: %v", op, op, err)
		}
	}
}

func (g group) record(n byte) meta.Record {
	r, _ := g.Get(id(n))
	return r
}

// write commits one more epoch of each volume.
func (g group) write(volumes ...byte) {
	g.t.Helper()
	for _, n := range volumes {
		r := g.record(n)
		g.do(meta.CommitEpoch{ID: r.ID, Fence: r.Fence, Parent: r.Head, Epoch: r.Head.Epoch + 1})
	}
}

// fetch reports that a disk has the heads of some volumes.
func (g group) fetch(d meta.DiskID, volumes ...byte) {
	g.t.Helper()
	for _, n := range volumes {
		g.do(meta.Complete{Disk: d, Seq: g.Reported(d) + 1, ID: id(n), Position: g.record(n).Head})
	}
}
