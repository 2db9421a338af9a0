package host

import (
	"testing"

	"scstore/consensus/meta"
	"scstore/internal/api"
)

// machine creates a VM whose first disk has its name, and its other disks.
func (r running) machine(t *testing.T, disks ...string) {
	t.Helper()
	for _, name := range disks {
		done(r.CreateVolume(t.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20}))
	}
	done(r.CreateVM(t.Context(), api.CreateVM{Name: disks[0], CPUs: 1, MemoryBytes: 32 << 20, Volumes: disks}))
}

func TestSnapshotVM_HasItsOwnDisks(t *testing.T) {
	t.Parallel()
	for how, snapshot := range map[string]func(h running, atMs int64, disks ...string){
		"recorded": func(h running, _ int64, disks ...string) {
			done(h.SnapshotVM(t.Context(), disks[0], api.SnapshotVM{Snapshot: "pre"}))
		},
		"as release 0.2 made them": func(h running, atMs int64, disks ...string) {
			for i, name := range disks {
				at := done(h.CreateSnapshot(t.Context(), name+"@sealed", nil)).Position
				v, g, _ := h.Disks.Find(t.Context(), name)
				done(h.cluster.Propose(t.Context(), g, meta.Snapshot{ID: v.ID, Name: "pre", Position: at, CreatedAtMs: atMs + int64(i)}))
			}
		},
	} {
		t.Run(how, func(t *testing.T) {
			ctx, h := t.Context(), serveHost(t, Options{})
			has := func(name string, want byte) {
				t.Helper()
				if got := done(h.exported(ctx, name)); got[0] != want {
					t.Errorf("%s has %d, want %d", name, got[0], want)
				}
			}
			pass := func(from, to string) {
				done(h.ChangeVM(ctx, from, api.ChangeVM{Detach: []string{"data"}}))
				done(h.ChangeVM(ctx, to, api.ChangeVM{Attach: []string{"data"}}))
			}
			h.machine(t, "old", "data")
			h.machine(t, "new")
			h.overwrite(t, "data", 1)
			snapshot(h, 1000, "old", "data")
			h.overwrite(t, "data", 2)
			snapshot(h, 1100, "new")
			pass("old", "new")
			done(h.RollbackVM(ctx, "new", api.RollbackVM{Snapshot: "pre"}))
			done(h.RollbackVM(ctx, "old", api.RollbackVM{Snapshot: "pre"}))
			has("data", 2)
			if clone := done(h.CreateVM(ctx, api.CreateVM{Name: "clone", From: "new", Snapshot: "pre"})); len(clone.Disks) != 1 {
				t.Errorf("the clone has %+v", clone.Disks)
			}
			pass("new", "old")
			done(h.RollbackVM(ctx, "old", api.RollbackVM{Snapshot: "pre"}))
			has("data", 1)
		})
	}
}

func TestSnapshotVM_KeepsHardwareAndDetachedDisks(t *testing.T) {
	t.Parallel()
	ctx, h := t.Context(), serveHost(t, Options{})
	h.machine(t, "m", "data")
	done(h.SnapshotVM(ctx, "m", api.SnapshotVM{Snapshot: "pre"}))
	done(h.ChangeVM(ctx, "m", api.ChangeVM{Detach: []string{"data"}, DiskBus: "scsi"}))
	if clone := done(h.CreateVM(ctx, api.CreateVM{Name: "clone", From: "m", Snapshot: "pre"})); len(clone.Disks) != 2 || clone.DiskBus != "virtio" {
		t.Errorf("the clone is %+v", clone)
	}
	done(h.RollbackVM(ctx, "m", api.RollbackVM{Snapshot: "pre"}))
	if vm := done(h.VM(ctx, "m")); len(vm.Disks) != 1 || vm.DiskBus != "virtio" {
		t.Errorf("after the rollback it is %+v", vm)
	}
}
