package api

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"
	"time"

	"scstore"
	"scstore/internal/api/caller"
)

// Backups manages backups. The methods of Calls describe the calls. Those that ask a target may fail with ErrUnreachable,
// ErrDenied, ErrNoSpace and ErrCorrupt.
type Backups interface {
	AddBackupTarget(ctx context.Context, req AddBackupTarget) (BackupTarget, error)
	SetBackupTarget(ctx context.Context, name string, req SetBackupTarget) (BackupTarget, error)
	TestBackupTarget(ctx context.Context, name string) (BackupTarget, error)
	RemoveBackupTarget(ctx context.Context, name string) (BackupTarget, error)
	SetBackupPolicy(ctx context.Context, req SetBackupPolicy) (BackupPolicyChange, error)
	BackupStatus(ctx context.Context) (BackupStatus, error)
	BackUp(ctx context.Context, req BackUp, progress func(done, total int64)) (BackupReport, error)
	ListBackups(ctx context.Context, q BackupQuery) (BackupList, error)
	RestoreBackup(ctx context.Context, req RestoreBackup) (Restored, error)
	VerifyBackups(ctx context.Context, req VerifyBackups, progress func(done, total int64)) (BackupVerification, error)
	RemoveBackups(ctx context.Context, req RemoveBackups) (BackupRemoval, error)
}

// needForBackups checks a role for a name, which may be that of a folder or of the whole cluster.
func needForBackups(ctx context.Context, role scstore.Role, name string) error {
	if name == "/" {
		return caller.NeedCluster(ctx, role)
	}
	return caller.Need(ctx, role, name)
}

var addBackupTarget = declare(op[with[AddBackupTarget], BackupTarget]{
	id: "AddBackupTarget", route: "POST /v1/backup/targets", rule: need(admin, InCluster), created: true,
	serve: func(ctx context.Context, s Service, in with[AddBackupTarget]) (BackupTarget, error) {
		return s.AddBackupTarget(ctx, in.Body)
	},
	audit: func(_ with[AddBackupTarget], t BackupTarget) Change {
		return changed(EventBackupTarget, t.Name, "was added", "url", t.URL, "endpoint", t.Endpoint, "key_id", t.KeyID)
	},
})

// AddBackupTarget tests a folder or a bucket, and adds it as a target for backups.
func (c Calls) AddBackupTarget(ctx context.Context, req AddBackupTarget) (BackupTarget, error) {
	return addBackupTarget.call(ctx, c, with[AddBackupTarget]{req})
}

var setBackupTarget = declare(op[namedWith[SetBackupTarget], BackupTarget]{
	id: "SetBackupTarget", route: "POST /v1/backup/targets/{name}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in namedWith[SetBackupTarget]) (BackupTarget, error) {
		return s.SetBackupTarget(ctx, in.Name, in.Body)
	},
	audit: func(_ namedWith[SetBackupTarget], t BackupTarget) Change {
		return changed(EventBackupTarget, t.Name, "was changed", "lock_ms", number(t.LockMs), "bytes_per_second", number(t.BytesPerSecond),
			"url", t.URL, "endpoint", t.Endpoint, "read_only", strconv.FormatBool(t.ReadOnly), "verify_every_ms", number(t.VerifyEveryMs))
	},
})

// SetBackupTarget changes the settings or the location of a target, and tests it at all hosts.
func (c Calls) SetBackupTarget(ctx context.Context, name string, req SetBackupTarget) (BackupTarget, error) {
	return setBackupTarget.call(ctx, c, namedWith[SetBackupTarget]{name, req})
}

var testBackupTarget = declare(op[named, BackupTarget]{
	id: "TestBackupTarget", route: "POST /v1/backup/targets/{name}/test", rule: need(admin, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in named) (BackupTarget, error) {
		return s.TestBackupTarget(ctx, in.Name)
	},
	unaudited: "it changes nothing",
})

// TestBackupTarget checks that this host can write, read and delete at a target.
func (c Calls) TestBackupTarget(ctx context.Context, name string) (BackupTarget, error) {
	return testBackupTarget.call(ctx, c, named{name})
}

var removeBackupTarget = declare(op[named, BackupTarget]{
	id: "RemoveBackupTarget", route: "DELETE /v1/backup/targets/{name}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in named) (BackupTarget, error) {
		return s.RemoveBackupTarget(ctx, in.Name)
	},
	audit: func(in named, _ BackupTarget) Change { return changed(EventBackupTarget, in.Name, "was removed") },
})

// RemoveBackupTarget makes the cluster forget a target and its key. The backups there stay.
func (c Calls) RemoveBackupTarget(ctx context.Context, name string) (BackupTarget, error) {
	return removeBackupTarget.call(ctx, c, named{name})
}

var setBackupPolicy = declare(op[with[SetBackupPolicy], BackupPolicyChange]{
	id: "SetBackupPolicy", route: "POST /v1/backup/policies", rule: need(operator, InAny),
	serve: func(ctx context.Context, s Service, in with[SetBackupPolicy]) (BackupPolicyChange, error) {
		return s.SetBackupPolicy(ctx, in.Body)
	},
	also: func(ctx context.Context, in with[SetBackupPolicy]) error {
		return needForBackups(ctx, operator, in.Body.Name)
	},
	changesVM: func(in with[SetBackupPolicy]) string { return in.Body.Name },
	audit: func(in with[SetBackupPolicy], v BackupPolicyChange) Change {
		policies, _ := json.Marshal(v.Policies) // they have only numbers and texts
		return changed(EventBackup, in.Body.Name, "has another policy", "policies", string(policies)).unless(v.DryRun)
	},
})

