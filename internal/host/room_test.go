package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// These tests have several hosts in one room, which is site a, and a distant site b.

func roomAnd(sites ...string) api.Placement {
	return api.Placement{Sites: sites, LocalCopies: 3, Failover: "auto", LeaseMs: 4000, DegradeAfterMs: 2000}
}

// members returns the hosts for which the flushes of a volume wait.
func (f *fleet) members(name string) (hosts []string) {
	f.t.Helper()
	if p := sure(f.any().Placement(f.t.Context(), name))(f.t).Protection; p != nil {
		for _, place := range p.InSyncHosts {
			_, host, _ := strings.Cut(place, "/")
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// awaitMembers waits until flushes wait for so many hosts, all of which are switched on.
func (f *fleet) awaitMembers(name string, n int) (hosts []string) {
	f.t.Helper()
	explain := func() { f.t.Logf("the members are %v", hosts) }
	testkit.Wait{Explain: explain}.Until(f.t, fmt.Sprint(name, " has ", n, " members"), func() bool {
		hosts = f.members(name)
		return len(hosts) == n && !slices.ContainsFunc(hosts, func(host string) bool { return !slices.Contains(f.on(), host) })
	})
	return hosts
}

// awaitSpread waits until the copies of a volume are at some sites, which the text lists with one letter for each copy.
func (f *fleet) awaitSpread(name, want string) {
	f.t.Helper()
	got := ""
	testkit.Wait{Explain: func() { f.t.Logf("the copies are at %q", got) }}.Until(f.t, name+" has its copies at "+want, func() bool {
		got = ""
		for _, host := range f.holders(name) {
			got += host[:1]
		}
		return got == want && len(sure(f.any().Placement(f.t.Context(), name))(f.t).Copies) == len(want)
	})
}

func (f *fleet) ownerOf(name string) string { return f.any().mustGet(f.t, name).Where.Owner }

func TestRoom_ALostHostLosesNothingAndTheDistantCopyIsAsynchronous(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1").grow("a2", "a3")
	f.setDefault("prod/", new(roomAnd("b")))
	f.volume("a1", "prod/disk2", api.Placement{})
	f.volume("a1", "prod/db", api.Placement{})
	f.vm("a1", api.CreateVM{Name: "prod/vm", Volumes: []string{"prod/db", "prod/disk2"}})
	f.awaitSpread("prod/db", "aaab")
	f.awaitVerdict("prod/db", "a neighbour takes over, and b would need a person", func(v *api.IfLost) bool {
		inRoom := v.Host.Outcome == api.OutcomeTakenOver && v.Host.Loss == api.LossUnflushed && strings.HasPrefix(v.Host.Successor, "a/")
		far := v.Site.Outcome == api.OutcomePromote && v.Site.Loss == api.LossRecent && v.Site.Successor == "b/b1" && !v.Site.Torn
		return inRoom && far && v.Shortfall == ""
	})
	f.awaitMembers("prod/db", 2)
	f.awaitMembers("prod/disk2", 2)

	// Host b1 keeps a moment of the VM from before these writes, which are committed by the time the owner is lost.
	back := f.offAndBack("b1")
	f.flush("a1", "prod/db", 1, 2)
	f.flush("a1", "prod/disk2", 1, 3)
	if w := sure(f.hosts["a2"].Get(t.Context(), api.KindVolume, "prod/db"))(t).Where; w.OnlyBytes == 0 || !w.OnlyAtSite {
		t.Errorf("a write that the neighbours have is not said to be at their site: %+v", w)
	}
	sure(f.hosts["a1"].CreateSnapshot(t.Context(), "prod/db@s", nil))(t)
	f.off("a1")
	back()
	testkit.Eventually(t, "a neighbour has the VM", func() bool { return slices.Contains([]string{"a2", "a3"}, f.hostOf("prod/vm")) })
	f.awaitOwner("prod/db", f.hostOf("prod/vm"))
	f.awaitOwner("prod/disk2", f.hostOf("prod/vm"))
	f.wantBlock(f.hostOf("prod/vm"), "prod/db", 1, 2)
	f.wantBlock(f.hostOf("prod/vm"), "prod/disk2", 1, 3)
}

func TestRoom_APlacementThatLeavesOutTheLocalCopiesWarns(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "a2")
	f.volume("a1", "db", api.Placement{LocalCopies: 2, Sites: []string{"b"}})
	got := sure(f.any().SetPlacement(t.Context(), "db", api.Placement{Sites: []string{"b"}, Mode: "sync"}))(t)
	if want := "there are fewer local copies now; to keep them, add --local-copies 2"; !slices.Contains(got.Warnings, want) {
		t.Errorf("the warnings are %q, want %q", got.Warnings, want)
	}
}

//test:slow
func TestRoom_FlushesGoOnWithTwoCopiesAndNeverWithOne(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1").grow("a2", "a3")
	f.volume("a1", "db", api.Placement{LocalCopies: 3, DegradeAfterMs: api.Never})
	f.awaitMembers("db", 2)
	back := f.offAndBack("a2")
	f.flush("a1", "db", 1, 2)
	f.off("a3")
	c := f.hosts["a1"].dial(t, "db")
	flushed := make(chan error, 1)
	go func() {
		flushed <- errors.Join(c.WriteAt(t.Context(), fill(3, scstore.BlockSize), scstore.BlockSize, 0), c.Flush(t.Context()))
	}()
	select {
	case err := <-flushed:
		t.Fatalf("a flush has ended at the owner alone: %v", err)
	case <-time.After(8 * time.Second): // This is longer than a spare member is waited for.
	}
	back()
	f.try(<-flushed)
	f.off("a1")
	sure(f.hosts["a2"].Promote(t.Context(), "db", api.Promote{}))(t)
	f.wantBlock("a2", "db", 1, 3)
}

//test:slow
func TestRoom_AHostHasTimeToReturnBeforeItIsReplaced(t *testing.T) {
	t.Parallel()
	for name, patience := range map[string]time.Duration{"it returns": time.Hour, "it stays away": time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tune := func(o *Options) { o.awayAfter, o.replaceAfter = time.Second, patience }
			f := (&fleet{t: t, tune: tune}).open([]string{"a1", "a2", "a3", "a4", "a5"})
			f.volume("a1", "db", api.Placement{LocalCopies: 3, DegradeAfterMs: 1000})
			before := f.awaitMembers("db", 2)
			back := f.offAndBack(before[0])
			f.flush("a1", "db", 1, 2)
			if patience == time.Second {
				f.awaitMembers("db", 2)
				return
			}
			id, group := f.any().mustGet(t, "db").ID, f.groupOf("db")
			testkit.Eventually(t, "the log says that the host is away", func() (yes bool) {
				f.try(f.any().cluster.View(group, func(s *meta.State) {
					yes = slices.ContainsFunc(s.Replicas(id), func(r meta.Replica) bool { return r.Away })
				}))
				return yes
			})
			f.volume("a1", "new", api.Placement{LocalCopies: 3})
			f.awaitMembers("new", 2) // A replacement for db would have had as much time.
			f.awaitVerdict("db", "status misses the copy", func(v *api.IfLost) bool {
				return strings.Contains(v.Shortfall, "2 of its 3 copies")
			})
			if copies := sure(f.any().Placement(t.Context(), "db"))(t).Copies; len(copies) != 3 {
				t.Errorf("the copy was replaced at once: %+v", copies)
			}
			back()
			if after := f.awaitMembers("db", 2); !slices.Equal(after, before) {
				t.Errorf("the members are %v, and were %v", after, before)
			}
		})
	}
}

