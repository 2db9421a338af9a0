package rules

import "time"

// catchUpShare: a Clock that is behind the wall clock runs faster by this part of the time that passes.
const catchUpShare = 10

// Clock is the time by which things expire. It follows the wall clock, but does not jump with it. So a clock that is set
// a year ahead neither empties the trash nor ends the delay of a lock, and one that is set back does not shorten the time
// of what is removed meanwhile. The zero value begins at the first reading.
type Clock struct {
	steady  time.Time
	running time.Duration
}

// Read takes the wall clock and a monotonic one. It returns the earlier and the later of the wall clock and the steady
// time. Something is over by the earlier one, and a deadline is counted from the later one.
func (c *Clock) Read(wall time.Time, running time.Duration) (earlier, later time.Time) {
	if c.steady.IsZero() {
		c.steady, c.running = wall, running
	}
	passed := running - c.running
	c.steady, c.running = c.steady.Add(passed), running
	c.steady = c.steady.Add(min(max(wall.Sub(c.steady), -passed/catchUpShare), passed/catchUpShare))
	if wall.Before(c.steady) {
		return wall, c.steady
	}
	return c.steady, wall
}
