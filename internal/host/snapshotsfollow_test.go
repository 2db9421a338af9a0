package host

import (
	"testing"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

func TestSnapshots_FollowTheirVolume(t *testing.T) {
	t.Parallel()
	ctx, a := t.Context(), serveHost(t, Options{Site: "ams", Name: "a"})
	b := a.joined(t, "fra", "b")
	done(a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 8192}))
	for i, name := range []string{"v@one", "v@two"} {
		a.overwrite(t, "v", byte(i+1))
		done(a.CreateSnapshot(ctx, name, nil))
	}
	a.overwrite(t, "v", 3)
	done(a.Move(ctx, "v", api.Move{To: "fra"}, nil))
	if got := done(b.Rollback(ctx, "v@two", api.RemoveOptions{DryRun: true}, nil)); got.LostBytes != 8192 {
		t.Errorf("the dry run says %+v", got)
	}
	if got := done(b.Diff(ctx, "v@two", "v@one", 0)); len(got.Ranges) != 1 || got.Ranges[0].LengthBytes != 8192 {
		t.Errorf("the snapshots differ in %+v", got)
	}
	done(b.CreateVolume(ctx, api.CreateVolume{Name: "clone", From: "v@one"}))
	done(b.SetPlacement(ctx, "v", api.Placement{Sites: []string{"fra"}}))
	testkit.Eventually(t, "the old host has deleted its copy", func() bool { return len(a.blocks.Tables()) == 0 })
	done(b.Rollback(ctx, "v@two", api.RemoveOptions{}, nil))
	for name, want := range map[string]byte{"v": 2, "v@one": 1, "clone": 1} {
		c := b.dial(t, name)
		check(t, c, fill(want, 8192), 0)
		_ = c.Close()
	}
}
