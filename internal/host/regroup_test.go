package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/storage/volumes"
	"scstore/internal/testkit"
)

// A volume changes its group while a client writes it and another site has a copy. Whatever step
// its command reached, another host completes it, or undoes what does not count. Then the copy
// follows on, the volume moves, and a restart finds it.
//
//test:slow
func TestRegroup_GoesOnWhereverItStops(t *testing.T) {
	a, b, c := three(t)
	ctx := t.Context()
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.SetPlacement(ctx, "v", api.Placement{Sites: []string{"ams", "fra"}}); err != nil {
		t.Fatal(err)
	}
	client := a.dial(t, "v")
	groups := cluster.VolumeGroupIDs()
	for n := range 5 { // the steps that were taken
		p, group, err := a.Disks.Find(ctx, "v")
		if err != nil {
			t.Fatal(err)
		}
		pass := meta.Passage{ID: p.ID, From: group, To: groups[(int(group-groups[0])+1)%len(groups)]}
		_ = a.cluster.View(group, func(s *meta.State) { pass.N = s.NextPassage(p.ID) })
		begin(t, a, pass, n)
		write(t, client, fill(byte(n+1), 4096), int64(n)*4096)
		if n == 0 {
			if err := a.Groups.Regroup(ctx, p.ID, group, pass.To); err != nil {
				t.Fatal(err)
			}
		}
		for _, h := range []running{a, b, c} { // the leader of each group completes what it knows
			h.Groups.FinishPassages(ctx, map[meta.Passage]bool{pass: true})
		}
		for _, h := range []running{a, b, c} {
			testkit.Eventually(t, "the volume is in the new group for "+h.o.Name, func() bool {
				_, group, err := h.Disks.Find(ctx, "v")
				left := 0
				for _, g := range groups {
					err = errors.Join(err, h.cluster.View(g, func(s *meta.State) { left += len(s.Passages()) }))
				}
				return err == nil && group == pass.To && left == 0
			})
		}
		testkit.Eventually(t, "the copy has what was written", func() bool {
			v := a.mustGet(t, "v")
			return copyAt(v, "b").Current && v.Where.OnlyBytes == 0
		})
	}
	if _, err := a.Move(ctx, "v", api.Move{To: "fra"}, nil); err != nil {
		t.Fatal(err)
	}
	moved := b.dial(t, "v")
	for n := range 5 {
		check(t, moved, fill(byte(n+1), 4096), int64(n)*4096)
	}
	write(t, moved, fill(9, 4096), 0)
	o := b.o
	b.stop()
	b = serveHost(t, o)
	check(t, b.dial(t, "v"), fill(9, 4096), 0)
}

