package block

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
)

const (
	// cleanBytesPerSecond limits the copies of the cleaner while space is not short.
	cleanBytesPerSecond = 64 << 20
	// minRoundSegments is how many segments a round of the cleaner empties, if it has room and
	// the headroom is small.
	minRoundSegments = 4
	// garbageMinBytes of overwritten blocks never cause cleaning.
	garbageMinBytes = 1 << 30
	// minEmptyBytes of segments without a live block are worth a round, which then copies nothing. A stream that overwrites a volume
	// gets their files again, and the file system need not allocate any.
	minEmptyBytes = checkpointBytes
	// The headroom is the space that the cleaner tries to keep ready for guests. It is a part of
	// all space without live data, because what is kept ready cannot collect garbage.
	// It is at least a small part of the log, which may have garbage that is not yet counted.
	headroomShare    = 16
	headroomLogShare = 256
	maxHeadroomBytes = 1 << 30
)

var errNoVictim = errors.New("no segment is worth cleaning")

// cleaner frees the space of overwritten blocks: it copies the live blocks out of segments, so
// that these can be used again. It also paces the writers, and lets them wait for space.
type cleaner struct {
	store    *Store
	mu       sync.Mutex // held for a whole pass
	passes   passes
	pace     cleaningPace
	upcoming atomic.Pointer[[]*segment] // victims to prefetch
}

// pressure is the cleaner's view of the store's space, in segments unless said otherwise.
type pressure struct {
	room       int   // that guests can take without cleaning; negative while the reserves are not whole
	headroom   int   // that the cleaner tries to keep ready
	deadSlots  int64 // as far as they are known
	liveSlots  int64
	emptySlots int64 // of deadSlots, in segments that can be freed without a copy
}

// wasteful reports whether there is much garbage, and more than a part of the live data.
func (p pressure) wasteful(part int64) bool {
	return p.deadSlots > max(garbageMinBytes/scstore.BlockSize, p.liveSlots/part)
}

// recyclable reports whether many segments have no live block.
func (p pressure) recyclable() bool { return p.emptySlots >= minEmptyBytes/scstore.BlockSize }

func (p pressure) short() bool { return p.room <= p.headroom }

func (c *cleaner) pressure() pressure {
	s := c.store
	logBytes, liveBytes := s.logSpace()
	p := pressure{room: s.pool.room(), deadSlots: (logBytes - liveBytes) / scstore.BlockSize, liveSlots: liveBytes / scstore.BlockSize}
	p.emptySlots = int64(len(s.victims(0)) * s.slots)
	slack := int64(max(p.room, 0))*s.segmentBytes() + logBytes - liveBytes
	p.headroom = int(max(min(max(slack/headroomShare, logBytes/headroomLogShare), maxHeadroomBytes)/s.segmentBytes(), 1))
	c.pace.headroom.Store(int64(p.headroom))
	return p
}

// run is one pass of the cleaner, in the background.
func (c *cleaner) run(ctx context.Context) {
	if err := c.pass(ctx, cleanAsNeeded, nil); err != nil && ctx.Err() == nil && !errors.Is(err, scstore.ErrNoSpace) {
		c.store.logger.Warn("cleaning failed", "err", err)
	}
}

// zeal says how much a pass of the cleaner does.
type zeal uint8

const (
	cleanAsNeeded zeal = iota // while space is short or many segments are empty, and slowly while much is wasted
	cleanPromptly             // while space is short or a quarter of the log is garbage, without pauses
	cleanFully                // every segment with more than a little garbage
)

// cleans reports whether a pass goes on.
func (z zeal) cleans(p pressure) bool { return z.copies(p) || p.recyclable() }

// copies reports whether a pass also empties segments that have live blocks.
func (z zeal) copies(p pressure) bool {
	return p.short() || z == cleanFully || z == cleanPromptly && p.wasteful(3) || p.wasteful(2)
}

// mostLive returns how many live slots a victim may have: a half, or if space is short, all but a sixteenth.
func (c *cleaner) mostLive(z zeal, p pressure) int {
	switch {
	case !z.copies(p):
		return 0
	case p.short() || z != cleanAsNeeded:
		return c.store.usableSlots() * 15 / 16
	}
	return c.store.slots / 2
}

