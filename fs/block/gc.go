package block

import (
	"context"
	"errors"
	"fmt"

	"scstore"
)

const (
	// A window of a volume is put in order if more than maxJumps of its neighbouring blocks are
	// stored apart: if a sequential read needs a request for each 128 KiB or less.
	orderWindowBlocks = 256
	maxJumps          = 8
	// orderRoundBytes are put in order with one checkpoint.
	orderRoundBytes = 256 << 20
)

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
		var o ordering
		choose := func(d *draft) (survivors, error) {
			o = ordering{from: from, blocks: uint64(blocks)}
			return o.choose(d)
		}
		if err := s.checkpointWith(chores{move: &relocation{ctx: ctx, choose: choose}}); err != nil {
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

// ordering finds the blocks for one round of putInOrder.
type ordering struct {
	from   address // where it begins; afterwards, where the next round does
	blocks uint64  // that it may still choose
	seen   int64   // stored blocks that it has passed, chosen or not

	window []entry // what the head has stored in the current window
	chosen survivors
}

func (o *ordering) choose(d *draft) (survivors, error) {
	keep := &retention{table: d.store.retained()}
	from, budget := o.from, 16*d.store.planner.runEntries // of intervals, for a round that finds nothing
	o.from = endAddress
	err := d.store.newMapWalker(d.layout).visit(addressRange{from, endAddress}, func(versions []entry) bool {
		e := versions[0]
		if len(o.window) == 0 || e.table != o.window[0].table || e.first/orderWindowBlocks != o.window[0].first/orderWindowBlocks {
			if o.endWindow(); o.blocks == 0 || budget == 0 {
				o.from = e.addresses().from
				return false
			}
		}
		budget = max(budget, 1) - 1
		if versions = keep.keep(versions); len(versions) > 0 && versions[0].loc.stored() {
			o.window = append(o.window, versions[0])
		}
		return true
	})
	o.endWindow()
	return o.chosen, err
}

// endWindow chooses the blocks of the current window, if they are scattered.
func (o *ordering) endWindow() {
	jumps := 0
	for i := 1; i < len(o.window); i++ {
		a, b := o.window[i-1], o.window[i]
		gap := b.loc.slot() - a.loc.slot() - int(a.count) // a group's header may be between them
		if a.end() == b.first && (a.loc.segment() != b.loc.segment() || gap < 0 || gap > 1) {
			jumps++
		}
	}
	for _, e := range o.window {
		o.seen += int64(e.count)
		if jumps > maxJumps && e.count < orderWindowBlocks {
			o.chosen.add(0, e)
			o.blocks -= min(e.count, o.blocks)
		}
	}
	o.window = o.window[:0]
}
