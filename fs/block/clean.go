package block

import (
	"cmp"
	"context"
	"errors"
	"slices"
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
	// The headroom is the space that the cleaner tries to keep ready for guests. It is a part of
	// all space without live data, because what is kept ready cannot collect garbage.
	// It is at least a small part of the log, which may have garbage that is not yet counted.
	headroomShare    = 16
	headroomLogShare = 256
	maxHeadroomBytes = 1 << 30
)

var errNoVictim = errors.New("no segment is worth cleaning")

// pressure is the cleaner's view of the store's space, in segments unless said otherwise.
type pressure struct {
	room      int   // that guests can take without cleaning; negative while the reserves are not whole
	headroom  int   // that the cleaner tries to keep ready
	deadSlots int64 // as far as they are known
	liveSlots int64
}

// wasteful reports whether there is much garbage, and more than a part of the live data.
func (p pressure) wasteful(part int64) bool {
	return p.deadSlots > max(garbageMinBytes/scstore.BlockSize, p.liveSlots/part)
}

func (p pressure) short() bool { return p.room <= p.headroom }

func (s *Store) pressure() pressure {
	logBytes, liveBytes := s.logSpace()
	p := pressure{room: s.pool.room(), deadSlots: (logBytes - liveBytes) / scstore.BlockSize, liveSlots: liveBytes / scstore.BlockSize}
	slack := int64(max(p.room, 0))*s.segmentBytes() + logBytes - liveBytes
	p.headroom = int(max(min(max(slack/headroomShare, logBytes/headroomLogShare), maxHeadroomBytes)/s.segmentBytes(), 1))
	s.cleaning.headroom.Store(int64(p.headroom))
	return p
}

// clean is one pass of the cleaner, in the background.
func (s *Store) clean(ctx context.Context) {
	if err := s.cleanPass(ctx, cleanAsNeeded); err != nil && ctx.Err() == nil && !errors.Is(err, scstore.ErrNoSpace) {
		s.logger.Warn("cleaning failed", "err", err)
	}
}

// zeal says how much a pass of the cleaner does.
type zeal uint8

const (
	cleanAsNeeded zeal = iota // while space is short, and slowly while much is wasted
	cleanPromptly             // while space is short or a quarter of the log is garbage, without pauses
	cleanFully                // every segment with more than a little garbage
)

// cleans reports whether a pass goes on.
func (z zeal) cleans(p pressure) bool {
	return p.short() || z == cleanFully || z == cleanPromptly && p.wasteful(3) || p.wasteful(2)
}

// cleanPass empties segments in rounds. A round is one checkpoint, so its space is free at once.
// If guests have no room when a pass ends, they will get none until something is removed.
func (s *Store) cleanPass(ctx context.Context, z zeal) error {
	s.cleanMu.Lock()
	defer s.cleanMu.Unlock()
	s.passes.note(func() { s.passes.begun++ })
	defer s.passes.note(func() { s.passes.ended = s.passes.begun })
	defer s.cleaning.stop()
	for counted := false; ctx.Err() == nil; {
		began, p := time.Now(), s.pressure()
		s.cleaning.begin(began, p)
		if s.census.due(p.deadSlots) {
			if err := s.Recount(ctx); err != nil {
				return err
			}
			p, counted = s.pressure(), true
		}
		if p.room > 0 { // though others may take it before the waiting writers wake
			s.passes.note(func() { s.passes.gained++ })
		}
		if !z.cleans(p) {
			break
		}
		r, err := s.cleanRound(ctx, s.victims(p.short() || z != cleanAsNeeded), p)
		if errors.Is(err, errNoVictim) || errors.Is(err, scstore.ErrNoSpace) {
			// The counts may be old. They are renewed each time the room halves, and before a writer is refused.
			if counted || s.census.changed.Load() < int64(p.room*s.slots) {
				return nil
			}
			s.census.wanted.Store(true)
			counted = true
			continue
		}
		if err != nil {
			return err
		}
		counted = false
		s.cleaning.round(time.Since(began), int64(r.freed*s.usableSlots()-r.copied), s.pool.room(), p.headroom)
		if z == cleanAsNeeded {
			s.rest(ctx, began.Add(time.Duration(r.copied)*scstore.BlockSize*time.Second/cleanBytesPerSecond))
		}
	}
	return ctx.Err()
}

// cleanRound empties the first of the victims: half of the headroom, if their live blocks have
// room. Errors: errNoVictim, those of Checkpoint, ErrCorrupt if the map is unreadable, ctx's.
func (s *Store) cleanRound(ctx context.Context, victims []*segment, p pressure) (*relocation, error) {
	if len(victims) == 0 {
		return nil, errNoVictim
	}
	before := s.segmentCount()
	batch := s.fitting(victims, max(p.headroom/2, minRoundSegments), p)
	if len(batch) == 0 && s.pool.borrow() { // an earlier release may have left no spare
		batch = s.fitting(victims, 1, p)
	}
	if len(batch) == 0 {
		return nil, scstore.ErrNoSpace
	}
	if p.short() {
		s.upcoming.Store(new(victims[len(batch):min(2*len(batch), len(victims))]))
		s.request(taskPrefetch)
	}
	r := emptying(ctx, batch)
	if err := s.checkpointWith(chores{move: r}); err != nil {
		s.census.note(0) // some of its copies may be left, and are dead
		return nil, err
	}
	s.pool.settle(reserveDiscards)
	gained := max(before-s.segmentCount(), 0)
	s.passes.note(func() { s.passes.gained += gained })
	return r, nil
}

// fitting returns up to limit of the victims whose live blocks fit into the cold stream. It
// leaves half of their room to the guests, who go on writing, and the map's claim to the map.
func (s *Store) fitting(victims []*segment, limit int, p pressure) (batch []*segment) {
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
func (s *Store) rest(ctx context.Context, until time.Time) {
	const step = 20 * time.Millisecond
	for time.Now().Before(until) && ctx.Err() == nil && !s.spaceIsShort() {
		time.Sleep(min(time.Until(until), step))
	}
}

// spaceIsShort is a cheap form of pressure.short.
func (s *Store) spaceIsShort() bool { return int64(s.pool.room()) <= s.cleaning.headroom.Load() }

func (s *Store) segmentCount() int {
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	return len(s.segments)
}

// victims returns the segments worth cleaning, the best first: those that are at least half
// dead, or if space is short, a sixteenth. The live counts only choose: a segment is freed after
// a check of every slot.
//
// The benefit of cleaning a segment is its dead space times the time for which that will stay
// free, and the cost is copying the rest (Rosenblum and Ousterhout, section 3.5). So a young
// segment, whose blocks are still dying, has to be emptier than an old one. Ids count time.
func (s *Store) victims(short bool) []*segment {
	type candidate struct {
		*segment
		score float64
	}
	var found []candidate
	now, most := s.pool.peekID(), int64(s.slots/2)
	if short {
		most = int64(s.usableSlots() * 15 / 16)
	}
	s.mapMu.RLock()
	for _, g := range s.segments {
		if live := max(g.live.Load(), 0); live <= most && g.covered.Load() && !g.damaged.Load() {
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