//test:slow
func TestRoom_ANumberOfCopiesIsMetOnHosts(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "a2", "a3", "a4", "a5")
	f.volume("a1", "db", api.Placement{CopyCount: 3, Mode: "sync"})
	f.volume("a1", "logs", api.Placement{CopyCount: 3})
	f.awaitMembers("db", 2)
	f.awaitSpread("logs", "aaa")
	if members := f.members("logs"); len(members) > 0 {
		t.Errorf("the flushes of an asynchronous volume wait for %v", members)
	}
	f.grow("b1")
	f.awaitSpread("db", "aab")
	f.awaitSpread("logs", "aab")
	f.grow("c1")
	f.awaitSpread("logs", "abc")
}

//test:slow
func TestRoom_CopiesFollowAMoveAndTheFormerSiteKeepsOne(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1").grow("a2", "a3", "a4", "b2")
	f.vm("a1", api.CreateVM{Name: "db"})
	sure(f.hosts["a1"].SetPlacement(t.Context(), "db", roomAnd("b")))(t)
	members := f.awaitMembers("db", 2)
	f.awaitSpread("db", "aaab")
	if moved := sure(f.hosts["a1"].MigrateVM(t.Context(), "db", api.Migrate{}, nil))(t); !slices.Contains(members, f.hostOf("db")) {
		t.Errorf("the volume has moved to %s, and its local copies are at %v", moved.To, members)
	}
	f.awaitMembers("db", 2)
	sure(f.any().MigrateVM(t.Context(), "db", api.Migrate{To: "b"}, nil))(t)
	f.awaitSpread("db", "abb")
	f.flush(f.ownerOf("db"), "db", 1, 2)
	local := f.awaitMembers("db", 1)[0]
	f.awaitSuccessor("db", local)
	f.off(f.ownerOf("db"))
	f.awaitOwner("db", local)
	f.wantBlock(local, "db", 1, 2)
}

