package guard_test

import (
	"errors"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/host"
)

func TestQuota_IncludesSnapshotsOnlyIfAsked(t *testing.T) {
	t.Parallel()
	h, ctx := serve(t, host.Options{}), t.Context()
	project := api.SetProject{Name: "prod", Quota: api.Amount{Bytes: 4 * mib}}
	must(h.CreateProject(ctx, project))
	for _, name := range []string{"prod/v", "outside"} {
		must(h.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: mib}))
		must(h.CreateSnapshot(ctx, name+"@1", nil))
	}
	must(h.CreateVM(ctx, api.CreateVM{Name: "vm", CPUs: 1, MemoryBytes: 128 * mib, Volumes: []string{"prod/v"}}))
	wantUse := func(p api.Project, bytes int64) {
		t.Helper()
		if p.Used.Bytes != bytes {
			t.Fatalf("the project uses %d bytes, want %d", p.Used.Bytes, bytes)
		}
	}
	refused := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, scstore.ErrNoSpace) {
			t.Errorf("%s: %v, want ErrNoSpace", what, err)
		}
	}
	wantUse(must(h.Projects(ctx))[0], mib)
	counting := project
	counting.CountSnapshots = new(true)
	wantUse(must(h.SetProject(ctx, counting)), 2*mib)
	wantUse(must(h.SetProject(ctx, project)), 2*mib) // as a program does that does not know the field
	must(h.SnapshotVM(ctx, "vm", api.SnapshotVM{Snapshot: "2"}))
	refused("a volume with its snapshot", errorOf(h.Rename(ctx, api.KindVolume, "outside", "prod/w")))
	must(h.CreateSnapshot(ctx, "prod/v@3", nil))
	refused("a snapshot", errorOf(h.CreateSnapshot(ctx, "prod/v@4", nil)))
	refused("a snapshot of a VM", errorOf(h.SnapshotVM(ctx, "vm", api.SnapshotVM{Snapshot: "4"})))
	refused("a volume", errorOf(h.CreateVolume(ctx, api.CreateVolume{Name: "prod/x", SizeBytes: mib})))
	if _, err := h.CreateSnapshot(ctx, "prod/v@4@5", nil); err == nil {
		t.Error("a name with two @ has passed the quota")
	}
	must(h.Remove(ctx, api.KindVolume, "prod/v@1", api.RemoveOptions{}))
	must(h.CreateSnapshot(ctx, "prod/v@4", nil))
	counting.CountSnapshots = new(false)
	wantUse(must(h.SetProject(ctx, counting)), mib)
	must(h.CreateSnapshot(ctx, "prod/v@5", nil))
}

func TestSpace_TenantsSeeOnlyTheirOwn(t *testing.T) {
	t.Parallel()
	h, ctx := serve(t, host.Options{}), t.Context()
	for _, p := range []string{"mine", "secret"} {
		must(h.CreateProject(ctx, api.SetProject{Name: p}))
		must(h.CreateVolume(ctx, api.CreateVolume{Name: p + "/v", SizeBytes: mib}))
		must(h.CreateSnapshot(ctx, p+"/v@s", nil))
	}
	ann := h.with(t, h.user(t, "ann", "mine", scstore.RoleReader))
	for _, name := range []string{"", "/", "mine/"} {
		s := must(ann.Space(ctx, api.SpaceQuery{Name: name}))
		if len(s.Hosts) != 0 || len(s.Projects) != 1 || len(s.Volumes) != 1 || len(s.Snapshots) != 1 || s.Snapshots[0].Name != "mine/v@s" {
			t.Errorf("%q: %+v", name, s)
		}
	}
	for _, name := range []string{"secret/", "secret", "secret/v", "mine/../secret/v"} {
		if s, err := ann.Space(ctx, api.SpaceQuery{Name: name}); !errors.Is(err, scstore.ErrNotFound) {
			t.Errorf("%q: %+v, %v", name, s, err)
		}
	}
}
