package host

import (
	"context"
	"errors"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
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

// Volumes join the one that has to stay in its group, and two of those can't be together.
func TestRegroup_ClonesStayWithTheirBase(t *testing.T) {
	a := serveHost(t, Options{Site: "ams", Name: "a"})
	ctx := t.Context()
	find := func(name string) (scstore.VolumeID, meta.GroupID) {
		t.Helper()
		p, group, err := a.Disks.Find(ctx, name)
		if err != nil {
			t.Fatal(err)
		}
		return p.ID, group
	}
	for i, name := range []string{"free", "base1", "base2"} {
		if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
		to := cluster.VolumeGroupIDs()[i]
		if id, group := find(name); group != to {
			if err := a.Groups.Regroup(ctx, id, group, to); err != nil {
				t.Fatal(err)
			}
		}
		if i == 0 {
			continue
		}
		if _, err := a.CreateSnapshot(ctx, name+"@s", nil); err != nil {
			t.Fatal(err)
		}
		if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: name + "clone", From: name + "@s"}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := a.Disks.Gather(ctx, []string{"free", "base1clone", "base2"}); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("clones and bases of different groups: %v, want ErrInvalid", err)
	}
	g, err := a.Disks.Gather(ctx, []string{"free", "base1clone", "base1"})
	_, free := find("free")
	if _, want := find("base1"); err != nil || g != want || free != want {
		t.Errorf("gathered in %d, %v, with the free one in %d, want %d", g, err, free, want)
	}
}

func TestRegroup_TheRemedyOfEachRefusalWorks(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), newClones(t, "a1", "b1")
	a := c.hosts["a1"]
	c.clone("a1", "v", "old")
	c.put("v", 1, 1)
	c.snapshot("v", "s")
	c.clone("a1", "live", "v@s")
	c.clone("a1", "trashed", "v@s")
	sure(a.Remove(ctx, api.KindVolume, "trashed", api.RemoveOptions{}))(t)
	c.place("v", api.Placement{Sites: []string{"b"}, Mode: "sync"})
	_, from, err := a.Disks.Find(ctx, "v")
	c.try(err)
	groups := cluster.VolumeGroupIDs()
	to := groups[(int(from-groups[0])+1)%len(groups)]
	for _, step := range []struct {
		cause  string
		remedy func()
	}{
		{"its base", func() { c.flatten("a1", "v") }},
		{"its clones", func() { c.flatten("a1", "live") }},
		{"clones in the trash", func() { sure(a.Purge(ctx, api.FromTrash{Kind: "volume", Name: "trashed"}))(t) }},
		{"sync mode", func() { c.place("v", api.Placement{Sites: []string{"b"}}) }},
	} {
		testkit.Eventually(t, "the data of purged clones are deleted", func() bool {
			err = a.Disks.Join(ctx, "v", to)
			return err == nil || !strings.Contains(err.Error(), "not deleted yet")
		})
		if !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), step.cause) {
			t.Fatalf("got %v, want a refusal because of %s", err, step.cause)
		}
		step.remedy()
	}
	c.try(a.Disks.Join(ctx, "v", to))
	if _, got, err := a.Disks.Find(ctx, "v"); err != nil || got != to {
		t.Errorf("the volume is in group %d (%v), want %d", got, err, to)
	}
	c.put("v", 2, 2)
	c.awaitCopies(2, "v")
	c.verify("a1", "v", "v@s", "live")
	c.verify("b1", "v", "v@s")
}
