package block

import (
	"context"
	"errors"
	"fmt"

	"scstore"
)

// orderRoundBytes are put in order with one checkpoint.
const orderRoundBytes = 256 << 20

// GC returns unused space to the file system, and makes sequential reads fast again. It rewrites
// the scattered parts of volumes in order, empties every segment with more than a little
// overwritten data, merges the map, and deletes the files that were kept for reuse. On a disk
// that is too full for one of these steps, it does the others. It returns the number of bytes
// freed. Errors: those of a checkpoint, ErrCorrupt if the map is unreadable, ctx's.
func (s *Store) GC(ctx context.Context) (freed int64, err error) {
	return s.GCWithProgress(ctx, nil)
}

// GCWithProgress is GC that reports how many bytes it has put in order or cleaned. The total is an
// estimate, which may change. progress may be nil.
func (s *Store) GCWithProgress(ctx context.Context, progress func(done, total int64)) (freed int64, err error) {
	s.gcMu.Lock()
	defer s.gcMu.Unlock()
	c := &collection{store: s, progress: progress}
	before := c.fileBytes()
	for _, step := range []func(context.Context) error{
		s.Recount,
		c.putInOrder,
		c.leaveCold,
		c.cleanFully,
		func(ctx context.Context) error { return s.mergeAll(ctx, allAddresses) },
	} {
		if err := step(ctx); err != nil && !errors.Is(err, scstore.ErrNoSpace) {
			return 0, fmt.Errorf("give space back: %w", err)
		}
	}
	if err := errors.Join(s.Checkpoint(), s.pool.trim(ctx)); err != nil {
		return 0, fmt.Errorf("give space back: %w", err)
	}
	c.report(0)
	return max(before-c.fileBytes(), 0), nil
}

// collection is one call of GC.
type collection struct {
	store    *Store
	progress func(done, total int64)
	done     int64 // blocks
}

// report reports the progress, given how many blocks are left.
func (c *collection) report(left int64) {
	if c.progress != nil {
		c.progress(c.done*scstore.BlockSize, (c.done+max(left, 0))*scstore.BlockSize)
	}
}

// fileBytes returns the size of all segment files.
func (c *collection) fileBytes() int64 {
	s := c.store
	return int64(s.pool.files()+s.segmentCount()) * s.segmentBytes()
}

// leaveCold retires the active segment of the cold stream, so that it is cleaned too.
func (c *collection) leaveCold(ctx context.Context) error {
	s := c.store
	s.ckptMu.Lock()
	g := s.cold.seg
	if g != nil { // syncCold has made it durable, with its checksums
		s.cold.seg, s.cold.unsynced = nil, nil
		g.release(s.cache)
		s.census.note(0)
	}
	s.ckptMu.Unlock()
	return s.Recount(ctx)
}

// putInOrder rewrites the scattered windows of all heads. Between its rounds the cleaner frees
// what they leave behind, and serves the guests. Errors: ErrNoSpace if the disk is too full.
func (c *collection) putInOrder(ctx context.Context) error {
	s := c.store
	for from := (address{}); from != endAddress; {
		if err := s.cleaner.pass(ctx, cleanPromptly, nil); err != nil {
			return err
		}
		p := s.cleaner.pressure()
		c.report(max(p.liveSlots-c.done, 0) + p.deadSlots)
		blocks := min(p.room*s.usableSlots()/2, orderRoundBytes/scstore.BlockSize)
		if blocks <= 0 {
			return scstore.ErrNoSpace
		}
		o := ordering{from: from, blocks: uint64(blocks), maxJumps: gcJumps}
		if _, err := s.order(ctx, &o); err != nil {
			return err
		}
		from, c.done = o.from, c.done+o.seen
	}
	return nil
}

// cleanFully empties every segment with more than a little garbage.
func (c *collection) cleanFully(ctx context.Context) error {
	dead := int64(0)
	return c.store.cleaner.pass(ctx, cleanFully, func(p pressure) {
		c.done, dead = c.done+max(dead-p.deadSlots, 0), p.deadSlots
		c.report(dead)
	})
}
