package rules

import (
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
)

// pointLayout is the form of a restore point's name, which stands where that of a snapshot can.
const pointLayout = "2006-01-02T15:04:05.000Z"

// skewMs is the difference between two clocks that does not make a time ambiguous.
const skewMs = 5000

// PointName returns the name of the restore point with a time.
func PointName(atMs int64) string { return time.UnixMilli(atMs).UTC().Format(pointLayout) }

// ParsePointName is the reverse of PointName.
func ParsePointName(name string) (atMs int64, ok bool) {
	at, err := time.Parse(pointLayout, name)
	return at.UnixMilli(), err == nil && PointName(at.UnixMilli()) == name
}

// Choose returns the index of the newest point that is not later than a time. Its messages show times in the zone of
// that one. Precondition: there are points. Errors: ErrNotFound before the first point; ErrInvalid if the clock of a
// host has shown the time twice.
func Choose(points []meta.RestorePoint, at time.Time) (int, error) {
	atMs, best, oldest := at.UnixMilli(), -1, points[0].AtMs
	var showing []meta.RestorePoint // the volume had their content while a clock showed the time
	for i, p := range points {
		if oldest = min(oldest, p.AtMs); p.AtMs > atMs {
			continue
		}
		if best < 0 || p.AtMs > points[best].AtMs {
			best = i
		}
		if i == len(points)-1 || atMs < points[i+1].AtMs && atMs-p.AtMs <= points[i+1].ClockMs-p.ClockMs+skewMs {
			showing = append(showing, p)
		}
	}
	const layout = "2006-01-02 15:04:05.999 -07:00"
	if best < 0 {
		return 0, fmt.Errorf("%s is before its history, which begins at %s: %w", at.Format(layout), time.UnixMilli(oldest).In(at.Location()).Format(layout), scstore.ErrNotFound)
	}
	if n := len(showing); n > 1 && points[best].AtMs != atMs {
		first, last := showing[0], showing[n-1]
		if setBackMs := last.ClockMs - first.ClockMs - (last.AtMs - first.AtMs); setBackMs > skewMs {
			err := fmt.Errorf("%s is ambiguous, because the clock of its host was set back and has shown that time twice: %w", at.Format(layout), scstore.ErrInvalid)
			return 0, scstore.Hint(err, "name the first with --at %s, or the second with --at %s", shell.Quote(PointName(first.AtMs)), shell.Quote(PointName(last.AtMs)))
		}
	}
	return best, nil
}
