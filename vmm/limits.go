package vmm

import (
	"fmt"

	"scstore"
)

// Limits of a VM's hardware.
const (
	MaxCPUs        = 255
	MaxMemoryBytes = 1008 << 30
	MaxCards       = 29 // disks, the seed among them, and network cards together
	MaxSATA        = 6  // disks on that bus
)

// CheckSize returns an error if no hypervisor could start such a VM. Errors: ErrInvalid.
func CheckSize(cpus uint32, memoryBytes int64, cards int) error {
	switch {
	case cpus > MaxCPUs:
		return fmt.Errorf("%d CPUs, at most %d: %w", cpus, MaxCPUs, scstore.ErrInvalid)
	case memoryBytes > MaxMemoryBytes:
		return fmt.Errorf("%d GiB of memory, at most %d: %w", memoryBytes>>30, MaxMemoryBytes>>30, scstore.ErrInvalid)
	case cards > MaxCards:
		return fmt.Errorf("%d disks and network cards, at most %d: %w", cards, MaxCards, scstore.ErrInvalid)
	}
	return nil
}
