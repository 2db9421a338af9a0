package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/trace"
	"scstore/propagate/quicnet"
)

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
	d.r.recent.Use(off, length)
	if read && d.r.boot.Read(off, length) {
		d.r.waited.reset()
		d.r.set.spawn(func(ctx context.Context) { d.r.recordBoot(ctx, d.revoked) })
	}
}

// recordBoot saves the reads of a boot as they come. The first boot of a clone is also that of its base,
// and so of the next clones.
func (r *Replica) recordBoot(ctx, revoked context.Context) {
	defer r.boot.End()
	s, ids := r.set, []scstore.VolumeID{r.id}
	if base, _, err := r.level(1, scstore.Position{}); err == nil && r.bootTrace(ctx) == nil {
		ids = append(ids, base.id)
	}
	saved := 0
	for end := s.now() + bootTime; s.now() < end && ctx.Err() == nil && revoked.Err() == nil; {
		pause(ctx, bootSaves)
		t := r.boot.Trace()
		if len(t) <= saved {
			continue
		}
		saved = len(t)
		for _, id := range ids {
			s.keepTrace(id, t)
			s.askHolders(ctx, id, quicnet.KindTrace, append(traceRequest(putBoot, id), t.Encode()...))
		}
	}
}

// keepTrace stores the boot trace of a volume that is here.
func (s *Set) keepTrace(id scstore.VolumeID, t trace.Trace) {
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

// bootTrace returns the volume's own boot trace, from here or from another holder; nil if there is none.
func (r *Replica) bootTrace(ctx context.Context) trace.Trace {
	t := r.set.traces.Get(r.id)
	if t == nil {
		if t = r.askTrace(ctx, getBoot); t != nil {
			r.set.keepTrace(r.id, t)
		}
	}
	return t
}

// askTrace returns the longest trace of the other holders.
func (r *Replica) askTrace(ctx context.Context, op byte) (longest trace.Trace) {
	for _, b := range r.set.askHolders(ctx, r.id, quicnet.KindTrace, traceRequest(op, r.id)) {
		if t, err := trace.Parse(b); err == nil && len(t) > len(longest) {
			longest = t
		}
	}
	return longest
}

// answerTrace answers KindTrace.
func (s *Set) answerTrace(_ context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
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
		answer = r.recent.Take()
	default:
		t, err := trace.Parse(request[head:])
		if err != nil {
			return nil, err
		}
		s.keepTrace(id, t)
	}
	return answer.Encode(), nil
}
