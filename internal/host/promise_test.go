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
	"scstore/internal/api/caller"
	"scstore/internal/frontend/guard"
	"scstore/internal/storage/replica/core"
	"scstore/internal/testkit"
	"scstore/internal/testkit/evidence"
	"scstore/vmm"
)

// guardedAt is a placement with which another host takes over soon, and loses no flush.
func guardedAt(sites ...string) api.Placement {
	return api.Placement{Sites: sites, Mode: "sync", Failover: "auto", LeaseMs: 4000, DegradeAfterMs: 2000}
}

// volume creates a volume whose first block has the value 1, with a placement unless that is the zero value.
func (f *fleet) volume(host, name string, p api.Placement) {
	f.t.Helper()
	sure(f.hosts[host].CreateVolume(f.t.Context(), api.CreateVolume{Name: name, SizeBytes: diskBytes}))(f.t)
	if f.write(name, 0, 1); len(p.Sites) > 0 || p.CopyCount > 0 || p.LocalCopies > 0 {
		sure(f.hosts[host].SetPlacement(f.t.Context(), name, p))(f.t)
	}
}

// flush writes one block at a host, and flushes it.
func (f *fleet) flush(host, name string, block int, value byte) {
	f.t.Helper()
	c := f.hosts[host].dial(f.t, name)
	write(f.t, c, fill(value, scstore.BlockSize), int64(block)*scstore.BlockSize)
	f.try(errors.Join(c.Flush(f.t.Context()), c.Close()))
	evidence.Of(f.t).Step("%s has acknowledged and flushed the value %d in block %d of %s", host, value, block, name)
}

// awaitVerdict waits until every host gives a verdict on the loss of a volume's owner that is as wanted.
func (f *fleet) awaitVerdict(name, what string, wanted func(*api.IfLost) bool) (last *api.IfLost) {
	f.t.Helper()
	testkit.Wait{Explain: func() { f.t.Logf("the last verdict: %+v", last) }}.Until(f.t, name+": "+what, func() bool {
		return !slices.ContainsFunc(f.on(), func(host string) bool {
			v, err := f.hosts[host].Get(f.t.Context(), api.KindVolume, name)
			if err == nil {
				last = v.Where.IfLost
			}
			return err != nil || last == nil || !wanted(last)
		})
	})
	return last
}

// awaitSuccessor waits until a host is named as the one that would take a volume over without a loss.
func (f *fleet) awaitSuccessor(name, successor string) {
	f.t.Helper()
	f.awaitVerdict(name, successor+" would take over", func(v *api.IfLost) bool {
		return v.Host.Outcome == api.OutcomeTakenOver && v.Host.Loss == api.LossUnflushed && strings.HasSuffix(v.Host.Successor, "/"+successor) && v.Shortfall == ""
	})
}

func (f *fleet) awaitOwner(name, host string) {
	f.t.Helper()
	testkit.Eventually(f.t, host+" owns "+name, func() bool { return f.hosts[host].mustGet(f.t, name).Where.Here == "owner" })
}

// offAndBack switches a host off, and returns the function that starts it again.
func (f *fleet) offAndBack(name string) (back func()) {
	f.t.Helper()
	o := f.hosts[name].o
	again := Options{Name: name, Dir: o.Dir, Listen: f.hosts[name].cluster.Addr()}
	f.off(name)
	return func() { f.serve(again) }
}

// keeperAt returns the host at a site that the verdict names as the successor.
func (f *fleet) keeperAt(name, site string) string {
	f.t.Helper()
	v := f.awaitVerdict(name, "site "+site+" would take over", func(v *api.IfLost) bool {
		return v.Host.Outcome == api.OutcomeTakenOver && strings.HasPrefix(v.Host.Successor, site+"/")
	})
	return strings.TrimPrefix(v.Host.Successor, site+"/")
}

