package rules_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
	_ "time/tzdata"

	"scstore/consensus/meta"
	"scstore/internal/storage/history/rules"
	"scstore/internal/testkit"
)

const day = 24 * time.Hour

func berlin(t testing.TB) *time.Location {
	t.Helper()
	zone, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

// month is a host with one volume, in virtual time. It thins after each step, as a host does. The models below get
// everything that was ever made instead, and decide once.
type month struct {
	dice    *rand.Rand
	policy  rules.Policy
	now     time.Time     // the true time
	wrongBy time.Duration // of the wall clock
	running time.Duration // for how long the host has been up, in all
	clock   rules.Clock

	points, allPoints []meta.RestorePoint
	snaps, goodSnaps  []meta.Snap // the good ones are all that the schedule has taken by a correct clock
}

func (m *month) pass(d time.Duration) { m.now, m.running = m.now.Add(d), m.running+d }

// write is a second in which the guest writes.
func (m *month) write() {
	m.pass(time.Duration(990+m.dice.IntN(20)) * time.Millisecond)
	p := meta.RestorePoint{AtMs: m.now.Add(m.wrongBy).UnixMilli(), ClockMs: m.running.Milliseconds(), Kind: meta.PointTimed}
	m.points, m.allPoints = append(m.points, p), append(m.allPoints, p)
	drop := rules.Thin(m.points, m.policy.KeepMs)
	m.points = slices.DeleteFunc(m.points, func(p meta.RestorePoint) bool { return slices.Contains(drop, p.AtMs) })
}

// schedule takes the snapshot that is due. Otherwise an intruder may take one that looks the same.
func (m *month) schedule() {
	wall := m.now.Add(m.wrongBy)
	s := meta.Snap{Name: rules.SnapshotName(wall), CreatedAtMs: wall.UnixMilli()}
	due := rules.Due(m.snaps, m.policy, wall)
	if (due || m.dice.IntN(3) == 0) && !slices.ContainsFunc(m.snaps, func(o meta.Snap) bool { return o.Name == s.Name }) {
		m.snaps = append(m.snaps, s)
	}
	if due && m.wrongBy == 0 {
		m.goodSnaps = append(m.goodSnaps, s)
	}
	now, _ := m.clock.Read(wall, m.running)
	for _, d := range rules.Retain(m.snaps, m.policy, now) {
		if !d.Stays {
			m.snaps = slices.DeleteFunc(m.snaps, func(s meta.Snap) bool { return s.Name == d.Name })
		}
	}
}

// modelPoints follows the table of the guide.
func (m *month) modelPoints() (kept []meta.RestorePoint) {
	ages := []time.Duration{2 * time.Minute, 15 * time.Minute, 2 * time.Hour, day, 7 * day, 30 * day, 366 * day}
	widths := []time.Duration{time.Millisecond, 10 * time.Second, time.Minute, 15 * time.Minute, 3 * time.Hour, 12 * time.Hour, 7 * day}
	all, end := m.allPoints, m.allPoints[len(m.allPoints)-1].ClockMs
	for i, p := range all {
		age := min(end-p.ClockMs, m.policy.KeepMs-1)
		width := widths[slices.IndexFunc(ages, func(a time.Duration) bool { return age <= a.Milliseconds() })].Milliseconds()
		if i > 0 && i < len(all)-1 && all[i+1].ClockMs < (p.ClockMs/width+1)*width {
			continue
		}
		if end-p.ClockMs >= m.policy.KeepMs { // the history begins here or later
			kept = nil
		}
		kept = append(kept, p)
	}
	return kept
}

// modelSnapshots counts periods by their beginnings.
func (m *month) modelSnapshots() (names []string) {
	zone := m.now.Location()
	midnight := func(t time.Time, back int) time.Time {
		return time.Date(t.Year(), t.Month(), t.Day()-back, 0, 0, 0, 0, zone)
	}
	for count, begin := range map[int]func(time.Time) time.Time{
		m.policy.Hourly:  func(t time.Time) time.Time { return t.Truncate(time.Hour) },
		m.policy.Daily:   func(t time.Time) time.Time { return midnight(t, 0) },
		m.policy.Weekly:  func(t time.Time) time.Time { return midnight(t, (int(t.Weekday())+6)%7) },
		m.policy.Monthly: func(t time.Time) time.Time { return midnight(t, t.Day()-1) },
	} {
		firsts := slices.CompactFunc(slices.Clone(m.goodSnaps), func(a, b meta.Snap) bool {
			return begin(time.UnixMilli(a.CreatedAtMs).In(zone)).Equal(begin(time.UnixMilli(b.CreatedAtMs).In(zone)))
		})
		for _, s := range firsts[max(len(firsts)-count, 0):] {
			names = append(names, s.Name)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// compare ends the test unless the host has what the models have. Only a wrong clock may make it keep more snapshots, and only
// the last point before an outage or a jump of the clock stays in addition.
func (m *month) compare(t *testing.T, exactly bool) {
	t.Helper()
	wanted := m.modelPoints()
	ordinary := slices.DeleteFunc(slices.Clone(m.points), func(p meta.RestorePoint) bool {
		i := slices.Index(m.allPoints, p)
		if i == len(m.allPoints)-1 || slices.Contains(wanted, p) {
			return false
		}
		next := m.allPoints[i+1]
		return next.AtMs-p.AtMs > next.ClockMs-p.ClockMs+time.Hour.Milliseconds()
	})
	if ordinary[0] != m.points[0] { // such a point shows the beginning of the history
		wanted = wanted[1:]
	}
	if !slices.Equal(ordinary, wanted) {
		t.Fatalf("at %v there are %d points from %+v on, want %d from %+v on", m.now, len(m.points), m.points[0], len(wanted), wanted[0])
	}
	var got []string
	for _, s := range m.snaps {
		if time.UnixMilli(s.CreatedAtMs).Sub(m.now).Abs() < 100*day {
			got = append(got, s.Name)
		}
	}
	want := m.modelSnapshots()
	if slices.ContainsFunc(want, func(name string) bool { return !slices.Contains(got, name) }) || exactly && len(got) != len(want) {
		t.Fatalf("at %v the snapshots are %v, want %v", m.now, got, want)
	}
}

func TestMonth_KeepsWhatTheModelKeeps(t *testing.T) {
	for seed := testkit.Seed(t); seed < testkit.Seed(t)+testkit.Cases[uint64](2, 12); seed++ {
		// Summer time begins on 29 March 2026, and ends on 25 October.
		begin := time.Date(2026, []time.Month{time.March, time.October}[seed%2], 10, 7, 0, 0, 0, berlin(t))
		keep := []time.Duration{7 * day, 30 * day, 36 * time.Hour}[seed%3]
		m := &month{dice: rand.New(rand.NewPCG(seed, 59)), now: begin, policy: rules.Policy{KeepMs: keep.Milliseconds(), Hourly: 30, Daily: 7, Weekly: 3, Monthly: 2}}
		for step := 0; m.now.Sub(begin) < 30*day; step++ {
			switch step % 700 {
			case 200:
				m.wrongBy = 365 * day
			case 400:
				m.wrongBy = -400 * day
			case 240, 440:
				m.wrongBy = 0
			case 600: // an outage, which is longer than the shortest history
				m.now, m.clock = m.now.Add(37*time.Hour), rules.Clock{}
			}
			for range 1 + m.dice.IntN(8) + 200*(m.dice.IntN(30)/29) {
				m.write()
			}
			if m.schedule(); step%25 == 0 {
				m.compare(t, step%700 < 200 || step%700 > 500)
			}
			m.pass(time.Duration(m.dice.IntN(1200)) * time.Second)
		}
		m.compare(t, false)
		t.Logf("seed %d: %d of %d points and %d snapshots are kept for %v", seed, len(m.points), len(m.allPoints), len(m.snaps), keep)
	}
}
