package nbd

import "time"

const (
	// pollTime is how long a connection polls for the next request before it sleeps.
	pollTime = 150 * time.Microsecond
	// Polling begins after minQuickWaits waits in a row that were shorter than pollTime.
	minQuickWaits = 8
	// A poll gives way to other threads. If it lasts for displacedAfter, one of them needs the processor, and a
	// sleeping connection would have been served sooner. Then polling rests for restFactor times as long.
	displacedAfter = time.Millisecond
	restFactor     = 32
	maxPollRest    = time.Second
)

// cadence decides from a client's recent pauses whether polling for its next request is worth the CPU time.
// Moments are durations since epoch.
type cadence struct {
	quickWaits int // in a row
	restUntil  time.Duration
}

func (c *cadence) worthPolling(now time.Duration) bool {
	return c.quickWaits >= minQuickWaits && now >= c.restUntil
}

// slept records a wait for the client that did not poll.
func (c *cadence) slept(began, ended time.Duration) {
	if ended-began < pollTime {
		c.quickWaits = min(c.quickWaits+1, minQuickWaits)
	} else {
		c.interrupt()
	}
}

// polled records a poll, whether or not a request has ended it.
func (c *cadence) polled(began, ended time.Duration) {
	if took := ended - began; took >= displacedAfter {
		c.restUntil = ended + min(restFactor*took, maxPollRest)
	}
}

// interrupt makes the client prove again that it is quick.
func (c *cadence) interrupt() { c.quickWaits = 0 }
