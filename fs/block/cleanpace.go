package block

import (
	"sync"
	"sync/atomic"
	"time"
)

// minPacedHeadroom is the smallest headroom, in segments, that lets guests be paced. On a smaller
// disk they wait for the cleaner's rounds, which are short there.
const minPacedHeadroom = 4

// cleaningPace makes guests write as fast as the cleaner frees space. Without it they would use
// up their room at full speed, and then all wait for a whole round.
type cleaningPace struct {
	active   atomic.Bool  // the cleaner works because space is short
	headroom atomic.Int64 // see pressure

	mu       sync.Mutex
	began    time.Time     // the current round
	took     time.Duration // the latest round
	seconds  float64       // of recent rounds; older ones count less
	gained   float64       // slots, likewise
	perBlock time.Duration // that a guest's write should take
}

// begin records that a round begins.
func (c *cleaningPace) begin(now time.Time, p pressure) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.began = now
	c.active.Store(p.short() && p.headroom >= minPacedHeadroom)
}

// round sets the pace after a round that has gained some slots. Guests are as fast as the cleaner
// if the rounds leave them three quarters of the headroom, and slower if they leave less.
func (c *cleaningPace) round(took time.Duration, gained int64, room, headroom int) {
	const memory = 0.75
	c.mu.Lock()
	defer c.mu.Unlock()
	c.took = took
	c.seconds = memory*c.seconds + took.Seconds()
	c.gained = memory*c.gained + float64(max(gained, 1))
	lack := 0.75 * float64(headroom) / max(float64(room), float64(headroom)/2)
	c.perBlock = time.Duration(c.seconds / c.gained * lack * lack * float64(time.Second))
}

// stop ends the pacing with a pass.
func (c *cleaningPace) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.active.Store(false)
	c.perBlock = 0
}

// pause returns how long a write of some blocks should take, when guests have roomSlots left. If
// a round takes longer than those before, the last quarter of the headroom is stretched.
func (c *cleaningPace) pause(now time.Time, blocks, roomSlots, segmentSlots int64) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	delay := time.Duration(blocks) * c.perBlock
	if roomSlots < c.headroom.Load()*segmentSlots/4 {
		delay = max(delay, pause(blocks, max(roomSlots, 1), max(c.took, now.Sub(c.began))))
	}
	return min(delay, maxPause)
}
