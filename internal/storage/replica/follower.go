package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/transfer"
)

const (
	// A failed fetch is repeated after firstRetry, then after twice as long each time, up to maxRetry.
	firstRetry = time.Second
	maxRetry   = 30 * time.Second
	// A copy waits for a neighbour to fetch its next position for neighbourStart, and for neighbourPatience if
	// the neighbour is fetching. Then it gets the blocks over the WAN itself.
	neighbourStart    = 3 * time.Second
	neighbourPatience = 30 * time.Second
)

// follower brings a replica to the positions that core.Retain names: by jumps, by maps, and by fetching the blocks that
// a map lacks. It also gives up a copy that nothing needs. A new owner uses it too, until its map is complete.
type follower struct {
	r       *Replica
	mapping token         // is held while a map is fetched; taken before Replica.mu, a clone's before its base's
	retry   retry.Backoff // of jumps, maps and fills
	cache   cache

	// These decide what happens to the table, and change together with it. So Replica.mu guards them.
	next     jumpPlan         // for the job in the fetcher's queue; zero if no jump is due
	filling  bool             // the missing blocks are being fetched, so none may be evicted
	yields   scstore.Position // the old position that this copy drops to make room for the next, or zero
	leaving  bool             // nothing needs the copy, so it is neither reported nor updated
	jumped   bool             // it has fetched a position, and has not reported it yet
	verified struct {         // the digests of the spans of the last position that a jump reached
		at    scstore.Position
		spans *volume.Verified // nil for none
	}
	leasedAt, awaited timedPosition // the last lease that this host proposed, and the position that it expects of a neighbour

	// mu guards what callers ask of the follower, and what it tells them. It is a leaf. Times are those of Set.now.
	mu        sync.Mutex
	acquirers int                // running calls of Acquire for this volume
	bases     []scstore.Position // one for each running call of Acquire for a volume that is based on this one
	invited   scstore.Position   // that the owner has asked this host to fetch before a move, or zero
	expected  bool               // a move to this host is announced
	keepUntil time.Duration      // the copy stays at least until then
	hurry     int                // callers that wait for the missing blocks
	arrived   uint64             // blocks of all jumps and backfills that have succeeded
	fill      fillProgress
	lack      *lack         // the space that the copy lacks, or nil
	behind    time.Duration // when this host heard of a newer position than it shows; 0 if it shows the newest
}

// timedPosition is a position, with the time at which something about it began.
type timedPosition struct {
	at    scstore.Position
	since time.Duration
}

// jumpPlan describes the next jump.
type jumpPlan struct {
	from, to scstore.Position
	size     int64 // of the volume, in bytes
	base     scstore.VolumeID
	baseAt   scstore.Position
	holders  []meta.DiskID      // have to completely, the best first
	sources  []transfer.Source  // the same hosts
	later    []scstore.Position // see core.LaterStops
	mapOnly  bool               // only the map of to is needed for now
}

// review carries out the follower's part of the replica's retention. Replica.mu is held.
func (f *follower) review(v *core.View, h *core.Here) {
	r := f.r
	for _, pin := range r.retention.Unpin {
		if r.head.holder == nil || !slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.ID == pin && p.Disk == v.Disk }) {
			r.set.proposer.Propose("unpin"+r.id.String(), v.Group, meta.DropPin{ID: r.id, Pin: pin})
		}
	}
	if !r.retention.Grows(h) && !r.flattening.due(v) {
		f.setLack(nil)
	}
	f.noteAge(v, h)
	f.next = f.plan(v, h)
	submit := func(kind transfer.Kind, run func(context.Context)) {
		r.set.fetcher.Submit(transfer.Job{Volume: r.id, Kind: kind, Priority: int(r.retention.Priority), Run: run})
	}
	if f.next.to != (scstore.Position{}) {
		submit(transfer.KindJump, f.jump)
	}
	if f.fillDue() {
		submit(transfer.KindFill, f.fillAll)
	} else if f.cache.refreshDue() {
		submit(transfer.KindFill, f.cache.refresh)
	}
	if r.backfill.due(v) {
		submit(transfer.KindBackfill, r.backfill.run)
	}
}

// plan returns the next jump of the copy, or zero if none can start now. The copy needs a lease on the target first.
// Replica.mu is held.
func (f *follower) plan(v *core.View, h *core.Here) jumpPlan {
	r, rec := f.r, v.Record
	p := jumpPlan{from: h.Newest(v), to: r.retention.Next, size: rec.SizeBytes, base: rec.Base, baseAt: rec.BasePosition, mapOnly: r.retention.Lazy}
	if j := r.head.holder; j != nil {
		f.renewLease(v, j.to)
		return jumpPlan{}
	}
	if r.retention.Follows {
		if j := r.facts.Jump; j != nil && !j.Map && j.To != (scstore.Position{}) && v.Current() && !v.HeldElsewhere(j.To) {
			r.head.discardStaged(j.From) // it was jumping when it became lazy, and no host has the target any more
		}
	}
	if p.to == (scstore.Position{}) || f.leaving || !f.retry.Ready(r.set.now()) {
		return jumpPlan{}
	}
	if at := h.Partial; !p.mapOnly {
		switch shown := h.NewestMap(v); {
		case at != scstore.Position{} && !core.PlacedLazily(v, h) && (at == p.to || v.HeldElsewhere(at) && f.retry.Failures() == 0):
			return jumpPlan{} // the blocks that are missing here are fetched first
		case h.Marked(p.to):
			r.facts.Partial = p.to // its missing blocks are fetched at this position: a branch may be based on it
			_ = r.save()           // the next save repeats it
			return jumpPlan{}
		case shown.Compare(p.from) > 0 && p.to.Compare(shown) > 0:
			p.mapOnly = true // missing blocks are fetched at the new position then, and present ones stay
		}
	}
	p.holders = v.Sources(p.to, r.set.rtt)
	if p.mapOnly && !r.readers.allPinned(v) || len(p.holders) == 0 || !f.leased(v, p.to) {
		return jumpPlan{}
	}
	if !p.mapOnly && (!r.set.hasBase(rec.Base, rec.BasePosition) || f.awaitsNeighbour(v, p.to)) {
		return jumpPlan{}
	}
	p.sources, p.later = r.set.sources(v, p.holders...), core.LaterStops(v, h, p.to)
	return p
}

