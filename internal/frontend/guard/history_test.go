package guard_test

import (
	"errors"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

func refused(t *testing.T, what string, err, sentinel error) {
	t.Helper()
	if !errors.Is(err, sentinel) {
		t.Errorf("%s: %v, want %v", what, err, sentinel)
	}
}

func TestTrash_IsOnlyItsOwnProjects(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s, other := two(t)
	must(s.CreateProject(ctx, api.SetProject{Name: "p", Quota: api.Amount{Volumes: 1}}))
	tenant, db := other.with(t, s.user(t, "tenant", "p", scstore.RoleOperator)), api.FromTrash{Kind: api.SubjectVolume, Name: "p/db"}
	must(tenant.CreateVolume(ctx, api.CreateVolume{Name: "p/db", SizeBytes: mib}))
	must(tenant.Remove(ctx, api.KindVolume, "p/db", api.RemoveOptions{}))
	must(tenant.CreateVolume(ctx, api.CreateVolume{Name: "p/db", SizeBytes: mib}))
	refused(t, "a name that is taken", errorOf(tenant.Undelete(ctx, api.Undelete{FromTrash: db})), scstore.ErrExists)
	refused(t, "beyond the quota", errorOf(tenant.Undelete(ctx, api.Undelete{FromTrash: db, As: "p/old"})), scstore.ErrNoSpace)
	refused(t, "into another project", errorOf(tenant.Undelete(ctx, api.Undelete{FromTrash: db, As: "q/old"})), scstore.ErrNotFound)
	must(tenant.Remove(ctx, api.KindVolume, "p/db", api.RemoveOptions{}))
	if list := must(tenant.ListRemoved(ctx)); len(list) != 2 {
		t.Errorf("its own trash: %+v", list)
	}

	must(s.RemoveProject(ctx, "p", false))
	must(s.CreateProject(ctx, api.SetProject{Name: "p"}))
	next := other.with(t, s.user(t, "next", "p", scstore.RoleAdmin))
	if list, space := must(next.ListRemoved(ctx)), must(next.Space(ctx, api.SpaceQuery{})); len(list)+len(space.Volumes) > 0 {
		t.Errorf("the next tenant sees %+v and %+v", list, space.Volumes)
	}
	testkit.Eventually(t, "the next tenant has the events up to its own account, and none of the volume", func() bool {
		seen := map[string]bool{}
		must(0, next.Events(ctx, api.EventFilter{}, func(e api.Event) error { seen[e.Subject] = true; return nil }))
		return seen["next"] && !seen["p/db"]
	})
	refused(t, "the next tenant brings it back", errorOf(next.Undelete(ctx, api.Undelete{FromTrash: db, As: "p/mine"})), scstore.ErrNotFound)
	refused(t, "the next tenant purges it", errorOf(next.Purge(ctx, db)), scstore.ErrNotFound)
	refused(t, "an admin gives it to the next tenant by mistake", errorOf(s.Undelete(ctx, api.Undelete{FromTrash: db})), scstore.ErrDenied)
	must(s.Undelete(ctx, api.Undelete{FromTrash: db, As: "archive/db"}))
}

func TestHistory_NoTokenGetsAroundALock(t *testing.T) {
	t.Parallel()
	ctx, hour := t.Context(), time.Hour.Milliseconds()
	s, other := two(t)
	must(s.CreateProject(ctx, api.SetProject{Name: "p"}))
	tenant, locked := other.with(t, s.user(t, "tenant", "p", scstore.RoleAdmin)), api.HistoryPolicy{KeepMs: hour, Daily: 2, Zone: "UTC", LockMs: hour}
	must(tenant.CreateVolume(ctx, api.CreateVolume{Name: "p/safe/db", SizeBytes: mib}))
	refused(t, "a tenant locks", errorOf(tenant.SetHistory(ctx, api.SetHistory{Name: "p/safe/", Policy: &locked})), scstore.ErrDenied)
	var h api.History
	testkit.Eventually(t, "the policy has begun", func() bool {
		change := must(s.SetHistory(ctx, api.SetHistory{Name: "p/safe/", Policy: &locked}))
		h = must(tenant.History(ctx, api.HistoryQuery{Name: "p/safe/db"}))
		return len(h.Snapshots) > 0 && len(change.Warnings) == 0
	})
	refused(t, "a tenant removes the policy", errorOf(tenant.SetHistory(ctx, api.SetHistory{Name: "p/safe/"})), scstore.ErrDenied)
	refused(t, "its snapshot", errorOf(s.Remove(ctx, api.KindVolume, h.Snapshots[0].Name, api.RemoveOptions{})), scstore.ErrDenied)
	refused(t, "its point", errorOf(s.Remove(ctx, api.KindVolume, "p/safe/db@"+h.Points[0].Name, api.RemoveOptions{})), scstore.ErrInvalid)

	must(s.SetHistory(ctx, api.SetHistory{Name: "p/safe/"}))
	must(tenant.SetHistory(ctx, api.SetHistory{Name: "p/safe/db", Policy: &api.HistoryPolicy{KeepMs: 1000, MaxBytes: mib}}))
	must(tenant.Rename(ctx, api.KindVolume, "p/safe/db", "p/db"))
	refused(t, "its folder", errorOf(s.Remove(ctx, api.KindVolume, "p/safe", api.RemoveOptions{})), scstore.ErrDenied)
	refused(t, "rm --purge", errorOf(s.Remove(ctx, api.KindVolume, "p/db", api.RemoveOptions{Purge: true})), scstore.ErrDenied)
	must(s.Remove(ctx, api.KindVolume, "p/db", api.RemoveOptions{}))
	db := api.FromTrash{Kind: api.SubjectVolume, Name: "p/db"}
	refused(t, "trash rm", errorOf(s.Purge(ctx, db)), scstore.ErrDenied)
	must(other.GC(ctx, nil))
	must(tenant.Undelete(ctx, api.Undelete{FromTrash: db}))
	if now := must(tenant.History(ctx, api.HistoryQuery{Name: "p/db"})); *now.Policy != locked || now.Points[0].Name != h.Points[0].Name || len(now.Snapshots) == 0 {
		t.Errorf("after all that it has %+v: %+v", now.Policy, now)
	}
}
