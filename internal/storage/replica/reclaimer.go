package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
)

const (
	// measureEvery is how many bytes copies and caches store between two measurements of the free space.
	measureEvery = 4 << 20
	// measureAge is how long a measurement is valid otherwise, and the time between two rounds of the reclaimer.
	measureAge = time.Second
	// countShare limits the time that the reclaimer spends on counting the store's live blocks to this part.
	countShare = 10
	// reclaimPatience is how long a guest's write waits for the log and for other hosts to let data go. If that was
	// in vain, no write waits for them during reclaimPause.
	reclaimPatience = 3 * time.Second
	reclaimPause    = 30 * time.Second
	reclaimPoll     = 10 * time.Millisecond
)

// errGuestsNeedSpace stops work in the background before the disk is full.
var errGuestsNeedSpace = fmt.Errorf("guests of this host need the space: %w", scstore.ErrNoSpace)

// reclaimer measures the host's free space, and makes replicas give space up in the order of core.Space. It works in the
// background, and for a guest's write that the store has refused. It is safe for concurrent use.
type reclaimer struct {
	s    *Set
	wake chan struct{} // has an element if the next round should come at once

	last     atomic.Pointer[measurement] // nil if there is no valid one
	unseen   atomic.Int64                // bytes stored since
	starving atomic.Int32                // writes and promised copies that wait for space
	drained  atomic.Bool                 // see core.Space
	gains    atomic.Uint64               // counts the times that data were let go

	raising retry.Backoff

	turn      token         // is held during a round, and guards the two times
	nextCount time.Duration // no round in the background counts the live blocks before
	nextWait  time.Duration // no write waits for the log before

	mu      sync.Mutex        // is a leaf
	holders map[*Replica]hold // the replicas that have something to give up
}

// measurement is the free space at a time of Set.now.
type measurement struct {
	free, total int64
	at          time.Duration
}

// hold says what a replica can give up.
type hold struct {
	cache, spare bool
	going        bool // it is giving something up
}

// current returns the space as it was last measured. It never waits for the store.
func (sp *reclaimer) current() core.Space {
	m := cmp.Or(sp.last.Load(), &measurement{})
	return core.Space{FreeBytes: m.free, TotalBytes: m.total, Starved: sp.starving.Load() > 0, Drained: sp.drained.Load()}
}

// measure returns the space as it is now.
func (sp *reclaimer) measure() core.Space {
	store := sp.s.o.Blocks
	sp.unseen.Store(0)
	sp.last.Store(&measurement{store.Room(), int64(store.Stats().TotalBytes), sp.s.now()})
	return sp.current()
}

// recent returns the space by a valid measurement.
func (sp *reclaimer) recent() core.Space {
	if m := sp.last.Load(); m == nil || sp.s.now()-m.at > measureAge {
		return sp.measure()
	}
	return sp.current()
}

// forCopies measures how many bytes copies may still use. It is negative if guests need the space.
func (sp *reclaimer) forCopies() int64 { return sp.measure().ForCopies() }

func (sp *reclaimer) hasRoomForCopies() bool { return sp.recent().ForCopies() > 0 }

func (sp *reclaimer) scarce() bool { return sp.recent().Scarce() }

// spend counts bytes that were stored for a copy or a cache, which can fill a disk between two rounds.
func (sp *reclaimer) spend(bytes int64) {
	if sp.unseen.Add(bytes) >= measureEvery && sp.measure().EvictBytes() > 0 {
		sp.wakeUp()
	}
}

// freed records that a replica has given something up.
func (sp *reclaimer) freed() {
	sp.gains.Add(1)
	sp.last.Store(nil)
	sp.s.o.Blocks.Reclaim()
}

func (sp *reclaimer) wakeUp() { signal(sp.wake) }

// note records what a replica can give up.
func (sp *reclaimer) note(r *Replica, h hold) {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	if h == (hold{}) {
		delete(sp.holders, r)
	} else {
		sp.holders[r] = h
	}
}

// list returns the replicas for which match returns true.
func (sp *reclaimer) list(match func(*Replica, hold) bool) (list []*Replica) {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	for r, h := range sp.holders {
		if match(r, h) {
			list = append(list, r)
		}
	}
	return list
}

// run makes rounds until ctx ends.
func (sp *reclaimer) run(ctx context.Context) {
	every(ctx, measureAge, sp.wake, func() {
		if sp.turn.lock(ctx) == nil {
			sp.round(ctx, false)
			sp.turn.unlock()
		}
	})
}

