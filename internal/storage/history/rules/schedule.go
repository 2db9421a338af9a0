package rules

import (
	"fmt"
	"slices"
	"time"

	"scstore/consensus/meta"
)

// snapshotLayout is the form of a scheduled snapshot's name. The offset tells the two hours apart that have the same
// number when summer time ends.
const snapshotLayout = "scheduled-2006-01-02T1504Z0700"

// snapshotDelay is how long it may take from choosing the name of a snapshot to taking it.
const snapshotDelay = 10 * time.Minute

// SnapshotName returns the name for a scheduled snapshot that is taken now, in the zone of its policy.
func SnapshotName(now time.Time) string { return now.Format(snapshotLayout) }

// Scheduled returns the time in the name of a scheduled snapshot. One that only has such a name, and was taken at
// another time, is a user's. It neither counts nor expires.
func Scheduled(s meta.Snap) (at time.Time, ok bool) {
	at, err := time.Parse(snapshotLayout, s.Name)
	late := time.UnixMilli(s.CreatedAtMs).Sub(at)
	return at, err == nil && late >= 0 && late < snapshotDelay
}

// period is one rule of a schedule.
type period struct {
	name  string
	count int
	of    func(time.Time) string // identifies the period that has a time
}

func (p Policy) periods() []period {
	format := func(layout string) func(time.Time) string {
		return func(t time.Time) string { return t.Format(layout) }
	}
	week := func(t time.Time) string {
		year, number := t.ISOWeek()
		return fmt.Sprint(year, number)
	}
	return []period{
		{"hourly", p.Hourly, format("2006-01-02 15 -0700")}, {"daily", p.Daily, format(time.DateOnly)}, {"weekly", p.Weekly, week}, {"monthly", p.Monthly, format("2006-01")},
	}
}

// Decision says whether a scheduled snapshot stays, and why.
type Decision struct {
	Name    string
	At      time.Time
	Stays   bool
	Reasons []string
}

// Retain decides about the scheduled ones among some snapshots, and returns them oldest first. now is in the zone of the
// policy.
//
// Each rule keeps the first snapshot of each of the last so many periods that have one, and a snapshot may serve several
// rules. Periods without a snapshot do not count, so an outage expires nothing. Later snapshots of a period do not
// count, so a flood expires nothing (I2). Snapshots from the future do not count, because one of the two clocks
// was wrong. They stay until every rule is filled with snapshots of later content, which takes as long by either clock.
func Retain(snapshots []meta.Snap, p Policy, now time.Time) (list []Decision) {
	for _, s := range snapshots {
		if at, ok := Scheduled(s); ok {
			list = append(list, Decision{Name: s.Name, At: at.In(now.Location())})
		}
	}
	slices.SortStableFunc(list, func(a, b Decision) int { return a.At.Compare(b.At) })
	keep := func(i int, why string) { list[i].Stays, list[i].Reasons = true, append(list[i].Reasons, why) }
	past := len(list)
	for ; past > 0 && list[past-1].At.After(now); past-- {
		if !p.isOutlived(snapshots, list[past-1].Name, now) {
			keep(past-1, "it is dated in the future")
		}
	}
	for _, rule := range p.periods() {
		for i, n := past-1, 0; i >= 0 && n < rule.count; i-- {
			if i == 0 || rule.of(list[i-1].At) != rule.of(list[i].At) {
				n++
				keep(i, fmt.Sprintf("%s %d of %d", rule.name, n, rule.count))
			}
		}
	}
	for i := range list {
		if !p.Schedules() && !list[i].Stays {
			keep(i, "no schedule applies, so it stays until somebody removes it")
		} else if !list[i].Stays {
			list[i].Reasons = []string{"no rule keeps it"}
		}
	}
	return list
}

// isOutlived reports whether each rule has all its periods among the snapshots that were taken after one, and are not dated in the future.
func (p Policy) isOutlived(snapshots []meta.Snap, name string, now time.Time) bool {
	at := snapshots[slices.IndexFunc(snapshots, func(s meta.Snap) bool { return s.Name == name })].Position
	return p.Schedules() && !slices.ContainsFunc(p.periods(), func(rule period) bool {
		later := map[string]bool{}
		for _, s := range snapshots {
			if taken, ok := Scheduled(s); ok && !taken.After(now) && s.Position.Compare(at) > 0 {
				later[rule.of(taken.In(now.Location()))] = true
			}
		}
		return len(later) < rule.count
	})
}

// Due reports whether the present period of some rule has no snapshot yet. now is in the zone of the policy.
func Due(snapshots []meta.Snap, p Policy, now time.Time) bool {
	return slices.ContainsFunc(p.periods(), func(rule period) bool {
		return rule.count > 0 && !slices.ContainsFunc(snapshots, func(s meta.Snap) bool {
			at, ok := Scheduled(s)
			return ok && rule.of(at.In(now.Location())) == rule.of(now)
		})
	})
}
