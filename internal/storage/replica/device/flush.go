package device

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/message"
)

// slowFlush is the time after which a flush always gets a line in the log.
const slowFlush = time.Second

// NewFlushLines returns a value for Host.FlushLines. Without that limit, the lines about ordinary flushes would push all others out of the
// log that a host keeps in memory.
func NewFlushLines() *rate.Limiter {
	const perSecond, burst = 5, 2000
	return rate.NewLimiter(perSecond, burst)
}

// Flush makes all writes durable: here, and in mode sync also at the members of the in-sync set. protocol.MayAnswerFlush decides when these
// have them. With automatic failover, the answer also waits until the owner's lease holds.
func (h *Handle) Flush(ctx context.Context) error {
	if h.ReadOnly() {
		return h.flushHere(ctx, false)
	}
	// The seal of a small epoch syncs it. A large one is synced here, where no lock is held meanwhile.
	unsealed := h.unsealed.Load()
	sealSyncs := h.flusher.Waits() && unsealed > 0 && unsealed <= message.MaxPushBytes
	if err := h.flushHere(ctx, sealSyncs); err != nil {
		return err
	}
	if sealSyncs || h.flusher.Waits() {
		if err := h.flushToCopies(ctx); err != nil {
			return err
		}
	}
	if h.flusher.LeaseHolds() {
		return nil
	}
	return h.tenure.Await(ctx, func() (bool, error) {
		if why := h.ended.Load(); why != nil {
			return false, *why
		}
		return h.flusher.LeaseHolds(), nil
	})
}

// flushHere checks that the device is still served, and syncs its writes unless a seal will.
func (h *Handle) flushHere(ctx context.Context, sealSyncs bool) error {
	v, done, err := h.use()
	if err != nil {
		return err
	}
	defer done()
	if sealSyncs {
		return nil
	}
	return v.Flush(ctx)
}

// flushToCopies waits until the in-sync set has all earlier writes.
func (h *Handle) flushToCopies(ctx context.Context) (err error) {
	host := h.of.host
	began := host.Now()
	if !failpoint.Planted("flush-waits-for-no-copy") {
		err = h.flusher.Flush(ctx)
	}
	if waited := host.Now() - began; err != nil || waited > slowFlush || host.FlushLines.Allow() {
		host.Logger.Debug("a flush has waited for the in-sync set",
			"volume", h.of.id, "waited", waited, "unsealed_bytes", h.unsealed.Load(), "err", err)
	}
	return err
}
