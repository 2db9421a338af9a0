package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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
	snapshots, drills chan struct{} // have an element for each that runs
	running           sync.WaitGroup

	mu     sync.Mutex // is a leaf
	chores map[choreKey]*chore
}

type choreKey struct {
	lead  scstore.VolumeID
	drill bool
}

// chore is the state of the snapshots of one family, or of its drills.
type chore struct {
	known, ended time.Time
	runs         bool
	failure      failure
}

func newScheduler(st *state, commands Commands) *scheduler {
	return &scheduler{state: st, commands: commands, snapshots: make(chan struct{}, MaxSnapshotting), drills: make(chan struct{}, 1), chores: map[choreKey]*chore{}}
}

// with calls f with a chore, and returns its state afterwards.
func (sc *scheduler) with(key choreKey, f func(*chore)) chore {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.chores[key] == nil {
		sc.chores[key] = &chore{known: time.Now()}
	}
	f(sc.chores[key])
	return *sc.chores[key]
}

func (sc *scheduler) chore(key choreKey) chore { return sc.with(key, func(*chore) {}) }

// keep forgets the chores of all but some families.
func (sc *scheduler) keep(leads map[scstore.VolumeID]bool) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	maps.DeleteFunc(sc.chores, func(key choreKey, c *chore) bool { return !leads[key.lead] && !c.runs })
}

// start begins what is due for a family.
func (sc *scheduler) start(ctx context.Context, f *family, p rules.Policy) {
	if key := (choreKey{lead: f.lead()}); p.Schedules() && (sc.snapshotDue(f, p) || len(sc.expired(f, p)) > 0) {
		sc.run(ctx, key, sc.snapshots, func() error { return sc.snapshot(ctx, f.lead(), f.group) })
	} else if p.Schedules() {
		sc.with(key, func(c *chore) { c.failure.note(nil) })
	}
	if late, _ := sc.drillLateBy(f, p); late > 0 {
		sc.run(ctx, choreKey{f.lead(), true}, sc.drills, func() error {
			_, err := sc.commands.Drill(ctx, f.name, api.Drill{Port: p.DrillPort})
			return err
		})
	}
}

// run does a chore in the background as soon as there is a slot, unless it runs already or has just failed.
func (sc *scheduler) run(ctx context.Context, key choreKey, slots chan struct{}, work func() error) {
	sc.with(key, func(c *chore) {
		if c.runs || c.failure.err != nil && time.Since(c.ended) < retryAfter {
			return
		}
		c.runs = true
		sc.running.Go(func() {
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return
			}
			err := work()
			<-slots
			sc.with(key, func(c *chore) {
				c.runs, c.ended = false, time.Now()
				c.failure.note(err)
			})
		})
	})
}

// snapshotDue reports whether a period lacks its snapshot, and the family has changed since its last scheduled one.
func (st *state) snapshotDue(f *family, p rules.Policy) (due bool) {
	zone, _ := zoneOf(p) // it was checked when the policy was set
	machine, _ := rules.DecodeMachine(f.machine)
	heads, changed := map[scstore.VolumeID]scstore.Position{}, false
	st.view(f.group, func(s *meta.State) {
		due = rules.Due(s.Snapshots(f.lead()), p, wallclock.Now().In(zone))
		for _, id := range f.ids {
			if r, _ := s.Get(id); due && id != machine.Seed {
				heads[id] = r.Head
				changed = changed || !slices.ContainsFunc(s.Snapshots(id), func(snap meta.Snap) bool {
					_, scheduled := rules.Scheduled(snap)
					return scheduled && snap.Position == r.Head
				})
			}
		}
	})
	for id, head := range heads {
		changed = changed || st.Replicas().Unsealed(id, head)
	}
	return due && changed
}

// decisions says which scheduled snapshots of a family stay. One on which a clone is based stays at all disks.
func (st *state) decisions(f *family, p rules.Policy) (list []rules.Decision) {
	zone, _ := zoneOf(p) // it was checked when the policy was set
	now, _ := st.now()
	st.view(f.group, func(s *meta.State) {
		list = rules.Retain(s.Snapshots(f.lead()), p, now.In(zone))
		for i, d := range list {
			if !d.Stays && slices.ContainsFunc(f.ids, func(id scstore.VolumeID) bool { return len(s.Keepers(id, d.Name, s.Level())) > 0 }) {
				list[i].Stays, list[i].Reasons = true, []string{"a clone is based on it"}
			}
		}
	})
	return list
}

func (st *state) expired(f *family, p rules.Policy) []rules.Decision {
	return slices.DeleteFunc(st.decisions(f, p), func(d rules.Decision) bool { return d.Stays })
}

