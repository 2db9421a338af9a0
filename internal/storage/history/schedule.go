package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	_ "time/tzdata" // so that all hosts know the zone of a policy

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/base/wallclock"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/problem"
	"scstore/internal/storage/history/rules"
)

const (
	// MaxSnapshotting limits the scheduled snapshots that one host takes at the same time.
	MaxSnapshotting = 4
	// snapshotTimeout is well within the time in which a snapshot still counts as scheduled.
	snapshotTimeout = 5 * time.Minute
	// retryAfter is the pause after a snapshot has failed, and before the first drill.
	retryAfter = 30 * time.Second
	// A failed drill is repeated after drillGrace, and a due one is overdue after that time.
	drillGrace = time.Hour
)

// zones has the time zones that were loaded, by name.
var zones sync.Map

// zoneOf returns the zone of a policy. Errors: ErrInvalid, with UTC.
func zoneOf(p rules.Policy) (*time.Location, error) {
	if zone, known := zones.Load(p.Zone); known {
		return zone.(*time.Location), nil
	}
	zone, err := time.LoadLocation(p.Zone)
	if err != nil || p.Zone == "Local" {
		return time.UTC, scstore.Hint(fmt.Errorf("time zone %.80q: %w", p.Zone, scstore.ErrInvalid), "write a time zone such as Europe/Berlin or UTC")
	}
	zones.Store(p.Zone, zone)
	return zone, nil
}

// scheduler takes the scheduled snapshots of the families that this host owns, and begins their drills.
type scheduler struct {
	*state
	commands          Commands
	snapshots, drills *control.Queue[family.Key]

	mu        sync.Mutex               // is a leaf
	firstSeen map[family.Key]time.Time // of the VMs whose policy asks for drills, and that have had none
}

func newScheduler(st *state, commands Commands) *scheduler {
	sc := &scheduler{state: st, commands: commands, firstSeen: map[family.Key]time.Time{}}
	task := control.Task[family.Key]{FirstRetry: retryAfter, LastRetry: retryAfter, NeedsCurrentState: true}
	task.Name, task.Reconcile, task.Workers = "scheduled snapshots", sc.reconcileSnapshots, MaxSnapshotting
	sc.snapshots = control.NewQueue(task)
	task.ReportsFailures = true
	task.Name, task.Reconcile, task.Workers = "scheduled drills", sc.reconcileDrill, 1
	sc.drills = control.NewQueue(task)
	return sc
}

func (sc *scheduler) forget(key family.Key) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	delete(sc.firstSeen, key)
}

// seenFor returns the time since the first call for a family.
func (sc *scheduler) seenFor(key family.Key) time.Duration {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if _, seen := sc.firstSeen[key]; !seen {
		sc.firstSeen[key] = time.Now()
	}
	return time.Since(sc.firstSeen[key])
}

// start begins what is due for a family, unless that is running or has just failed.
func (sc *scheduler) start(f *family.Family, p rules.Policy) {
	if p.Schedules() && (sc.snapshotDue(f, p) || len(sc.expired(f, p)) > 0) {
		sc.snapshots.Ensure(f.Key())
	}
	if late, _ := sc.drillLateBy(f, p); late > 0 {
		sc.drills.Ensure(f.Key())
	}
}

func (sc *scheduler) reconcileSnapshots(ctx context.Context, key family.Key) (result control.Result, err error) {
	err = sc.snapshot(ctx, key)
	if f, ok := sc.ownedFamily(key); ok && err != nil {
		result.Problems = append(result.Problems, problem.SnapshotsFail.Of(f.Name, problem.Values{"error": err.Error()}))
	}
	return result, err
}

func (sc *scheduler) reconcileDrill(ctx context.Context, key family.Key) (result control.Result, err error) {
	f, ok := sc.ownedFamily(key)
	if !ok {
		return result, nil
	}
	p := sc.policyOf(sc.policies.Tree(), &f)
	if late, _ := sc.drillLateBy(&f, p); late > 0 {
		_, err = sc.commands.Drill(ctx, f.Name, api.Drill{Port: p.DrillPort})
	}
	return result, err
}

// snapshotDue reports whether a period lacks its snapshot, and the family has changed since its last scheduled one.
func (st *state) snapshotDue(f *family.Family, p rules.Policy) (due bool) {
	zone, _ := zoneOf(p) // it was checked when the policy was set
	heads, changed := map[scstore.VolumeID]scstore.Position{}, false
	st.view(f.Group, func(s *meta.State) {
		due = rules.Due(s.Snapshots(f.Lead()), p, wallclock.Now().In(zone))
		for _, id := range f.IDs {
			if r, _ := s.Get(id); due && (!f.IsVM() || id != f.VM.Seed) {
				heads[id] = r.Head
				changed = changed || !slices.ContainsFunc(s.Snapshots(id), func(snap meta.Snap) bool {
					_, scheduled := rules.Scheduled(snap)
					return scheduled && snap.Position == r.Head
				})
			}
		}
	})
	for id, head := range heads {
		changed = changed || st.Replicas.Unsealed(id, head)
	}
	return due && changed
}

// decisions says which scheduled snapshots of a family stay. One on which a clone is based stays at all disks.
func (st *state) decisions(f *family.Family, p rules.Policy) []rules.Decision {
	return st.decisionsUnder(f, p, st.formerOf(f))
}

