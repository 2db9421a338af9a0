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

	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
)

const (
	// measureEvery is how many bytes copies and caches store at most between two measurements of the free space.
	measureEvery = 4 << 20
	// measureAge is how long a measurement is valid otherwise, and the time between two rounds of the reclaimer.
	measureAge = time.Second
	// countShare limits the time that the reclaimer spends on counting the store's live blocks to this part.
	countShare = 10
	// A refused write waits for the log and for other hosts to let data go. After followPatience, copies lose the
	// position from which they would continue. reclaimPatience is enough to notice that a host is gone, and less than the
	// timeouts of guests. If it was in vain, no write waits during reclaimPause.
	followPatience  = 3 * time.Second
	reclaimPatience = 15 * time.Second
	reclaimPause    = 30 * time.Second
	reclaimPoll     = 20 * time.Millisecond
)

// errGuestsNeedSpace stops work in the background before the disk is full.
var errGuestsNeedSpace = fmt.Errorf("guests of this host need the space: %w", scstore.ErrNoSpace)

// reclaimer measures the host's free space, and makes replicas give space up in the order of core.Space. It works in the
// background, and for a guest's write that the store has refused. It is safe for concurrent use.
type reclaimer struct {
	s    *Set
	wake chan struct{} // has an element if the next round should come at once

	last             atomic.Pointer[measurement] // nil if there is no valid one
	unseen           atomic.Int64                // bytes stored since
	starving         atomic.Int32                // writes and promised copies that wait for space
	drained, overdue atomic.Bool                 // see core.Space
	gains            atomic.Uint64               // counts the times that data were let go

	refusals rate.Sometimes // limits the log lines about refused writes
	raising  retry.Backoff
	counting singleflight.Group // lets the parallel writes of copies share one count

	turn      token         // is held during a round, and guards nextWait
	nextCount atomic.Int64  // no round in the background counts the live blocks before this time
	nextPast  atomic.Int64  // the same for giveUpPast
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
	going        bool // something is about to go, or may go when other hosts have moved on
}

// current returns the space as it was last measured. It never waits for the store.
func (sp *reclaimer) current() core.Space {
	m := cmp.Or(sp.last.Load(), &measurement{})
	return core.Space{FreeBytes: m.free, TotalBytes: m.total, Starved: sp.starving.Load() > 0, Drained: sp.drained.Load(), Overdue: sp.overdue.Load()}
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

// checkRoom returns ErrNoSpace if copies have no room. The store's estimate includes overwritten blocks, so it counts first.
func (sp *reclaimer) checkRoom() error {
	if !sp.hasRoomForCopies() {
		<-sp.counting.DoChan("", func() (any, error) { return sp.count(sp.s.ctx), nil })
	}
	if !sp.hasRoomForCopies() {
		return errGuestsNeedSpace
	}
	return nil
}

// lacks returns how much space is missing to fetch some bytes, even if all caches are evicted. It empties the trash
// as far as they need that. No Replica.mu is held.
func (sp *reclaimer) lacks(ctx context.Context, needs int64) int64 {
	if needs == 0 || needs <= sp.forCopies() {
		return 0
	}
	needs -= sp.emptyTrashFor(ctx, needs).ForCopies()
	for _, r := range sp.list(func(_ *Replica, h hold) bool { return h.cache }) {
		r.mu.Lock()
		maps, arrives := r.retention.Evict, r.target != nil
		if r.mu.Unlock(); needs > 0 && len(maps) > 0 && !arrives {
			needs -= r.dataHere(maps[0])
		}
	}
	return max(needs, 0)
}

func (sp *reclaimer) scarce() bool { return sp.recent().Scarce() }

// spend counts bytes that were stored for a copy or a cache, which can fill a disk between two rounds.
func (sp *reclaimer) spend(bytes int64) {
	if sp.unseen.Add(bytes) >= min(measureEvery, sp.current().ForCopies()) && sp.measure().EvictBytes() > 0 {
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

// round takes the next step if space is short: it evicts caches, empties the trash, lets the reviews give up spare
// positions, and drops restore points. The caller holds the turn.
func (sp *reclaimer) round(ctx context.Context, urgent bool) {
	space := sp.measure()
	if space.EvictBytes() == 0 {
		sp.drained.Store(false)
		return
	}
	evicted := sp.evict(ctx, space.EvictBytes())
	if !evicted && space.Scarce() {
		sp.raiseLevels(ctx)
		evicted = sp.evict(ctx, space.EvictBytes())
	}
	mayCount := urgent || int64(sp.s.now()) >= sp.nextCount.Load()
	switch held := len(sp.list(func(_ *Replica, h hold) bool { return h.spare || urgent && h.going })) > 0; {
	case evicted:
		sp.drained.Store(false)
		sp.gains.Add(1)
		sp.count(ctx)
	case space.Scarce() && sp.giveUpPast(ctx, urgent, held):
	case !held || !space.Scarce():
		sp.drained.Store(false)
	case !space.Drained && mayCount:
		if sp.count(ctx).Scarce() { // a spare position is dear to replace, so the shortage has to be certain
			sp.drained.Store(true)
			sp.reviewHolders()
		}
	}
}

// raiseLevels lets caches evict the blocks that only older positions show.
func (sp *reclaimer) raiseLevels(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, followPatience)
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
	sp.nextCount.Store(int64(began + countShare*(sp.s.now()-began)))
	return sp.measure()
}

// makeRoom gives something up for a write to a volume that the store has refused, and reports whether another attempt may
// succeed. gains is the value of that counter before the write, and since is when the store first refused it. If nothing
// can be given up, makeRoom returns at once.
func (sp *reclaimer) makeRoom(ctx context.Context, r *Replica, gains uint64, since time.Duration) bool {
	sp.starving.Add(1)
	defer sp.starving.Add(-1)
	left := since + reclaimPatience - sp.s.now()
	ctx, cancel := context.WithTimeout(ctx, left)
	defer cancel()
	if left <= 0 || sp.turn.lock(ctx) != nil {
		return false
	}
	defer sp.turn.unlock()
	defer sp.overdue.Store(false)
	for sealed := false; sp.gains.Load() == gains; pause(ctx, reclaimPoll) {
		if ctx.Err() != nil {
			sp.nextWait = sp.s.now() + reclaimPause
			return false
		}
		sp.overdue.Store(sp.s.now()-since > followPatience)
		if sp.round(ctx, true); sp.gains.Load() != gains {
			break
		} else if sp.s.now() < sp.nextWait || r.handingOver() { // the hand-off waits for this write
			return false
		} else if !sealed {
			sealed = true
			r.writer.advanceNow(ctx)
		}
		reviewing := func(r *Replica) bool { return r.reviews.requested.Load() > 0 }
		for asked := append(sp.reviewHolders(), r); slices.ContainsFunc(asked, reviewing) && ctx.Err() == nil; {
			pause(ctx, time.Millisecond)
		}
		if len(sp.list(func(_ *Replica, h hold) bool { return h.going || h.spare && !sp.drained.Load() })) == 0 {
			return sp.gains.Load() != gains || sp.giveUpPast(ctx, true, false)
		}
	}
	return true
}

// reviewHolders starts reviews of the replicas that may give up positions, and returns them.
func (sp *reclaimer) reviewHolders() []*Replica {
	list := sp.list(func(_ *Replica, h hold) bool { return h.spare || h.going })
	for _, r := range list {
		r.scheduleReview()
	}
	return list
}