// pass empties segments in rounds. A round is one checkpoint, so its space is free at once.
// If guests have no room when a pass ends, they will get none until something is removed.
// watch is called before each round, and may be nil.
func (c *cleaner) pass(ctx context.Context, z zeal, watch func(pressure)) error {
	s := c.store
	c.mu.Lock()
	defer c.mu.Unlock()
	c.passes.note(func() { c.passes.begun++ })
	defer c.passes.note(func() { c.passes.ended = c.passes.begun })
	defer c.pace.stop()
	for counted := false; ctx.Err() == nil; {
		began, p := time.Now(), c.pressure()
		c.pace.begin(began, p)
		if s.census.due(p.deadSlots) {
			if err := s.Recount(ctx); err != nil {
				return err
			}
			p, counted = c.pressure(), true
		}
		if p.room > 0 { // though others may take it before the waiting writers wake
			c.passes.note(func() { c.passes.gained++ })
		}
		if !z.cleans(p) {
			break
		}
		if watch != nil {
			watch(p)
		}
		r, err := c.round(ctx, s.victims(c.mostLive(z, p)), p)
		if errors.Is(err, errNoVictim) || errors.Is(err, scstore.ErrNoSpace) {
			// The counts may be old. They are renewed each time the room halves, and before a writer is refused.
			if counted || s.census.changed.Load() < int64(p.room*s.slots) {
				return c.compactMap()
			}
			// This also waits for a count that another caller has begun, during which none seems to be due.
			if err := s.Recount(ctx); err != nil {
				return err
			}
			counted = true
			continue
		}
		if err != nil {
			return err
		}
		counted = false
		c.pace.round(time.Since(began), int64(r.freed*s.usableSlots()-r.copied), s.pool.room(), p.headroom)
		if z == cleanAsNeeded {
			c.rest(ctx, began.Add(time.Duration(r.copied)*scstore.BlockSize*time.Second/cleanBytesPerSecond))
		}
	}
	return ctx.Err()
}

// compactMap gets back the spare that the last root has taken, if the reserves lack it. A root is written after the map was
// compacted, so it can begin a segment beyond the map's share. The next checkpoint frees one, but a full store has no cause for that.
func (c *cleaner) compactMap() error {
	s := c.store
	if s.pool.room() >= 0 || !s.mapExceedsShare() {
		return nil
	}
	return s.Checkpoint()
}

// round empties the first of the victims: half of the headroom, if their live blocks have
// room. It returns nil if it has not begun to copy. Errors: errNoVictim, those of Checkpoint, ErrCorrupt if the map is unreadable, ctx's.
func (c *cleaner) round(ctx context.Context, victims []*segment, p pressure) (*relocation, error) {
	s := c.store
	if len(victims) == 0 {
		return nil, errNoVictim
	}
	before := s.segmentCount()
	batch := c.fitting(victims, max(p.headroom/2, minRoundSegments), p)
	if len(batch) == 0 && s.pool.borrow() { // an earlier release may have left no spare
		batch = c.fitting(victims, 1, p)
	}
	if len(batch) == 0 {
		return nil, scstore.ErrNoSpace
	}
	if p.short() {
		c.upcoming.Store(new(victims[len(batch):min(2*len(batch), len(victims))]))
		s.request(taskPrefetch)
	}
	r := emptying(ctx, batch)
	if err := s.checkpointWith(chores{move: r}); err != nil {
		s.census.note(0) // some of its copies may be left, and are dead
		return r, err
	}
	s.pool.settle(reserveDiscards)
	gained := max(before-s.segmentCount(), 0)
	c.passes.note(func() { c.passes.gained += gained })
	return r, nil
}

// fitting returns up to limit of the victims whose live blocks fit into the cold stream. It
// leaves half of their room to the guests, who go on writing, and the map's claim to the map.
func (c *cleaner) fitting(victims []*segment, limit int, p pressure) (batch []*segment) {
	s := c.store
	s.ckptMu.Lock()
	room := s.cold.room()
	s.ckptMu.Unlock()
	spare := p.room/2 + 1
	if p.room <= 0 { // guests wait anyway
		spare = reserveDiscards - reserveCheckpoint
	}
	room += max(min(spare, s.pool.available()-reserveCheckpoint), 0) * s.usableSlots()
	for _, g := range victims {
		if live := int(g.live.Load()); live <= room {
			room -= live
			if batch = append(batch, g); len(batch) == limit {
				break
			}
		}
	}
	return batch
}

// rest waits until a moment, unless space becomes short.
func (c *cleaner) rest(ctx context.Context, until time.Time) {
	const step = 20 * time.Millisecond
	for time.Now().Before(until) && ctx.Err() == nil && !c.spaceIsShort() {
		time.Sleep(min(time.Until(until), step))
	}
}

// spaceIsShort is a cheap form of pressure.short.
func (c *cleaner) spaceIsShort() bool { return int64(c.store.pool.room()) <= c.pace.headroom.Load() }

func (s *Store) segmentCount() int {
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	return len(s.segments)
}

// victims returns the segments that can be cleaned and have at most so many live slots, the best
// first. The live counts only choose: a segment is freed after a check of every slot.
//
// The benefit of cleaning a segment is its dead space times the time for which that will stay
// free, and the cost is copying the rest (Rosenblum and Ousterhout, section 3.5). So a young
// segment, whose blocks are still dying, has to be emptier than an old one. Ids count time.
func (s *Store) victims(mostLive int) []*segment {
	type candidate struct {
		*segment
		score float64
	}
	var found []candidate
	now := s.pool.peekID()
	s.mapMu.RLock()
	for _, g := range s.segments {
		if live := max(g.live.Load(), 0); live <= int64(mostLive) && g.covered.Load() && !g.damaged.Load() {
			found = append(found, candidate{g, float64(int64(s.usableSlots())-live) * float64(now-g.id) / float64(live+1)})
		}
	}
	s.mapMu.RUnlock()
	slices.SortFunc(found, func(a, b candidate) int { return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(a.id, b.id)) })
	out := make([]*segment, len(found))
	for i, c := range found {
		out[i] = c.segment
	}
	return out
}