// awaitsNeighbour reports whether the jump to a position should wait until another host of this site has it. That host
// needs fewer bytes over the WAN, and this one then needs none. Replica.mu is held.
func (f *follower) awaitsNeighbour(v *core.View, to scstore.Position) bool {
	neighbour, now := f.r.retention.Neighbour, f.r.set.now()
	if f.awaited.at != to {
		f.awaited = timedPosition{to, now}
	}
	patience := neighbourStart
	if slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.Disk == neighbour }) {
		patience = neighbourPatience
	}
	return neighbour != "" && now-f.awaited.since < patience
}

// leased reports whether other hosts keep the target of a jump. If not, it proposes a lease. Replica.mu is held.
func (f *follower) leased(v *core.View, to scstore.Position) bool {
	stays := v.Stays(to)
	switch {
	case stays:
	case v.Placement.Mode == meta.ModeSync && to == v.Record.Head:
		f.leaseHead(v)
	default:
		f.proposeLease(v, to)
	}
	return stays
}

// leaseHead proposes a lease on whichever position is the head when the log applies it. Flushes may wait for the jump,
// so only an earlier lease for the same start holds it back. Replica.mu is held.
func (f *follower) leaseHead(v *core.View) {
	key := fmt.Sprint("pin", v.ID, f.r.newestHeld())
	f.r.set.proposer.ProposeNow(key, v.Group, meta.PinHead{PutPin: core.NewPin(v.Disk, v.ID, v.Record.Head, meta.PinJump)})
}

func (f *follower) proposeLease(v *core.View, at scstore.Position) {
	if f.r.set.proposer.Propose("pin"+v.ID.String(), v.Group, core.NewPin(v.Disk, v.ID, at, meta.PinJump)) {
		f.leasedAt = timedPosition{at, f.r.set.now()}
	}
}

// renewLease renews the lease on the target of the running jump, when a third of it has passed since this host last
// proposed it. A lease from before this start is renewed at once. A jump to a restore point begins without a lease, and
// takes one if it lasts so long that the point may be thinned out. Replica.mu is held.
func (f *follower) renewLease(v *core.View, to scstore.Position) {
	due := f.leasedAt.at != to || f.r.set.now()-f.leasedAt.since >= core.PinLease/3
	thinned := !v.Stays(to) && slices.ContainsFunc(v.Roots, func(r meta.Root) bool { return r.Kind.IsPoint() && r.Position == to })
	if thinned || due && slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.Kind == meta.PinJump && p.Disk == v.Disk && p.Position == to }) {
		f.proposeLease(v, to)
	}
}

// succeeded records that the copy has reached a position, for which it has fetched some blocks. Replica.mu is held.
func (f *follower) succeeded(blocks uint64) {
	f.jumped = true
	f.r.scheduleReview()
	f.retry.Succeed()
	f.setLack(nil)
	f.countArrived(blocks)
}

// countArrived adds blocks to those that have arrived, and returns the sum.
func (f *follower) countArrived(blocks uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.arrived += blocks
	return f.arrived
}

// demands reports whether Acquire or a move waits for a complete copy here, and which positions Acquire needs as bases.
func (f *follower) demands() (whole bool, bases []scstore.Position) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.acquirers > 0 || f.expected || f.invited != scstore.Position{}, slices.Clone(f.bases)
}

// keepForNow makes the copy stay for mapKeep, although nothing needs it yet.
func (f *follower) keepForNow() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.keepUntil = f.r.set.now() + mapKeep
}

// keepNoLonger ends keepForNow, because the hand-off for which the copy was fetched is over.
func (f *follower) keepNoLonger() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.keepUntil = 0
}

func (f *follower) keptForNow() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.r.set.now() < f.keepUntil
}

// noteAge records when this host heard of a position newer than the one that it shows. Replica.mu is held.
func (f *follower) noteAge(v *core.View, h *core.Here) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case h.Fence != 0 || !h.Table || h.NewestMap(v) == v.Record.Head:
		f.behind = 0
	case f.behind == 0:
		f.behind = max(f.r.set.now(), 1)
	}
}

// age returns the time since then, or 0 if the copy shows the newest position.
func (f *follower) age() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.behind == 0 {
		return 0
	}
	return f.r.set.now() - f.behind
}

// logFailure logs a failure of work in the background that has been counted, and is repeated. The first one may only mean that a
// removal or a move has overtaken the work, so it is no warning.
func (r *Replica) logFailure(attempts *retry.Backoff, err error, message string, args ...any) {
	level := slog.LevelWarn
	if attempts.Failures() <= 1 && !errors.Is(err, scstore.ErrNoSpace) && !errors.Is(err, scstore.ErrCorrupt) {
		level = slog.LevelDebug
	}
	args = slices.Concat([]any{"volume", r.id}, args, []any{"err", err})
	r.set.log.Log(r.set.ctx, level, message, args...) //nolint:sloglint // each caller passes a literal
}
