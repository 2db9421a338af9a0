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

// Flush makes all writes durable: here, and in mode sync also at the members of the in-sync set. Package protocol decides when these have
// them. With automatic failover, the answer also waits until the owner's lease holds.
func (h *Handle) Flush(ctx context.Context) error {
	if h.ReadOnly() {
		return h.flushHere(ctx)
	}
	flush := h.flushHere
	if h.flusher.Waits() && !failpoint.Planted("flush-waits-for-no-copy") {
		flush = h.flushEverywhere
	}
	if err := flush(ctx); err != nil {
		return err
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

// flushHere checks that the device is still served, and syncs its writes.
func (h *Handle) flushHere(ctx context.Context) error {
	v, done, err := h.use()
	if err != nil {
		return err
	}
	defer done()
	return v.Flush(ctx)
}

// flushEverywhere waits for the in-sync set, and logs how long that took.
func (h *Handle) flushEverywhere(ctx context.Context) error {
	host := h.of.host
	began := host.Now()
	err := h.syncWithCopies(ctx)
	if waited := host.Now() - began; err != nil || waited > slowFlush || host.FlushLines.Allow() {
		host.Logger.Debug("a flush has waited for the in-sync set",
			"volume", h.of.id, "waited", waited, "unsealed_bytes", h.unsealed.Load(), "err", err)
	}
	return err
}

// syncWithCopies syncs here while the members of the in-sync set do the same.
func (h *Handle) syncWithCopies(ctx context.Context) error {
	// If the flush seals an epoch, that syncs it. A large one is synced before, where no lock is held meanwhile.
	if unsealed := h.unsealed.Load(); unsealed == 0 || unsealed > message.MaxPushBytes || !h.flusher.CommitsEachFlush() {
		return h.flusher.Flush(ctx, func() error { return h.flushHere(ctx) })
	}
	_, done, err := h.use()
	if err != nil {
		return err
	}
	done()
	return h.flusher.Commit(ctx)
}