// lose switches hosts off, and returns the function that starts them again.
func (f *fleet) lose(hosts ...string) (back func()) {
	var starts []func()
	for _, host := range hosts {
		starts = append(starts, f.offAndBack(host))
	}
	return func() {
		for _, start := range starts {
			start()
		}
		f.settle()
	}
}

func summary(r api.SiteReport) (lines []string) {
	for _, item := range r.Items {
		site, _, _ := strings.Cut(item.To, "/")
		lines = append(lines, fmt.Sprintf("%s to %q, started %t, left out %t", item.Name, site, item.Started, item.Error != nil))
	}
	return lines
}

func (f *fleet) wantReport(r api.SiteReport, want ...string) {
	f.t.Helper()
	if got := summary(r); !slices.Equal(got, want) {
		f.t.Fatalf("the report has\n%s\nwant\n%s\n%v", strings.Join(got, "\n"), strings.Join(want, "\n"), r.Err())
	}
}

func TestSite_FailsOverAndBack(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1", "c1").grow("a2"), t.Context()
	f.setDefault("prod/", &api.Placement{Sites: []string{"b"}, LocalCopies: 2})
	f.vm("a1", api.CreateVM{Name: "prod/app", Autostart: 2, Restart: "on-failure"})
	f.vm("a2", api.CreateVM{Name: "prod/db", Autostart: 1})
	f.vm("a1", api.CreateVM{Name: "prod/off"})
	f.volume("a1", "prod/data", api.Placement{})
	f.volume("a1", "prod/moved", api.Placement{})
	f.volume("a2", "scratch", api.Placement{})
	sure(f.any().Move(ctx, "prod/moved", api.Move{To: "b"}, nil))(t)
	for _, vm := range []string{"prod/app", "prod/db"} {
		sure(f.any().StartVM(ctx, vm))(t)
	}
	f.awaitCopies(3, "prod/app", "prod/db", "prod/off", "prod/data")
	b := f.hosts["b1"]
	if _, err := b.FailOver(ctx, api.SiteFailover{From: "a"}, nil); !errors.Is(err, scstore.ErrBusy) {
		t.Fatalf("the failover of a site that answers: %v", err)
	}

	back := f.lose("a1", "a2")
	if _, err := b.FailOver(ctx, api.SiteFailover{From: "a", Folder: "prdo/"}, nil); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("the failover of a folder that does not exist: %v", err)
	}
	all := []string{
		`prod/db to "b", started true, left out false`, `prod/app to "b", started true, left out false`,
		`prod/off to "b", started false, left out false`, `prod/data to "b", started false, left out false`,
		`scratch to "", started false, left out true`,
	}
	f.wantReport(sure(b.FailOver(ctx, api.SiteFailover{From: "a", DryRun: true}, nil))(t), all...)
	if owner := f.ownerOf("prod/data"); owner != "a1" {
		t.Fatalf("the dry run has given a volume to %q", owner)
	}
	sure(b.Promote(ctx, "prod/db", api.Promote{}))(t) // An interrupted failover would leave the same.
	f.wantReport(sure(b.FailOver(ctx, api.SiteFailover{From: "a", Folder: "prod"}, nil))(t), all[:4]...)
	var total int64
	f.wantReport(sure(b.FailOver(ctx, api.SiteFailover{From: "a"}, func(_, bytes int64) { total = bytes }))(t), all[4])
	if want := sure(b.Get(ctx, api.KindVolume, "scratch"))(t).SizeBytes; total != want {
		t.Errorf("the progress counts %d bytes, want %d", total, want)
	}
	f.wantStates(map[string]string{"prod/app": "running at b", "prod/db": "running at b", "prod/off": "stopped at b"})
	f.wantBlock("b1", "prod/data", 0, 1)
	f.flush("b1", "prod/data", 1, 2)
	if _, err := b.FailBack(ctx, api.SiteFailback{To: "a"}, nil); !errors.Is(err, scstore.ErrUnreachable) {
		t.Errorf("the failback to a site that is down: %v", err)
	}

	back()
	writer := b.dial(t, "prod/data")
	for _, dryRun := range []bool{true, false} {
		f.wantReport(sure(b.FailBack(ctx, api.SiteFailback{To: "a", DryRun: dryRun}, nil))(t),
			`prod/db to "a", started false, left out false`, `prod/app to "a", started false, left out false`,
			`prod/off to "a", started false, left out false`, `prod/data to "", started false, left out true`)
	}
	f.try(writer.Close())
	for _, dryRun := range []bool{true, false} {
		f.wantReport(sure(b.FailBack(ctx, api.SiteFailback{To: "a", DryRun: dryRun}, nil))(t),
			`prod/data to "a", started false, left out false`)
	}
	f.wantStates(map[string]string{"prod/app": "running at a", "prod/db": "running at a", "prod/off": "stopped at a"})
	f.wantBlock(f.ownerOf("prod/data"), "prod/data", 1, 2)
	f.awaitSpread("prod/data", "aab")
	f.wantReport(sure(b.FailBack(ctx, api.SiteFailback{To: "a"}, nil))(t))
}