//test:slow
func TestPromise_TheSiteThatAVolumeLeavesKeepsItsCopy(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	f.volume("a1", "db", guardedAt("b"))
	f.awaitSuccessor("db", "b1")
	sure(f.hosts["a1"].Move(t.Context(), "db", api.Move{To: "b"}, nil))(t)
	if p := sure(f.hosts["b1"].SetPlacement(t.Context(), "db", guardedAt("b")))(t); p.FormerSite != "a" || !slices.Equal(p.Sites, []string{"b"}) {
		t.Errorf("the same placement again after the move: %+v", p)
	}
	for i, owner := range []string{"b1", "a1", "b1"} {
		next := map[string]string{"a1": "b1", "b1": "a1"}[owner]
		f.awaitSuccessor("db", next)
		f.flush(owner, "db", 1, byte(2+i))
		f.awaitSuccessor("db", next) // on a busy machine, the flush may have gone on without the copy
		back := f.offAndBack(owner)
		f.awaitOwner("db", next)
		f.wantBlock(next, "db", 1, byte(2+i))
		back()
	}
}

//test:slow
func TestPromise_ANeighbourHasTakenTheCopysPartWhenADrainEnds(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1", "b2")
	f.volume("a1", "db", guardedAt("b"))
	keeper := f.keeperAt("db", "b")
	neighbour := map[string]string{"b1": "b2", "b2": "b1"}[keeper]
	if d := f.drain(keeper); len(d.Weakened) > 0 {
		t.Errorf("the drain warns: %+v", d.Weakened)
	}
	f.off(keeper)
	f.flush("a1", "db", 1, 2)
	f.settle()
	f.off("a1")
	f.awaitOwner("db", neighbour)
	f.wantBlock(neighbour, "db", 1, 2)
}

//test:slow
func TestPromise_ANeighbourReplacesACopyThatStaysDead(t *testing.T) {
	t.Parallel()
	f := (&fleet{t: t, tune: func(o *Options) { o.awayAfter, o.replaceAfter = time.Second, time.Second }}).open([]string{"a1", "b1", "c1"})
	f.grow("d1", "d2") // they do not vote, so the quorum survives the loss of one of them and of a1
	f.volume("a1", "db", guardedAt("d"))
	keeper := f.keeperAt("db", "d")
	neighbour := map[string]string{"d1": "d2", "d2": "d1"}[keeper]
	f.off(keeper)
	f.awaitSuccessor("db", neighbour)
	f.flush("a1", "db", 1, 2)
	f.off("a1")
	f.awaitOwner("db", neighbour)
	f.wantBlock(neighbour, "db", 1, 2)
}

//test:slow
func TestPromise_HostsOfOneSiteTakeOverFromEachOther(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "a2", "a3")
	f.volume("a1", "db", guardedAt("a"))
	keeper := f.keeperAt("db", "a")
	if v := f.any().mustGet(t, "db").Where.IfLost; v.Site.Outcome != api.OutcomeNoCopy || v.Shortfall != "" {
		t.Errorf("the loss of the site: %+v", v)
	}
	f.flush("a1", "db", 1, 2)
	sure(f.hosts["a1"].Resize(t.Context(), "db", 2*diskBytes))(t)
	back := f.offAndBack("a1")
	f.awaitOwner("db", keeper)
	f.wantBlock(keeper, "db", 1, 2)
	f.flush(keeper, "db", 2*diskBytes/scstore.BlockSize-1, 3)
	back()
	f.keeperAt("db", "a")
}

