package host

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/files"
)

// reads checks that a volume begins with what overwrite has written.
func (r running) reads(t *testing.T, name string, want byte) {
	t.Helper()
	if got, err := r.exported(t.Context(), name); err != nil || !bytes.Equal(got, fill(want, 8192)) {
		t.Errorf("%s has %s, want %d: %v", name, shape(got), want, err)
	}
}

// removal removes a volume or a snapshot, and compares the error.
func (r running) removal(t *testing.T, name string, want error) api.Removal {
	t.Helper()
	out, err := r.Remove(t.Context(), api.KindVolume, name, api.RemoveOptions{})
	if !errors.Is(err, want) {
		t.Errorf("the removal of %s: got %v, want %v", name, err, want)
	}
	return out
}

// The snapshots of these tests have one position, because nothing is written between them.
func TestClone_BelongsToOneOfSeveralEqualSnapshots(t *testing.T) {
	t.Parallel()
	ctx, h := t.Context(), serveHost(t, Options{})
	done(h.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}))
	h.overwrite(t, "v", 1)
	done(h.CreateSnapshot(ctx, "v@m", nil))
	done(h.CreateVolume(ctx, api.CreateVolume{Name: "of-m", From: "v@m"}))
	done(h.CreateSnapshot(ctx, "v@b", nil))
	h.removal(t, "v@b", nil) // it is younger than the clone
	done(h.CreateSnapshot(ctx, "v@b", nil))
	done(h.CreateSnapshot(ctx, "v@z", nil))
	done(h.Resize(ctx, "v", 2<<20))
	done(h.CreateSnapshot(ctx, "v@a", nil))
	for _, name := range []string{"z", "a"} {
		v, err := h.CreateVolume(ctx, api.CreateVolume{Name: "of-" + name, From: "v@" + name})
		if err != nil || v.Base != "v@"+name {
			t.Fatalf("the clone of v@%s has the base %q: %v", name, v.Base, err)
		}
	}
	h.overwrite(t, "v", 2)
	for _, s := range h.mustGet(t, "v").Snapshots {
		want := slices.DeleteFunc([]string{"of-" + s.Name}, func(string) bool { return s.Name == "b" })
		if info := h.mustGet(t, "v@"+s.Name); !slices.Equal(s.Clones, want) || !slices.Equal(info.Clones, want) {
			t.Errorf("v@%s has the clones %q and %q, want %q", s.Name, s.Clones, info.Clones, want)
		}
	}
	for _, v := range done(h.List(ctx, api.KindVolume)) {
		if v.Name != "v" && v.Base != "v@"+v.Name[len("of-"):] {
			t.Errorf("%s is listed with the base %q", v.Name, v.Base)
		}
	}
	h.removal(t, "v@b", nil)
	for _, name := range []string{"m", "z", "a"} {
		h.removal(t, "v@"+name, scstore.ErrBusy)
		done(h.GC(ctx, nil))
		h.reads(t, "of-"+name, 1)
		h.removal(t, "of-"+name, nil)
		h.removal(t, "v@"+name, nil)
	}
	h.reads(t, "v", 2)
}

func TestClone_OfAnEarlierReleaseKeepsTheLastEqualSnapshot(t *testing.T) {
	t.Parallel()
	ctx, h := t.Context(), serveHost(t, Options{})
	done(h.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}))
	h.overwrite(t, "v", 1)
	before := wallclock.Now().UnixMilli()
	at := done(h.CreateSnapshot(ctx, "v@a", nil)).Position
	done(h.CreateVolume(ctx, api.CreateVolume{Name: "clone", From: "v@a"}))
	v, g, _ := h.Disks.Find(ctx, "v")
	done(h.cluster.Propose(ctx, g, meta.Snapshot{ID: v.ID, Name: "b", Position: at, CreatedAtMs: before})) // as if the clone had two to choose from
	h.overwrite(t, "v", 2)
	h.removal(t, "v@a", nil)
	h.removal(t, "v@b", scstore.ErrBusy)
	if base := h.mustGet(t, "clone").Base; base != "v@b" {
		t.Errorf("the base is %q", base)
	}
	h.reads(t, "clone", 1)
}

func TestClone_ByAMountKeepsNoSnapshotOfAUser(t *testing.T) {
	t.Parallel()
	ctx, h := t.Context(), serveHost(t, Options{})
	fs := done(files.New(ctx, files.Options{Catalog: h.names, Volumes: h.FileVolumes, Dir: t.TempDir(), Logger: h.log}))
	defer fs.Close()
	v := done(h.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 64 << 20}))
	h.overwrite(t, "v", 1)
	done(h.CreateSnapshot(ctx, "v@s", nil))
	copied := done(h.names.Make(ctx, scstore.RootFolder, "copy", scstore.Inode{ID: scstore.VolumeID{0xc0, 15: 1}, Type: scstore.FileRegular, Mode: 0o644}))
	from, to := done(openAs(ctx, fs, v.ID, false)), done(openAs(ctx, fs, copied.ID, true))
	done(fs.Copy(ctx, from, 0, to, 0, v.SizeBytes))
	if err := errors.Join(to.Close(), from.Close()); err != nil {
		t.Fatal(err)
	}
	if base := h.mustGet(t, "copy").Base; base != "v" {
		t.Errorf("the base is %q", base)
	}
	h.overwrite(t, "v", 2)
	h.removal(t, "v@s", nil)
	done(h.GC(ctx, nil))
	h.reads(t, "copy", 1)
}