// SetBackupPolicy replaces or removes the backup policy of a volume, a VM or a folder for one target.
func (c Calls) SetBackupPolicy(ctx context.Context, req SetBackupPolicy) (BackupPolicyChange, error) {
	return setBackupPolicy.call(ctx, c, with[SetBackupPolicy]{req})
}

var backupStatus = declare(op[none, BackupStatus]{
	id: "BackupStatus", route: "GET /v1/backup", rule: need(reader, InAny).orHost(),
	serve: func(ctx context.Context, s Service, _ none) (BackupStatus, error) {
		return s.BackupStatus(ctx)
	},
})

// BackupStatus lists the targets, the policies, the state of each backup, and the running restores. It asks no target.
func (c Calls) BackupStatus(ctx context.Context) (BackupStatus, error) {
	return backupStatus.call(ctx, c, none{})
}

var backUp = declare(op[with[BackUp], BackupReport]{
	id: "BackUp", route: "POST /v1/backup/now", rule: need(operator, InAny).orHost(), job: "backup",
	about: func(in with[BackUp]) string { return in.Body.Name },
	work: func(ctx context.Context, s Service, in with[BackUp], progress progress) (BackupReport, error) {
		return s.BackUp(ctx, in.Body, progress)
	},
	also: func(ctx context.Context, in with[BackUp]) error {
		return needForBackups(ctx, operator, cmp.Or(in.Body.Name, "/"))
	},
	unaudited: "its job is an event",
})

// BackUp makes backups now. If it is asked for several, those that fail are in the report, and are no error.
func (c Calls) BackUp(ctx context.Context, req BackUp, progress func(done, total int64)) (BackupReport, error) {
	return backUp.follow(ctx, c, with[BackUp]{req}, progress)
}

var listBackups = declare(op[BackupQuery, BackupList]{
	id: "ListBackups", route: "GET /v1/backups", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, in BackupQuery) (BackupList, error) {
		return s.ListBackups(ctx, in)
	},
	also: func(ctx context.Context, in BackupQuery) error { return needForBackups(ctx, reader, in.Name) },
})

// ListBackups reads from the targets which backups they have, also those of other clusters.
func (c Calls) ListBackups(ctx context.Context, q BackupQuery) (BackupList, error) {
	return listBackups.call(ctx, c, q)
}

var restoreBackup = declare(op[with[RestoreBackup], Restored]{
	id: "RestoreBackup", route: "POST /v1/backup/restore", rule: need(operator, InAny),
	serve: func(ctx context.Context, s Service, in with[RestoreBackup]) (Restored, error) {
		return s.RestoreBackup(ctx, in.Body)
	},
	rearranges: rearrangedByRestore,
	also: func(ctx context.Context, in with[RestoreBackup]) error {
		if in.Body.Name == SettingsName {
			return caller.NeedCluster(ctx, admin)
		}
		return caller.Need(ctx, operator, in.Body.Name, in.Body.As)
	},
	audit: func(_ with[RestoreBackup], v Restored) Change {
		return changed(EventBackup, v.Backup.Name, "was restored", "as", v.Name, "target", v.Backup.Target, "at", v.Backup.At.Format(time.RFC3339)).unless(v.DryRun)
	},
})

// RestoreBackup creates a VM or a volume from a backup. It can be used at once, and its blocks follow. For the name "/" it
// adds the accounts, projects, networks and policies that the cluster lacks. It never replaces anything. If the request
// could mean several backups, it fails as invalid and lists them.
func (c Calls) RestoreBackup(ctx context.Context, req RestoreBackup) (Restored, error) {
	return restoreBackup.call(ctx, c, with[RestoreBackup]{req})
}

var verifyBackups = declare(op[with[VerifyBackups], BackupVerification]{
	id: "VerifyBackups", route: "POST /v1/backup/verify", rule: need(operator, InAny), job: "verify",
	about: func(in with[VerifyBackups]) string { return in.Body.Name },
	work: func(ctx context.Context, s Service, in with[VerifyBackups], progress progress) (BackupVerification, error) {
		return s.VerifyBackups(ctx, in.Body, progress)
	},
	also: func(ctx context.Context, in with[VerifyBackups]) error {
		return needForBackups(ctx, operator, in.Body.Name)
	},
	unaudited: "its job is an event, and damage is an alert",
})

// VerifyBackups checks backups at their targets. Damage is in the report, and is no error.
func (c Calls) VerifyBackups(ctx context.Context, req VerifyBackups, progress func(done, total int64)) (BackupVerification, error) {
	return verifyBackups.follow(ctx, c, with[VerifyBackups]{req}, progress)
}

var removeBackups = declare(op[with[RemoveBackups], BackupRemoval]{
	id: "RemoveBackups", route: "POST /v1/backup/remove", rule: need(admin, InCluster), job: "prune",
	serve: func(ctx context.Context, s Service, in with[RemoveBackups]) (BackupRemoval, error) {
		return s.RemoveBackups(ctx, in.Body)
	},
	audit: func(in with[RemoveBackups], v BackupRemoval) Change {
		return changed(EventBackup, in.Body.Name, "was deleted", "target", in.Body.Target, "backups", number(v.Removed)).unless(v.DryRun || v.Removed == 0)
	},
})

// RemoveBackups deletes backups for good, also those of other clusters.
func (c Calls) RemoveBackups(ctx context.Context, req RemoveBackups) (BackupRemoval, error) {
	return removeBackups.call(ctx, c, with[RemoveBackups]{req})
}