//test:slow
func TestPromise_AHostThatReturnsKeepsItsCopyWhileTheNewerOnesAreDown(t *testing.T) {
	t.Parallel()
	tune := func(o *Options) { o.awayAfter, o.replaceAfter = 10*time.Second, time.Second }
	f := (&fleet{t: t, tune: tune}).open([]string{"b1", "c1", "d1"})
	f.grow("d2", "a1") // they do not vote, so the quorum survives the loss of a1 and of a host at site d
	f.volume("a1", "db", guardedAt("d"))
	keeper := f.keeperAt("db", "d")
	neighbour := map[string]string{"d1": "d2", "d2": "d1"}[keeper]
	back := f.offAndBack(keeper)
	f.flush("a1", "db", 1, 2)
	f.awaitSuccessor("db", neighbour)
	f.off("a1")
	f.off(neighbour)
	back()
	id, group := f.hosts[keeper].mustGet(t, "db").ID, f.groupOf("db")
	f.try(f.hosts[keeper].cluster.Read(t.Context(), group, func(*meta.State) {}))
	if kept := f.hosts[keeper].replicas.Kept(id); len(kept) != 1 || kept[0].Reason != core.ReasonUnplacedCopy {
		t.Fatalf("the host keeps %+v, want a copy that no placement asks for", kept)
	}
	f.volume(keeper, "unneeded", api.Placement{Sites: []string{"d"}})
	(&clones{fleet: f}).remove(api.KindVolume, "unneeded")() // the host has now deleted what it found unneeded since it knows that
	sure(f.hosts[keeper].Promote(t.Context(), "db", api.Promote{To: "d"}))(t)
	f.awaitOwner("db", keeper)
	f.wantBlock(keeper, "db", 0, 1)
}

//test:slow
func TestMaintenance_NobodyTakesOverUntilItEnds(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	ctx, c1 := t.Context(), f.hosts["c1"]
	f.volume("a1", "db", guardedAt("b"))
	f.volume("a1", "clock", guardedAt("b"))
	f.volume("b1", "other", guardedAt("c"))
	f.awaitSuccessor("db", "b1")
	sure(c1.Maintain(ctx, "a1", api.Maintain{ForMs: time.Hour.Milliseconds()}))(t)
	f.awaitVerdict("db", "it names the maintenance", func(v *api.IfLost) bool {
		return v.Host.Outcome == api.OutcomePromote && strings.Contains(v.Host.Why, "maintenance") && v.Shortfall == ""
	})
	f.off("a1")
	time.Sleep(3 * time.Duration(guardedAt().LeaseMs) * time.Millisecond) // a slow machine only makes this test weaker
	safety := sure(c1.Safety(ctx))(t)
	if len(safety.Maintenance) != 1 || safety.DownCount != 2 || c1.mustGet(t, "db").Where.Owner != "a1" {
		t.Fatalf("after three leases: %+v", safety)
	}
	sure(c1.Maintain(ctx, "a/a1", api.Maintain{ForMs: 1000}))(t)
	f.awaitOwner("db", "b1")
	testkit.Eventually(t, "status has no maintenance", func() bool { return len(sure(c1.Safety(ctx))(t).Maintenance) == 0 })
	for host, ms := range map[string]int64{"nobody": 5000, "b1": -1, "c1": 25 * time.Hour.Milliseconds()} {
		if _, err := c1.Maintain(ctx, host, api.Maintain{ForMs: ms}); !errors.Is(err, scstore.ErrInvalid) && !errors.Is(err, scstore.ErrNotFound) {
			t.Errorf("%s for %d ms: %v", host, ms, err)
		}
	}
}

// withTPM is a hypervisor with or without swtpm.
type withTPM struct {
	vmm.Hypervisor
	has bool
}

func (o withTPM) Check(ctx context.Context) (vmm.Accel, error) {
	a, err := o.Hypervisor.Check(ctx)
	if a.Parts = slices.DeleteFunc(slices.Clone(a.Parts), func(part string) bool { return part == vmm.TPM }); o.has {
		a.Parts = append(a.Parts, vmm.TPM)
	}
	return a, err
}

// tenant returns the service of a host as the operator of one project gets it.
func (f *fleet) tenant(host, project string) (api.Service, context.Context) {
	h := f.hosts[host]
	return guard.New(h.Host, h.Accounts, nil), caller.As(f.t.Context(), "ann", caller.Rights{Projects: map[string]scstore.Role{project: scstore.RoleOperator}})
}

