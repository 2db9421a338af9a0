package schedule

import (
	"fmt"
	"time"

	"scstore/consensus/meta/schedules"
	"scstore/internal/base/plural"
)

// Checks is for how many checks in a row a move must be worth it. A gain of less than twice what is enough may
// be an error of measurement, and must last twice as long.
const Checks = 3

// Period is the time between two checks. All other times of the scheduler follow from it.
type Period time.Duration

// DefaultPeriod gives a half life of 30 minutes, and a rest of an hour.
const DefaultPeriod = Period(5 * time.Minute)

// HalfLife returns that of a Meter.
func (p Period) HalfLife() time.Duration { return 6 * time.Duration(p) }

// Rest returns how long VMs stay after a move. failures counts the failed ones in a row, this one included.
func (p Period) Rest(cause schedules.Cause, failures uint32) time.Duration {
	const day = 24 * time.Hour
	switch {
	case failures > 0:
		return min(day, 3*time.Duration(p)<<min(failures-1, 16))
	case cause == schedules.ByHand:
		return day
	}
	return 12 * time.Duration(p)
}

// wait returns why a set does not move now; empty if it does. It counts the set's streak.
func (x *index) wait(s *set, c *choice, plan *Plan) string {
	if c.cause == 0 {
		return ""
	}
	streak := x.Streaks[s.first.Name]
	if streak.To != c.site.name {
		streak = Streak{To: c.site.name}
	}
	if x.Check && x.Majority {
		streak.Checks = min(streak.Checks+1, 2*Checks)
	}
	plan.Streaks[s.first.Name] = streak
	urgent := c.cause == schedules.ForRule || c.cause == schedules.ForRisk
	if m := s.adviser(); m != nil {
		return "the mode of " + m.Name + " is advise"
	}
	for i, m := range s.movable {
		if why := x.holds(m, c.hosts[i], urgent); why != "" {
			return why
		}
	}
	checks := Checks
	if c.cause == schedules.ForLatency && c.now.ms-c.ms < 2*enough(c.now.ms) {
		checks *= 2
	}
	switch o := x.blocker(s, c); {
	case o != nil:
		return o.Name + " has to leave first"
	case !x.Majority:
		return "there is no quorum"
	case !urgent && streak.Checks < checks:
		return fmt.Sprintf("the gain has lasted for %d of %d checks", streak.Checks, checks)
	case x.Moving, plan.Due != nil:
		return "other VMs move first"
	}
	return ""
}

// holds returns why a VM keeps its set from moving now, or "". An urgent move does not wait for the rest
// after one of the scheduler's own.
func (x *index) holds(m *machine, to *host, urgent bool) string {
	left := (time.Duration(m.Rest.LeftMs) * time.Millisecond).Round(time.Second)
	switch rests := m.Rest.LeftMs > 0; {
	case to == m.at:
	case rests && m.Rest.Failures > 0:
		return fmt.Sprintf("the move of %s has failed %s: it rests for up to %v", m.Name, plural.Count(m.Rest.Failures, "time"), left)
	case rests && m.Rest.Cause == schedules.ByHand:
		return fmt.Sprintf("%s was moved by hand: it stays for up to %v", m.Name, left)
	case rests && !urgent:
		return fmt.Sprintf("%s has moved lately: it rests for up to %v", m.Name, left)
	case !within(m.Rules.Hours, x.Minute):
		return fmt.Sprintf("%s moves only during %s", m.Name, FormatHours(m.Rules.Hours))
	}
	return ""
}

// blocker returns a VM that is where a set is planned to go, and must be apart from it; or nil.
func (x *index) blocker(s *set, c *choice) *machine {
	for i, m := range s.movable {
		for _, o := range m.apart {
			if o.set != s && x.together(c.hosts[i], o.at) {
				return o
			}
		}
	}
	return nil
}