// snapshot takes the snapshot that is due, and removes those that have expired. The first disk loses its part last, so
// that a later round completes an interrupted removal.
func (sc *scheduler) snapshot(ctx context.Context, lead scstore.VolumeID, g meta.GroupID) (err error) {
	ctx, cancel := context.WithTimeout(retry.Ensure(ctx), snapshotTimeout)
	defer cancel()
	if err := sc.catchUp(ctx); err != nil {
		return err
	}
	f, ok := sc.familyOf(lead, g)
	if !ok || f.owner != sc.Here {
		return nil
	}
	p := sc.policyOf(sc.policies(), &f)
	if sc.snapshotDue(&f, p) {
		zone, _ := zoneOf(p) // it was checked when the policy was set
		err = sc.take(ctx, &f, rules.SnapshotName(wallclock.Now().In(zone)))
	}
	for _, d := range sc.expired(&f, p) {
		for _, id := range slices.Backward(f.ids) {
			if failed := sc.propose(ctx, g, meta.DeleteSnapshot{ID: id, Name: d.Name}); failed != nil && !errors.Is(failed, scstore.ErrNotFound) {
				return errors.Join(err, fmt.Errorf("remove snapshot %s: %w", d.Name, failed))
			}
		}
	}
	return err
}

// take takes one snapshot. A guest whose agent does not freeze it still gets one, as after a loss of power.
func (sc *scheduler) take(ctx context.Context, f *family, name string) error {
	if f.machine == "" {
		_, err := sc.commands.CreateSnapshot(ctx, f.name+"@"+name, nil)
		return err
	}
	_, frozen := sc.commands.SnapshotVM(ctx, f.name, api.SnapshotVM{Snapshot: name, Quiesce: true})
	if frozen == nil || errors.Is(frozen, scstore.ErrBusy) {
		return frozen
	}
	_, err := sc.commands.SnapshotVM(ctx, f.name, api.SnapshotVM{Snapshot: name})
	if err == nil && !errors.Is(frozen, scstore.ErrUnreachable) { // which says that the guest has no agent
		sc.Tell(ctx, api.Event{Kind: api.EventVM, Subject: f.name, Text: fmt.Sprintf("machine %s was not frozen for snapshot %s: %v", f.name, name, frozen)})
	}
	return err
}

// lastDrill returns the verdict of the last drill of a family's VM, or nil.
func (st *state) lastDrill(f *family) (last *api.DrillVerdict) {
	if f.machine != "" {
		st.view(f.group, func(s *meta.State) { _ = json.Unmarshal([]byte(s.Past().Memo(f.lead(), meta.MemoDrill)), &last) }) // without a memo it stays nil
	}
	return last
}

// drillLateBy returns for how long a drill has been due, and after how long it is overdue.
func (sc *scheduler) drillLateBy(f *family, p rules.Policy) (late, grace time.Duration) {
	if p.DrillEveryMs == 0 || f.machine == "" {
		return 0, 0
	}
	every, last := milliseconds(p.DrillEveryMs), sc.lastDrill(f)
	switch grace = min(every, drillGrace); {
	case last == nil, last.At.Sub(wallclock.Now()) > maxSkew:
		return time.Since(sc.chore(choreKey{f.lead(), true}).known) - retryAfter, grace
	case !last.Passed:
		every = grace
	}
	return wallclock.Now().Sub(last.At) - every, grace
}

// problems reports scheduled snapshots that fail, and drills that have failed or are overdue.
func (sc *scheduler) problems(f *family, p rules.Policy) (list []problem) {
	if p.Schedules() && f.owner == sc.Here {
		if failed := sc.chore(choreKey{lead: f.lead()}).failure; failed.err != nil && time.Since(failed.since) > failingAfter {
			list = append(list, f.problem("snapshots", "", "the scheduled snapshots of %s fail: %v", f.name, failed.err))
		}
	}
	if f.machine == "" {
		return list
	}
	hint := "fix the cause, then repeat the drill: scstore vm drill " + shell.Operand(f.name)
	if last := sc.lastDrill(f); last != nil && !last.Passed {
		list = append(list, f.problem("drill", hint, "the last drill of %s has failed: %s", f.name, last.Failure))
	} else if late, grace := sc.drillLateBy(f, p); late > grace {
		list = append(list, f.problem("overdue", "see why with scstore vm drill "+shell.Operand(f.name), "the drill of %s is overdue by %s", f.name, userinput.ShowDuration(late)))
	}
	return list
}
