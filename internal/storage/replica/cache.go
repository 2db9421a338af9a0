package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

const (
	// MaxNewerExtents limits the extents of a volume that wait to be fetched again.
	MaxNewerExtents = 64 << 10
	// refreshSpans is the number of MiBs that are fetched again at a time.
	refreshSpans = 2
	// evictBlocks are evicted at a time, with Replica.mu held: 16 MiB.
	evictBlocks = 16 * transfer.SpanBlocks
)

// cache manages the blocks that reads have fetched into a map. It fetches them again when the owner has changed them,
// and evicts them when the host is short of space.
type cache struct {
	r     *Replica
	empty atomic.Bool // the last eviction has left nothing, and no block was fetched since
	// needsLevel is set if blocks had to stay that only older positions show. Release 0.3 could not open the store
	// after their eviction, so the group has to be at meta.LevelPromises first.
	needsLevel atomic.Bool

	mu    sync.Mutex         // is a leaf
	newer []scstore.Extent   // blocks that were read, and have changed since; ascending
	hand  scstore.BlockIndex // where the next eviction begins
}

// readBefore returns the changed blocks that will probably be read again. They have changed since a
// position, and their old content was read and is here.
func (c *cache) readBefore(t *table.Table, from scstore.Position, changed []scstore.Extent) ([]scstore.Extent, error) {
	changed = c.r.devices.Heat.Again(changed)
	if from == (scstore.Position{}) || len(changed) == 0 {
		return nil, nil
	}
	return t.Data(from, changed...)
}

// addNewer adds ascending extents to those that are fetched again soon.
func (c *cache) addNewer(list []scstore.Extent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.newer = append(c.newer, propagate.Subtract(list, c.newer)...)
	slices.SortFunc(c.newer, func(a, b scstore.Extent) int { return cmp.Compare(a.First, b.First) })
	c.newer = c.newer[:min(len(c.newer), MaxNewerExtents)]
}

// hasNewer reports whether there are blocks to fetch again.
func (c *cache) hasNewer() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.newer) > 0
}

// refresh fetches the changed blocks at the newest position, a few MiBs at a time. After an error the next read
// fetches them.
func (c *cache) refresh(ctx context.Context) {
	r := c.r
	c.mu.Lock()
	list := c.newer
	c.newer = nil
	c.mu.Unlock()
	for len(list) > 0 {
		r.mu.Lock()
		at, lazy := r.facts.Partial, r.copy.Retention().Lazy
		r.mu.Unlock()
		if !lazy || !r.set.space.MayCache() {
			return
		}
		first := uint64(list[0].First) / transfer.SpanBlocks * transfer.SpanBlocks
		part := propagate.Intersect(list, []scstore.Extent{{First: scstore.BlockIndex(first), Count: refreshSpans * transfer.SpanBlocks}})
		list = propagate.Subtract(list, part)
		t, err := r.missingAt(at)
		if err == nil {
			err = r.set.fetcher.Exactly(ctx, t, part, quicnet.ClassPrefetch)
		}
		if err != nil {
			r.set.log.Debug("what was read before is not fetched ahead", "volume", r.id, "err", err)
			return
		}
	}
}

// relied reports whether running work counts on the cached blocks. Replica.mu is held.
func (c *cache) relied() bool {
	r := c.r
	return r.unsaved || r.follower.filling || r.backfill.job != nil || r.flattening.running
}

// shrink evicts so many bytes. If necessary, that includes the blocks which only older positions show.
func (c *cache) shrink(ctx context.Context, bytes int64) error {
	s := c.r.set
	evicted, err := c.evict(ctx, bytes)
	if err == nil && evicted < bytes && c.needsLevel.Swap(false) {
		c.empty.Store(false)
		if err = c.raiseLevel(ctx); err == nil {
			var more int64
			more, err = c.evict(ctx, bytes-evicted)
			evicted += more
		}
	}
	if evicted > 0 {
		s.metrics.evicted.Add(float64(evicted))
		s.space.Freed()
	}
	return err
}

func (c *cache) raiseLevel(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepPatience)
	defer cancel()
	if _, err := c.r.set.o.Raise(ctx, c.r.groupID(), meta.LevelPromises); err != nil {
		return fmt.Errorf("blocks that were read at an older position stay until their reader ends: %w", err)
	}
	return nil
}

// evict evicts at least so many bytes, if there are as many, and returns how many it has evicted. It goes through the
// volume like the hand of a clock, so a block stays until all others have had their turn.
func (c *cache) evict(ctx context.Context, bytes int64) (evicted int64, err error) {
	c.empty.Store(true) // first, so that a fetch from here on resets it
	defer func() {
		if evicted >= bytes {
			c.empty.Store(false)
		}
	}()
	t, positions, err := c.evictable()
	if err != nil {
		c.empty.Store(false)
		return 0, err
	}
	if t == nil || t.HasBranch() { // a branch claims the blocks of its base, which may exist nowhere else
		return 0, nil
	}
	c.mu.Lock()
	hand := c.hand
	c.mu.Unlock()
	for _, at := range slices.Backward(positions) {
		for _, start := range []scstore.BlockIndex{hand, 0} {
			n, err := c.evictFrom(ctx, t, at, start, bytes-evicted)
			if evicted += n; err != nil {
				return evicted, err
			}
		}
	}
	return evicted, nil
}

// evictable returns the positions whose blocks are a cache now. The last review may not have seen one of them yet.
func (c *cache) evictable() (*table.Table, []scstore.Position, error) {
	r := c.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil || r.table == nil {
		return nil, nil, err
	}
	_, now := r.retain(&v)
	return r.table, now.Evict, nil
}

// evictFrom is evict for the blocks that came with one position, from start on.
func (c *cache) evictFrom(ctx context.Context, t *table.Table, at scstore.Position, start scstore.BlockIndex, bytes int64) (evicted int64, err error) {
	for evicted < bytes {
		list, err := t.StoredWith(ctx, at, start, min(evictBlocks, uint64(bytes-evicted)/scstore.BlockSize+1))
		if errors.Is(err, scstore.ErrNotFound) { // the map has moved on, and its blocks are those of a later position now
			c.empty.Store(false)
			break
		} else if err != nil || len(list) == 0 {
			return evicted, err
		}
		blocks, err := c.evictExtents(t, at, list)
		if evicted += int64(blocks) * scstore.BlockSize; err != nil {
			return evicted, err
		}
		start = list[len(list)-1].End()
		c.mu.Lock()
		c.hand = start
		c.mu.Unlock()
	}
	return evicted, nil
}

// evictExtents evicts blocks of a position, if they still are a cache. A fill concludes that a position is complete
// without looking twice, so none may be running. Errors: errStopped; those of the table.
func (c *cache) evictExtents(t *table.Table, at scstore.Position, list []scstore.Extent) (blocks uint64, err error) {
	r := c.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil {
		return 0, err
	}
	if _, now := r.retain(&v); c.relied() || r.table != t || !slices.Contains(now.Evict, at) {
		c.empty.Store(false)
		return 0, errStopped
	}
	for _, e := range list {
		n, err := t.Evict(table.Tag(at), e, v.Promises)
		if n < e.Count && !v.Promises {
			c.needsLevel.Store(true)
		}
		if blocks += n; err != nil {
			return blocks, err
		}
	}
	return blocks, nil
}
