// Package wallclock is the only place that reads the wall clock, which users can set and which
// is wrong on some hosts. Its time is only displayed, stored for users, or written to
// certificates. It decides nothing for other hosts. Durations are measured with time.Now,
// whose monotonic reading nobody can set.
package wallclock

import (
	"time"

	"scstore/internal/base/failpoint"
)

// Now returns the time of day, without a monotonic reading.
func Now() time.Time { return time.Now().Round(0).Add(failpoint.Ahead()) }