//test:slow
func TestPromise_AVMThatCouldNotBootAtItsSuccessorIsAProblemForItsTenantToo(t *testing.T) {
	t.Parallel()
	f := (&fleet{t: t, tune: func(o *Options) { o.hypervisor = withTPM{o.hypervisor, o.Name != "b1"} }}).open([]string{"a1", "b1", "c1"})
	ctx, c1 := t.Context(), f.hosts["c1"]
	f.vm("a1", api.CreateVM{Name: "prod/win", Restart: "anywhere", Firmware: "uefi", TPM: true})
	f.volume("a1", "other/db", api.Placement{})
	sure(c1.StartVM(ctx, "prod/win"))(t)
	sure(c1.SetPlacement(ctx, "prod/win", guardedAt("b")))(t)
	f.awaitVerdict("prod/win", "the verdict names the TPM", func(v *api.IfLost) bool {
		return v.Site.Outcome == api.OutcomeTakenOver && !v.Site.Boots && strings.Contains(v.Shortfall, "b1 lacks tpm")
	})
	if problem := sure(c1.Status(ctx))(t).Cluster.Problem; !strings.Contains(problem, "VM prod/win") || !strings.Contains(problem, "tpm") {
		t.Errorf("status has the problem %q", problem)
	}
	own, ann := f.tenant("c1", "prod")
	told := func(state string) func() bool {
		return func() (yes bool) {
			f.try(own.Events(ann, api.EventFilter{}, func(e api.Event) error {
				yes = yes || e.Kind == api.EventAlert && e.Subject == "prod/win" && e.Fields["state"] == state
				return nil
			}))
			return yes
		}
	}
	testkit.Eventually(t, "the tenant gets an alert", told("begun"))
	if s := sure(own.Safety(ann))(t); s.ShortfallCount != 1 || s.Undecided != 0 {
		t.Errorf("its tenant sees %+v", s)
	}
	stranger, bob := f.tenant("c1", "other")
	if s := sure(stranger.Safety(bob))(t); s.ShortfallCount != 0 || s.Undecided != 1 || s.Advice != "scstore placement set other/ --copies 2" {
		t.Errorf("another tenant sees %+v", s)
	}

	sure(c1.SetPlacement(ctx, "prod/win", guardedAt("b", "c")))(t)
	f.awaitVerdict("prod/win", "the host with a TPM is the successor", func(v *api.IfLost) bool { return v.Site.Boots && v.Site.Successor == "c/c1" })
	testkit.Eventually(t, "the alert ends", told("ended"))
	f.off("a1")
	testkit.Eventually(t, "it runs at c1", func() bool {
		vm, err := c1.VM(ctx, "prod/win")
		return err == nil && vm.Host == "c/c1" && vm.State == api.VMRunning
	})
	if s := sure(stranger.Safety(bob))(t); s.DownCount != 1 || s.Down[0].Name != "other/db" || s.Down[0].Outcome != api.OutcomeNoCopy {
		t.Errorf("the tenant of a volume whose host is off sees %+v", s)
	}
	if list := sure(own.WhatIf(ann, "c"))(t); len(list) != 1 || list[0].Name != "prod/win" {
		t.Errorf("the verdicts of one tenant: %+v", list)
	}
}

// wantPlacement waits until a volume has a number of complete copies, and a placement of a mode.
func (f *fleet) wantPlacement(name, mode string, copies int, inherited bool) {
	f.t.Helper()
	var p api.Placement
	testkit.Wait{Explain: func() { f.t.Logf("it has %+v", p) }}.Until(f.t, name+" has its placement", func() bool {
		p = sure(f.any().Placement(f.t.Context(), name))(f.t)
		return p.Mode == mode && p.Inherited == inherited && len(slices.DeleteFunc(p.Copies, func(c api.CopyInfo) bool { return !c.Current || c.Leftover })) >= copies
	})
}

func (f *fleet) setDefault(folder string, p *api.Placement) api.Default {
	f.t.Helper()
	return sure(f.any().SetDefault(f.t.Context(), api.SetDefault{Folder: folder, Placement: p}))(f.t)
}

