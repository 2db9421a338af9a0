package host

import (
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

//test:slow
func TestPromote_TakesAllThatAVMNeedsOrNothing(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1", "d1"), t.Context()
	a1, d1 := f.hosts["a1"], f.hosts["d1"]
	f.image("d1", "base")
	f.image("d1", "cd")
	f.vm("d1", api.CreateVM{Name: "m", Image: "base", UserData: []byte("#cloud-config\n"), Firmware: "uefi", CDROM: "cd"})
	sure(d1.SetPlacement(ctx, "cd", api.Placement{Sites: []string{"d"}}))(t)
	sure(d1.SetPlacement(ctx, "m", api.Placement{Sites: []string{"a", "d"}}))(t)
	sure(d1.CreateVolume(ctx, api.CreateVolume{Name: "later", SizeBytes: diskBytes}))(t)
	sure(d1.ChangeVM(ctx, "m", api.ChangeVM{Attach: []string{"later"}}))(t)
	f.write("later", 1, 7)

	sure(d1.CreateVolume(ctx, api.CreateVolume{Name: "scratch", SizeBytes: diskBytes}))(t)
	f.vm("d1", api.CreateVM{Name: "half"})
	sure(d1.ChangeVM(ctx, "half", api.ChangeVM{Attach: []string{"scratch"}}))(t)
	sure(d1.SetPlacement(ctx, "scratch", api.Placement{Sites: []string{"d"}}))(t)
	sure(d1.SetPlacement(ctx, "half", api.Placement{Sites: []string{"a", "d"}}))(t)
	f.write("half", 1, 8)
	f.write("scratch", 1, 9)
	f.awaitCopies(2, "m", "m.seed", "m.uefi", "later", "cd", "half")
	f.off("d1")

	if r := sure(a1.Promote(ctx, "m", api.Promote{To: "a"}))(t); len(r.Others) != 3 || r.To != "a1" {
		t.Errorf("got %+v", r)
	}
	if r, err := a1.Promote(ctx, "m.seed", api.Promote{To: "a"}); err != nil || r.To != "a1" || r.Owner != "d1" {
		t.Errorf("a script that promotes each volume: got %+v, %v", r, err)
	}
	sure(a1.StartVM(ctx, "m"))(t)
	f.wantBlock("a1", "later", 1, 7)

	if _, err := a1.Promote(ctx, "half", api.Promote{To: "a"}); !errors.Is(err, scstore.ErrUnreachable) || !answered(err, "scratch") || f.hostOf("half") != "d1" {
		t.Errorf("with a disk that has no copy: got %v, and the VM is at %q", err, f.hostOf("half"))
	}
	sure(a1.Promote(ctx, "half", api.Promote{To: "a", LoseEverything: true}))(t)
	f.wantBlock("a1", "half", 1, 8)
	sure(a1.RemoveVM(ctx, "half", api.RemoveOptions{Force: true}))(t)
}

// Earlier releases placed a first disk alone.
//
//test:slow
func TestPlacement_OfAnEarlierReleaseIsCompleted(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1", "c1"), t.Context()
	a1 := f.hosts["a1"]
	f.image("a1", "base")
	f.vm("a1", api.CreateVM{Name: "m", Image: "base", UserData: []byte("#cloud-config\n"), Firmware: "uefi"})
	var inode scstore.Inode
	id := a1.mustGet(t, "m").ID
	f.try(a1.cluster.View(meta.GroupNamespace, func(s *meta.State) { inode, _ = s.Inode(id) }))
	sure(a1.cluster.Propose(ctx, inode.Group, meta.SetPlacement{ID: id, Placement: meta.Placement{Sites: []meta.SiteID{"a", "b"}, Mode: meta.ModeAsync, Failover: meta.FailoverManual}}))(t)
	f.off("a1")
	f.serve(Options{Dir: a1.o.Dir, Name: "a1"})
	f.settle()
	f.awaitCopies(2, "m", "m.seed", "m.uefi")

	if p := sure(f.any().SetPolicy(ctx, api.SetPolicy{Name: "m", Sites: &[]string{"a"}}))(t); !slices.Equal(p.CopiesOutside, []string{"m", "m.seed", "m.uefi"}) {
		t.Errorf("copies outside of its sites: %q", p.CopiesOutside)
	}
}

//test:slow
func TestFailover_KeepsTheRules(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1", "c1"), t.Context()
	for _, site := range []string{"b", "c"} {
		name := "not-at-" + site
		f.vm(site+"1", api.CreateVM{Name: "foe-" + site})
		f.vm("a1", api.CreateVM{Name: name, Restart: "anywhere"})
		f.rule(api.SetPolicy{Name: name, Apart: &[]string{"foe-" + site}})
		sure(f.any().StartVM(ctx, name))(t)
		sure(f.any().SetPlacement(ctx, name, api.Placement{Sites: []string{"a", "b", "c"}, Mode: "sync", Failover: "auto", LeaseMs: 8000}))(t)
		f.write(name, 1, 5)
		f.awaitCopies(3, name)
		testkit.Eventually(t, name+" is protected", func() bool {
			p := f.any().mustGet(t, name).Where.Protection
			return p != nil && len(p.InSync) == 3
		})
	}
	f.off("a1")
	for name, host := range map[string]string{"not-at-b": "c1", "not-at-c": "b1"} {
		var vm api.VM
		testkit.Eventually(t, name+" runs at another host", func() bool {
			vm, _ = f.any().VM(ctx, name) // it fails without a leader
			return vm.State == api.VMRunning && vm.Host != "a/a1"
		})
		if vm.Host != placeOf(host) {
			t.Errorf("%s is at %s", name, vm.Host)
		}
		f.wantBlock(hostAt(vm.Host), name, 1, 5)
	}
}

// Each entry point is asked to put something at b1, which one rule forbids.
//
//test:slow
func TestPlace_EveryEntryPointAgainstEveryRule(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1", "c1"), t.Context()
	a1, b1 := f.hosts["a1"], f.hosts["b1"]
	f.image("a1", "base")
	f.vm("a1", api.CreateVM{Name: "p/m"})
	f.vm("b1", api.CreateVM{Name: "foe"})
	f.vm("c1", api.CreateVM{Name: "friend"})
	sure(a1.SnapshotVM(ctx, "p/m", api.SnapshotVM{Snapshot: "s"}))(t)
	sure(a1.CreateVolume(ctx, api.CreateVolume{Name: "p/v", SizeBytes: diskBytes}))(t)
	sure(b1.CreateVolume(ctx, api.CreateVolume{Name: "there", SizeBytes: diskBytes}))(t)

	// An entry point that succeeds reports whether it went to b1, and takes that back.
	create := func(req api.CreateVM) func() (bool, error) {
		return func() (bool, error) {
			req.Name, req.CPUs, req.MemoryBytes = "p/new", 1, 1<<20
			_, err := b1.CreateVM(ctx, req)
			if err == nil {
				sure(b1.RemoveVM(ctx, "p/new", api.RemoveOptions{}))(t)
			}
			return true, err
		}
	}
	moved := func(name string, err error) (bool, error) {
		at := a1.mustGet(t, name).Where.Owner
		if at != "a1" {
			f.rule(api.SetPolicy{Name: "p/", Near: &[]string{}})
			sure(a1.Move(ctx, name, api.Move{To: "a"}, nil))(t)
		}
		return at == "b1", err
	}
	entries := []struct {
		name string
		want string // for sites, apart, near and draining: refused, done, or done at another host
		do   func() (atB bool, err error)
	}{
		{"vm create", "rrrr", create(api.CreateVM{Image: "base"})},
		{"vm create --volume", "rrr-", create(api.CreateVM{Volumes: []string{"there"}})},
		{"vm clone", "rrrr", create(api.CreateVM{From: "p/m", Snapshot: "s"})},
		{"OpenStack create", "rrrr", func() (bool, error) {
			return true, second(a1.PlaceVM(ctx, api.PlaceVM{Name: "p/new", To: "b", CPUs: 1, MemoryBytes: 1 << 20}))
		}},
		{"volume create", "rddr", func() (bool, error) {
			_, err := a1.CreateVolume(ctx, api.CreateVolume{Name: "p/new", SizeBytes: diskBytes, At: "b"})
			if err == nil {
				sure(a1.Remove(ctx, api.KindVolume, "p/new", api.RemoveOptions{}))(t)
			}
			return true, err
		}},
		{"image import", "rddr", func() (bool, error) {
			i, err := b1.BeginImport(ctx, "p/new", "", diskBytes)
			if err == nil {
				err = i.Abort()
			}
			return true, err
		}},
		{"placement set", "rddd", func() (bool, error) {
			return true, second(a1.SetPlacement(ctx, "p/v", api.Placement{Sites: []string{"a", "b"}}))
		}},
		{"volume move", "rddr", func() (bool, error) { return moved("p/v", second(a1.Move(ctx, "p/v", api.Move{To: "b"}, nil))) }},
		{"volume move of a disk", "rrdr", func() (bool, error) { return moved("p/m", second(a1.Move(ctx, "p/m", api.Move{To: "b"}, nil))) }},
		{"vm migrate --to", "rrdr", func() (bool, error) { return moved("p/m", second(a1.MigrateVM(ctx, "p/m", api.Migrate{To: "b"}, nil))) }},
		{"vm migrate", "eeee", func() (bool, error) { return moved("p/m", second(a1.MigrateVM(ctx, "p/m", api.Migrate{}, nil))) }},
		{"OpenStack migrate", "rrdr", func() (bool, error) { return true, second(a1.PlaceVM(ctx, api.PlaceVM{Name: "p/m", To: "b"})) }},
		{"OpenStack evacuate", "rddd", func() (bool, error) {
			return true, second(a1.PlaceVM(ctx, api.PlaceVM{Name: "p/m", To: "b", Lost: true}))
		}},
		{"vm evacuate", "eeee", func() (bool, error) { return sure(a1.Evacuation(ctx, "a", ""))(t).VMs[0].To[0] == "b/b1", nil }},
		{"host drain", "eeee", func() (bool, error) {
			return sure(a1.DrainHost(ctx, "a1", api.DrainHost{DryRun: true}))(t).VMs[0].To == "b/b1", nil
		}},
		{"schedule", "eeee", func() (bool, error) { return sure(a1.Schedule(ctx, "p/m"))(t).VMs[0].To == "b/b1", nil }},
	}
	none := &[]string{}
	rules := []struct {
		name string
		set  api.SetPolicy
	}{
		{"sites", api.SetPolicy{Name: "p/", Sites: &[]string{"a", "c"}, Near: none, Apart: none}},
		{"apart", api.SetPolicy{Name: "p/", Sites: none, Near: none, Apart: &[]string{"foe"}}},
		{"near", api.SetPolicy{Name: "p/", Sites: none, Near: &[]string{"friend"}, Apart: none}},
		{"draining", api.SetPolicy{Name: "p/", Sites: none, Near: none, Apart: none}},
	}
	for i, rule := range rules {
		if rule.name == "draining" {
			f.drain("b1")
		}
		for _, e := range entries {
			if e.want[i] == '-' { // its volume has left with the drain
				continue
			}
			f.rule(rule.set)
			atB, err := e.do()
			got := map[bool]byte{true: 'd', false: 'e'}[atB]
			if i == 0 && answered(err, "allow none of these sites") || answered(err, []string{"do not allow site b", "must be apart from foe", "must be near friend", "b1 is leaving"}[i]) {
				got = 'r'
			} else if err != nil {
				got = '?'
			}
			if got != e.want[i] {
				t.Errorf("%s against %s: got %c (%v), want %c", e.name, rule.name, got, err, e.want[i])
			}
		}
	}
}

func second[T any](_ T, err error) error { return err }
