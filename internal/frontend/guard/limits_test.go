package guard_test

import (
	"errors"
	"testing"

	"scstore"
	"scstore/internal/api"
)

func TestLimits_OnlyTheirRoleLiftsThem(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s, other := two(t)
	must(s.CreateProject(ctx, api.SetProject{Name: "p"}))
	tenant := other.with(t, s.user(t, "tenant", "p", scstore.RoleOperator))
	ranks := []*api.Client{tenant, other.with(t, s.user(t, "lead", "p", scstore.RoleAdmin)), s.Client}
	must(s.CreateVolume(ctx, api.CreateVolume{Name: "p/slow/db", SizeBytes: mib}))
	must(s.CreateVolume(ctx, api.CreateVolume{Name: "p/web", SizeBytes: mib}))
	// The VM has the id of the root folder, whose limit must neither be the VM's nor end with it.
	must(s.CreateVM(ctx, api.CreateVM{Name: "p/web", UUID: scstore.RootFolder.String(), CPUs: 1, MemoryBytes: 32 * mib, Volumes: []string{"p/web"}}))
	set := func(c *api.Client, req api.SetLimit, iops int64) error {
		if iops > 0 {
			req.Rates = &api.Rates{IOPS: iops}
		}
		return errorOf(c.SetLimit(ctx, req))
	}
	want := func(what string, err, sentinel error) {
		t.Helper()
		if !errors.Is(err, sentinel) {
			t.Errorf("%s: %v, want %v", what, err, sentinel)
		}
	}
	check(t, errors.Join(set(s.Client, api.SetLimit{Folder: "/"}, 9000), set(s.Client, api.SetLimit{Folder: "secret/"}, 1)))
	for _, req := range []api.SetLimit{{Folder: "p/"}, {Volume: "p/web"}, {VM: "p/web"}} {
		for i, setter := range ranks {
			check(t, set(setter, req, 100))
			for _, lower := range ranks[:i] {
				want("a lower role raises it", set(lower, req, 1000), scstore.ErrDenied)
				want("a lower role removes it", set(lower, req, 0), scstore.ErrDenied)
			}
		}
		check(t, set(s.Client, req, 0))
		want("the limit of a lower role comes back", set(tenant, req, 0), scstore.ErrNotFound)
	}
	want("the whole cluster", set(tenant, api.SetLimit{Folder: "/"}, 0), scstore.ErrDenied)
	want("another project", set(tenant, api.SetLimit{Folder: "secret/"}, 0), scstore.ErrNotFound)
	want("two names", set(tenant, api.SetLimit{Volume: "p/web", VM: "p/web"}, 1), scstore.ErrInvalid)

	check(t, set(s.Client, api.SetLimit{Folder: "p/slow/"}, 100))
	want("a volume leaves the folder", errorOf(tenant.Rename(ctx, api.KindVolume, "p/slow/db", "p/slower")), scstore.ErrDenied)
	must(tenant.Rename(ctx, api.KindVolume, "p/slow/db", "p/slow/deep/db"))
	want("a folder leaves the folder", errorOf(tenant.Rename(ctx, api.KindVolume, "p/slow/deep", "p/deep")), scstore.ErrDenied)
	must(tenant.Rename(ctx, api.KindVolume, "p/slow", "p/fast"))
	must(tenant.RemoveVM(ctx, "p/web", api.RemoveOptions{}))
	if list := must(tenant.Limits(ctx)); len(list) != 2 || list[0].Folder != "/" || list[1].Folder != "p/fast/" || list[1].SetBy != scstore.RankClusterAdmin {
		t.Errorf("the tenant sees %+v, want the limits of / and p/fast/", list)
	}
	must(s.Rename(ctx, api.KindVolume, "p/fast/deep/db", "p/db"))
}
