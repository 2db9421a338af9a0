package block

import (
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
)

// cachedPage is a 4096-byte page of the map or of a checksum table in memory. The bytes are
// a separate allocation: in one with the other fields, the allocator would round the size
// up by a sixth.
type cachedPage struct {
	data *[scstore.BlockSize]byte
	used atomic.Bool // since the clock hand last passed
	home *pageRef
	slot int // in the ring of the cache; guarded by its lock
}

func newCachedPage() *cachedPage { return &cachedPage{data: new([scstore.BlockSize]byte)} }

// pageRef points to a page while it is in memory.
type pageRef = atomic.Pointer[cachedPage]

// pageCache bounds the pages in memory by second-chance eviction (the CLOCK algorithm,
// Corbató 1968). A lookup takes no lock.
type pageCache struct {
	mu    sync.Mutex
	ring  []*cachedPage
	hand  int
	limit int // pages
}

// MinMapMemoryBytes is the minimum of Options.MapMemoryBytes.
const MinMapMemoryBytes = 1 << 20

func newPageCache(limitBytes int64) *pageCache {
	return &pageCache{limit: int(limitBytes / scstore.BlockSize)}
}

// get returns the page at ref, or nil.
func (c *pageCache) get(ref *pageRef) *cachedPage {
	p := ref.Load()
	if p != nil && !p.used.Load() {
		p.used.Store(true)
	}
	return p
}

// add stores p at ref and evicts another page if the cache is full. If ref already has a
// page, add keeps and returns that one.
func (c *pageCache) add(ref *pageRef, p *cachedPage) *cachedPage {
	p.home = ref
	if !ref.CompareAndSwap(nil, p) {
		if old := ref.Load(); old != nil {
			return old
		}
		ref.Store(p)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.ring) < c.limit {
		p.slot = len(c.ring)
		c.ring = append(c.ring, p)
		return p
	}
	for c.ring[c.hand].used.Swap(false) {
		c.hand = (c.hand + 1) % len(c.ring)
	}
	old := c.ring[c.hand]
	old.home.CompareAndSwap(old, nil)
	p.slot = c.hand
	c.ring[c.hand] = p
	c.hand = (c.hand + 1) % len(c.ring)
	return p
}

// drop evicts the pages of a run or a segment that the store no longer has. Otherwise they would fill the cache in the
// course of time, however little is stored.
func (c *pageCache) drop(refs []pageRef) {
	for i := range refs {
		if p := refs[i].Load(); p != nil {
			c.evict(p)
		}
	}
}

// evict removes a page, if the cache has it.
func (c *pageCache) evict(p *cachedPage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := len(c.ring) - 1
	if p.slot > last || c.ring[p.slot] != p {
		return
	}
	p.home.CompareAndSwap(p, nil)
	c.ring[last].slot = p.slot
	c.ring[p.slot] = c.ring[last]
	c.ring = slices.Delete(c.ring, last, last+1)
}

// pages returns how many pages are in memory.
func (c *pageCache) pages() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.ring)
}