// begin takes the first steps of a passage, as a command does that is cut off after them.
func begin(t *testing.T, h running, p meta.Passage, steps int) {
	t.Helper()
	record := ""
	for _, step := range []func(ctx context.Context) error{
		func(ctx context.Context) error {
			_, err := h.cluster.Propose(retry.Ensure(ctx), p.From, meta.Freeze{ID: p.ID, To: p.To, N: p.N})
			_ = h.cluster.View(p.From, func(s *meta.State) { record, _ = s.Export(p.ID) })
			return err
		},
		func(ctx context.Context) error {
			_, err := h.cluster.Propose(retry.Ensure(ctx), p.To, meta.Import{From: p.From, N: p.N, Record: record})
			return err
		},
		func(ctx context.Context) error {
			_, err := h.cluster.Propose(retry.Ensure(ctx), p.From, meta.Forward{ID: p.ID, N: p.N})
			return err
		},
		func(ctx context.Context) error {
			_, err := h.cluster.Propose(retry.Ensure(ctx), meta.GroupNamespace, meta.Relink{ID: p.ID, From: p.From, To: p.To})
			return err
		},
	}[:steps] {
		if err := step(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// groupOf returns the group of a volume.
func (f *fleet) groupOf(name string) meta.GroupID {
	f.t.Helper()
	sure(f.any().Names.Ready(f.t.Context(), name))(f.t)
	_, group, err := f.any().Disks.Find(f.t.Context(), name)
	f.try(err)
	return group
}

// vmApartFrom creates a VM at a1 whose disk is in another group than a volume.
func (f *fleet) vmApartFrom(vm, volume string) {
	f.t.Helper()
	groups, a1 := cluster.VolumeGroupIDs(), f.hosts["a1"]
	other := groups[(int(f.groupOf(volume)-groups[0])+1)%len(groups)]
	sure(a1.Disks.Create(f.t.Context(), api.CreateVolume{Name: vm, SizeBytes: diskBytes}, other))(f.t)
	f.vm("a1", api.CreateVM{Name: vm, Volumes: []string{vm}})
}

func TestCombine_TheVolumeWithTheMostRelativesStays(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), newClones(t, "a1")
	a := c.hosts["a1"]
	c.clone("a1", "parent", "old")
	c.snapshot("parent", "s")
	c.clone("a1", "child", "parent@s")
	c.vmApartFrom("free", "parent")
	sure(a.Disks.Create(ctx, api.CreateVolume{Name: "data", SizeBytes: diskBytes}, c.groupOf("free")))(t)
	want := c.groupOf("parent")
	vm := sure(a.CreateVM(ctx, api.CreateVM{Name: "vm", CPUs: 1, MemoryBytes: 1 << 20, Volumes: []string{"data", "parent"}}))(t)
	if got := c.groupOf("data"); got != want || len(vm.Warnings) > 0 || a.mustGet(t, "child").Base == "" {
		t.Errorf("the volumes are in group %d with the warnings %q, want %d and nothing flattened", got, vm.Warnings, want)
	}
}

func TestCombine_AVolumeWithABaseAndClonesIsAttachedToAnyVM(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), newClones(t, "a1", "b1")
	a := c.hosts["a1"]
	c.clone("a1", "v", "old")
	c.put("v", 1, 1)
	c.snapshot("v", "s")
	c.place("v", api.Placement{Sites: []string{"b"}, Mode: "sync"})
	for name, host := range map[string]string{"live": "b1", "trashed": "a1", "trashed-far": "b1", "purged": "a1"} {
		c.clone(host, name, "v@s")
		c.put(name, 3, name[0])
	}
	for name, purge := range map[string]bool{"trashed": false, "trashed-far": false, "purged": true} {
		sure(a.Remove(ctx, api.KindVolume, name, api.RemoveOptions{Purge: purge}))(t)
	}
	c.vmApartFrom("vm", "v")

	vm := sure(a.ChangeVM(ctx, "vm", api.ChangeVM{Attach: []string{"v"}}))(t)
	if len(vm.Disks) != 2 || !strings.Contains(strings.Join(vm.Warnings, "\n"), `flattened volume "v" and 3 clones of "v"`) {
		t.Errorf("got the disks %+v and the warnings %q", vm.Disks, vm.Warnings)
	}
	c.wantPlacement("v", "sync", 1, false)
	c.put("v", 2, 2)
	c.awaitCopies(2, "v")
	c.remove(api.KindImage, "old")()
	for _, name := range []string{"trashed", "trashed-far"} {
		sure(a.Undelete(ctx, api.Undelete{Kind: "volume", Name: name}))(t)
	}
	for _, host := range c.names {
		c.verify(host, "v", "v@s", "live", "trashed", "trashed-far")
	}
}

func TestCombine_TooManyClonesAreNotFlattenedButACloneIsAttached(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), newClones(t, "a1")
	a := c.hosts["a1"]
	c.clone("a1", "v", "old")
	c.snapshot("v", "s")
	for n := range volumes.MaxFlattenedClones + 1 {
		c.clone("a1", fmt.Sprint("clone", n), "v@s")
	}
	c.vmApartFrom("vm", "v")
	if _, err := a.ChangeVM(ctx, "vm", api.ChangeVM{Attach: []string{"v"}}); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("got %v, want a refusal", err)
	}
	if a.mustGet(t, "v").Base == "" || a.mustGet(t, "clone0").Base == "" {
		t.Error("the refused command has flattened a volume")
	}
	c.clone("a1", "new", "v@s")
	sure(a.ChangeVM(ctx, "vm", api.ChangeVM{Attach: []string{"new"}}))(t)
	c.verify("a1", "new")
}

// The owner stops right after the last change of group, so its copy must have every write whose flush has returned.
//
//test:slow
func TestCombine_FlushesStaySynchronousWhileTheGroupChanges(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	placement := guardedAt("b")
	placement.DegradeAfterMs = api.Never
	f.volume("a1", "v", placement)
	f.awaitSuccessor("v", "b1")
	a, b, groups := f.hosts["a1"], f.hosts["b1"], cluster.VolumeGroupIDs()
	for _, g := range groups {
		sure(a.cluster.Raise(retry.Ensure(ctx), g, meta.LevelTies))(t)
	}
	client, last, stop := a.dial(t, "v"), byte(0), atomic.Bool{}
	var writer errgroup.Group
	writer.Go(func() error {
		for !stop.Load() {
			last++
			if err := errors.Join(client.WriteAt(ctx, fill(last, scstore.BlockSize), 0, 0), client.Flush(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
	for n := range 2 * len(groups) {
		sure(a.Disks.Join(ctx, []string{"v"}, groups[n%len(groups)]))(t)
		p := sure(b.Placement(ctx, "v"))(t)
		if p.Mode != "sync" || p.DegradeAfterMs != api.Never || !slices.Contains(p.Protection.InSync, "b") {
			t.Errorf("after change %d the placement is %+v, with %+v", n, p, p.Protection)
		}
	}
	stop.Store(true)
	f.try(writer.Wait())
	f.awaitSuccessor("v", "b1")
	f.off("a1")
	f.awaitOwner("v", "b1")
	f.wantBlock("b1", "v", 0, last)
}