//test:slow
func TestDefaults_NothingIsCopiedUntilSomebodyDecides(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	ctx, a1 := t.Context(), f.hosts["a1"]
	for _, name := range []string{"web", "tmp/scratch", "prod/db"} {
		f.volume("a1", name, api.Placement{})
	}
	f.volume("a1", "prod/own", api.Placement{Sites: []string{"c"}, Mode: "lazy"})
	two := &api.Placement{CopyCount: 2}
	if d := sure(a1.SetDefault(ctx, api.SetDefault{Folder: "/", Placement: two, DryRun: true}))(t); d.Changed != 3 {
		t.Errorf("the dry run: %+v", d)
	}
	safety := sure(a1.Safety(ctx))(t)
	if v := a1.mustGet(t, "web").Where.IfLost; safety.Undecided != 3 || safety.Advice != "scstore placement set / --copies 2" || v.Site.Loss != api.LossEverything {
		t.Errorf("before a decision: %+v, %+v", safety, v)
	}
	f.setDefault("tmp/", &api.Placement{CopyCount: 1})
	f.setDefault("prod/", &api.Placement{CopyCount: 3})
	if d := f.setDefault("/", two); d.Changed != 1 || sure(a1.Safety(ctx))(t).Undecided != 0 {
		t.Errorf("the cluster's default: %+v", d)
	}
	f.volume("b1", "prod/deep/new", api.Placement{})
	f.wantPlacement("web", "async", 2, true)
	f.wantPlacement("prod/db", "async", 3, true)
	f.wantPlacement("prod/deep/new", "async", 3, true)
	f.wantPlacement("prod/own", "lazy", 0, false)
	if holders := f.holders("tmp/scratch"); len(holders) > 1 {
		t.Errorf("a volume with one copy is at %v", holders)
	}
	f.off("a1")
	sure(f.hosts["b1"].Promote(ctx, "web", api.Promote{}))(t)
	f.wantBlock(f.any().mustGet(t, "web").Where.Owner, "web", 0, 1)
	if r := sure(f.hosts["b1"].Promote(ctx, "tmp/scratch", api.Promote{DryRun: true}))(t); !r.Anew {
		t.Errorf("the dry run for a volume without a copy: %+v", r)
	}
}

func TestDefaults_BadRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	f.volume("a1", "disk", api.Placement{})
	two := &api.Placement{CopyCount: 2}
	for _, req := range []api.SetDefault{
		{Folder: "prod", Placement: two}, {Folder: "", Placement: two}, {Folder: "a//", Placement: two}, {Folder: "/a/", Placement: two}, {Folder: "../", Placement: two},
		{Folder: "disk/", Placement: two}, {Folder: "prod/"}, {Folder: "/", Placement: &api.Placement{}}, {Folder: "/", Placement: &api.Placement{CopyCount: meta.MaxCopies + 1}},
		{Folder: "/", Placement: &api.Placement{CopyCount: 1, Mode: "sync"}}, {Folder: "/", Placement: &api.Placement{CopyCount: 2, Mode: "lazy"}},
		{Folder: "/", Placement: &api.Placement{Sites: []string{"nowhere"}}},
	} {
		if _, err := f.any().SetDefault(t.Context(), req); !errors.Is(err, scstore.ErrInvalid) && !errors.Is(err, scstore.ErrNotFound) {
			t.Errorf("%+v: got %v", req, err)
		}
	}
	if list := sure(f.any().Defaults(t.Context()))(t); len(list) > 0 {
		t.Errorf("the defaults are %+v", list)
	}
}

