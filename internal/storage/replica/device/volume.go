// Package device is what a guest's requests pass on their way to a volume. A request that finds a block missing or damaged waits here until
// another host has supplied it, and one that finds the disk full waits until the host has made room. The package counts the writes of the
// open epoch, and hands a flush in mode sync to the owner's machine. It knows the volume's copy only through the interfaces of this file.
package device

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
)

// Host has what the devices of all volumes of a host share.
type Host struct {
	Fetcher  *transfer.Fetcher
	Space    Space
	Traces   Traces
	Logger   *slog.Logger
	Now      func() time.Duration // It reads the monotonic clock.
	Spawn    func(func(ctx context.Context)) bool
	Stopping context.Context // When it ends, requests fail instead of waiting for missing blocks.

	Refusals   *rate.Sometimes // It limits the log lines about refused writes.
	FlushLines *rate.Limiter   // It limits those about ordinary flushes.
}

// Space is the host's budget. Package budget documents the methods.
type Space interface {
	Full() bool
	MayCache() bool
	Ample(id scstore.VolumeID) bool
	HasRoom(id scstore.VolumeID) bool
	Written(bytes int64)
	Gains() uint64
	AwaitRoom(ctx context.Context, gains uint64) bool
}

// Blocks says where the blocks come from that a volume's copy lacks. shown is the position that a device shows, and zero for the head.
type Blocks interface {
	// FetchMissing calls fetch with the volume of the base chain that lacks some blocks.
	FetchMissing(m *volume.MissingError, shown scstore.Position, fetch func(transfer.Target) error) error
	// Incomplete returns the volume and its bases, as far as they have missing blocks.
	Incomplete(shown scstore.Position) []transfer.Target
	// Elsewhere describes a position of which nothing is stored here.
	Elsewhere(shown scstore.Position) transfer.Target
	// Repair repairs the block that a failure names. If it cannot, it returns why the request would fail again.
	Repair(ctx context.Context, shown scstore.Position, failure error) error
	// Chain returns the volume and its bases, the nearest first.
	Chain() []scstore.VolumeID
}

// Flusher is the owner's side of the write path. Package owner documents the methods.
type Flusher interface {
	Waits() bool
	Flush(ctx context.Context, syncHere func() error) error
	CommitsEachFlush() bool
	Commit(ctx context.Context) error
	AwaitPace(ctx context.Context)
	LeaseHolds() bool
}

// Tenure is the host's right to write the volume.
type Tenure interface {
	// EpochBegan is called at the first write after a seal. It must not wait.
	EpochBegan()
	// HandingOver reports whether a hand-off from this host is running.
	HandingOver() bool
	// Await waits until a condition returns true or an error. It checks the condition after each review of the volume.
	Await(ctx context.Context, condition func() (bool, error)) error
	// Pin opens the present content of the volume for reading, if the tenure still uses the handle. Errors: ErrBusy.
	Pin(h *Handle) (v *volume.Volume, unpin func(), err error)
}

// Volume opens the devices of one volume, and has what they share. It is safe for concurrent use.
type Volume struct {
	host   *Host
	id     scstore.VolumeID
	blocks Blocks
	boots  boots

	// Heat records which blocks of a map were read.
	Heat transfer.Heat

	read, written atomic.Int64 // These count bytes.
	mapReadAt     atomic.Int64
}

// NewVolume returns a volume without open devices.
func NewVolume(host *Host, id scstore.VolumeID, blocks Blocks) *Volume {
	return &Volume{host: host, id: id, blocks: blocks}
}

// Traffic returns how many bytes clients have read and written since the host has started.
func (v *Volume) Traffic() (readBytes, writtenBytes int64) { return v.read.Load(), v.written.Load() }

// MapReadAt returns when a view with missing blocks was last read, by Host.Now.
func (v *Volume) MapReadAt() time.Duration { return time.Duration(v.mapReadAt.Load()) }

// OpenOwned returns the device of a tenure. Its requests wait at the gate until the caller binds a volume to it and opens the gate.
func (v *Volume) OpenOwned(sizeBytes int64, tenure Tenure, flusher Flusher) *Handle {
	h := &Handle{of: v, size: sizeBytes, tenure: tenure, flusher: flusher, gate: &blockdev.Gate{Valid: flusher.LeaseHolds}}
	h.revoked, h.revoke = context.WithCancelCause(context.Background())
	_ = h.gate.Pause(context.Background()) // This does not wait, because the device is new.
	return h
}

// View describes a position that is opened for reading.
type View struct {
	At      scstore.Position
	Content *volume.Volume
	Mapped  bool   // Blocks may be missing here.
	Through bool   // No block is here, and none is stored.
	Unpin   func() // It is called when the last request has ended.
	Leave   func() // It is called before that, as soon as the client releases the device.
}

// OpenView returns a read-only device.
func (v *Volume) OpenView(view View) *Handle {
	h := &Handle{of: v, size: view.Content.Size(), view: &view}
	h.revoked, h.revoke = context.WithCancelCause(context.Background())
	h.Bind(view.Content)
	return h
}