//test:slow
func TestSite_AFailoverWarnsOfASilentHostWithNewerFlushes(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "b1", "c1", "d1").grow("a1", "a2", "a3")
	f.volume("a1", "db", api.Placement{LocalCopies: 3, DegradeAfterMs: 2000})
	f.awaitMembers("db", 2)
	back := f.offAndBack("a2")
	f.flush("a1", "db", 1, 2)
	f.awaitMembers("db", 1)
	backWithFlush := f.offAndBack("a3")
	f.off("a1")
	back()
	plan := sure(f.hosts["b1"].FailOver(t.Context(), api.SiteFailover{From: "a/a1", DryRun: true}, nil))(t)
	if want := "db: flushed writes may be left out; to keep them all, start host a3 first"; !slices.Contains(plan.Warnings, want) {
		t.Fatalf("the dry run warns of %q, want %q", plan.Warnings, want)
	}
	backWithFlush()
	f.settle()
	if report := sure(f.hosts["b1"].FailOver(t.Context(), api.SiteFailover{From: "a/a1"}, nil))(t); len(report.Warnings) > 0 {
		t.Errorf("with that host, the failover warns of %q", report.Warnings)
	}
	f.wantBlock(f.ownerOf("db"), "db", 1, 2)
}

//test:slow
func TestSite_AFailbackNamesTheBranchesThatStillWait(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "b1", "c1", "d1").grow("a1"), t.Context()
	f.volume("a1", "db", api.Placement{Sites: []string{"b"}})
	f.awaitCopies(2, "db")
	copyBack := f.offAndBack("b1")
	f.flush("a1", "db", 1, 2)
	ownerBack := f.offAndBack("a1")
	copyBack()
	f.settle()
	sure(f.hosts["b1"].FailOver(ctx, api.SiteFailover{From: "a"}, nil))(t)
	ownerBack()
	var branches []string
	awaitBranches := func(n int) {
		testkit.Eventually(t, fmt.Sprint("a failback would name ", n, " branches"), func() bool {
			report, err := f.hosts["b1"].FailBack(ctx, api.SiteFailback{To: "a", DryRun: true}, nil)
			branches = report.Branches
			return err == nil && len(report.Items) == 1 && len(branches) == n
		})
	}
	awaitBranches(1)
	testkit.Eventually(t, "its host knows the branch", func() bool {
		_, err := f.hosts["a1"].Get(ctx, api.KindVolume, branches[0])
		return err == nil
	})
	f.wantBlock("a1", branches[0], 1, 2)
	if at := sure(f.hosts["a1"].Get(ctx, api.KindVolume, "db"))(t).Where.BranchHosts[branches[0]]; !slices.Equal(at, []string{"a/a1"}) {
		t.Errorf("the branch is said to be at %q", at)
	}
	sure(f.hosts["a1"].Remove(ctx, api.KindVolume, branches[0], api.RemoveOptions{Force: true}))(t)
	awaitBranches(0)
}

