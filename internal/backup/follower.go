package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/annex"
	"scstore/internal/api"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/problem"
)

// MaxFollowing limits the subjects that a host works on at the same time. Most of them only wait for their turn at a target,
// so the limit is high enough that a slow target does not keep the backups to other targets waiting.
const MaxFollowing = 1 << 14

// targetsInterval is the time between two looks at the targets and the settings, whose owner changes with the leader.
const targetsInterval = time.Second

// Follower makes the backups of everything that this host owns, when they are due, and finds the problems of all backups.
type Follower struct {
	*state
	patrol *patrol
	due    *control.Queue[jobKey]

	mu   sync.Mutex // is a leaf
	jobs map[jobKey]*job
}

func newFollower(st *state, catalog *Catalog) *Follower {
	f := &Follower{state: st, patrol: newPatrol(catalog), jobs: map[jobKey]*job{}}
	f.due = control.NewQueue(control.Task[jobKey]{
		Name: "backups", Reconcile: f.reconcileJob, Workers: MaxFollowing, NeedsCurrentState: true, ReportsFailures: true,
	})
	return f
}

func (f *Follower) tasks() []control.Runnable {
	families := f.families.NewQueue(family.Task{
		Name:        "backup policies",
		Tag:         meta.TagBackup,
		ConcernsAll: changesCircumstances,
		Candidates:  func() family.Selector { return f.policies.Tree().Candidates(withMarks) },
		Reconcile: func(_ context.Context, of *family.Family) (control.Result, error) {
			return control.Result{Problems: f.examine(*of)}, nil
		},
	})
	targets := control.NewQueue(control.Task[control.Single]{
		Name: "backup targets", Keys: control.SingleKey, NeedsCurrentState: true,
		Concerns: func(_ meta.GroupID, op meta.Op) control.Concern[control.Single] {
			_, isPut := op.(annex.Put)
			return control.Concern[control.Single]{All: isPut}
		},
		Reconcile: func(context.Context, control.Single) (control.Result, error) {
			return control.Result{Problems: f.examineTargets(), Again: targetsInterval}, nil
		},
	})
	return []control.Runnable{families, targets, f.due, f.patrol.queue}
}

// changesCircumstances reports whether an operation changes a target, or the damage that later backups have to replace.
func changesCircumstances(op meta.Op) bool {
	put, isPut := op.(annex.Put)
	return isPut && (put.Key == targetsKey || put.Key == damagedBasesKey || strings.HasPrefix(put.Key, damageKey))
}

// jobOf returns the job of a subject, which is not forgotten before the caller has called release.
func (f *Follower) jobOf(key jobKey) (j *job, release func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	j = f.jobs[key]
	if j == nil {
		j = &job{state: f.state, key: key, turn: make(turn, 1), begun: time.Now(), seenAt: time.Now()}
		f.jobs[key] = j
		f.due.Ensure(key) // which also forgets the job when it is no longer needed
	}
	j.users.Add(1)
	return j, func() { j.users.Add(-1) }
}

// forget forgets the job of a subject, and reports whether it has. It cannot while a command uses the job.
func (f *Follower) forget(key jobKey) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if j := f.jobs[key]; j != nil && j.users.Load() > 0 {
		return false
	}
	delete(f.jobs, key)
	return true
}

// reconcileJob does what is due for one subject.
func (f *Follower) reconcileJob(ctx context.Context, key jobKey) (result control.Result, err error) {
	s, ok := f.subjectAt(key)
	if ok && s.InTrash && s.Owner == f.Here {
		if err := f.outdateRecord(ctx, &s); err != nil {
			return result, err
		}
	}
	if !ok || !s.InUse() || s.Owner != f.Here || !s.policy.exists() && !f.hasRecord(&s) {
		if !f.forget(key) {
			result.Again = idlePoll
		}
		return result, nil
	}
	j, release := f.jobOf(key)
	defer release()
	result.Again, err = j.follow(ctx, &s)
	return result, err
}

