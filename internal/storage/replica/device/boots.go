package device

import (
	"context"
	"time"

	"scstore"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
)

// An owner that lacks blocks fetches them all, in the order of their addresses. A guest would wait a round trip for each read meanwhile. So
// the blocks that it will probably read go first, and the others pause: those of the last boot if it starts, and those that it used last if
// it has moved.

const (
	// MinTracedBytes is the size of the smallest volume that is traced. Smaller ones arrive in a few round trips.
	MinTracedBytes = 16 << 20
	// bootTime is how long the reads of a boot are recorded, and bootSaves how often they are saved meanwhile.
	bootTime  = 3 * time.Minute
	bootSaves = 2 * time.Second
)

// Traces keeps the orders in which guests have read volumes, at this host and at the others that have them.
type Traces interface {
	// Boot returns the trace of a volume's last boot, or nil.
	Boot(ctx context.Context, id scstore.VolumeID) trace.Trace
	// SaveBoot replaces that trace.
	SaveBoot(ctx context.Context, id scstore.VolumeID, t trace.Trace)
	// Recent returns the blocks that the guest has used last at the volume's former owner, or nil.
	Recent(ctx context.Context, id scstore.VolumeID) trace.Trace
}

// boots has the order in which a guest reads a volume. It is safe for concurrent use.
type boots struct {
	boot     trace.Boot
	recent   trace.Recent
	waited   trace.Stopwatch // It runs while requests wait for blocks of other hosts.
	prefetch transfer.Prefetch
}

// Waited returns how long requests have waited for blocks of other hosts, since the volume was last booted from here.
func (v *Volume) Waited() time.Duration { return v.boots.waited.Add(0, v.host.Now()) }

// TakeRecent returns the blocks that the guest has used last, and forgets them.
func (v *Volume) TakeRecent() trace.Trace { return v.boots.recent.Take() }

func (h *Handle) isTraced() bool { return !h.ReadOnly() && h.Size() >= MinTracedBytes }

// noteUse records a request of the owner's guest.
func (h *Handle) noteUse(off, length int64, read bool) {
	if !h.isTraced() || off < 0 || off >= h.Size() {
		return
	}
	v := h.of
	v.boots.recent.Use(off, length)
	if read && v.boots.boot.Read(off, length) {
		v.boots.waited.Reset()
		v.host.Spawn(func(ctx context.Context) { v.recordBoot(ctx, h.revoked) })
	}
}

// recordBoot saves the reads of a boot as they come. The first boot of a clone is also that of its base, and so of the next clones.
func (v *Volume) recordBoot(ctx, revoked context.Context) {
	defer v.boots.boot.End()
	host, ids := v.host, []scstore.VolumeID{v.id}
	if chain := v.blocks.Chain(); len(chain) > 1 && host.Traces.Boot(ctx, v.id) == nil {
		ids = chain[:2]
	}
	saved := 0
	for end := host.Now() + bootTime; host.Now() < end && ctx.Err() == nil && revoked.Err() == nil; {
		pause(ctx, bootSaves)
		t := v.boots.boot.Trace()
		if len(t) <= saved {
			continue
		}
		saved = len(t)
		for _, id := range ids {
			host.Traces.SaveBoot(ctx, id, t)
		}
	}
}

// ExpectBoot prepares for a guest that starts. It does nothing for one that arrives by a hand-off, which connects before this host is the
// owner.
func (h *Handle) ExpectBoot() {
	if !h.isTraced() || h.Bound() == nil {
		return
	}
	v, traces := h.of, h.of.host.Traces
	v.boots.boot.Opened()
	v.startPrefetch(h.revoked, func(ctx context.Context) trace.Trace {
		for _, id := range v.blocks.Chain() {
			if t := traces.Boot(ctx, id); t != nil {
				return t
			}
		}
		return traces.Recent(ctx, v.id)
	})
}

// startPrefetch fetches the blocks of a trace in the background, unless none is missing.
func (v *Volume) startPrefetch(revoked context.Context, find func(context.Context) trace.Trace) {
	host := v.host
	if len(v.blocks.Incomplete(scstore.Position{})) == 0 {
		return
	}
	host.Fetcher.Submit(transfer.Job{Volume: v.id, Kind: transfer.KindPrefetch, Run: func(ctx context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(revoked, cancel)()
		t := find(ctx)
		// A prefetch only saves time, so it must not make space scarce: that would cost the trash and restore points.
		hasRoom := func() bool { return host.Space.Ample(v.id) && host.Space.HasRoom(v.id) }
		err := host.Fetcher.Prefetch(ctx, &v.boots.prefetch, v.blocks.Incomplete(scstore.Position{}), t, hasRoom)
		if err != nil && ctx.Err() == nil {
			host.Logger.Debug("not all was fetched ahead of the guest", "volume", v.id, "err", err)
		}
	}})
}
