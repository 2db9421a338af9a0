package trace

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// minChunks is the least that a boot reads. Tools that look at the partitions read less.
	minChunks = 16
	// Beyond copyChunks, reads in runs longer than copyRun on average are those of a copy.
	copyChunks = 1 << 10
	copyRun    = 16

	// MaxRecent is how many chunks Recent remembers: 256 MiB, in 32 KiB.
	MaxRecent = 4 << 10
	chunkBits = 30 // of the largest volume
)

// The states of a Boot.
const (
	idle = iota
	opened
	recording
)

// Boot records the first reads of each chunk during a boot. A boot is what follows if a client connects and
// first reads the start of the disk, as all firmware does. So it needs no help from the hypervisor.
//
// The zero value is ready for use. Safe for concurrent use.
type Boot struct {
	state atomic.Int32

	mu    sync.Mutex
	order Trace
	seen  map[Chunk]bool
}

// Opened says that a client has connected.
func (b *Boot) Opened() { b.state.CompareAndSwap(idle, opened) }

// Read records a read. It returns true if a boot begins with it; then the caller calls End later.
func (b *Boot) Read(off, length int64) (begins bool) {
	switch b.state.Load() {
	case idle:
		return false
	case opened:
		if off != 0 {
			b.state.CompareAndSwap(opened, idle)
			return false
		}
		begins = b.state.CompareAndSwap(opened, recording)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.seen == nil {
		b.seen = map[Chunk]bool{}
	}
	for c, last := chunksOf(off, length); c <= last && len(b.order) < MaxChunks && b.state.Load() == recording; c++ {
		if !b.seen[c] {
			b.order, b.seen[c] = append(b.order, c), true
		}
	}
	return begins
}

// Trace returns the reads so far, or nil if they are not those of a boot.
func (b *Boot) Trace() Trace {
	b.mu.Lock()
	t := slices.Clone(b.order)
	b.mu.Unlock()
	if len(t) < minChunks || len(t) > copyChunks && len(t) > copyRun*len(t.Extents()) {
		return nil
	}
	return t
}

// End ends the recording.
func (b *Boot) End() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.state.Store(idle)
	b.order, b.seen = nil, nil
}

// Recent remembers the chunks that were used last. Every request of a guest passes it, so it has no lock: a
// chunk has one slot, and takes it from any other.
//
// The zero value is ready for use. Safe for concurrent use.
type Recent struct {
	clock atomic.Uint64
	slots atomic.Pointer[[MaxRecent]atomic.Uint64] // clock<<chunkBits | chunk
}

// Use records a read or a write.
func (r *Recent) Use(off, length int64) {
	slots := r.slots.Load()
	if slots == nil {
		r.slots.CompareAndSwap(nil, new([MaxRecent]atomic.Uint64))
		slots = r.slots.Load()
	}
	now := r.clock.Add(1) << chunkBits
	for c, last := chunksOf(off, length); c <= last; c++ {
		slots[(c+c/MaxRecent*97)%MaxRecent].Store(now | uint64(c)) // structures at regular distances get different slots
	}
}

// Take returns the chunks, the latest first, and forgets them.
func (r *Recent) Take() (t Trace) {
	slots := r.slots.Swap(nil)
	if slots == nil {
		return nil
	}
	var used []uint64
	for i := range slots {
		if v := slots[i].Load(); v != 0 {
			used = append(used, v)
		}
	}
	slices.SortFunc(used, func(a, b uint64) int { return cmp.Or(cmp.Compare(b>>chunkBits, a>>chunkBits), cmp.Compare(a, b)) })
	for _, v := range used {
		t = append(t, Chunk(v&(1<<chunkBits-1)))
	}
	return t
}
