package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
)

// Policies changes policies.
type Policies struct{ *state }

// holder is the folder or the volume that has a policy. The policy of a VM is that of its first disk.
type holder struct {
	volume scstore.VolumeID // zero for a folder
	folder string           // as in policyTable
}

func (h holder) covers(f *history.Family) bool {
	below := func(path string) bool { return strings.HasPrefix(path, h.folder) }
	return f.InUse && (slices.Contains(f.IDs, h.volume) || h.volume.IsZero() && (below(f.Name) || slices.ContainsFunc(f.Paths, below)))
}

// edit returns a copy of the table, and in it the policies of a holder, which the caller may change.
func (t *policyTable) edit(h holder) (*policyTable, byTarget) {
	next, own := &policyTable{folders: maps.Clone(t.folders), volumes: maps.Clone(t.volumes)}, byTarget{}
	if h.volume.IsZero() {
		maps.Copy(own, t.folders[h.folder])
		next.folders[h.folder] = own
	} else {
		maps.Copy(own, t.volumes[h.volume])
		next.volumes[h.volume] = own
	}
	return next, own
}

// SetBackupPolicy is that of api.Backups.
func (ps *Policies) SetBackupPolicy(ctx context.Context, req api.SetBackupPolicy) (api.BackupPolicyChange, error) {
	out, err := ps.set(retry.Ensure(ctx), req)
	if err != nil {
		return api.BackupPolicyChange{}, fmt.Errorf("backup policy of %q: %w", req.Name, err)
	}
	return out, nil
}

func (ps *Policies) set(ctx context.Context, req api.SetBackupPolicy) (out api.BackupPolicyChange, err error) {
	if err := ps.Families.CatchUp(ctx); err != nil {
		return out, err
	}
	h, err := ps.holderOf(ctx, req.Name, req.Of)
	if err != nil {
		return out, err
	}
	next, own := ps.policyTable().edit(h)
	byTenant, ofCluster := caller.NeedCluster(ctx, scstore.RoleOperator) != nil, own.ofCluster()
	if out.Previous = own.describe(req.Name); !req.Remove {
		own[req.Target], err = ps.check(req.BackupPolicy, byTenant)
	} else if maps.DeleteFunc(own, func(target string, _ policy) bool { return cmp.Or(req.Target, target) == target }); len(own) == len(out.Previous) {
		err = scstore.Hint(fmt.Errorf("it has no policy of its own: %w", scstore.ErrNotFound), "list the policies with scstore backup ls")
	}
	if byTenant && !maps.Equal(own.ofCluster(), ofCluster) {
		err = fmt.Errorf("the policy was set by an operator of the cluster: %w", scstore.ErrDenied)
	}
	if out.Policies, out.DryRun = own.describe(req.Name), req.DryRun; err == nil {
		err = ps.forecast(next, h, own, &out)
	}
	if err != nil || req.DryRun {
		return out, err
	}
	if h.volume.IsZero() {
		if h.volume, err = ps.MakeFolder(ctx, h.folder); err != nil {
			return out, err
		}
	}
	_, err = ps.Log.Propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: h.volume, Field: meta.Setting{Tag: meta.TagBackup, Value: own.encode()}})
	return out, err
}

// check converts the policy of a request. Errors: ErrInvalid, ErrNotFound, ErrDenied.
func (ps *Policies) check(req api.BackupPolicy, byTenant bool) (policy, error) {
	p, least := policy{req.KeepMs, cmp.Or(req.EveryMs, DefaultEvery.Milliseconds()), byTenant}, ps.policyTable().above(req.Name, byTarget.ofCluster)[req.Target]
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
func (st *state) holderOf(ctx context.Context, name string, of api.Subject) (h holder, err error) {
	if err := st.settleFiles(ctx, name); err != nil {
		return h, err
	}
	if isFolder(name) && of == "" {
		return holder{folder: strings.TrimPrefix(name, "/")}, st.Families.CheckFolder(name)
	}
	f, err := st.Families.Named(name, of)
	if err != nil {
		return h, err
	} else if !f.InUse {
		return h, fmt.Errorf("it belongs to a drill: %w", scstore.ErrInvalid)
	}
	return holder{volume: f.IDs[max(slices.Index(f.Paths, name), 0)]}, needFamily(ctx, &f)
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

func needFamily(ctx context.Context, f *history.Family) error {
	return caller.Need(ctx, scstore.RoleOperator, append([]string{f.Name}, f.Paths...)...)
}

// forecast adds to a report what a table would change. Errors: ErrNoSpace.
func (ps *Policies) forecast(next *policyTable, h holder, own byTarget, out *api.BackupPolicyChange) error {
	var others, shortened []string
	targets := len(own)
	for _, f := range ps.Families.With(next.concerned) {
		if !h.covers(&f) {
			continue
		}
		before, after := ps.policyTable().resolve(&f), next.resolve(&f)
		if out.Covers, targets = out.Covers+1, max(targets, len(after)); !slices.Equal(after.describe(""), own.describe("")) {
			others = append(others, f.Name)
		}
		if slices.ContainsFunc(after.describe(""), func(p api.BackupPolicy) bool { return p.KeepMs < before[p.Target].KeepMs }) {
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