//test:slow
func TestDefaults_FollowNamesNewSitesAndVMs(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	ctx, a1 := t.Context(), f.hosts["a1"]
	if d := f.setDefault("/", &api.Placement{CopyCount: 2}); len(d.Warnings) != 1 {
		t.Errorf("two copies on one host: %+v", d)
	}
	f.volume("a1", "early", api.Placement{})
	if s := sure(a1.Safety(ctx))(t); s.ShortfallCount != 1 {
		t.Errorf("a promise that one host cannot keep: %+v", s)
	}
	f.join("b1")
	f.join("c1")
	f.settle()
	f.wantPlacement("early", "async", 2, true)

	guarded := guardedAt()
	guarded.CopyCount = 2
	f.setDefault("prod/", &guarded)
	sure(a1.Rename(ctx, api.KindVolume, "early", "prod/early"))(t)
	if v := a1.mustGet(t, "prod/early").Where.IfLost.Site; v.Outcome != api.OutcomeTakenOver || v.Loss != api.LossUnflushed {
		t.Errorf("when it is renamed: %+v", v)
	}
	f.wantPlacement("prod/early", "sync", 2, true)
	names := []string{"prod/one", "prod/two", "prod/three", "prod/four"} // they are in several groups of the log
	for _, name := range names {
		f.volume("a1", name, api.Placement{})
		if v := a1.mustGet(t, name).Where.IfLost.Site; v.Outcome != api.OutcomeTakenOver || v.Loss != api.LossUnflushed {
			t.Errorf("when %s is created: %+v", name, v)
		}
	}
	f.vm("a1", api.CreateVM{Name: "prod/vm", Volumes: names[:3], Firmware: "uefi"})
	vm := sure(a1.ChangeVM(ctx, "prod/vm", api.ChangeVM{Attach: names[3:]}))(t)
	if v := vm.IfLost.Site; v.Outcome != api.OutcomeTakenOver || v.Loss != api.LossUnflushed {
		t.Fatalf("when its last disk is attached: %+v", v)
	}
	// Each disk gets the sites of the others. The successor can change until all these copies are in sync.
	for _, name := range append(slices.Clone(names), "prod/vm.uefi") {
		testkit.Eventually(t, name+" is in sync at all its sites", func() bool {
			p := sure(a1.Placement(ctx, name))(t)
			return !slices.ContainsFunc(p.Sites, func(site string) bool { return !slices.Contains(p.Protection.InSync, site) })
		})
	}
	vm = sure(a1.VM(ctx, "prod/vm"))(t)
	f.setDefault("/", nil)
	f.setDefault("prod/", nil)
	f.off("a1")
	_, successor, _ := strings.Cut(vm.IfLost.Site.Successor, "/")
	for _, name := range names {
		f.awaitOwner(name, successor)
		f.wantBlock(successor, name, 0, 1)
	}
}

//test:slow
func TestPromise_APlainPlacementIsKeptWithoutClosingTheWayBack(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1")
	f.volume("a1", "db", api.Placement{Sites: []string{"b"}})
	sure(f.hosts["a1"].Move(t.Context(), "db", api.Move{To: "b"}, nil))(t)
	f.write("db", 1, 2)
	f.awaitCopies(2, "db")
	f.wantBlock("a1", "db", 1, 2)
	f.try(f.any().cluster.View(meta.GroupNamespace, func(s *meta.State) {
		if s.Level() >= meta.LevelPromises {
			t.Error("earlier releases cannot open the cluster any more")
		}
	}))
}

//test:slow
func TestPromote_SaysThatFlushesNoLongerWaitForTheLostSite(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	f.volume("a1", "db", api.Placement{Sites: []string{"b"}, Mode: "sync", DegradeAfterMs: api.Never})
	testkit.Eventually(t, "b is in sync", func() bool {
		p := f.hosts["a1"].mustGet(t, "db").Where.Protection
		return p != nil && slices.Contains(p.InSync, "b")
	})
	f.off("a1")
	f.settle()
	if report := sure(f.hosts["b1"].Promote(t.Context(), "db", api.Promote{To: "b"}))(t); !report.Degraded {
		t.Fatalf("the report has no warning: %+v", report)
	}
	f.flush("b1", "db", 1, 2)
}

