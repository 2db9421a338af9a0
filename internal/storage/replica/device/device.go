package device

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
)

// Device is an open volume, for a front end.
type Device interface {
	blockdev.Device
	// Gate pauses requests during a hand-off. All front ends of a volume share it. nil is always open.
	Gate() *blockdev.Gate
	// Revoked returns a context that ends when the device must not be used any more.
	Revoked() context.Context
	// Freeze returns a read-only device with the present content of one that can be written. It waits like a
	// guest's request, also for the map of a volume that has just become this host's. Errors: ErrAbsent, ErrBusy.
	Freeze(ctx context.Context) (Device, error)
	// For returns the device for one client, whose changes take effect only while it is present.
	For(client blockdev.Presence) blockdev.Device
	// Position returns what a read-only device shows. It is zero for the device that the owner writes.
	Position() scstore.Position
	// Fence returns the fence under which the owner writes. It is 0 for a read-only device, and while the volume moves.
	Fence() scstore.Fence
	// Release ends the use. It is idempotent.
	Release()
}

var _ Device = (*Handle)(nil)

// Handle is a Device together with the methods by which its host controls it. It is either the device of a tenure, or a read-only view of
// one position. It is safe for concurrent use.
type Handle struct {
	of      *Volume
	size    int64
	content atomic.Pointer[volume.Volume]
	revoked context.Context
	revoke  context.CancelCauseFunc // It is nil for a frozen view, which ends with the device that it has frozen.
	ended   atomic.Pointer[error]   // Requests fail with this error, unless it is nil.
	missed  atomic.Bool             // A request has found blocks missing.
	changes atomic.Uint64           // It counts the steps of all clients' changes; see clientDevice.

	// Only the device of a tenure has these.
	tenure  Tenure
	flusher Flusher
	gate    *blockdev.Gate
	// unsealed counts the bytes that were written since the last seal. A write that is part of a seal may be counted after it.
	unsealed   atomic.Int64
	firstWrite atomic.Int64 // The first of these bytes was counted at this time.

	// Only a view has these.
	view     *View
	ahead    transfer.Sequence // It predicts the reads of a map.
	release  sync.Once
	requests sync.RWMutex // Each request holds it shared, and Release holds it alone.
}

// ID returns the id of the volume.
func (h *Handle) ID() scstore.VolumeID { return h.of.id }

// Position implements Device.
func (h *Handle) Position() scstore.Position {
	if h.view == nil {
		return scstore.Position{}
	}
	return h.view.At
}

// Fence implements Device.
func (h *Handle) Fence() scstore.Fence {
	if v := h.Bound(); v != nil && !h.ReadOnly() {
		return v.Fence()
	}
	return 0
}

// Bind makes requests go to an open volume. With nil, those that bypass the gate fail with ErrBusy.
func (h *Handle) Bind(v *volume.Volume) { h.content.Store(v) }

// Bound returns the volume to which requests go, or nil.
func (h *Handle) Bound() *volume.Volume { return h.content.Load() }

// Size returns the volume's size in bytes. A view keeps the size that it was opened with.
func (h *Handle) Size() int64 {
	if v := h.Bound(); v != nil && !h.ReadOnly() {
		return v.Size()
	}
	return h.size
}

// ReadOnly reports whether writes are refused.
func (h *Handle) ReadOnly() bool { return h.view != nil }

// Gate implements Device.
func (h *Handle) Gate() *blockdev.Gate { return h.gate }

// Revoked implements Device.
func (h *Handle) Revoked() context.Context { return h.revoked }

// Revoke closes the front ends. Those of a tenure get the cause, by which they tell a move from a failure.
func (h *Handle) Revoke(cause error) {
	if h.ReadOnly() {
		cause = context.Canceled
	}
	h.revoke(cause)
}

// End makes all requests fail. It closes the front ends first, so that they do not pass these errors on to their clients.
func (h *Handle) End(cause error) {
	h.Revoke(cause)
	h.ended.Store(&cause)
}

// Release closes a view. All front ends share the device of a tenure, which stays open.
func (h *Handle) Release() {
	if !h.ReadOnly() {
		return
	}
	h.release.Do(func() {
		if h.revoke != nil {
			h.Revoke(nil)
			h.view.Leave()
		}
		h.requests.Lock()
		defer h.requests.Unlock()
		_ = h.Bound().Close() // A view has nothing to write, so this cannot fail.
		h.view.Unpin()
	})
}

// use returns the open volume. It stays open until the caller calls done.
func (h *Handle) use() (v *volume.Volume, done func(), err error) {
	done = func() {}
	if h.ReadOnly() {
		h.requests.RLock()
		done = h.requests.RUnlock
	}
	if why := h.ended.Load(); why != nil {
		done()
		return nil, nil, *why
	}
	v = h.Bound()
	if v == nil {
		done()
		return nil, nil, fmt.Errorf("volume %s is on its way to another owner: %w", h.of.id, scstore.ErrBusy)
	}
	return v, done, nil
}

// Status describes the range. Missing blocks count as data.
func (h *Handle) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	v, done, err := h.use()
	if err != nil {
		return dst, err
	}
	defer done()
	return v.Status(off, length, dst)
}

// Freeze implements Device. Missing blocks are fetched as for the head, into the entries that both devices show.
func (h *Handle) Freeze(ctx context.Context) (Device, error) {
	if h.ReadOnly() {
		return nil, fmt.Errorf("volume %s is written at another host now: %w", h.of.id, scstore.ErrBusy)
	}
	late := fmt.Errorf("volume %s is not served here yet: %w", h.of.id, scstore.ErrAbsent)
	ctx, cancel := context.WithTimeoutCause(ctx, fetchPatience, scstore.Hint(late, "see scstore volume info, and try again"))
	defer cancel()
	defer context.AfterFunc(h.revoked, cancel)()
	if h.gate.Enter(ctx.Done()) {
		defer h.gate.Leave(1)
	} else if h.revoked.Err() == nil {
		return nil, context.Cause(ctx)
	}
	v, unpin, err := h.tenure.Pin(h)
	if err != nil {
		return nil, err
	}
	frozen := &Handle{of: h.of, size: v.Size(), revoked: h.revoked, view: &View{Unpin: unpin}}
	frozen.Bind(v)
	return frozen, nil
}
