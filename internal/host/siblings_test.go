package host

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
)

func wantWarning(t *testing.T, warnings []string, part string) {
	t.Helper()
	if !strings.Contains(strings.Join(warnings, "\n"), part) {
		t.Errorf("got the warnings %q, want one with %q", warnings, part)
	}
}

func asyncWithFailover(site string) api.Placement {
	return api.Placement{Sites: []string{site}, Failover: "auto", LeaseMs: 4000, MaxLossMs: 60_000}
}

//test:slow
func TestSiblings_AnAttachedDiskDoesNotWeakenItsVM(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	a := f.client("a1")
	f.vm("a1", api.CreateVM{Name: "db"})
	sure(a.SetPlacement(ctx, "db", api.Placement{Sites: []string{"c"}, Mode: "sync", DegradeAfterMs: api.Never}))(t)
	f.volume("a1", "data", asyncWithFailover("b"))
	vm := sure(a.ChangeVM(ctx, "db", api.ChangeVM{Attach: []string{"data"}}))(t)
	wantWarning(t, vm.Warnings, "weakens the placement of data, because beside the other disks of its VM it has no automatic failover")

	f.flush("a1", "db", 1, 2)
	f.flush("a1", "data", 1, 3)
	f.off("a1")
	sure(f.hosts["c1"].Promote(ctx, "db", api.Promote{To: "c"}))(t)
	f.wantBlock("c1", "db", 1, 2)
	f.wantBlock("c1", "data", 1, 3)
}

//test:slow
func TestSiblings_CommandsSayWhatOneDiskDoesToAnother(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	a := f.client("a1")
	f.volume("a1", "boot", asyncWithFailover("b"))
	f.volume("a1", "data", api.Placement{Sites: []string{"b"}, Mode: "sync"})
	vm := sure(a.CreateVM(ctx, api.CreateVM{Name: "vm", CPUs: 1, MemoryBytes: 1 << 20, Volumes: []string{"boot", "data"}}))(t)
	wantWarning(t, vm.Warnings, "flushes of boot wait for the copies from now on")

	f.setDefault("/", &api.Placement{Sites: []string{"b"}})
	wantWarning(t, sure(a.UnsetPlacement(ctx, "data"))(t).Warnings, "boot has no sync mode and no automatic failover")
	sure(a.SetPlacement(ctx, "boot", asyncWithFailover("b")))(t)
	wantWarning(t, sure(a.SetPlacement(ctx, "data", api.Placement{Sites: []string{"b"}}))(t).Warnings, "boot has no automatic failover")
	wantWarning(t, sure(a.SetPlacement(ctx, "data", api.Placement{Sites: []string{"c"}}))(t).Warnings, "copies at different sites")

	f.setDefault("near/", &api.Placement{Sites: []string{"a"}, Mode: "sync"})
	near := sure(a.CreateVolume(ctx, api.CreateVolume{Name: "near/v", SizeBytes: diskBytes}))(t)
	wantWarning(t, near.Warnings, "no other host has a copy")
	f.setDefault("far/", &api.Placement{Sites: []string{"b"}, Mode: "sync"})
	if v := sure(a.CreateVolume(ctx, api.CreateVolume{Name: "far/v", SizeBytes: diskBytes}))(t); len(v.Warnings) > 0 {
		t.Errorf("a volume that has its copy got the warnings %q", v.Warnings)
	}
	sure(a.CreateVolume(ctx, api.CreateVolume{Name: "log", SizeBytes: diskBytes}))(t)
	sure(a.ChangeVM(ctx, "vm", api.ChangeVM{Attach: []string{"log"}}))(t)
	wantWarning(t, sure(a.Rename(ctx, api.KindVolume, "log", "far/log"))(t).Warnings, "does not apply to far/log, which has no sync mode")
}

//test:slow
func TestSiblings_FailoverReturnsWhenADiskWithoutACopyIsDetached(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	a := f.hosts["a1"]
	f.volume("a1", "boot", api.Placement{})
	f.volume("a1", "data", api.Placement{})
	f.vm("a1", api.CreateVM{Name: "vm", Volumes: []string{"boot", "data"}})
	sure(a.SetPlacement(ctx, "boot", asyncWithFailover("b")))(t)
	takenOver := func(v *api.IfLost) bool { return v.Host.Outcome == api.OutcomeTakenOver }
	f.awaitVerdict("boot", "b would take over", takenOver)

	// Any stay is right. The telling one ends when b has the small disks of the new moment, and not yet the large one.
	for _, stay := range []time.Duration{0, 50, 150, 400} {
		visitor := fmt.Sprint("visitor", int(stay))
		f.largeVolume(visitor)
		sure(a.ChangeVM(ctx, "vm", api.ChangeVM{Attach: []string{visitor}}))(t)
		time.Sleep(stay * time.Millisecond)
		sure(a.ChangeVM(ctx, "vm", api.ChangeVM{Detach: []string{visitor}}))(t)
		f.awaitVerdict("boot", "b would take over again", takenOver)
	}
	f.off("a1")
	f.awaitOwner("data", "b1")
	f.wantBlock("b1", "data", 0, 1)
}

func TestSiblings_AVMComesBackWithoutADiskThatIsUsedElsewhere(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	a := f.hosts["a1"]
	for _, name := range []string{"reused", "purged", "idle"} {
		f.volume("a1", name, api.Placement{})
	}
	f.image("a1", "base")
	f.vm("a1", api.CreateVM{Name: "old", Image: "base"})
	sure(a.ChangeVM(ctx, "old", api.ChangeVM{Attach: []string{"reused", "purged", "idle"}}))(t)
	f.write("old", 1, 2)
	sure(a.RemoveVM(ctx, "old", api.RemoveOptions{}))(t)
	f.vm("a1", api.CreateVM{Name: "new", Volumes: []string{"reused"}})
	sure(a.Remove(ctx, api.KindVolume, "purged", api.RemoveOptions{Purge: true}))(t)

	wantWarning(t, sure(a.Undelete(ctx, fromTrash(api.SubjectVM, "old")))(t).Warnings, "it lacks 2 of the disks")
	var disks []string
	for _, d := range sure(a.VM(ctx, "old"))(t).Disks {
		disks = append(disks, d.Volume)
	}
	if !slices.Equal(disks, []string{"old", "idle"}) {
		t.Errorf("it has the disks %q", disks)
	}
	f.wantBlock("a1", "old", 1, 2)
}