// round takes the next step if space is short: it evicts caches, and when there are none, it lets the reviews give up
// spare positions. It returns the replicas that have such positions. The caller holds the turn.
func (sp *reclaimer) round(ctx context.Context, urgent bool) (spare []*Replica) {
	space := sp.measure()
	if space.EvictBytes() == 0 {
		sp.drained.Store(false)
		return nil
	}
	evicted := sp.evict(ctx, space.EvictBytes())
	if !evicted && space.Scarce() {
		sp.raiseLevels(ctx)
		evicted = sp.evict(ctx, space.EvictBytes())
	}
	if evicted {
		sp.drained.Store(false)
		sp.gains.Add(1)
		sp.count(ctx)
		return nil
	}
	spare = sp.list(func(_ *Replica, h hold) bool { return h.spare })
	if len(spare) > 0 && space.Scarce() && !space.Drained { // a spare position is dear to replace, so the shortage has to be certain
		if !urgent && sp.s.now() < sp.nextCount {
			return nil
		}
		space = sp.count(ctx)
	}
	if sp.drained.Store(len(spare) > 0 && space.Scarce()); !sp.drained.Load() {
		return nil
	}
	if urgent || !space.Drained {
		for _, r := range spare {
			r.scheduleReview()
		}
	}
	return spare
}

// raiseLevels lets caches evict the blocks that only older positions show.
func (sp *reclaimer) raiseLevels(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reclaimPatience)
	defer cancel()
	for _, r := range sp.list(func(r *Replica, h hold) bool { return h.cache && r.follower.cache.needsLevel.Load() }) {
		if !sp.raising.Ready(sp.s.now()) {
			return
		} else if _, err := sp.s.o.Raise(ctx, r.groupID(), meta.LevelPromises); err != nil {
			sp.raising.Fail(sp.s.now(), reclaimPause, reclaimPause)
			sp.s.log.Warn("blocks that were read at an older position stay until their reader ends", "volume", r.id, "err", err)
			return
		}
		r.follower.cache.needsLevel.Store(false)
		r.follower.cache.empty.Store(false)
	}
}

// evict evicts some bytes of caches, first of those that were read longest ago, and reports whether there were any.
func (sp *reclaimer) evict(ctx context.Context, bytes int64) bool {
	caches := sp.list(func(r *Replica, h hold) bool { return h.cache && !r.follower.cache.empty.Load() })
	readAt := map[*Replica]int64{}
	for _, r := range caches {
		readAt[r] = r.follower.cache.readAt.Load()
	}
	slices.SortFunc(caches, func(a, b *Replica) int { return cmp.Compare(readAt[a], readAt[b]) })
	evicted := int64(0)
	for i := 0; i < len(caches) && evicted < bytes; i++ {
		n, err := caches[i].follower.cache.evict(ctx, bytes-evicted)
		if evicted += n; err != nil && !errors.Is(err, errStopped) && ctx.Err() == nil {
			sp.s.log.Warn("cached blocks can't be evicted", "volume", caches[i].id, "err", err)
		}
	}
	sp.s.metrics.evicted.Add(float64(evicted))
	return evicted > 0
}

// count makes the store find the blocks that nothing needs any more, and returns the space with these.
func (sp *reclaimer) count(ctx context.Context) core.Space {
	began := sp.s.now()
	if err := sp.s.o.Blocks.Recount(ctx); err != nil && ctx.Err() == nil {
		sp.s.log.Warn("the free space is only estimated", "err", err)
	}
	sp.nextCount = began + countShare*(sp.s.now()-began)
	return sp.measure()
}

// makeRoom gives something up for a write to a volume that the store has refused, and reports whether another attempt may
// succeed. gains is the value of that counter before the write. If nothing can be given up, it returns at once.
func (sp *reclaimer) makeRoom(ctx context.Context, r *Replica, gains uint64) bool {
	sp.starving.Add(1)
	defer sp.starving.Add(-1)
	if sp.turn.lock(ctx) != nil {
		return false
	}
	defer sp.turn.unlock()
	gained := func() bool { return sp.gains.Load() != gains }
	if gained() {
		return true
	}
	spare := sp.round(ctx, true)
	if gained() || sp.s.now() < sp.nextWait {
		return gained()
	}
	ctx, cancel := context.WithTimeout(ctx, reclaimPatience)
	defer cancel()
	going := func() bool {
		return slices.ContainsFunc(spare, func(r *Replica) bool { return r.reviews.requested.Load() > 0 }) ||
			len(sp.list(func(_ *Replica, h hold) bool { return h.going })) > 0
	}
	for !gained() && ctx.Err() == nil && going() {
		pause(ctx, reclaimPoll)
	}
	if !gained() && ctx.Err() == nil && r.writer.advanceNow(ctx) {
		sp.freed()
	}
	if !gained() && ctx.Err() != nil {
		sp.nextWait = sp.s.now() + reclaimPause
	}
	return gained()
}
