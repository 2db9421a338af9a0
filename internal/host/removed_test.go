package host

import (
	"errors"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// What was written by a host that was removed is not lost to its name: copies are there,
// and the log needs no answer of that host.
//
//test:slow
func TestSites_VolumesOfARemovedHost(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	names := []string{"promoted", "removed", "forced"}
	for _, name := range names {
		if _, err := c.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
		write(t, c.dial(t, name), fill(1, 10000), 100)
		if _, err := c.CreateSnapshot(ctx, name+"@s", nil); err != nil {
			t.Fatal(err)
		}
		if _, err := c.SetPlacement(ctx, name, api.Placement{Sites: []string{"ams", "fra"}}); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range names {
		testkit.Eventually(t, "both sites have a copy of "+name, func() bool {
			v, err := a.Get(ctx, api.KindVolume, name)
			return err == nil && copyAt(v, "a").Current && copyAt(v, "b").Current
		})
	}
	if _, err := c.CreateVolume(ctx, api.CreateVolume{Name: "only there", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "base", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.CreateSnapshot(ctx, "base@s", nil); err != nil {
		t.Fatal(err)
	}
	if _, err := c.CreateVolume(ctx, api.CreateVolume{Name: "clone", From: "base@s"}); err != nil {
		t.Fatal(err)
	}
	c.stop()
	testkit.Eventually(t, "c can be removed", func() bool {
		_, err := a.RemoveHost(ctx, "c", api.RemoveOptions{Force: true})
		return err == nil
	})
	testkit.Eventually(t, "b knows that c was removed", func() bool {
		var known meta.Host
		err := b.cluster.View(meta.GroupNamespace, func(s *meta.State) { known, _ = s.Host(c.disk()) })
		return err == nil && known.State == meta.HostRemoved
	})

	w := a.mustGet(t, "promoted").Where
	if !strings.Contains(w.Unknown, "removed") || len(w.CanSwitchOff) != 2 || copyAt(api.Volume{Where: w}, "c").Host != "" {
		t.Errorf("the volume of a removed host: %+v", w)
	}
	for _, off := range w.CanSwitchOff {
		if off.OK || !strings.Contains(off.Reason, "host c, was removed") {
			t.Errorf("site %s of a volume without an owner: %+v", off.Site, off)
		}
	}
	_, snapshot := b.CreateSnapshot(ctx, "promoted@t", nil)
	_, move := b.Move(ctx, "promoted", api.Move{To: "fra"}, nil)
	_, rollback := b.Rollback(ctx, "promoted@s", api.RemoveOptions{}, nil)
	for what, err := range map[string]error{"snapshot": snapshot, "move": move, "rollback": rollback} {
		hint, ok := errors.AsType[*scstore.HintError](err)
		if !errors.Is(err, scstore.ErrRemoved) || !ok || !strings.Contains(hint.Hint, "scstore volume promote --to SITE promoted") {
			t.Errorf("%s of a volume whose owner was removed: %v", what, err)
		}
	}

	if r, err := b.Promote(ctx, "promoted", api.Promote{To: "fra"}); err != nil || r.Epochs != 0 || r.To != "b" || r.Owner != "c" {
		t.Fatalf("promote: %+v, %v", r, err)
	}
	testkit.Eventually(t, "b writes it", func() bool { return b.mustGet(t, "promoted").Where.Here == "owner" })
	if _, err := a.CreateSnapshot(ctx, "promoted@t", nil); err != nil {
		t.Errorf("snapshot after the promote: %v", err)
	}
	if _, err := a.Move(ctx, "promoted", api.Move{To: "ams"}, nil); err != nil {
		t.Errorf("move after the promote: %v", err)
	}
	guest := a.dial(t, "promoted")
	check(t, guest, fill(1, 10000), 100)

	_, err := b.Promote(ctx, "only there", api.Promote{To: "fra"})
	if hint, ok := errors.AsType[*scstore.HintError](err); !ok || strings.Contains(hint.Hint, "start host") || !strings.Contains(hint.Hint, "--lose-everything") {
		t.Errorf("promote of what was at the removed host alone: %v", err)
	}
	for _, name := range []string{"removed@s", "removed", "forced@s", "forced", "only there", "clone", "base@s", "base"} {
		if _, err := b.Remove(ctx, api.KindVolume, name, api.RemoveOptions{Force: strings.HasPrefix(name, "forced")}); err != nil {
			t.Errorf("remove %s of a removed host: %v", name, err)
		}
	}
	for _, name := range []string{"promoted@s", "promoted@t", "promoted"} {
		if _, err := b.Remove(ctx, api.KindVolume, name, api.RemoveOptions{Force: true}); err != nil {
			t.Errorf("remove %s after the promote: %v", name, err)
		}
	}
	testkit.Eventually(t, "nothing is left", func() bool {
		sure(a.GC(ctx, nil))(t) // it empties the trash
		sure(b.GC(ctx, nil))(t)
		list, err := a.List(ctx, api.KindVolume)
		return err == nil && len(list) == 0 && len(a.blocks.Tables()) == 0 && len(b.blocks.Tables()) == 0
	})
}

// A volume that was never placed is all at its owner: nobody goes on without it unless
// told to, and the refusal changes nothing.
//
//test:slow
func TestSites_PromoteOfWhatNobodyHasIsRefused(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	if _, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	write(t, c.dial(t, "v"), fill(1, 10000), 100)
	fence := a.mustGet(t, "v").Where.Fence
	c.stopFor(t, a, b)
	if _, err := a.Promote(ctx, "v", api.Promote{To: "fra"}); !errors.Is(err, scstore.ErrUnreachable) {
		t.Errorf("promote: %v", err)
	}
	if got := a.mustGet(t, "v").Where; got.Fence != fence || got.Owner != "c" {
		t.Errorf("a promote that was refused changed the owner: %+v", got)
	}
	plan, err := a.Promote(ctx, "v", api.Promote{To: "fra", DryRun: true})
	if err != nil || !plan.Anew || plan.Bytes != nil || plan.SizeBytes != 1<<20 {
		t.Errorf("the plan is %+v, %v", plan, err)
	}
	r, err := a.Promote(ctx, "v", api.Promote{To: "fra", LoseEverything: true})
	if err != nil || !r.Anew || r.To != "b" {
		t.Fatalf("promote with --lose-everything: %+v, %v", r, err)
	}
	testkit.Eventually(t, "b writes it", func() bool { return b.mustGet(t, "v").Where.Here == "owner" })
	check(t, b.dial(t, "v"), fill(0, 10000), 100)
}