func TestSnapshotVM_SaysThatItHasLostAPart(t *testing.T) {
	t.Parallel()
	ctx, h := t.Context(), serveHost(t, Options{})
	for how, lose := range map[string]func(vm, data string) (lost string){
		"first": func(vm, _ string) string { h.removal(t, vm+"@s", nil); return vm },
		"removed": func(vm, data string) string {
			if got := h.removal(t, data+"@s", nil).PartOf; !slices.Equal(got, []string{vm + "@s"}) {
				t.Errorf("%s@s was a part of %q", data, got)
			}
			return data
		},
		"replaced": func(_, data string) string {
			h.removal(t, data+"@s", nil)
			done(h.CreateSnapshot(ctx, data+"@s", nil)) // at the same position
			return data
		},
	} {
		vm, data := how, how+"-data"
		h.machine(t, vm, data)
		h.overwrite(t, vm, 1)
		h.overwrite(t, data, 1)
		done(h.SnapshotVM(ctx, vm, api.SnapshotVM{Snapshot: "s"}))
		lost := lose(vm, data)
		h.overwrite(t, vm, 2)
		h.overwrite(t, data, 2)
		if info := done(h.VM(ctx, vm)); !slices.Equal(info.IncompleteSnapshots["s"], []string{lost}) || len(info.SnapshotDisks["s"]) != 1 {
			t.Errorf("%s: the snapshot has %+v and lacks %q", how, info.SnapshotDisks, info.IncompleteSnapshots)
		}
		_, byRollback := h.RollbackVM(ctx, vm, api.RollbackVM{Snapshot: "s"})
		_, byClone := h.CreateVM(ctx, api.CreateVM{Name: vm + "-clone", From: vm, Snapshot: "s"})
		if !errors.Is(byRollback, scstore.ErrNotFound) || !errors.Is(byClone, scstore.ErrNotFound) {
			t.Errorf("%s: the rollback: %v; the clone: %v", how, byRollback, byClone)
		}
		h.reads(t, vm, 2)
		h.reads(t, data, 2)
	}

	// A rollback leaves a detached disk alone in any case. A clone would lack it.
	done(h.ChangeVM(ctx, "removed", api.ChangeVM{Detach: []string{"removed-data"}}))
	h.removal(t, "removed-data", nil)
	if r := done(h.RollbackVM(ctx, "removed", api.RollbackVM{Snapshot: "s"})); len(r.Detached) != 1 {
		t.Errorf("the rollback reports %+v", r)
	}
	h.reads(t, "removed", 1)
	if _, err := h.CreateVM(ctx, api.CreateVM{Name: "clone", From: "removed", Snapshot: "s"}); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("the clone: %v", err)
	}

	// The name is free again once the rest is removed.
	h.removal(t, "first-data@s", nil)
	done(h.SnapshotVM(ctx, "first", api.SnapshotVM{Snapshot: "s"}))
	done(h.CreateVM(ctx, api.CreateVM{Name: "whole", From: "first", Snapshot: "s"}))
	h.reads(t, "whole.disk2", 2)
}

//test:slow
func TestSnapshotVM_LosesAPartInAPromote(t *testing.T) {
	t.Parallel()
	ctx, a := t.Context(), serveHost(t, Options{Site: "ams", Name: "a"})
	other, owner := a.joined(t, "fra", "c1"), a.joined(t, "fra", "c2")
	owner.machine(t, "m", "data")
	for _, name := range []string{"m", "data"} {
		owner.overwrite(t, name, 1)
		done(owner.CreateSnapshot(ctx, name+"@sealed", nil))
	}
	done(owner.SnapshotVM(ctx, "m", api.SnapshotVM{Snapshot: "s"}))
	done(owner.SetPlacement(ctx, "data", api.Placement{Sites: []string{"fra"}, Mode: "lazy"}))
	done(owner.SetPlacement(ctx, "m", api.Placement{Sites: []string{"ams", "fra"}}))
	owner.awaitCopy(t, "m", "a")
	owner.stopFor(t, a, other)
	r := done(a.Promote(ctx, "data", api.Promote{To: "ams", LoseEverything: true}))
	if !slices.Equal(r.Snapshots, []string{"s", "sealed"}) || len(r.Others) != 1 || len(r.Others[0].Snapshots) > 0 {
		t.Errorf("the promote reports %+v", r)
	}
	if lost := done(a.VM(ctx, "m")).IncompleteSnapshots["s"]; !slices.Equal(lost, []string{"data"}) {
		t.Errorf("the snapshot lacks %q", lost)
	}
	if _, err := a.CreateVM(ctx, api.CreateVM{Name: "clone", From: "m", Snapshot: "s"}); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("the clone: %v", err)
	}
	a.reads(t, "m@s", 1)
}
