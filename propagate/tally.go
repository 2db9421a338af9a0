package propagate

import (
	"sync"

	"scstore"
	"scstore/propagate/codec"
	"scstore/propagate/wire"
)

// Savings compares the bytes that were received for blocks with those that were not needed.
type Savings struct {
	Received    uint64 // payloads and sums
	Holes       uint64 // of zeros
	Lineage     uint64 // by differences from an earlier version of the same blocks
	Digest      uint64 // of blocks with the same content at this host
	Compression uint64
}

// savingsOf counts the received and the saved bytes of a run.
func savingsOf(m wire.Run) Savings {
	s := Savings{Received: uint64(len(m.Payload))}
	switch saved := uint64(m.Blocks*scstore.BlockSize - len(m.Payload)); {
	case m.Codec == codec.Hole:
		s.Holes = saved
	case m.Codec.NeedsBase():
		s.Lineage = saved
	default:
		s.Compression = saved
	}
	return s
}

// Tally sums up Savings. The zero value is ready for use, and nil counts nothing. Safe for concurrent use.
type Tally struct {
	Total *Tally // counts the same, too

	mu  sync.Mutex
	sum Savings
}

// Add counts.
func (t *Tally) Add(s Savings) {
	for ; t != nil; t = t.Total {
		t.mu.Lock()
		t.sum = Savings{t.sum.Received + s.Received, t.sum.Holes + s.Holes, t.sum.Lineage + s.Lineage, t.sum.Digest + s.Digest, t.sum.Compression + s.Compression}
		t.mu.Unlock()
	}
}

// Sum returns the counts so far.
func (t *Tally) Sum() Savings {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sum
}
