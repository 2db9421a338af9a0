package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

// An owner that lacks blocks fetches them all, in the order of their addresses (fill.go). A guest would wait
// a round trip for each read meanwhile. So the blocks that it will probably read go first, and fills pause:
// those of the last boot if it starts, and those that it used last if it has moved.

// boots records the order in which a guest reads a volume, and fetches missing blocks in that order. It is safe for
// concurrent use.
type boots struct {
	r        *Replica
	boot     trace.Boot
	recent   trace.Recent
	waited   trace.Stopwatch // for blocks of other hosts
	prefetch transfer.Prefetch
}

const (
	// minTracedBytes is the smallest volume that is traced. Smaller ones arrive in a few round trips.
	minTracedBytes = 16 << 20
	// bootTime is how long the reads of a boot are recorded, and bootSaves how often they are saved meanwhile.
	bootTime  = 3 * time.Minute
	bootSaves = 2 * time.Second
)

// A request of KindTrace has one of these bytes and a volume's id. The answer is a trace, which may be empty.
const (
	getBoot   = 1
	putBoot   = 2 // a trace follows
	getRecent = 3 // of the owner before the caller
)

func traceRequest(op byte, id scstore.VolumeID) []byte { return append([]byte{op}, id[:]...) }

// noteUse records a request of the owner's guest.
func (d *device) noteUse(off, length int64, read bool) {
	if size := d.Size(); d.unpin != nil || size < minTracedBytes || off < 0 || off >= size {
		return
	}
	d.r.boots.recent.Use(off, length)
	if read && d.r.boots.boot.Read(off, length) {
		d.r.boots.waited.Reset()
		d.r.set.spawn(func(ctx context.Context) { d.r.boots.record(ctx, d.revoked) })
	}
}

// record saves the reads of a boot as they come. The first boot of a clone is also that of its base,
// and so of the next clones.
func (b *boots) record(ctx, revoked context.Context) {
	r := b.r
	defer b.boot.End()
	s, ids := r.set, []scstore.VolumeID{r.id}
	if base, _, err := r.level(1, scstore.Position{}); err == nil && b.ownTrace(ctx) == nil {
		ids = append(ids, base.id)
	}
	saved := 0
	for end := s.now() + bootTime; s.now() < end && ctx.Err() == nil && revoked.Err() == nil; {
		pause(ctx, bootSaves)
		t := b.boot.Trace()
		if len(t) <= saved {
			continue
		}
		saved = len(t)
		for _, id := range ids {
			keepTrace(s, id, t)
			s.askHolders(ctx, id, quicnet.KindTrace, append(traceRequest(putBoot, id), t.Encode()...))
		}
	}
}

// keepTrace stores the boot trace of a volume that is here.
func keepTrace(s *Set, id scstore.VolumeID, t trace.Trace) {
	r, ok := s.lookup(id)
	if !ok {
		return
	}
	r.mu.Lock() // so that none is left of a volume that is being removed
	defer r.mu.Unlock()
	if r.table == nil {
		return
	}
	if err := s.traces.Put(id, t); err != nil {
		s.log.Debug("the order of a boot is not kept", "volume", id, "err", err)
	}
}

// ownTrace returns the volume's own boot trace, from here or from another holder; nil if there is none.
func (b *boots) ownTrace(ctx context.Context) trace.Trace {
	r := b.r
	t := r.set.traces.Get(r.id)
	if t == nil {
		if t = b.askTrace(ctx, getBoot); t != nil {
			keepTrace(r.set, r.id, t)
		}
	}
	return t
}

// askTrace returns the longest trace of the other holders.
func (b *boots) askTrace(ctx context.Context, op byte) (longest trace.Trace) {
	r := b.r
	for _, b := range r.set.askHolders(ctx, r.id, quicnet.KindTrace, traceRequest(op, r.id)) {
		if t, err := trace.Parse(b); err == nil && len(t) > len(longest) {
			longest = t
		}
	}
	return longest
}

// expectBoot prepares for a guest that starts. One that arrives by a hand-off connects before this host is
// the owner.
func (d *device) expectBoot() {
	if d.unpin != nil || d.v.Load() == nil || d.Size() < minTracedBytes {
		return
	}
	d.r.boots.boot.Opened()
	d.r.boots.startPrefetch(d.revoked, func(ctx context.Context) trace.Trace {
		if t := d.r.boots.nearestTrace(ctx); t != nil {
			return t
		}
		return d.r.boots.askTrace(ctx, getRecent)
	})
}

// startPrefetch fetches the blocks of a trace in the background, unless none is missing. Replica.mu is not held.
func (b *boots) startPrefetch(revoked context.Context, find func(context.Context) trace.Trace) {
	r := b.r
	if len(r.incompleteChain(scstore.Position{})) == 0 {
		return
	}
	r.set.fetcher.Submit(transfer.Job{Volume: r.id, Kind: transfer.KindPrefetch, Run: func(ctx context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(revoked, cancel)()
		t := find(ctx)
		// It only saves time, so it must not make space scarce: that would cost the trash and restore points.
		hasRoom := func() bool { return r.set.space.Ample(r.id) && r.set.space.HasRoom(r.id) }
		err := r.set.fetcher.Prefetch(ctx, &b.prefetch, r.incompleteChain(scstore.Position{}), t, hasRoom)
		if err != nil && ctx.Err() == nil {
			r.set.log.Debug("not all was fetched ahead of the guest", "volume", r.id, "err", err)
		}
	}})
}

// nearestTrace returns the boot trace of the volume, or else of its nearest base that has one.
func (b *boots) nearestTrace(ctx context.Context) trace.Trace {
	for n := range maxChain {
		next, _, err := b.r.level(n, scstore.Position{})
		if err != nil {
			break
		}
		if t := next.boots.ownTrace(ctx); t != nil {
			return t
		}
	}
	return nil
}

// answerTrace answers KindTrace.
func (sv *server) answerTrace(_ context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
	s := sv.s
	const head = 1 + len(scstore.VolumeID{})
	if len(request) < head || !slices.Contains([]byte{getBoot, putBoot, getRecent}, request[0]) {
		return nil, fmt.Errorf("request for a trace: %w", scstore.ErrInvalid)
	}
	id := scstore.VolumeID(request[1:])
	var answer trace.Trace
	switch r, ok := s.lookup(id); {
	case !ok:
	case request[0] == getBoot:
		answer = s.traces.Get(id)
	case request[0] == getRecent:
		answer = r.boots.recent.Take()
	default:
		t, err := trace.Parse(request[head:])
		if err != nil {
			return nil, err
		}
		keepTrace(s, id, t)
	}
	return answer.Encode(), nil
}