// newFleetWithASmallDisk opens hosts a1 and a2 beside three voters, and returns the small file system of a2.
func newFleetWithASmallDisk(t *testing.T) (f *fleet, small string) {
	small = smallDisk(t)
	tune := func(o *Options) {
		if o.Name == "a2" {
			o.Dir = small
		}
	}
	return (&fleet{t: t, tune: tune}).open([]string{"b1", "c1", "d1"}).grow("a1", "a2"), small
}

//test:slow
func TestSite_TheLastSourceOfANewOwnerMustStayOn(t *testing.T) {
	t.Parallel()
	f, small := newFleetWithASmallDisk(t)
	sure(f.hosts["a1"].CreateVolume(t.Context(), api.CreateVolume{Name: "db", SizeBytes: 256 << 20}))(t)
	sure(f.hosts["a1"].SetPlacement(t.Context(), "db", api.Placement{Sites: []string{"b"}}))(t)
	c := f.hosts["a1"].dial(t, "db")
	for mib := range int64(200) {
		write(t, c, fill(byte(mib+1), 1<<20), mib<<20)
	}
	f.try(errors.Join(c.Flush(t.Context()), c.Close()))
	f.awaitCopies(2, "db")
	f.takeSpace(small, 140<<20) // The volume does not fit, so the new owner goes on reading from b.
	f.off("a1")
	sure(f.hosts["b1"].FailOver(t.Context(), api.SiteFailover{From: "a/a1", To: "a/a2"}, nil))(t)
	testkit.Eventually(t, "site b cannot be switched off", func() bool {
		w := sure(f.hosts["a2"].Get(t.Context(), api.KindVolume, "db"))(t).Where
		needed := slices.ContainsFunc(w.CanSwitchOff, func(s api.SwitchOff) bool { return s.Site == "b" && !s.OK })
		return w.Tether != nil && needed
	})
}

//test:slow
func TestSite_AFailoverPassesOverAHostWithAFullDisk(t *testing.T) {
	t.Parallel()
	f, small := newFleetWithASmallDisk(t)
	f.volume("a1", "db", api.Placement{LocalCopies: 2})
	f.awaitMembers("db", 1)
	f.grow("a3")
	f.takeSpace(small, 0)
	f.off("a1")
	report := sure(f.hosts["b1"].FailOver(t.Context(), api.SiteFailover{From: "a/a1"}, nil))(t)
	f.wantReport(report, `db to "a", started false, left out false`)
	f.awaitOwner("db", "a3")
	f.wantBlock("a3", "db", 0, 1)
	f.flush("a3", "db", 1, 2)
}

//test:slow
func TestRoom_ANeighbourTakesOverEvenIfTheDistantCopyIsInSync(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "b1", "c1", "d1").grow("a1", "a2")
	names := []string{"v1", "v2", "v3", "v4"}
	for _, name := range names {
		f.volume("a1", name, api.Placement{LocalCopies: 2, Sites: []string{"b"}, Mode: "sync", Failover: "auto", LeaseMs: 4000})
	}
	for _, name := range names {
		f.awaitMembers(name, 2)
		f.awaitSuccessor(name, "a2")
	}
	f.off("a1")
	for _, name := range names {
		f.awaitOwner(name, "a2")
		f.wantBlock("a2", name, 0, 1)
	}
}

func (f *fleet) wantStates(want map[string]string) {
	f.t.Helper()
	for name, state := range want {
		vm := sure(f.any().VM(f.t.Context(), name))(f.t)
		if got := fmt.Sprint(vm.State, " at ", vm.Host[:1]); got != state {
			f.t.Errorf("%s is %s, want %s", name, got, state)
		}
	}
}

//test:slow
func TestSite_AFailoverWithoutAQuorumSaysHowToRecover(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "a2")
	f.volume("a1", "db", api.Placement{Sites: []string{"b"}})
	f.lose("a1", "a2")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := f.hosts["b1"].FailOver(ctx, api.SiteFailover{From: "a"}, nil)
	if e, _ := api.NewError(err); !errors.Is(err, scstore.ErrNoMajority) || !strings.Contains(e.Hint, "scstore cluster recover") {
		t.Errorf("got %v with the hint %q", err, e.Hint)
	}
}
