package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/cluster"
	"scstore/internal/storage/guests"
)

// Reporter says how the backups stand, without asking a target.
type Reporter struct {
	*state
	follower *Follower
	sources  *Sources
}

// BackupStatus is that of api.Backups. Another host gets only what this one owns.
func (rp *Reporter) BackupStatus(ctx context.Context) (api.BackupStatus, error) {
	if _, passedOn := caller.Host(ctx); passedOn {
		return rp.known(true), nil
	}
	current := rp.look(ctx)
	out := rp.known(false)
	if !current {
		out.Warnings = append(out.Warnings, "this host has no quorum, and may not know the newest backups")
	}
	if len(out.Targets) > 0 {
		rp.askOthers(ctx, &out)
	}
	return out, nil
}

// known returns what this host knows.
func (rp *Reporter) known(onlyOwned bool) api.BackupStatus {
	out := api.BackupStatus{Targets: []api.BackupTarget{}, Policies: rp.listPolicies(), Subjects: []api.BackupSubject{}, Restores: []api.LiveRestore{}}
	for _, p := range rp.targets.sorted() {
		t, m := rp.describeTarget(&p.targetRecord), p.meter
		for _, f := range rp.problemsAt(p) {
			t.Warnings = append(t.Warnings, f.Message)
		}
		if rp.awaitsLocks(&p.targetRecord) {
			t.Warnings = append(t.Warnings, fmt.Sprintf("target %s has moved, and not all its backups are locked again yet", p.Name))
		}
		t.Traffic = &api.BackupTraffic{
			SentBytes: m.SentBytes.Load(), ReceivedBytes: m.ReceivedBytes.Load(), Reads: m.Reads.Load(), Writes: m.Writes.Load(), Lists: m.Lists.Load(), Deletes: m.Deletes.Load(), Failures: m.Failures.Load(),
		}
		out.Targets = append(out.Targets, t)
	}
	for _, s := range rp.subjects() {
		if r := rp.recordOf(&s); s.InUse() && (s.Owner == rp.Here || !onlyOwned) && (s.policy.exists() || r.TargetID != "") {
			out.Subjects = append(out.Subjects, rp.describeSubject(&s, &r))
		}
	}
	slices.SortFunc(out.Subjects, compareSubjects)
	for _, r := range rp.restores() {
		if r.name != "" && (r.owner == rp.Here || !onlyOwned) {
			out.Restores = append(out.Restores, rp.sources.describe(r))
		}
	}
	slices.SortFunc(out.Restores, compareRestores)
	return out
}

func compareSubjects(a, b api.BackupSubject) int {
	return cmp.Or(comparePolicies(a.BackupPolicy, b.BackupPolicy), cmp.Compare(a.Kind, b.Kind))
}

func compareRestores(a, b api.LiveRestore) int { return strings.Compare(a.Volume, b.Volume) }

func (rp *Reporter) describeSubject(s *subject, r *record) api.BackupSubject {
	out := api.BackupSubject{BackupPolicy: s.policy.describe(s.Name, s.target), Kind: api.BackupKind(s.kind()), State: api.BackupUnknown, LastDrill: rp.lastDrill(s)}
	out.From = rp.originOf(s)
	if len(r.Anchors) > 0 {
		out.NewestAt = new(timeOf(r.newest().Backup.AtMs))
	}
	if problems := rp.problemsOf(s, r); len(problems) > 0 {
		out.Problem = strings.TrimPrefix(problems[0].Message, s.sentence(""))
	}
	if bypass, has := rp.bypassOf(s); has {
		out.State, out.Problem = api.BackupChanged, bypass.String()
		return out
	}
	if s.Owner != rp.Here {
		return out
	}
	j, release := rp.follower.jobOf(s.key())
	defer release()
	running, progress, failure := j.activity()
	switch damaged, _ := rp.damageOf(r); {
	case running:
		out.State, out.Progress = api.BackupRunning, progress
	case len(damaged) > 0 || rp.changed(s, r):
		out.State = api.BackupChanged
	default:
		out.State = api.BackupCurrent
	}
	if failure != nil && out.Problem == "" {
		out.Problem = "the last attempt has failed: " + failure.Error()
	}
	return out
}

// bypassOf reports whether the guest of a subject writes to a file instead, so that an unchanged volume proves nothing.
func (st *state) bypassOf(s *subject) (note guests.Bypass, has bool) {
	if len(s.IDs) == 0 { // the cluster's settings
		return note, false
	}
	st.view(meta.GroupNamespace, func(names *meta.State) {
		note, has = guests.ParseNote[guests.Bypass](names.Settings().Value(s.IDs[0], meta.TagBypass))
	})
	return note, has
}

// activity returns whether a backup runs, how far it is, and the error of the last one.
func (j *job) activity() (running bool, progress *api.Transfer, failure error) {
	j.mu.Lock()
	g, failure := j.progress, j.failure
	j.mu.Unlock()
	if g == nil {
		return false, nil, failure
	}
	return true, g.read(), failure
}

// askOthers adds what only the owners know.
func (rp *Reporter) askOthers(ctx context.Context, out *api.BackupStatus) {
	ctx, cancel := context.WithTimeout(ctx, currentTimeout)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, h := range slices.DeleteFunc(rp.storingHosts(), func(h cluster.HostStatus) bool { return h.Disk == rp.Here }) {
		asking.Go(func() {
			var theirs api.BackupStatus
			there, err := rp.client(ctx, h.Disk)
			if err == nil {
				theirs, err = there.BackupStatus(ctx)
			}
			mu.Lock()
			defer mu.Unlock()
			if merge(out, &theirs); err != nil {
				out.Warnings = append(out.Warnings, fmt.Sprintf("host %s does not answer, so its backups and its traffic are unknown", h.Name))
			}
		})
	}
	asking.Wait()
}

func merge(into, from *api.BackupStatus) {
	replaceEqual(into.Subjects, from.Subjects, compareSubjects)
	replaceEqual(into.Restores, from.Restores, compareRestores)
	for _, t := range from.Targets {
		if i := slices.IndexFunc(into.Targets, func(own api.BackupTarget) bool { return own.Name == t.Name }); i >= 0 && t.Traffic != nil {
			sum, more := into.Targets[i].Traffic, t.Traffic
			sum.SentBytes, sum.ReceivedBytes, sum.Failures = sum.SentBytes+more.SentBytes, sum.ReceivedBytes+more.ReceivedBytes, sum.Failures+more.Failures
			sum.Reads, sum.Writes, sum.Lists, sum.Deletes = sum.Reads+more.Reads, sum.Writes+more.Writes, sum.Lists+more.Lists, sum.Deletes+more.Deletes
		}
	}
}

func replaceEqual[T any](sorted, better []T, compare func(a, b T) int) {
	for _, each := range better {
		if i, found := slices.BinarySearchFunc(sorted, each, compare); found {
			sorted[i] = each
		}
	}
}
