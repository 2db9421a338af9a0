package history

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/storage/history/rules"
)

// firstPointPatience is how long a command waits for further volumes to get their first restore point.
const firstPointPatience = 5 * time.Second

// Policies lists and changes the policies.
type Policies struct {
	*state
	steward *Steward
}

// PolicyOf returns the policy that holds for a volume, and for its VM.
func (ps *Policies) PolicyOf(id scstore.VolumeID, g meta.GroupID) rules.Policy {
	if f, ok := ps.familyOf(id, g); ok {
		return ps.policyOf(ps.policies(), &f)
	}
	return rules.Policy{}
}

// LocksFolder reports whether a folder has a locked policy of its own, which would end with it.
func (ps *Policies) LocksFolder(path string) bool {
	now, _ := ps.now()
	return ps.policies().folders[strings.Trim(path, "/")+"/"].At(now.UnixMilli()).Policy.LockMs > 0
}

func describePolicy(p rules.Policy) *api.HistoryPolicy {
	if p.IsZero() {
		return nil
	}
	return new(api.HistoryPolicy(p))
}

func describeSetting(name string, s rules.Setting) api.HistorySetting {
	out := api.HistorySetting{Name: name, Policy: describePolicy(s.Policy)}
	if s.NextAtMs != 0 {
		out.Next, out.NextAt = describePolicy(s.Next), new(time.UnixMilli(s.NextAtMs).UTC())
	}
	return out
}

// HistoryPolicies is that of api.Histories.
func (ps *Policies) HistoryPolicies(context.Context) ([]api.HistorySetting, error) {
	now, _ := ps.now()
	t, list := ps.policies(), []api.HistorySetting{}
	add := func(name string, s rules.Setting) {
		if s = s.At(now.UnixMilli()); name != "" && !s.Policy.IsZero() {
			list = append(list, describeSetting(name, s))
		}
	}
	for path, s := range t.folders {
		add(cmp.Or(path, "/"), s)
	}
	ps.view(meta.GroupNamespace, func(state *meta.State) {
		for id, s := range t.volumes {
			path, _ := state.Path(id)
			add(path, s)
		}
	})
	slices.SortFunc(list, func(a, b api.HistorySetting) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

// target is the folder or the volume of a policy. The policy of a VM is that of its first disk.
type target struct {
	volume scstore.VolumeID // zero for a folder
	folder string           // as in table
}

func (to target) covers(f *family) bool {
	below := func(path string) bool { return strings.HasPrefix(path, to.folder) }
	return slices.Contains(f.ids, to.volume) || to.volume.IsZero() && (below(f.name) || slices.ContainsFunc(f.paths, below))
}

// change returns a copy of the table in which a function has changed the setting of a target.
func (t *table) change(to target, f func(rules.Setting) rules.Setting) *table {
	next := &table{folders: maps.Clone(t.folders), volumes: maps.Clone(t.volumes)}
	if to.volume.IsZero() {
		next.folders[to.folder] = f(t.folders[to.folder])
	} else {
		next.volumes[to.volume] = f(t.volumes[to.volume])
	}
	return next
}

// SetHistory is that of api.Histories.
func (ps *Policies) SetHistory(ctx context.Context, req api.SetHistory) (api.HistoryChange, error) {
	out, err := ps.set(retry.Ensure(ctx), req)
	if err != nil {
		return api.HistoryChange{}, fmt.Errorf("history policy of %q: %w", req.Name, err)
	}
	return out, nil
}

func (ps *Policies) set(ctx context.Context, req api.SetHistory) (out api.HistoryChange, err error) {
	wanted, err := checkPolicy(req.Policy)
	if err == nil {
		err = ps.catchUp(ctx)
	}
	if err != nil {
		return out, err
	}
	to, err := ps.targetOf(ctx, req, wanted)
	if err != nil {
		return out, err
	}
	var was, next rules.Setting
	earlier, later := ps.now()
	t := ps.policies().change(to, func(s rules.Setting) rules.Setting {
		was = s.At(earlier.UnixMilli())
		next = was.Change(wanted, later.UnixMilli())
		return next
	})
	if wanted.IsZero() && was.Policy.IsZero() {
		return out, scstore.Hint(fmt.Errorf("it has no policy of its own: %w", scstore.ErrNotFound), "list the policies with scstore history ls")
	}
	if err := caller.NeedCluster(ctx, scstore.RoleAdmin); err != nil && was.Policy.LockMs+wanted.LockMs > 0 {
		return out, fmt.Errorf("lock a policy, or change a locked one: %w", err)
	}
	out = api.HistoryChange{HistorySetting: describeSetting(req.Name, next), DryRun: req.DryRun, Previous: describePolicy(was.Policy)}
	covered := slices.DeleteFunc(ps.families(t.concerned), func(f family) bool { return !f.mayHavePolicy() || !to.covers(&f) })
	ps.forecast(t, covered, next.Policy, &out)
	if req.DryRun {
		return out, nil
	}
	if err := ps.record(ctx, to, next); err != nil {
		return out, err
	}
	signal(ps.steward.wake)
	if late := ps.awaitFirstPoints(ctx, t, covered); len(late) > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the history of %s has not begun yet: its host is down, or is moving it", shell.Some(late)))
	}
	return out, nil
}

// checkPolicy converts the policy of a request. Errors: ErrInvalid.
func checkPolicy(asked *api.HistoryPolicy) (p rules.Policy, err error) {
	if asked == nil {
		return p, nil
	}
	if p = rules.Policy(*asked); p.Schedules() {
		p.Zone = cmp.Or(p.Zone, "UTC")
	}
	_, err = zoneOf(p)
	return p, cmp.Or(p.Check(), err)
}

// targetOf finds the subject of a request. A folder need not exist. Errors: ErrNotFound, ErrInvalid, ErrDenied.
func (ps *Policies) targetOf(ctx context.Context, req api.SetHistory, wanted rules.Policy) (to target, err error) {
	if !strings.HasSuffix(req.Name, "/") || req.Of != "" {
		sub, err := ps.find(req.Name, req.Of)
		if err == nil && wanted.DrillEveryMs > 0 && sub.machine == "" {
			err = fmt.Errorf("only a virtual machine can have drills: %w", scstore.ErrInvalid)
		}
		return target{volume: sub.volume}, cmp.Or(err, caller.Need(ctx, scstore.RoleOperator, sub.paths...))
	}
	return target{folder: strings.TrimPrefix(req.Name, "/")}, ps.checkFolder(req.Name)
}

func (st *state) checkFolder(name string) (err error) {
	path := strings.TrimSuffix(name, "/")
	if path != "" && meta.ValidateName(path) != nil {
		return scstore.Hint(fmt.Errorf("it is not the name of a folder: %w", scstore.ErrInvalid), "write a folder such as prod/db/, or / for the whole cluster")
	}
	st.view(meta.GroupNamespace, func(s *meta.State) {
		if inode, _, missing := s.Resolve(path); missing == nil && inode.Type != scstore.FileFolder {
			err = scstore.Hint(fmt.Errorf("it is not a folder: %w", scstore.ErrInvalid), "leave out the slash")
		}
	})
	return err
}

// forecast adds to a report what a table means for some families.
func (ps *Policies) forecast(t *table, covered []family, asked rules.Policy, out *api.HistoryChange) {
	var others []string
	now, _ := ps.now()
	for _, f := range covered {
		p := ps.policyOf(t, &f)
		if out.Covers++; p != asked {
			others = append(others, f.name)
		}
		ps.view(f.group, func(s *meta.State) {
			points := s.Past().Points(f.lead())
			if p.KeepMs > 0 {
				out.ExpiringPoints += len(rules.Thin(points, p.KeepMs)) - len(rules.Thin(points, math.MaxInt64))
			} else {
				out.ExpiringPoints += len(slices.DeleteFunc(points, func(p meta.RestorePoint) bool { return now.Sub(time.UnixMilli(p.AtMs)) <= rules.Grace }))
			}
		})
		for _, s := range describeDecisions(f.name, ps.decisions(&f, p)) {
			if !s.Stays {
				out.ExpiringSnapshots++
			}
			if len(out.Snapshots) < api.MaxScheduledListed {
				out.Snapshots = append(out.Snapshots, s)
			}
		}
	}
	if slices.Sort(others); len(others) > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("another policy applies to %s, instead or in addition: scstore history ls NAME shows the result", shell.Some(others)))
	}
}

