package guard_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
)

func TestBackups_AreOnlyTheirOwnProjects(t *testing.T) {
	t.Parallel()
	ctx, folder, key := t.Context(), t.TempDir(), strings.Repeat("5c", 32)
	s, other := two(t)
	must(s.AddBackupTarget(ctx, api.AddBackupTarget{Name: "nas", URL: folder, Key: key}))
	for _, project := range []string{"p", "q"} {
		must(s.CreateProject(ctx, api.SetProject{Name: project, Quota: api.Amount{Volumes: 2}}))
		must(s.CreateVolume(ctx, api.CreateVolume{Name: project + "/db", SizeBytes: mib}))
	}
	policy := func(name string, keep time.Duration) api.SetBackupPolicy {
		return api.SetBackupPolicy{Name: name, Target: "nas", KeepMs: keep.Milliseconds()}
	}
	must(s.SetBackupPolicy(ctx, policy("/", time.Hour)))
	theirs := must(s.BackUp(ctx, api.BackUp{}, nil)).Backups[2]

	tenant := other.with(t, s.user(t, "tenant", "p", scstore.RoleAdmin))
	seen := string(must(json.Marshal([]any{must(tenant.BackUp(ctx, api.BackUp{Name: "p/"}, nil)), must(tenant.BackupStatus(ctx)), must(tenant.ListBackups(ctx, api.BackupQuery{}))})))
	if strings.Count(seen, "p/db") != 3 || strings.Contains(seen, "q/") || strings.Contains(seen, folder) || strings.Contains(seen, "settings") {
		t.Errorf("the tenant sees %s", seen)
	}
	if ofAdmin := string(must(json.Marshal(must(s.BackupStatus(ctx))))); strings.Contains(ofAdmin, key) || must(tenant.VerifyBackups(ctx, api.VerifyBackups{}, nil)).Backups != 1 {
		t.Errorf("the tenant verifies more than its own, or an answer has the key: %s", ofAdmin)
	}
	restore := func(c api.Backups, name, id, as string) error {
		return errorOf(c.RestoreBackup(ctx, api.RestoreBackup{Name: name, ID: id, As: as, Target: "nas"}))
	}
	refused(t, "another project's", restore(tenant, "q/db", "", "p/x"), scstore.ErrNotFound)
	refused(t, "another project's, by its id", restore(tenant, "p/db", theirs.ID, "p/x"), scstore.ErrNotFound)
	refused(t, "into another project", restore(tenant, "p/db", "", "q/x"), scstore.ErrNotFound)
	refused(t, "the settings", restore(tenant, "/", "", ""), scstore.ErrDenied)
	refused(t, "less than the cluster keeps", errorOf(tenant.SetBackupPolicy(ctx, policy("p/", time.Second))), scstore.ErrDenied)
	must(s.SetBackupPolicy(ctx, policy("p/", 3*time.Hour)))
	refused(t, "in place of an admin's policy", errorOf(tenant.SetBackupPolicy(ctx, policy("p/", 2*time.Hour))), scstore.ErrDenied)
	refused(t, "the removal of that", errorOf(tenant.SetBackupPolicy(ctx, api.SetBackupPolicy{Name: "p/", Remove: true})),
		scstore.ErrDenied)
	must(tenant.SetBackupPolicy(ctx, policy("p/db", 4*time.Hour)))
	must(s.SetBackupPolicy(ctx, policy("p/", 5*time.Hour)))
	if db := must(tenant.BackupStatus(ctx)).Subjects[0]; db.KeepMs != (5 * time.Hour).Milliseconds() {
		t.Errorf("its earlier policy undercuts the admin's: %+v", db)
	}
	must(0, restore(tenant, "p/db", "", "p/old"))
	refused(t, "beyond the quota", restore(tenant, "p/db", "", "p/older"), scstore.ErrNoSpace)

	must(s.Remove(ctx, api.KindVolume, "q/db", api.RemoveOptions{}))
	must(s.RemoveProject(ctx, "q", false))
	must(s.CreateProject(ctx, api.SetProject{Name: "q"}))
	next := other.with(t, s.user(t, "next", "q", scstore.RoleAdmin))
	if list := must(next.ListBackups(ctx, api.BackupQuery{})); len(list.Series) > 0 {
		t.Errorf("the next tenant sees %+v", list)
	}
	refused(t, "by the next tenant", restore(next, "q/db", "", "q/mine"), scstore.ErrNotFound)
	refused(t, "for the next tenant, by mistake", restore(s, "q/db", "", ""), scstore.ErrDenied)
}
