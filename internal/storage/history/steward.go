package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/userinput"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/history/rules"
)

const (
	// surveyInterval is the least time between two surveys, and restFactor how much longer than a survey the pause is.
	surveyInterval = 2 * time.Second
	restFactor     = 2000
	// policyPoll is how soon a host notices a policy that was set at another one.
	policyPoll = 500 * time.Millisecond
	// failingAfter is how long restore points or snapshots may fail before that is a problem, so that a move is none.
	failingAfter = 30 * time.Second
	// maxLocking limits the volumes that get a copy of their locked policy at the same time.
	maxLocking = 32
)

// Steward looks at all families with a policy: after a change of the state, and once a minute. It asks for the restore
// points that no write announces, starts what is scheduled, and finds the promises that are not kept.
type Steward struct {
	*state
	recorder *Recorder
	wake     chan struct{}
	problems atomic.Pointer[[]problem]
}

// problem is a promise of a policy that is not kept.
type problem struct {
	api.Finding
	what  string // stays the same while the problem lasts
	owner meta.HostID
}

// Findings returns the problems of the last survey.
func (s *Steward) Findings() (list []api.Finding) {
	for _, p := range *cmp.Or(s.problems.Load(), new([]problem)) {
		list = append(list, p.Finding)
	}
	return list
}

// Collector returns the metric that counts them.
func (s *Steward) Collector() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "scstore_history_problems", Help: "Histories that are shorter than their policy, and snapshots and drills that have failed or are overdue.",
	}, func() float64 { return float64(len(s.Findings())) })
}

// Serve works until ctx ends.
func (s *Steward) Serve(ctx context.Context, commands Commands) {
	if !s.awaitCurrent(ctx) {
		return
	}
	sc := newScheduler(s.state, commands)
	defer sc.running.Wait()
	var next, minute time.Time
	for last, version := (&table{}), uint64(0); sleep(ctx, policyPoll, s.wake); {
		t, now := s.policies(), wallclock.Now().Truncate(time.Minute)
		changed := !t.equal(last)
		if !changed && now.Equal(minute) && (time.Now().Before(next) || s.version() == version && len(s.Findings()) == 0) {
			continue
		}
		begun := time.Now()
		last, version, minute = t, s.version(), now
		locks := s.survey(ctx, t, sc, changed)
		if next = begun.Add(max(surveyInterval, restFactor*time.Since(begun))); changed {
			signal(s.recorder.wake)
		}
		s.recordLocks(ctx, locks)
	}
}

// survey looks at each family once, and returns the locks that have to be recorded.
func (s *Steward) survey(ctx context.Context, t *table, sc *scheduler, changed bool) (locks []lockChange) {
	var problems []problem
	owned, known := map[scstore.VolumeID]bool{}, map[scstore.VolumeID]bool{}
	for _, f := range s.families(t.concerned) {
		if !f.mayHavePolicy() {
			continue
		}
		p := s.policyOf(t, &f)
		known[f.lead()], problems = true, slices.Concat(problems, s.pointProblems(&f, p), sc.problems(&f, p))
		if f.owner != s.Here {
			continue
		}
		locks = append(locks, s.lockChanges(t, &f)...)
		if sc.start(ctx, &f, p); p.KeepMs > 0 {
			owned[f.lead()] = true
			if s.recorder.trackOf(&f); changed || !s.upToDate(&f) {
				s.recorder.want(&f)
			}
		}
	}
	s.recorder.keepTracks(owned)
	sc.keep(known)
	s.alert(ctx, problems)
	return locks
}

func (f *family) problem(what, hint, format string, args ...any) problem {
	return problem{api.Finding{Severity: api.SeverityWarning, Subject: f.name, Message: fmt.Sprintf(format, args...), Hint: hint}, what, f.owner}
}

