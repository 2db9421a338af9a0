// Package blockdev is the common base of all front ends: a disk as a guest sees it, the gate
// that stops the guest's requests during a hand-off, and the throttle that delays them for a
// limit. NBD and the mount both use it and do not know each other.
package blockdev

import (
	"context"

	"scstore"
)

// Device is an open volume, as a front end serves it. All methods are safe for concurrent use.
// Offsets and lengths are bytes, of any alignment, within Size: the front end checks them.
// Errors wrap the root sentinels.
type Device interface {
	// Size returns the size in bytes. It may grow while the device is open, but never shrinks.
	Size() int64
	// ReadOnly reports whether writes are refused.
	ReadOnly() bool
	// ReadAt fills all of p, zeros included, and appends to holes the sub-ranges without
	// data, in order. It may wait for a device.
	ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error)
	// ReadNowAt is ReadAt that never waits. If it would have to, ok is false and p is
	// undefined.
	ReadNowAt(p []byte, off int64, holes []scstore.Range) (h []scstore.Range, ok bool, err error)
	// WriteAt writes p; reads see it at once. It does not retain p.
	WriteAt(p []byte, off int64) error
	// Zero makes the range read as zeros without storing them. keep asks to keep the space
	// reserved.
	Zero(off, length int64, keep bool) error
	// Discard frees the whole blocks within the range. They read as zeros.
	Discard(off, length int64) error
	// Publish makes earlier writes, zeroes and discards survive the end of the process. The
	// front end calls it before acknowledging them.
	Publish() error
	// Flush makes everything applied before it durable. It includes Publish.
	Flush(ctx context.Context) error
	// Status appends consecutive ranges that cover the requested one from its start on. A
	// long answer may end early, but has at least one range.
	Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error)
}