//test:slow
func TestTakeover_TellsThatFlushesNoLongerWaitForTheLostSite(t *testing.T) {
	t.Parallel()
	f, placement := newFleet(t, "a1", "b1", "c1"), guardedAt("b")
	placement.DegradeAfterMs = api.Never
	f.volume("a1", "db", placement)
	f.awaitSuccessor("db", "b1")
	f.off("a1")
	f.awaitOwner("db", "b1")
	testkit.Eventually(t, "an event tells of it", func() (told bool) {
		f.try(f.hosts["b1"].Events(t.Context(), api.EventFilter{}, func(e api.Event) error {
			told = told || e.Fields["in_sync"] == "false" && strings.Contains(e.Text, "never degrades")
			return nil
		}))
		return told
	})
	f.flush("b1", "db", 1, 2)
}

//test:slow
func TestStop_SucceedsWhileAFlushWaitsForItsCopy(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	f.volume("a1", "db", api.Placement{Sites: []string{"b"}, Mode: "sync", DegradeAfterMs: api.Never})
	f.awaitVerdict("db", "the copy is in sync", func(v *api.IfLost) bool { return v.Host.Loss == api.LossUnflushed })
	f.off("b1")
	f.off("c1")
	c, flushed := f.hosts["a1"].dial(t, "db"), make(chan error, 1)
	f.try(c.WriteAt(t.Context(), fill(2, scstore.BlockSize), 0, 0))
	go func() { flushed <- c.Flush(t.Context()) }()
	f.awaitProblem("a1", "quorum", true)
	f.off("a1") // ends the test if the host stops with an error
	if err := <-flushed; err == nil {
		t.Error("the flush was acknowledged without its copy")
	}
}

//test:slow
func TestSnapshot_IsReadAtACopyThatHasNotReachedIt(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1")
	f.volume("a1", "db", api.Placement{Sites: []string{"b"}})
	f.awaitCopies(2, "db")
	for value := range byte(10) {
		name := fmt.Sprint("db@s", value)
		f.write("db", 1, value)
		sure(f.hosts["b1"].CreateSnapshot(t.Context(), name, nil))(t)
		f.wantBlock("b1", name, 1, value)
	}
}

//test:slow
func TestDefaults_ARenameReturnsWhenTheCopyExists(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	f.setDefault("prod/", &api.Placement{Sites: []string{"b"}, Mode: "sync", DegradeAfterMs: api.Never})
	f.volume("a1", "staging/v", api.Placement{})
	f.flush("a1", "staging/v", 1, 2)
	f.volume("c1", "late", api.Placement{})
	if v := sure(f.hosts["c1"].Rename(ctx, api.KindVolume, "staging", "prod/app"))(t); len(v.Warnings) > 0 {
		t.Errorf("got the warnings %q", v.Warnings)
	}
	if got := f.holders("prod/app/v"); !slices.Contains(got, "b1") {
		t.Errorf("after the rename the volume is at %v", got)
	}
	back := f.offAndBack("a1")
	sure(f.hosts["b1"].Promote(ctx, "prod/app/v", api.Promote{To: "b"}))(t)
	f.wantBlock("b1", "prod/app/v", 1, 2)

	back()
	f.off("b1")
	v := sure(f.hosts["c1"].Rename(ctx, api.KindVolume, "late", "prod/late"))(t)
	if !strings.Contains(fmt.Sprint(v.Warnings), "do not wait") {
		t.Errorf("without the site of the copy: got the warnings %q", v.Warnings)
	}
}

//test:slow
func TestPromise_ACopyThatGoesWithItsFormerSiteIsMissed(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	b := f.hosts["b1"]
	f.setDefault("other/", &api.Placement{CopyCount: 1}) // from here on the log knows former sites
	f.volume("a1", "v", api.Placement{Sites: []string{"b"}})
	sure(b.Move(ctx, "v", api.Move{To: "b"}, nil))(t)
	f.awaitCopies(2, "v")
	f.off("a1")
	sure(b.RemoveHost(ctx, "a1", api.RemoveOptions{Force: true}))(t)
	testkit.Eventually(t, "status says that the volume has no copy", func() bool { return sure(b.Safety(ctx))(t).ShortfallCount == 1 })
	sure(b.SetPlacement(ctx, "v", api.Placement{Sites: []string{"c"}}))(t)
	f.awaitCopies(2, "v")
}