func (st *state) decisionsUnder(f *family.Family, p rules.Policy, former rules.Former) (list []rules.Decision) {
	zone, _ := zoneOf(p) // it was checked when the policy was set
	formerZone, _ := zoneOf(former.Policy)
	now, _ := st.now()
	st.view(f.Group, func(s *meta.State) {
		list = former.Retain(s.Snapshots(f.Lead()), p, now.In(zone), formerZone)
		for i, d := range list {
			if !d.Stays && slices.ContainsFunc(f.IDs, func(id scstore.VolumeID) bool { return len(s.Keepers(id, d.Name, s.Level())) > 0 }) {
				list[i].Stays, list[i].Reasons = true, []string{"a clone is based on it"}
			}
		}
	})
	return list
}

func (st *state) expired(f *family.Family, p rules.Policy) []rules.Decision {
	return slices.DeleteFunc(st.decisions(f, p), func(d rules.Decision) bool { return d.Stays })
}

// snapshot takes the snapshot that is due, and removes those that have expired. The first disk loses its part last, so
// that a later round completes an interrupted removal.
func (sc *scheduler) snapshot(ctx context.Context, key family.Key) (err error) {
	ctx, cancel := context.WithTimeout(retry.Ensure(ctx), snapshotTimeout)
	defer cancel()
	if err := control.CatchUp(ctx, sc.Log); err != nil {
		return err
	}
	f, ok := sc.ownedFamily(key)
	if !ok {
		return nil
	}
	p := sc.policyOf(sc.policies.Tree(), &f)
	if sc.snapshotDue(&f, p) {
		zone, _ := zoneOf(p) // it was checked when the policy was set
		err = sc.take(ctx, &f, rules.SnapshotName(wallclock.Now().In(zone)))
	}
	for _, d := range sc.expired(&f, p) {
		for _, id := range slices.Backward(f.IDs) {
			failed := sc.propose(ctx, f.Group, meta.DeleteSnapshot{ID: id, Name: d.Name})
			if failed != nil && !errors.Is(failed, scstore.ErrNotFound) {
				return errors.Join(err, fmt.Errorf("remove snapshot %s: %w", d.Name, failed))
			}
		}
	}
	return err
}

// take takes one snapshot. A guest whose agent does not freeze it still gets one, as after a loss of power.
func (sc *scheduler) take(ctx context.Context, f *family.Family, name string) error {
	if !f.IsVM() {
		_, err := sc.commands.CreateSnapshot(ctx, f.Name+"@"+name, nil)
		return err
	}
	_, frozen := sc.commands.SnapshotVM(ctx, f.Name, api.SnapshotVM{Snapshot: name, Quiesce: true})
	if frozen == nil || errors.Is(frozen, scstore.ErrBusy) {
		return frozen
	}
	_, err := sc.commands.SnapshotVM(ctx, f.Name, api.SnapshotVM{Snapshot: name})
	if err == nil && !errors.Is(frozen, scstore.ErrUnreachable) { // which says that the guest has no agent
		text := fmt.Sprintf("machine %s was not frozen for snapshot %s: %v", f.Name, name, frozen)
		sc.Tell(ctx, api.Event{Kind: api.EventVM, Subject: f.Name, Text: text})
	}
	return err
}

// lastDrill returns the verdict of the last drill of a family's VM, or nil. One that cannot be read counts as failed.
func (st *state) lastDrill(f *family.Family) *api.DrillVerdict {
	memo := ""
	st.view(f.Group, func(s *meta.State) { memo = s.Past().Memo(f.Lead(), meta.MemoDrill) })
	if memo == "" || !f.IsVM() {
		return nil
	}
	var last api.DrillVerdict
	if err := json.Unmarshal([]byte(memo), &last); err != nil {
		return &api.DrillVerdict{VM: f.Name, Failure: "its result cannot be read: " + err.Error()}
	}
	return &last
}

// drillLateBy returns for how long a drill has been due, and after how long it is overdue.
func (sc *scheduler) drillLateBy(f *family.Family, p rules.Policy) (late, grace time.Duration) {
	if p.DrillEveryMs == 0 || !f.IsVM() {
		sc.forget(f.Key())
		return 0, 0
	}
	every, last := milliseconds(p.DrillEveryMs), sc.lastDrill(f)
	grace = min(every, drillGrace)
	switch {
	case last == nil, last.At.Sub(wallclock.Now()) > maxSkew:
		return sc.seenFor(f.Key()) - retryAfter, grace
	case !last.Passed:
		every = grace
	}
	return wallclock.Now().Sub(last.At) - every, grace
}

// untilDrillChanges returns the time until the drill of a family becomes due or overdue; 0 if neither lies ahead.
func (sc *scheduler) untilDrillChanges(f *family.Family, p rules.Policy) time.Duration {
	late, grace := sc.drillLateBy(f, p)
	switch {
	case grace == 0 || late > grace:
		return 0
	case late > 0:
		return grace - late + time.Millisecond
	}
	return time.Millisecond - late
}

// drillProblems reports a drill that has failed or is overdue.
func (sc *scheduler) drillProblems(f *family.Family, p rules.Policy) []problem.Problem {
	if !f.IsVM() {
		return nil
	}
	values := problem.Values{"operand": shell.Operand(f.Name)}
	if last := sc.lastDrill(f); last != nil && !last.Passed {
		values["error"] = last.Failure
		return []problem.Problem{problem.DrillFailed.Of(f.Name, values)}
	}
	if late, grace := sc.drillLateBy(f, p); late > grace {
		values["time"] = userinput.ShowDuration(late)
		return []problem.Problem{problem.DrillOverdue.Of(f.Name, values)}
	}
	return nil
}