func (ps *Policies) record(ctx context.Context, to target, s rules.Setting) (err error) {
	for _, g := range allGroups() {
		if _, err := ps.Log.Raise(ctx, g, meta.LevelHistory); err != nil {
			return err
		}
	}
	if to.volume.IsZero() {
		if to.volume, err = ps.MakeFolder(ctx, to.folder); err != nil {
			return err
		}
	}
	_, err = ps.Log.Propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: to.volume, Field: meta.Setting{Tag: meta.TagHistory, Value: s.Encode()}})
	return err
}

// awaitFirstPoints waits until the owners follow a new policy, so that the next write can be undone. It returns the
// names of the families for which they do not.
func (ps *Policies) awaitFirstPoints(ctx context.Context, t *table, covered []family) (late []string) {
	before := map[scstore.VolumeID]int64{}
	for _, f := range covered {
		ps.view(f.group, func(s *meta.State) { before[f.lead()] = s.Past().Newest(f.lead()).AtMs })
	}
	begun := func(f family) (yes bool) {
		p, locked := ps.policyOf(t, &f), false
		ps.view(f.group, func(s *meta.State) {
			yes, locked = s.Past().Newest(f.lead()).AtMs != before[f.lead()], s.Past().Memo(f.lead(), meta.MemoLock) != ""
		})
		return (p.KeepMs == 0 || yes || ps.upToDate(&f)) && (locked || t.resolve(&f, rules.Setting.Final).LockMs == 0)
	}
	for progressed := time.Now(); len(covered) > 0 && time.Since(progressed) < firstPointPatience && sleep(ctx, policyPoll/10, nil); {
		n := len(covered)
		if covered = slices.DeleteFunc(covered, begun); len(covered) < n {
			progressed = time.Now()
		}
	}
	for _, f := range covered {
		late = append(late, f.name)
	}
	slices.Sort(late)
	return late
}
