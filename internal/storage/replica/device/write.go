package device

import (
	"cmp"
	"context"
	"errors"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/storage/space/budget"
	"scstore/propagate/quicnet"
)

// WriteAt writes. A missing block that p covers only in part is fetched first.
func (h *Handle) WriteAt(p []byte, off int64) error { return h.writeIf(nil, p, off) }

func (h *Handle) writeIf(wanted func() error, p []byte, off int64) error {
	h.of.written.Add(int64(len(p)))
	h.noteUse(off, int64(len(p)), false)
	return h.counted(int64(len(p)), func(v *volume.Volume) error { return v.If(wanted).WriteAt(p, off) })
}

// Zero makes the bytes zeros.
func (h *Handle) Zero(off, length int64, keep bool) error {
	return h.counted(length, func(v *volume.Volume) error { return v.Zero(off, length, keep) })
}

// Discard frees the whole blocks within the range.
func (h *Handle) Discard(off, length int64) error {
	return h.counted(length, func(v *volume.Volume) error { return v.Discard(off, length) })
}

// counted runs a write request and counts its bytes afterwards, even if it failed, because a part may have been written. If a seal comes in
// between, it includes the write, and the next seal finds nothing new. Requests that change no block, such as a discard of holes or a
// refused write, are not counted, and so lead to no epoch. If the disk is full, the request is repeated as long as the host finds something
// to give up.
func (h *Handle) counted(n int64, request func(v *volume.Volume) error) error {
	host := h.of.host
	if !h.ReadOnly() {
		h.flusher.AwaitPace(h.revoked)
	}
	for refusedAt := time.Duration(0); ; {
		changed, gains := false, host.Space.Gains()
		err := h.with(func(v *volume.Volume) error {
			before := v.Writes()
			err := request(v)
			changed = changed || v.Writes() != before
			return err
		}, func(ctx context.Context, t transfer.Target, missing []scstore.Extent) error {
			return host.Fetcher.Spans(ctx, t, missing, quicnet.ClassDemand)
		})
		if h.ReadOnly() {
			return err
		}
		if n > 0 && changed {
			h.count(n)
			host.Space.Written(n)
		}
		if !errors.Is(err, scstore.ErrNoSpace) {
			return err
		}
		refusedAt = cmp.Or(refusedAt, host.Now())
		if !h.awaitRoom(gains, refusedAt) {
			host.Refusals.Do(func() { host.Logger.Error("writes are refused", "volume", h.of.id, "reason", err) })
			return err
		}
	}
}

// awaitRoom waits for space for a write that the store has first refused at some time, and reports whether there may be some now.
func (h *Handle) awaitRoom(gains uint64, refusedAt time.Duration) bool {
	host, patience := h.of.host, budget.WritePatience
	if h.tenure.HandingOver() { // The hand-off waits for this write.
		patience = handoff.FreezeTimeout / 5
	}
	ctx, cancel := context.WithTimeout(h.revoked, refusedAt+patience-host.Now())
	defer cancel()
	return host.Space.AwaitRoom(ctx, gains)
}

// count adds written bytes to the open epoch.
func (h *Handle) count(n int64) {
	if h.unsealed.Load() == 0 { // The time comes first, so that nobody sees the count with the time of an earlier epoch.
		h.firstWrite.Store(int64(h.of.host.Now()))
	}
	if h.unsealed.Add(n) == n {
		h.firstWrite.Store(int64(h.of.host.Now()))
		h.tenure.EpochBegan()
	}
}

// Written reports whether the open epoch has writes. h may be nil.
func (h *Handle) Written() bool { return h != nil && h.unsealed.Load() != 0 }

// FirstWrite returns when the first write of the open epoch was counted, or 0 if there is none. h may be nil.
func (h *Handle) FirstWrite() time.Duration {
	if !h.Written() {
		return 0
	}
	return time.Duration(h.firstWrite.Load())
}

// TakeWrites returns the bytes of the open epoch to a seal that begins, and counts from zero again.
func (h *Handle) TakeWrites() (bytes int64) { return h.unsealed.Swap(0) }

// AddEarlierWrites counts writes for the open epoch that a failed seal has taken, or that were made before a restart.
func (h *Handle) AddEarlierWrites(bytes int64, first time.Duration) {
	h.count(bytes)
	h.firstWrite.Store(int64(first))
}

// Publish makes all writes survive a crash of this process.
func (h *Handle) Publish() error {
	v, done, err := h.use()
	if err != nil {
		return err
	}
	defer done()
	return v.Publish()
}
