package history

import (
	"cmp"
	"context"
	"fmt"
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
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history/rules"
)

const (
	// firstPointPatience is how long a command waits for further volumes to get their first restore point.
	firstPointPatience = 5 * time.Second
	firstPointPoll     = 50 * time.Millisecond
)

// Policies lists and changes the policies.
type Policies struct{ *state }

// PolicyOf returns the policy that holds for a volume, and for its VM. Its retention is at least a former one that still holds.
func (ps *Policies) PolicyOf(id scstore.VolumeID, g meta.GroupID) rules.Policy {
	if f, ok := ps.families.Of(family.Key{ID: id, Group: g}); ok {
		p := ps.policyOf(ps.policies.Tree(), &f)
		p.KeepMs = max(p.KeepMs, ps.formerOf(&f).Policy.KeepMs)
		return p
	}
	return rules.Policy{}
}

// LocksFolder reports whether a folder has a locked policy of its own, which would end with it.
func (ps *Policies) LocksFolder(path string) bool {
	setting, _ := ps.policies.Tree().Get(policy.Folder(path))
	return ps.present()(setting).LockMs > 0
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
	list := []api.HistorySetting{}
	for _, entry := range ps.policies.List() {
		if s := entry.Policy.At(now.UnixMilli()); !s.Policy.IsZero() {
			list = append(list, describeSetting(entry.Name, s))
		}
	}
	return list, nil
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
		err = control.CatchUp(ctx, ps.Log)
	}
	if err != nil {
		return out, err
	}
	holder, err := ps.holderOf(ctx, req, wanted)
	if err != nil {
		return out, err
	}
	earlier, later := ps.now()
	t := ps.policies.Tree()
	stored, _ := t.Get(holder)
	was := stored.At(earlier.UnixMilli())
	next := was.Change(wanted, later.UnixMilli())
	before, t := t, t.With(holder, next)
	if wanted.IsZero() && was.Policy.IsZero() {
		return out, policy.NotSet("history")
	}
	if err := caller.NeedCluster(ctx, scstore.RoleAdmin); err != nil && was.Policy.LockMs+wanted.LockMs > 0 {
		return out, fmt.Errorf("lock a policy, or change a locked one: %w", err)
	}
	out = api.HistoryChange{HistorySetting: describeSetting(req.Name, next), DryRun: req.DryRun, Previous: describePolicy(was.Policy)}
	out.NewFolder = ps.policies.WouldCreate(holder)
	covered := slices.DeleteFunc(ps.families.With(t.Candidates(withPast)), func(f family.Family) bool { return !holder.Covers(&f) })
	// A user who sets a policy that keeps no more than before means all of the past, also what a former policy has kept.
	overrules := func(f *family.Family) bool {
		was, is := resolve(before, f, rules.Setting.Final), resolve(t, f, rules.Setting.Final)
		return was.KeepMs > 0 && was.With(is) == was && (is == wanted || is != was)
	}
	ps.forecast(t, covered, next.Policy, overrules, &out)
	if req.DryRun {
		return out, nil
	}
	if err := control.RaiseAll(ctx, ps.Log, meta.LevelHistory); err != nil {
		return out, err
	}
	if err := ps.policies.Set(ctx, holder, next.Encode()); err != nil {
		return out, err
	}
	for _, f := range covered {
		if !overrules(&f) {
			continue
		} else if err := ps.endFormer(ctx, &f); err != nil {
			return out, fmt.Errorf("it is set, but the former retention of %s still holds: %w", f.Name, err)
		}
	}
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

// holderOf finds the subject of a request. A folder need not exist. The policy of a VM is that of its first disk.
// Errors: ErrNotFound, ErrInvalid, ErrDenied.
func (ps *Policies) holderOf(ctx context.Context, req api.SetHistory, wanted rules.Policy) (none policy.Holder, _ error) {
	if strings.HasSuffix(req.Name, "/") && req.Of == "" {
		return policy.FindFolder(ps.Log, req.Name)
	}
	match, err := ps.families.Named(req.Name, req.Of)
	if err != nil {
		return none, err
	}
	if wanted.DrillEveryMs > 0 && !match.IsVM() {
		return none, fmt.Errorf("only a virtual machine can have drills: %w", scstore.ErrInvalid)
	}
	return policy.Holder{Volume: match.Volume}, caller.Need(ctx, scstore.RoleOperator, match.Paths...)
}

// forecast adds to a report what a table means for some families. overrules says whose former policies end.
func (ps *Policies) forecast(
	t Tree, covered []family.Family, asked rules.Policy, overrules func(*family.Family) bool, out *api.HistoryChange,
) {
	var others []string
	now, _ := ps.now()
	for _, f := range covered {
		p, former := ps.policyOf(t, &f), rules.Former{}
		if out.Covers++; p != asked {
			others = append(others, f.Name)
		}
		if !overrules(&f) {
			former = ps.formersOf(&f)[0]
		}
		ps.view(f.Group, func(s *meta.State) {
			points := s.Past().Points(f.Lead())
			if p.KeepMs > 0 {
				out.ExpiringPoints += len(former.Thin(points, p.KeepMs)) - len(rules.Thin(points, math.MaxInt64))
			} else {
				out.ExpiringPoints += len(unpromisedPoints(points, former, now))
			}
		})
		for _, s := range describeDecisions(f.Name, ps.decisionsUnder(&f, p, former)) {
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

// awaitFirstPoints waits until the owners follow a new policy, so that the next write can be undone. It returns the
// names of the families for which they do not.
func (ps *Policies) awaitFirstPoints(ctx context.Context, t Tree, covered []family.Family) (late []string) {
	before := map[scstore.VolumeID]int64{}
	for _, f := range covered {
		ps.view(f.Group, func(s *meta.State) { before[f.Lead()] = s.Past().Newest(f.Lead()).AtMs })
	}
	begun := func(f family.Family) (yes bool) {
		p, locked := ps.policyOf(t, &f), false
		ps.view(f.Group, func(s *meta.State) {
			yes, locked = s.Past().Newest(f.Lead()).AtMs != before[f.Lead()], s.Past().Memo(f.Lead(), meta.MemoLock) != ""
		})
		return (p.KeepMs == 0 || yes || ps.upToDate(&f)) && (locked || resolve(t, &f, rules.Setting.Final).LockMs == 0)
	}
	for progressed := time.Now(); len(covered) > 0 && time.Since(progressed) < firstPointPatience && ctx.Err() == nil; {
		time.Sleep(firstPointPoll)
		n := len(covered)
		covered = slices.DeleteFunc(covered, begun)
		if len(covered) < n {
			progressed = time.Now()
		}
	}
	for _, f := range covered {
		late = append(late, f.Name)
	}
	slices.Sort(late)
	return late
}
