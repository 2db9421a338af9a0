package guard

import (
	"cmp"
	"context"

	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// RestoreBackup counts against the quota.
func (g Guard) RestoreBackup(ctx context.Context, req api.RestoreBackup) (api.Restored, error) {
	if req.Name == api.SettingsName {
		return g.Calls.RestoreBackup(ctx, req)
	}
	var ofChoice []string // a restore by id has no warnings about other backups
	return spend(ctx, g.behind, caller.Need(ctx, operator, req.Name, req.As), cmp.Or(req.As, req.Name), func() (api.Amount, error) {
		trial := req
		trial.DryRun = true
		out, err := g.Calls.RestoreBackup(ctx, trial)
		req.ID, req.At = out.Backup.FullID, "" // a larger one may be made meanwhile
		ofChoice = out.Warnings
		return out.Amount, err
	}, func() (api.Restored, error) {
		out, err := g.Calls.RestoreBackup(ctx, req)
		out.Warnings = append(ofChoice, out.Warnings...)
		return out, err
	})
}

// backups removes the hidden parts of what is said about backups.
func (s redactor) backups(v any) (known bool) {
	seen := func(p api.BackupPolicy) bool { return p.Name == "/" || s.Sees(p.Name) }
	switch v := v.(type) {
	case *api.BackupStatus:
		keep(s, &v.Targets, func(api.BackupTarget) bool { return true })
		keep(s, &v.Policies, seen)
		keep(s, &v.Subjects, func(b api.BackupSubject) bool { return s.Sees(b.Name) })
		keep(s, &v.Restores, func(r api.LiveRestore) bool { return s.Sees(r.Volume) })
		v.Warnings = s.texts(v.Warnings)
	case *api.BackupTarget:
		*v = api.BackupTarget{Name: v.Name, LockMs: v.LockMs, ReadOnly: v.ReadOnly, VerifyEveryMs: v.VerifyEveryMs, VerifiedAt: v.VerifiedAt}
	case *api.BackupSubject:
		v.From = s.text(v.From)
		if v.Problem = s.text(v.Problem); v.LastDrill != nil && s.Sees(v.LastDrill.VM) {
			s.result(v.LastDrill)
		} else {
			v.LastDrill = nil
		}
	case *api.LiveRestore:
		v.Problem = s.text(v.Problem)
	case *api.BackupPolicyChange:
		keep(s, &v.Policies, seen)
		keep(s, &v.Previous, seen)
		v.Warnings = s.texts(v.Warnings)
	case *api.BackupReport:
		keep(s, &v.Backups, func(b api.BackupOutcome) bool { return s.Sees(b.Name) })
	case *api.BackupOutcome:
		v.Failure = s.text(v.Failure)
	case *api.BackupList:
		keep(s, &v.Series, func(b api.BackupSeries) bool { return s.Sees(b.Name) })
		v.Warnings = s.texts(v.Warnings)
	case *api.Restored:
		keep(s, &v.Volumes, s.Sees)
		v.Settings, v.Warnings = nil, s.texts(v.Warnings)
	case *api.BackupVerification:
		keep(s, &v.Damage, func(d api.BackupDamage) bool { return s.Sees(d.Name) })
		v.Warnings = s.texts(v.Warnings)
	default:
		return false
	}
	return true
}
