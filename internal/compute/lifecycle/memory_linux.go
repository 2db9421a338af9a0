package lifecycle

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// memoryBytes returns the size of this machine's memory.
func memoryBytes() (int64, error) {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return 0, fmt.Errorf("read the size of the memory: %w", err)
	}
	return int64(info.Totalram) * int64(info.Unit), nil
}
