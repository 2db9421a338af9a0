package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history/rules"
)

// Policies changes policies.
type Policies struct{ *state }

// SetBackupPolicy is that of api.Backups.
func (ps *Policies) SetBackupPolicy(ctx context.Context, req api.SetBackupPolicy) (api.BackupPolicyChange, error) {
	out, err := ps.set(retry.Ensure(ctx), req)
	if err != nil {
		return api.BackupPolicyChange{}, fmt.Errorf("backup policy of %q: %w", req.Name, err)
	}
	return out, nil
}

func (ps *Policies) set(ctx context.Context, req api.SetBackupPolicy) (out api.BackupPolicyChange, err error) {
	if err := control.CatchUp(ctx, ps.Log); err != nil {
		return out, err
	}
	holder, err := ps.holderOf(ctx, req.Name, req.Of)
	if err != nil {
		return out, err
	}
	t := ps.policies.Tree()
	was, _ := t.Get(holder)
	own, err := ps.edit(ctx, was, req)
	if err != nil {
		return out, err
	}
	out = api.BackupPolicyChange{Previous: was.describe(req.Name), Policies: own.describe(req.Name), DryRun: req.DryRun}
	next := t.With(holder, own)
	covered := slices.DeleteFunc(ps.families.With(next.Candidates(withMarks)), func(f family.Family) bool { return !holder.Covers(&f) })
	// A user who sets a retention that is no longer than before means all backups, also those that a former one has kept.
	overrules := func(f *family.Family, target string) bool {
		was, is := resolve(t, f)[target], resolve(next, f)[target]
		isAsked := !req.Remove && target == req.Target && is.KeepMs == req.KeepMs && !own[target].ByTenant
		shortens := is.KeepMs < was.KeepMs && caller.NeedCluster(ctx, scstore.RoleOperator) == nil
		return is.exists() && (shortens || isAsked && is.KeepMs == was.KeepMs)
	}
	if err := ps.forecast(next, covered, own, overrules, &out); err != nil || req.DryRun {
		return out, err
	}
	if err := ps.policies.Set(ctx, holder, own.encode()); err != nil {
		return out, err
	}
	for _, f := range covered {
		for target := range resolve(next, &f) {
			if !overrules(&f, target) {
				continue
			} else if err := ps.endFormer(ctx, &f, target); err != nil {
				return out, fmt.Errorf("it is set, but the former retention of %s still holds: %w", f.Name, err)
			}
		}
	}
	return out, nil
}

// edit returns the policies of a holder as a request changes them. Errors: ErrInvalid, ErrNotFound, ErrDenied.
func (ps *Policies) edit(ctx context.Context, was byTarget, req api.SetBackupPolicy) (own byTarget, err error) {
	own = byTarget{}
	maps.Copy(own, was)
	byTenant := caller.NeedCluster(ctx, scstore.RoleOperator) != nil
	if req.Remove {
		maps.DeleteFunc(own, func(target string, _ targetPolicy) bool { return req.Target == "" || req.Target == target })
		if len(own) == len(was) {
			err = policy.NotSet("backup")
		}
	} else {
		own[req.Target], err = ps.check(req.BackupPolicy, byTenant)
	}
	if byTenant && !maps.Equal(own.ofCluster(), was.ofCluster()) {
		err = fmt.Errorf("the policy was set by an operator of the cluster: %w", scstore.ErrDenied)
	}
	return own, err
}

// check converts the policy of a request. Errors: ErrInvalid, ErrNotFound, ErrDenied.
func (ps *Policies) check(req api.BackupPolicy, byTenant bool) (targetPolicy, error) {
	p := targetPolicy{req.KeepMs, cmp.Or(req.EveryMs, DefaultEvery.Milliseconds()), byTenant}
	least := above(ps.policies.Tree(), req.Name, byTarget.ofCluster)[req.Target]
	if !validPeriod(p.KeepMs) || !validPeriod(p.EveryMs) {
		return p, fmt.Errorf("its retention and its interval must be between a second and %s: %w", userinput.ShowDuration(rules.MaxKeep), scstore.ErrInvalid)
	}
	if least.exists() && (p.KeepMs < least.KeepMs || p.EveryMs > least.EveryMs) && byTenant {
		return p, scstore.Hint(fmt.Errorf("the policy would keep less than the one that an operator of the cluster has set on a parent folder: %w", scstore.ErrDenied), "see the parent folder's policy with scstore backup ls")
	}
	_, err := ps.targets.writable(req.Target)
	return p, err
}

// holderOf finds what a name stands for. A folder need not exist. Errors: ErrNotFound, ErrInvalid, ErrDenied.
func (st *state) holderOf(ctx context.Context, name string, of api.Subject) (h policy.Holder, err error) {
	if err := st.settleFiles(ctx, name); err != nil {
		return h, err
	}
	if isFolder(name) && of == "" {
		return policy.FindFolder(st.Log, name)
	}
	f, err := st.families.Named(name, of)
	if err != nil {
		return h, err
	} else if !f.InUse() {
		return h, fmt.Errorf("it belongs to a drill: %w", scstore.ErrInvalid)
	}
	return policy.Holder{Volume: f.IDs[max(slices.Index(f.Paths, name), 0)]}, needFamily(ctx, &f.Family)
}

// settleFiles waits until the files that were just written through this host's mount have their volumes.
func (st *state) settleFiles(ctx context.Context, name string) (err error) {
	var files []scstore.VolumeID
	st.view(meta.GroupNamespace, func(s *meta.State) {
		if isFolder(name) {
			s.Files(func(path string, inode scstore.Inode) {
				if within(path, name) {
					files = append(files, inode.ID)
				}
			})
		} else if inode, _, missing := s.Resolve(name); missing == nil {
			files = append(files, inode.ID)
		}
	})
	for i := 0; i < len(files) && err == nil; i++ {
		err = st.Settle(ctx, files[i])
	}
	return err
}

func needFamily(ctx context.Context, f *family.Family) error {
	return caller.Need(ctx, scstore.RoleOperator, f.Names()...)
}

// forecast adds to a report what a table would change. overrules says whose former retentions end. Errors: ErrNoSpace.
func (ps *Policies) forecast(
	next Tree, covered []family.Family, own byTarget, overrules func(*family.Family, string) bool, out *api.BackupPolicyChange,
) error {
	var others, shortened []string
	targets := len(own)
	for _, f := range covered {
		formers, _ := ps.formerRetentionsOf(f.Lead())
		before, after := resolve(ps.policies.Tree(), &f), resolve(next, &f)
		if out.Covers, targets = out.Covers+1, max(targets, len(after)); !slices.Equal(after.describe(""), own.describe("")) {
			others = append(others, f.Name)
		}
		if slices.ContainsFunc(after.describe(""), func(p api.BackupPolicy) bool {
			_, hasFormer := formers[p.Target]
			return p.KeepMs < before[p.Target].KeepMs || hasFormer && overrules(&f, p.Target)
		}) {
			shortened = append(shortened, f.Name)
		}
	}
	if targets > meta.MaxBackupMarks {
		return fmt.Errorf("a volume or a VM has backups at no more than %d targets: %w", meta.MaxBackupMarks, scstore.ErrNoSpace)
	}
	if slices.Sort(others); len(others) > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("another policy applies to %s, instead or in addition: scstore backup ls shows the result", shell.Some(others)))
	}
	if slices.Sort(shortened); len(shortened) > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("this shortens the retention of %s, whose older backups are then deleted for good", shell.Some(shortened)))
	}
	return nil
}
