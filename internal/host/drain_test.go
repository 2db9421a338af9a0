package host

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

func kinds(list []api.Dependent) (out []api.DependentKind) {
	for _, d := range list {
		out = append(out, d.Kind)
	}
	return out
}

// The first host of one site has the VM that people have after a week, and the only copy of other things.
//
//test:slow
func TestDrain_TheHostCanBeSwitchedOff(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1"), t.Context()
	cd, spare := f.image("a1", "cd"), f.image("a1", "spare")
	f.image("a1", "base")
	f.join("a2")
	f.join("a3")
	f.settle()
	a1 := f.hosts["a1"]
	f.vm("a1", api.CreateVM{Name: "m", Image: "base", MoreImages: []string{"base"}, UserData: []byte("#cloud-config\n"), Firmware: "uefi",
		CDROM: "cd"})
	sure(a1.CreateVolume(ctx, api.CreateVolume{Name: "plain", SizeBytes: diskBytes}))(t)
	f.write("m.disk2", 1, 1)
	sure(a1.SnapshotVM(ctx, "m", api.SnapshotVM{Snapshot: "s"}))(t)
	f.write("m.disk2", 1, 2)
	f.write("plain", 1, 3)
	sure(a1.StartVM(ctx, "m"))(t)
	want := []api.DependentKind{api.DependsVM, api.DependsVolume, api.DependsCopy, api.DependsCopy, api.DependsCopy, api.DependsVote}
	if got := sure(f.hosts["a2"].Dependents(ctx, "a1"))(t); !slices.Equal(kinds(got), want) {
		t.Errorf("before: got %v, want %v", got, want)
	}

	plan := sure(a1.DrainHost(ctx, "a1", api.DrainHost{DryRun: true}))(t)
	done := f.drain("a1")
	if plan.Err() != nil || len(done.VMs) != 1 || done.VMs[0].Way != api.WayLive || plan.VMs[0].Way != api.WayLive || plan.VMs[0].To != done.VMs[0].To || plan.Volumes != done.Volumes {
		t.Errorf("planned %+v, done %+v", plan, done)
	}
	if st := sure(a1.Status(ctx))(t); len(st.Drains) != 1 || len(st.Drains[0].Dependents) > 0 {
		t.Errorf("status: %+v", st.Drains)
	}
	if _, err := a1.CreateVolume(ctx, api.CreateVolume{Name: "late", SizeBytes: diskBytes}); !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("a new volume at the drained host: %v", err)
	}
	if p := sure(a1.Placement(ctx, "plain"))(t); p.Mode != "" || len(f.holders("spare")) != 2 {
		t.Errorf("the drain has left the placement %+v, and copies of an image at %v", p, f.holders("spare"))
	}

	f.off("a1")
	h, at := f.any(), f.hostOf("m")
	if r := sure(h.RemoveHost(ctx, "a1", api.RemoveOptions{}))(t); len(r.Dependents) > 0 {
		t.Errorf("removal: %+v", r)
	}
	f.wantBlock(at, "m.disk2", 1, 2)
	f.wantBlock(h.mustGet(t, "plain").Where.Owner, "plain", 1, 3)
	sure(h.StopVM(ctx, "m", true))(t)
	sure(h.RollbackVM(ctx, "m", api.RollbackVM{Snapshot: "s"}))(t)
	f.wantBlock(at, "m.disk2", 1, 1)
	sure(h.StartVM(ctx, "m"))(t)
	if !bytes.Equal(f.read(at, "cd"), cd) || !bytes.Equal(f.read(at, "spare"), spare) {
		t.Error("an image has changed")
	}
}

//test:slow
func TestDrain_TwoHostsAtOnceLeaveNothingAtEither(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1", "d1"), t.Context()
	for _, name := range []string{"m1", "m2", "m3", "m4"} {
		f.vm("d1", api.CreateVM{Name: name})
		sure(f.any().SetPlacement(ctx, name, api.Placement{Sites: []string{"b", "d"}}))(t) // so b1 is the best host
		sure(f.any().StartVM(ctx, name))(t)
	}
	first := make(chan error, 1)
	go func() {
		d, err := f.hosts["d1"].DrainHost(ctx, "d1", api.DrainHost{})
		first <- errors.Join(err, d.Err())
	}()
	testkit.Eventually(t, "a VM has left d1", func() bool { return f.hostOf("m1") != "d1" })
	f.drain("b1")
	if left := sure(f.hosts["a1"].Dependents(ctx, "b1"))(t); len(left) > 0 {
		t.Errorf("b1 has reported that it is done, and has %v", left)
	}
	f.try(<-first)
	for _, vm := range sure(f.any().VMs(ctx))(t) {
		if vm = sure(f.any().VM(ctx, vm.Name))(t); vm.Host != "a/a1" || vm.State != api.VMRunning {
			t.Errorf("%s is %s at %s", vm.Name, vm.State, vm.Host)
		}
	}
}

//test:slow
func TestDrain_SaysWhatStaysAndMovesItLater(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1"), t.Context()
	a1 := f.hosts["a1"]
	f.vm("a1", api.CreateVM{Name: "m"})
	f.rule(api.SetPolicy{Name: "m", Sites: &[]string{"a"}})
	for _, dry := range []bool{true, false} {
		d := sure(a1.DrainHost(ctx, "a1", api.DrainHost{DryRun: dry}))(t)
		if !answered(d.Err(), "the rules of m do not allow site b") {
			t.Errorf("dry run %v: got %v", dry, d.Err())
		}
	}
	f.rule(api.SetPolicy{Name: "m", Sites: &[]string{}})
	testkit.Eventually(t, "the VM has left without another command", func() bool { return f.hostOf("m") == "b1" })
}

//test:slow
func TestDrain_MakesOneCopyAtASiteOfManyHosts(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "a2", "a3", "a4", "a5"), t.Context()
	sure(f.any().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: diskBytes}))(t)
	f.write("v", 0, 1)
	f.image("a1", "image")
	f.awaitCopies(2, "image")
	f.drain("a1")
	sure(f.any().DrainHost(ctx, "a1", api.DrainHost{Cancel: true}))(t)
	testkit.Eventually(t, "no third host has a copy", func() bool { return len(f.holders("v")) <= 2 && len(f.holders("image")) == 2 })
}