// pointProblems reports a history that is shorter than its policy, or that gets no new points, and an interrupted rollback.
func (s *Steward) pointProblems(f *family, p rules.Policy) (list []problem) {
	if text := s.shortfall(f, p); text != "" {
		hint := "check the usage with scstore df; then free space, or change the policy: scstore history set NAME --keep TIME --max-size SIZE"
		list = append(list, f.problem("window", hint, "the history of %s %s", f.name, text))
	}
	spared, failed := s.recorder.status(f)
	s.view(f.group, func(state *meta.State) {
		if f.owner == s.Here && f.machine != "" && len(spared) == 0 && state.Past().Memo(f.lead(), meta.MemoRollback) != "" {
			list = append(list, f.problem("rollback", "repeat scstore vm rollback", "a rollback of %s is not complete, so it cannot start", f.name))
		}
	})
	if p.KeepMs > 0 && failed.err != nil && time.Since(failed.since) > failingAfter {
		list = append(list, f.problem("points", "", "%s has got no restore point for %v: %v", f.name, time.Since(failed.since).Round(time.Second), failed.err))
	}
	return list
}

// shortfall continues a sentence about a history that lack of space has made shorter than its policy; empty otherwise.
func (st *state) shortfall(f *family, p rules.Policy) (text string) {
	now, _ := st.now()
	st.view(f.group, func(s *meta.State) {
		if p.KeepMs == 0 || now.UnixMilli()-s.Past().CutAtMs(f.lead()) >= p.KeepMs {
			return
		}
		window := time.Duration(0)
		if points := s.Past().Points(f.lead()); len(points) > 0 {
			window = max(now.Sub(time.UnixMilli(points[0].AtMs)), 0)
		}
		if p.LockMs > 0 {
			text = fmt.Sprintf("has lost restore points for lack of space, and reaches back %s of %s", userinput.ShowDuration(window), userinput.ShowDuration(milliseconds(p.KeepMs)))
		} else if window < milliseconds(p.KeepMs) {
			text = fmt.Sprintf("reaches back only %s instead of %s, for lack of space", userinput.ShowDuration(window), userinput.ShowDuration(milliseconds(p.KeepMs)))
		}
	})
	return text
}

// alert makes events of the problems that begin and end. Every host follows all of them, and the owner tells.
func (s *Steward) alert(ctx context.Context, now []problem) {
	before := *cmp.Or(s.problems.Swap(&now), new([]problem))
	tell := func(these, notIn []problem, state, prefix string) {
		known := map[[2]string]bool{}
		for _, p := range notIn {
			known[[2]string{p.Subject, p.what}] = true
		}
		for _, p := range these {
			if p.owner == s.Here && !known[[2]string{p.Subject, p.what}] {
				s.Tell(ctx, api.Event{Kind: api.EventAlert, Subject: p.Subject, Text: prefix + p.Message, Fields: map[string]string{"state": state}})
			}
		}
	}
	tell(now, before, "begun", "")
	tell(before, now, "ended", "no longer: ")
}

// lockChange is another copy of a locked policy for one volume (I2).
type lockChange struct {
	group meta.GroupID
	op    meta.SetMemo
	event *api.Event // if the volume is leaving a policy that stays as it is
}

func (s *Steward) lockChanges(t *table, f *family) (list []lockChange) {
	earlier, later := s.now()
	final, present := t.resolve(f, rules.Setting.Final), t.resolve(f, func(s rules.Setting) rules.Policy { return s.Policy })
	for i, was := range f.locks {
		next := was.At(earlier.UnixMilli()).Change(final, later.UnixMilli())
		if next.Policy.LockMs == 0 {
			next = rules.Setting{}
		}
		if next == was {
			continue
		}
		c := lockChange{group: f.group, op: meta.SetMemo{ID: f.ids[i], Memo: meta.MemoLock, Text: next.Encode()}}
		if at := time.UnixMilli(next.NextAtMs).UTC().Format(time.RFC3339); next.NextAtMs != 0 && final == present {
			text := fmt.Sprintf("volume %s is leaving a locked history policy, which holds for it until %s", f.paths[i], at)
			c.event = &api.Event{Kind: string(api.KindVolume), Subject: f.paths[i], Text: text, Fields: map[string]string{"effective_at": at}}
		}
		list = append(list, c)
	}
	return list
}

func (s *Steward) recordLocks(ctx context.Context, list []lockChange) {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(maxLocking)
	for _, c := range list {
		all.Go(func() error {
			err := s.propose(ctx, c.group, c.op)
			if err == nil && c.event != nil {
				s.Tell(ctx, *c.event)
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		s.Logger.Debug("a volume has not got its locked policy yet", "err", err)
	}
}
