package transfer

import (
	"sync"

	"scstore"
	"scstore/fs/volume"
	"scstore/propagate"
)

// Limits of read-ahead.
const (
	MaxAheadSpans = 8    // MiBs after the last read, while reads are sequential
	MaxReadSpans  = 4096 // MiBs of a volume that Heat remembers
	// MaxUnread is how many times the changes of a MiB are fetched although nobody reads it.
	MaxUnread = 8

	SpanBlocks = volume.SpanBlocks // blocks are fetched by aligned MiB, which reads ahead
	SpanBytes  = SpanBlocks * scstore.BlockSize

	aheadAfter = 256 << 10 // bytes of sequential reads before read-ahead begins
)

// Heat remembers which MiBs of a lazy copy are read. The zero value is ready for use.
type Heat struct {
	mu    sync.Mutex
	spans map[uint64]int // by number of a MiB that was read: how many times it has changed since
}

// Note records a read.
func (h *Heat) Note(off, length int64) {
	if length <= 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.spans == nil {
		h.spans = map[uint64]int{}
	}
	for n := uint64(off) / SpanBytes; n <= uint64(off+length-1)/SpanBytes; n++ {
		if _, known := h.spans[n]; known || len(h.spans) < MaxReadSpans {
			h.spans[n] = 0
		}
	}
}

// Again returns the changed blocks within MiBs that were read. changed is ascending. It forgets
// MiBs that were not read for a long time.
func (h *Heat) Again(changed []scstore.Extent) []scstore.Extent {
	h.mu.Lock()
	defer h.mu.Unlock()
	var read []scstore.Extent
	for _, n := range SpansOf(changed) {
		unread, known := h.spans[n]
		switch {
		case !known:
		case unread >= MaxUnread:
			delete(h.spans, n)
		default:
			h.spans[n] = unread + 1
			read = append(read, SpanExtent(n))
		}
	}
	return propagate.Intersect(changed, read)
}

// SpanExtent returns the blocks of a MiB.
func SpanExtent(n uint64) scstore.Extent {
	return scstore.Extent{First: scstore.BlockIndex(n * SpanBlocks), Count: SpanBlocks}
}

// Sequence detects sequential reads of a device. The zero value is ready for use.
type Sequence struct {
	mu    sync.Mutex
	end   int64  // of the last read
	run   int64  // bytes of the sequential reads up to there
	asked uint64 // the MiB after the last one that was fetched ahead
}

// After returns the MiBs to fetch after a read: as many bytes as the sequential reads so far, at
// most MaxAheadSpans.
func (a *Sequence) After(off, length int64) (spans []uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if off < a.end || off > a.end+aheadAfter {
		a.run, a.asked = 0, 0
	}
	a.end = off + length
	if a.run += length; a.run < aheadAfter {
		return nil
	}
	stop := uint64(a.end+min(a.run, MaxAheadSpans*SpanBytes)) / SpanBytes
	for n := max(uint64(a.end)/SpanBytes, a.asked); n < stop; n++ {
		spans = append(spans, n)
	}
	a.asked = max(a.asked, stop)
	return spans
}

// SpansOf returns the numbers of the MiBs in which some extents lie. The extents ascend.
func SpansOf(extents []scstore.Extent) (spans []uint64) {
	for _, e := range extents {
		for n := uint64(e.First) / SpanBlocks; n <= uint64(e.End()-1)/SpanBlocks; n++ {
			if len(spans) == 0 || spans[len(spans)-1] != n {
				spans = append(spans, n)
			}
		}
	}
	return spans
}
