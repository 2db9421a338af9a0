package qemuimg

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// limitProcess limits the address space of a process that has just been started,
// in bytes, and keeps it from dumping its memory. Source: prlimit(2).
func limitProcess(pid int, memoryBytes uint64) error {
	for resource, limit := range map[int]uint64{unix.RLIMIT_AS: memoryBytes, unix.RLIMIT_CORE: 0} {
		if err := unix.Prlimit(pid, resource, &unix.Rlimit{Cur: limit, Max: limit}, nil); err != nil {
			return fmt.Errorf("set the limits of process %d: %w", pid, err)
		}
	}
	return nil
}
