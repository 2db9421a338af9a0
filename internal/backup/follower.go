package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
)

const (
	tickInterval = 500 * time.Millisecond
	// The pause after a survey grows with the VMs and volumes that it has looked at, up to longestRest.
	restForEach = 5 * time.Millisecond
	longestRest = 30 * time.Second
)

// Follower makes the backups of everything that this host owns, when they are due.
type Follower struct {
	*state
	patrol   patrol
	findings atomic.Pointer[[]api.Finding]

	mu   sync.Mutex // is a leaf
	jobs map[jobKey]*job
}

// jobOf returns the job of a subject, which is not forgotten before the caller has called release.
func (f *Follower) jobOf(key jobKey) (j *job, release func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if j = f.jobs[key]; j == nil {
		j = &job{state: f.state, key: key, turn: make(turn, 1), begun: time.Now(), seenAt: time.Now()}
		f.jobs[key] = j
	}
	j.users.Add(1)
	return j, func() { j.users.Add(-1) }
}

// Serve works until ctx ends. In a cluster that has never had a target, it only looks whether there is one.
func (f *Follower) Serve(ctx context.Context) {
	for version := uint64(0); version == 0; _, version = entry[[]targetRecord](f.state, targetsKey) {
		if !sleep(ctx, tickInterval) {
			return
		}
	}
	var running sync.WaitGroup
	defer func() {
		running.Wait()
		for _, p := range f.targets.all() {
			p.store.Close()
		}
	}()
	if !f.Families.AwaitCurrent(ctx) {
		return
	}
	running.Go(func() { f.patrol.serve(ctx) })
	var owned []*job
	var surveyed time.Time
	for version, rest := uint64(0), time.Duration(0); ctx.Err() == nil; sleep(ctx, tickInterval) {
		if now := f.Families.Version(); now != version && time.Since(surveyed) >= rest || time.Since(surveyed) >= longestRest {
			version, surveyed = now, time.Now()
			families := f.concernedFamilies()
			owned, rest = f.survey(f.subjectsOf(families...)), time.Duration(len(families))*restForEach
		}
		for _, j := range owned {
			if j.takeIfDue() {
				running.Go(func() { j.follow(ctx) })
			}
		}
	}
}

// survey finds the problems of the whole cluster, and returns the jobs of this host.
func (f *Follower) survey(subjects []subject) (owned []*job) {
	var findings []api.Finding
	wanted := map[jobKey]bool{}
	for _, s := range subjects {
		if !s.InUse {
			continue
		}
		r := f.recordOf(&s)
		if findings = append(findings, f.problemsOf(&s, &r)...); s.Owner == f.Here {
			j, release := f.jobOf(s.key())
			release()
			j.notice(&s, &r)
			owned, wanted[j.key] = append(owned, j), true
		}
	}
	for _, p := range f.targets.sorted() {
		findings = append(findings, f.findingsAt(p)...)
	}
	f.findings.Store(&findings)
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.jobs, func(key jobKey, j *job) bool { return !wanted[key] && j.users.Load() == 0 && len(j.turn) == 0 })
	return owned
}

// problemsOf returns what the log knows to be wrong with the backups of a subject.
func (st *state) problemsOf(s *subject, r *record) (list []api.Finding) {
	add := func(holds bool, hint, text string) {
		if holds {
			list = append(list, api.Finding{Severity: api.SeverityWarning, Subject: s.Name, Message: s.sentence(text), Hint: hint})
		}
	}
	damaged, _ := st.damageOf(r)
	add(s.place == nil && s.policy.exists(), "add the target, or remove the policy with scstore backup unset", "there is no such target")
	add(r.Late != "", "see scstore backup ls", r.Late)
	add(len(damaged) > 0, "make a new backup with scstore backup now", "the newest backup is damaged, or builds on one that is")
	add(r.Pruning.Problem != "", "see scstore backup ls NAME, and scstore backup verify", r.Pruning.Problem)
	if drill := st.lastDrill(s); drill != nil {
		add(!drill.Passed, "fix the cause, then run scstore vm drill VM --from TARGET again", "the last drill has failed: "+drill.Failure)
	}
	return list
}

func (s *subject) sentence(problem string) string {
	return fmt.Sprintf("backup of %s at target %s: %s", s.title(), s.target, problem)
}

// lastDrill returns the verdict of the last drill from the target of a subject, or nil.
func (st *state) lastDrill(s *subject) *api.DrillVerdict {
	var v api.DrillVerdict
	if s.IsVM {
		st.view(s.Group, func(state *meta.State) {
			_ = json.Unmarshal([]byte(state.Past().Memo(s.IDs[0], meta.MemoBackupDrill)), &v) // most VMs have none
		})
	}
	if v.From != s.target {
		return nil
	}
	return &v
}
