package rules

import (
	"cmp"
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
//
// Ages are counted back from the newest point, by the clock of the volume (I1). Of each period the last point stays,
// because a volume that then falls idle has that content until the next one. The point that shows the beginning of the
// history stays too, however old it is.
func Thin(points []meta.RestorePoint, keepMs int64) (drop []int64) {
	undone := 0
	for i := len(points) - 2; i >= 0; i-- {
		p, next, now := points[i], points[i+1], points[len(points)-1].ClockMs
		if next.Kind == meta.PointUndo {
			undone++
		}
		age := now - p.ClockMs
		width := widthMs(age)
		switch {
		case now-next.ClockMs >= keepMs:
			drop = append(drop, p.AtMs)
		case i == 0, age >= keepMs:
		case p.Kind == meta.PointUndo && undone < MaxUndo:
		case age <= denseFor.Milliseconds() && len(points)-i <= densePoints:
		case p.ClockMs/width == next.ClockMs/width:
			drop = append(drop, p.AtMs)
		}
	}
	return drop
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
