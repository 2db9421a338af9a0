package rules

import (
	"math/rand/v2"
	"slices"
	"sort"
	"testing"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/testkit"
)

// writtenVolume has every state that a volume has had, and those of its points that are left.
type writtenVolume struct {
	keepMs        int64
	nowMs, seenMs int64 // by the wall clock; and since the newest point, by the present owner's monotonic clock
	writes        []int64
	points        []meta.RestorePoint
}

func (v *writtenVolume) pass(d time.Duration) {
	v.nowMs += d.Milliseconds()
	v.seenMs += d.Milliseconds()
}

// write makes a point as the recorder and the log do.
func (v *writtenVolume) write() {
	thinned := Thin(v.points, v.keepMs)
	thinned = append(thinned, Crowded(v.points, thinned, v.keepMs)...)
	v.points = slices.DeleteFunc(v.points, func(p meta.RestorePoint) bool { return slices.Contains(thinned, p.AtMs) })
	next := meta.RestorePoint{AtMs: v.nowMs, ClockMs: v.seenMs, Kind: meta.PointTimed}
	if n := len(v.points); n > 0 {
		next.ClockMs += v.points[n-1].ClockMs
	}
	v.points, v.writes, v.seenMs = append(v.points, next), append(v.writes, v.nowMs), 0
}

// staleMs returns for how long the state that a time restores had been overwritten by then.
func (v *writtenVolume) staleMs(t *testing.T, atMs int64) int64 {
	i, err := Choose(v.points, time.UnixMilli(atMs))
	if err != nil {
		t.Fatalf("%v before the end: %v", time.Duration(v.nowMs-atMs)*time.Millisecond, err)
	}
	next := sort.Search(len(v.writes), func(n int) bool { return v.writes[n] > v.points[i].AtMs })
	if next == len(v.writes) {
		return 0
	}
	return max(atMs-v.writes[next], 0)
}

// The guide promises one point for each period, so a time restores a state that was current within a period before it. A restart or
// a move within a period can add the narrower ones, which come to less than a third of it.
func TestThin_RestoresEveryTimeAsCloselyAsPromised(t *testing.T) {
	spans := []time.Duration{time.Second, 20 * time.Second, 10 * time.Minute, 5 * time.Hour, 2 * day, 21 * day}
	for seed := testkit.Seed(t); seed < testkit.Seed(t)+testkit.Cases[uint64](20, 300); seed++ {
		dice := rand.New(rand.NewPCG(seed, 115))
		draw := func(kinds int) time.Duration {
			return time.Second + time.Duration(dice.Int64N(int64(spans[dice.IntN(kinds)])))
		}
		v := &writtenVolume{keepMs: []int64{1, 7, 30, 366}[dice.IntN(4)] * day.Milliseconds(), nowMs: 1 << 40}
		longest := 3 + dice.IntN(len(spans)-2)
		for range 50 + dice.IntN(900) {
			for range 1 + dice.IntN(1+dice.IntN(8)) {
				v.pass(draw(2))
				v.write()
			}
			if v.pass(draw(longest)); dice.IntN(3) > 0 { // a restart, a move or a failover
				v.seenMs = 0
			}
		}
		if len(v.points) > meta.MaxRestorePoints {
			t.Fatalf("seed %d: %d points", seed, len(v.points))
		}
		times := slices.DeleteFunc(slices.Clone(v.writes[1:]), func(atMs int64) bool { return v.nowMs-atMs >= v.keepMs })
		for _, atMs := range times { // the worst moment of a state is its last
			stale := v.staleMs(t, atMs-1)
			width := widthMs(v.nowMs - atMs + stale) // The points that went were thinned out by their own age.
			if stale > width+width/3+Interval.Milliseconds() {
				t.Fatalf("seed %d: at the age of %d ms, the state is %d ms too old; periods have %d ms", seed, v.nowMs-atMs, stale, width)
			}
		}
	}
}

func TestThin_KeepsAStateThatHasLastedForWeeksBeforeARestart(t *testing.T) {
	v := &writtenVolume{keepMs: 30 * day.Milliseconds(), nowMs: 1 << 40}
	for range 3 {
		v.pass(time.Second)
		v.write()
	}
	idle := v.nowMs + day.Milliseconds()
	v.pass(21 * day)
	v.seenMs = 0
	for range 300 {
		v.pass(time.Second)
		v.write()
	}
	if stale := v.staleMs(t, idle); stale > 0 {
		t.Errorf("it restores a state that had been gone for %d ms", stale)
	}
}
