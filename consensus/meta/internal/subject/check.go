package subject

import (
	"cmp"
	"fmt"

	"scstore"
)

// Limits on which several subjects, or the results, depend.
const (
	MaxHosts       = 4096 // including removed ones; beyond it, the one that was removed first is forgotten
	MaxSnapshots   = 1024 // of a volume
	MaxMoveVolumes = 64   // of one hand-off: the disks of one VM
	MaxAcks        = 512  // of one report
)

// MaxCommandBytes is the longest encoded command.
const MaxCommandBytes = 128 << 10

// MaxBatchOps is the maximum of operations in one Batch.
const MaxBatchOps = 1024

// MaxDiskIDBytes is the maximum length of a DiskID in bytes.
const MaxDiskIDBytes = 255

// MaxCounter is the maximum of fences, epochs and other counters, so that incrementing one
// never overflows.
const MaxCounter = 1<<63 - 1

// ValidateAll returns the first error.
func ValidateAll(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// ValidateID checks the id of a volume or an inode.
func ValidateID(id scstore.VolumeID) error {
	if id.IsZero() {
		return fmt.Errorf("volume id is zero: %w", scstore.ErrInvalid)
	}
	return nil
}

// ValidateDisk checks the id of a disk.
func ValidateDisk(d scstore.DiskID) error {
	if d == "" || len(d) > MaxDiskIDBytes {
		return fmt.Errorf("disk id of %d bytes, want 1 to %d: %w", len(d), MaxDiskIDBytes, scstore.ErrInvalid)
	}
	return nil
}

// ValidateSite checks the name of a site.
func ValidateSite(s scstore.SiteID) error { return ValidateSegment("site", string(s)) }

// ValidateVolumeGroup checks a volume group.
func ValidateVolumeGroup(g scstore.GroupID) error {
	if g < FirstVolumes || g > MaxCounter {
		return fmt.Errorf("group %d holds no volumes of its own: %w", g, scstore.ErrInvalid)
	}
	return nil
}

// ValidateTime checks a proposer's clock, in milliseconds since 1970.
func ValidateTime(ms int64) error {
	if ms < 0 {
		return fmt.Errorf("time %d ms before 1970: %w", -ms, scstore.ErrInvalid)
	}
	return nil
}

// ValidateRising checks that the items are in strictly ascending order.
func ValidateRising[T cmp.Ordered](what string, items []T) error {
	if !Rising(items, cmp.Compare[T]) {
		return fmt.Errorf("%s are not in order, or twice: %w", what, scstore.ErrInvalid)
	}
	return nil
}

// Corruptf returns an error that wraps ErrCorrupt.
func Corruptf(format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), scstore.ErrCorrupt)
}
