package rules

import (
	"cmp"
	"math"
	"slices"
	"time"

	"scstore/consensus/meta"
)

// Interval is the time between two restore points of a volume that is being written.
const Interval = time.Second

// All points stay for denseFor. A flood of rollbacks makes more than one a second, so their number is limited too.
const (
	denseFor    = 2 * time.Minute
	densePoints = 128
)

// MaxUndo is how many of the newest points from before rollbacks are never thinned out.
const MaxUndo = 16

// ladder says how far apart older points are, up to which age. Each width is a multiple of the one before, so the last
// point of a wide period has also been the last of a narrow one, and has not been dropped on its way there.
var ladder = []struct{ width, upTo time.Duration }{
	{10 * time.Second, 15 * time.Minute},
	{time.Minute, 2 * time.Hour},
	{15 * time.Minute, day},
	{3 * time.Hour, 7 * day},
	{12 * time.Hour, 30 * day},
	{7 * day, MaxKeep},
}

func widthMs(ageMs int64) int64 {
	i := 0
	for i < len(ladder)-1 && ageMs > ladder[i].upTo.Milliseconds() {
		i++
	}
	return ladder[i].width.Milliseconds()
}

// WrittenWithinMs returns how long before a point its changes began, at most. Thin keeps the last point of each period, so
// a point has only the writes of its own period, however long the volume was idle before that.
func WrittenWithinMs(points []meta.RestorePoint, i int) int64 {
	p, second := points[i], Interval.Milliseconds()
	age := points[len(points)-1].ClockMs - p.ClockMs
	if i == 0 || age <= denseFor.Milliseconds() {
		return second
	}
	return min(p.ClockMs-points[i-1].ClockMs, p.ClockMs%widthMs(age)+second)
}

// Thin returns the times of the restore points that a history of some length does not need any more.
func Thin(points []meta.RestorePoint, keepMs int64) (drop []int64) {
	for _, i := range Superfluous(points, keepMs) {
		drop = append(drop, points[i].AtMs)
	}
	return drop
}

// Superfluous is Thin for points whose times need not differ. It returns their indexes, descending.
//
// Ages are counted back from the newest point, by the clock of the volume (I1). Of each period the last point stays,
// because a volume that then falls idle has that content until the next one. The point that shows the beginning of the
// history stays too, however old it is.
func Superfluous(points []meta.RestorePoint, keepMs int64) (drop []int) {
	undone, kept := 0, len(points)-1
	for i := len(points) - 2; i >= 0; i-- {
		p, next, now := points[i], points[i+1], points[len(points)-1].ClockMs
		if next.Kind == meta.PointUndo {
			undone++
		}
		age := now - p.ClockMs
		width := widthMs(age)
		switch {
		case now-next.ClockMs >= keepMs:
			drop = append(drop, i)
			continue
		case i == 0, age >= keepMs:
		case p.Kind == meta.PointUndo && undone < MaxUndo:
		case age <= denseFor.Milliseconds() && len(points)-i <= densePoints:
		case p.ClockMs/width == next.ClockMs/width && !outlastsPeriod(p, points[kept], now):
			drop = append(drop, i)
			continue
		}
		kept = i
	}
	return drop
}

// outlastsPeriod reports whether the wall clock may have left the period of a point before the next one that stays was made.
//
// The clock of a volume misses the time between its last point and a restart, a move or a failover. So a state that has lasted
// for weeks can lie in one period with its successor. The wall clock knows better, and if it is wrong, that only keeps a point.
func outlastsPeriod(p, later meta.RestorePoint, nowMs int64) bool {
	if missedMs := (later.AtMs - p.AtMs) - (later.ClockMs - p.ClockMs); missedMs <= Interval.Milliseconds() {
		return false
	}
	width := widthMs(nowMs - p.ClockMs)
	ageOfEnd := nowMs - (p.ClockMs/width+1)*width
	undecided := ageOfEnd <= denseFor.Milliseconds() || widthMs(ageOfEnd) != width // so the later point may yet go
	return undecided || p.ClockMs%width+later.AtMs-p.AtMs > width
}

// roomFor is how many points can be added before one that Crowded spares has to go.
const roomFor = 8

// Crowded returns the times of the points that have to go besides those of Thin, because the log has room for no more. That
// happens only after hundreds of restarts or moves. The log itself would drop the oldest. Instead, the wall clock decides: first go
// those that it shows beyond the retention, and then those whose neighbours are closest for their age.
func Crowded(points []meta.RestorePoint, thinned []int64, keepMs int64) (drop []int64) {
	if len(points)-len(thinned) <= meta.MaxRestorePoints-roomFor {
		return nil
	}
	points = slices.DeleteFunc(slices.Clone(points), func(p meta.RestorePoint) bool { return slices.Contains(thinned, p.AtMs) })
	for len(points) > meta.MaxRestorePoints-roomFor {
		i := 0
		if points[len(points)-1].AtMs-points[1].AtMs < keepMs {
			i = leastMissed(points)
		}
		drop = append(drop, points[i].AtMs)
		points = slices.Delete(points, i, i+1)
	}
	return drop
}

// leastMissed returns the index of the point whose loss leaves the smallest gap, compared with the periods of its age.
func leastMissed(points []meta.RestorePoint) int {
	newest, cheapest, least := points[len(points)-1], 1, math.Inf(1)
	for i := 1; i < len(points)-densePoints; i++ {
		before, after := points[i-1], points[i+1]
		age := max(newest.AtMs-after.AtMs, newest.ClockMs-after.ClockMs)
		gap := max(after.AtMs-before.AtMs, after.ClockMs-before.ClockMs)
		if cost := float64(gap) / float64(widthMs(age)); cost < least && points[i].Kind != meta.PointUndo {
			cheapest, least = i, cost
		}
	}
	return cheapest
}

// Cost is a restore point with the most that its removal frees: what was written between it and the next one.
type Cost struct {
	AtMs       int64
	Bytes      int64
	DurationMs int64 // until the next point
	// Weight is the lower of the rates before and after it, in bytes a millisecond. GiveWay sets it under a lock.
	Weight int64
}

// GiveWay sorts the points of a history, which are given oldest first, into the order in which they go for lack of space.
//
// That is the order of their age. But then somebody who can write could push the whole past out by overwriting a disk a
// few times. So under a lock the points from the middle of the heaviest writing go first. The last point before such a
// flood follows a quiet time, and so stays.
func GiveWay(costs []Cost, locked bool) []Cost {
	if !locked {
		return costs
	}
	rate := func(c Cost) int64 { return c.Bytes / max(c.DurationMs, Interval.Milliseconds()) }
	weighed := slices.Clone(costs)
	for i, c := range costs {
		if weighed[i].Weight = -1; i > 0 {
			weighed[i].Weight = min(rate(costs[i-1]), rate(c))
		}
	}
	slices.SortStableFunc(weighed, func(a, b Cost) int { return cmp.Compare(b.Weight, a.Weight) })
	return weighed
}

// InFlood reports whether a point has shown its volume only for a moment, amid writes of a megabyte a second or more.
func (c Cost) InFlood() bool { return c.Weight >= 1000 && c.DurationMs <= 3*Interval.Milliseconds() }
