package lease

import (
	"time"

	"golang.org/x/sys/unix"

	"scstore/internal/base/invariant"
)

// Now returns the time since this machine has booted. Unlike Go's monotonic clock, it goes on while the
// machine is suspended (clock_gettime(2), CLOCK_BOOTTIME). Nobody can set it.
func Now() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		invariant.Check(false, "no CLOCK_BOOTTIME: %v", err)
	}
	return time.Duration(t.Nano())
}
