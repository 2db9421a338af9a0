package scheduler

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// memoryAndLoad returns the size of this machine's memory, and its load over five minutes.
func memoryAndLoad() (bytes int64, load float64, err error) {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return 0, 0, fmt.Errorf("read memory and load: %w", err)
	}
	return int64(info.Totalram) * int64(info.Unit), float64(info.Loads[1]) / (1 << unix.SI_LOAD_SHIFT), nil
}
