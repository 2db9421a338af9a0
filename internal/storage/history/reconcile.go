package history

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore/consensus/meta"
	"scstore/internal/base/userinput"
	"scstore/internal/base/wallclock"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/control/problem"
	"scstore/internal/storage/history/rules"
)

// problemInterval is how often a family with a problem is examined, because time alone ends some problems.
const problemInterval = 2 * time.Second

// reconciler examines each family that has a policy or a past. It finds the promises that are not kept, and at the owner
// it hands the work that takes time to other tasks.
type reconciler struct {
	*state
	recorder  *Recorder
	scheduler *scheduler
	locker    locker
	locks     *control.Queue[family.Key]
}

// Tasks returns the work in the background. It is called once. A schedule gives its commands as a user would.
func (p *Parts) Tasks(commands Commands) []control.Runnable {
	st := p.Recorder.state
	r := &reconciler{state: st, recorder: p.Recorder, scheduler: newScheduler(st, commands), locker: locker{st}}
	r.locks = control.NewQueue(r.locker.task())
	histories := st.families.NewQueue(family.Task{
		Name:        "histories",
		Tag:         meta.TagHistory,
		ConcernsAll: func(op meta.Op) bool { return policy.Removes(op, meta.TagFormerHistory) },
		Candidates:  func() family.Selector { return st.policies.Tree().Candidates(withPast) },
		Reconcile:   r.reconcile,
		Gone:        r.forget,
	})
	var minute time.Time
	tick := control.Every("history clock", rules.Interval, func(context.Context) error {
		p.Recorder.wakeWritten()
		if now := wallclock.Now().Truncate(time.Minute); !now.Equal(minute) { // the period of a schedule may have begun
			minute = now
			histories.WakeAll()
		}
		return nil
	})
	tick.NeedsCurrentState = true
	tasks := []control.Runnable{histories, control.NewQueue(tick), p.Recorder.points, r.locks, r.scheduler.snapshots, r.scheduler.drills}
	return append(tasks, p.Sweeper.tasks()...)
}

// Collector returns the metric that counts the problems of this package.
func Collector(problems *problem.Board) prometheus.Collector {
	opts := prometheus.GaugeOpts{
		Name: "scstore_history_problems",
		Help: "Histories that are shorter than their policy, and snapshots and drills that have failed or are overdue.",
	}
	return prometheus.NewGaugeFunc(opts, func() float64 {
		return float64(problems.Count(
			problem.HistoryShort, problem.RollbackIncomplete, problem.RestorePointsFail,
			problem.SnapshotsFail, problem.DrillFailed, problem.DrillOverdue,
		))
	})
}

func (r *reconciler) forget(key family.Key) {
	r.recorder.unfollow(key.ID)
	r.scheduler.forget(key)
}

func (r *reconciler) reconcile(_ context.Context, f *family.Family) (result control.Result, _ error) {
	if !f.InUse() {
		r.forget(f.Key())
		return result, nil
	}
	t := r.policies.Tree()
	p, owned := r.policyOf(t, f), f.Owner == r.Here
	result.Problems = problem.AnnouncedIf(owned, slices.Concat(r.pointProblems(f, p), r.scheduler.drillProblems(f, p))...)
	result.Again = r.scheduler.untilDrillChanges(f, p)
	if len(result.Problems) > 0 || owned && r.inRollback(f) { // a rollback that fails leaves no entry in the log
		result.Again = problemInterval
	}
	if owned && p.KeepMs > 0 {
		r.recorder.follow(f, p)
	} else {
		r.recorder.unfollow(f.Lead())
	}
	if !owned {
		return result, nil
	}
	if len(r.locker.changes(t, f)) > 0 {
		r.locks.Wake(f.Key())
	}
	r.scheduler.start(f, p)
	return result, nil
}

// pointProblems reports a history that is shorter than its policy, and an interrupted rollback.
func (r *reconciler) pointProblems(f *family.Family, p rules.Policy) (list []problem.Problem) {
	if text := r.shortfall(f, p); text != "" {
		list = append(list, problem.HistoryShort.Of(f.Name, problem.Values{"shortfall": text}))
	}
	if f.Owner == r.Here && r.inRollback(f) && !r.recorder.paused(f) {
		list = append(list, problem.RollbackIncomplete.Of(f.Name, nil))
	}
	return list
}

// shortfall continues a sentence about a history that lack of space has made shorter than its policy; empty otherwise.
func (st *state) shortfall(f *family.Family, p rules.Policy) (text string) {
	now, _ := st.now()
	st.view(f.Group, func(s *meta.State) {
		if p.KeepMs == 0 || now.UnixMilli()-s.Past().CutAtMs(f.Lead()) >= p.KeepMs {
			return
		}
		window := time.Duration(0)
		if points := s.Past().Points(f.Lead()); len(points) > 0 {
			window = max(now.Sub(time.UnixMilli(points[0].AtMs)), 0)
		}
		has, wanted := userinput.ShowDuration(window), userinput.ShowDuration(milliseconds(p.KeepMs))
		if p.LockMs > 0 {
			text = fmt.Sprintf("has lost restore points for lack of space, and reaches back %s of %s", has, wanted)
		} else if window < milliseconds(p.KeepMs) {
			text = fmt.Sprintf("reaches back only %s instead of %s, for lack of space", has, wanted)
		}
	})
	return text
}