// outdateRecord makes sure that a subject in the trash gets another backup if it is undeleted. Something else may have its name
// meanwhile, and after the loss of the cluster the name means whatever was backed up under it last.
func (st *state) outdateRecord(ctx context.Context, s *subject) error {
	r := st.recordOf(s)
	if r.Fingerprint == "" {
		return nil
	}
	r.Fingerprint = ""
	return st.storeRecord(ctx, s, &r, nil)
}

// hasRecord reports whether the log keeps anything for a subject.
func (st *state) hasRecord(s *subject) bool {
	if len(s.IDs) == 0 {
		return st.entryVersion(settingsKey+s.target) != 0
	}
	return slices.ContainsFunc(s.IDs, func(id scstore.VolumeID) bool { return st.markOf(s, id).Target != "" })
}

// examine returns the problems of a family's backups. At the owner, it makes sure that each subject has its job.
func (f *Follower) examine(of family.Family) (problems []problem.Problem) {
	if of.InTrash && of.Owner == f.Here {
		for _, s := range f.subjectsOf(of) {
			f.due.Wake(s.key())
		}
	}
	if !of.InUse() {
		return nil
	}
	for _, s := range f.subjectsOf(of) {
		r := f.recordOf(&s)
		problems = append(problems, f.problemsOf(&s, &r)...)
		if s.Owner != f.Here {
			continue
		}
		j, release := f.jobOf(s.key())
		if j.notice(&s, &r) {
			f.due.Wake(j.key)
		} else {
			f.due.Ensure(j.key)
		}
		release()
	}
	return problem.AnnouncedIf(of.Owner == f.Here, problems...)
}

// examineTargets is examine for the settings and for the targets themselves.
func (f *Follower) examineTargets() []problem.Problem {
	f.patrol.startDue()
	if f.entryVersion(targetsKey) == 0 { // the cluster has never had a target
		return nil
	}
	settings := f.settingsFamily()
	problems := f.examine(settings)
	for _, p := range f.targets.sorted() {
		problems = append(problems, f.problemsAt(p)...)
	}
	return problem.AnnouncedIf(settings.Owner == f.Here, problems...)
}

// problemsOf returns what the log knows to be wrong with the backups of a subject.
func (st *state) problemsOf(s *subject, r *record) (list []problem.Problem) {
	add := func(holds bool, kind *problem.Kind, detail string) {
		if holds {
			p := kind.Of(s.Name, problem.Values{"backup": s.sentence(""), "reason": detail, "error": detail})
			p.Key = s.target
			list = append(list, p)
		}
	}
	damaged, _ := st.damageOf(r)
	add(s.place == nil && s.policy.exists(), problem.TargetMissing, "")
	if r.unreadable != nil {
		add(true, problem.BackupLate, r.unreadable.Error())
	}
	add(r.Late != "", problem.BackupLate, r.Late)
	add(len(damaged) > 0, problem.NewestBackupDamaged, "")
	add(r.Pruning.Problem != "", problem.PruningFailed, r.Pruning.Problem)
	if drill := st.lastDrill(s); drill != nil {
		add(!drill.Passed, problem.BackupDrillFailed, drill.Failure)
	}
	return list
}

func (s *subject) sentence(problem string) string {
	return fmt.Sprintf("backup of %s at target %s: %s", s.title(), s.target, problem)
}

// lastDrill returns the verdict of the last drill from the target of a subject, or nil. One that cannot be read counts as failed.
func (st *state) lastDrill(s *subject) *api.DrillVerdict {
	memo := ""
	if s.IsVM() {
		st.view(s.Group, func(state *meta.State) { memo = state.Past().Memo(s.Lead(), meta.MemoBackupDrill) })
	}
	if memo == "" {
		return nil
	}
	var last api.DrillVerdict
	if err := json.Unmarshal([]byte(memo), &last); err != nil {
		return &api.DrillVerdict{VM: s.Name, Failure: "its result cannot be read: " + err.Error()}
	}
	if last.From != s.target {
		return nil
	}
	return &last
}
