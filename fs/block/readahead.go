package block

import (
	"context"
	"sync"
	"sync/atomic"

	"scstore"
)

// The kernel reads ahead within a file. That does not help a volume whose neighbouring blocks are in different
// segments, or between those of other volumes. So the store recognizes sequential reads by their addresses in the
// volume, and asks the kernel for the slots that come next. All sizes are in blocks.
const (
	// maxStreams are followed in each table. A random read takes the place of the one that was used longest ago.
	maxStreams = 8
	// A read continues a stream if it begins within streamSlack of its end. Concurrent requests overtake each other,
	// and a base sees only the parts that its clone lacks.
	streamSlack = 1 << 20 / scstore.BlockSize
	// A stream counts after minStreamReads reads that have advanced it, and minStreamBlocks.
	minStreamReads  = 3
	minStreamBlocks = 128 << 10 / scstore.BlockSize
	// A stream is read ahead by aheadFactor times what it has read so far, and at most by maxAheadBlocks.
	aheadFactor    = 4
	maxAheadBlocks = 16 << 20 / scstore.BlockSize
	// aheadStep is the most that one job asks for.
	aheadStep = 2 << 20 / scstore.BlockSize
	// A piece of kernelRunSlots is left to the kernel's own readahead, which needs less CPU time than hints do.
	kernelRunSlots = 512 << 10 / scstore.BlockSize

	// Hints beyond maxAheadJobs are dropped. A hint can wait for the device, so there is more than one worker.
	maxAheadJobs = 64
	aheadWorkers = 2
)

// sequence is one stream of sequential reads.
type sequence struct {
	end    uint64 // of the furthest read
	asked  uint64 // the end of what was read ahead
	reads  int
	blocks uint64
	used   uint64 // streams.clock at its last read
	// cold says that one of its reads had to wait for the device. Hints for blocks that are in memory would only cost time.
	cold bool
}

func (q *sequence) near(first uint64) bool {
	return q.reads > 0 && first+2*streamSlack >= q.end && first <= q.end+streamSlack
}

func (q *sequence) counts() bool { return q.reads >= minStreamReads && q.blocks >= minStreamBlocks }

// next returns the blocks to read ahead now. It waits until they are a good part of the distance, so that hints are large.
func (q *sequence) next() scstore.Extent {
	if !q.cold || !q.counts() {
		return scstore.Extent{}
	}
	distance := min(aheadFactor*q.blocks, maxAheadBlocks)
	from, to := max(q.asked, q.end), q.end+distance
	if to < from+min(distance/4, aheadStep) {
		return scstore.Extent{}
	}
	q.asked = to
	return scstore.Extent{First: scstore.BlockIndex(from), Count: to - from}
}

// streams recognizes the sequential readers of one table. It does no I/O. Safe for concurrent use; its mutex is a leaf.
type streams struct {
	// suspected says that the last read has continued a stream that is not known to be cold.
	suspected atomic.Bool

	mu    sync.Mutex
	clock uint64
	all   *[maxStreams]sequence // nil before the first read
}

// read records a read, and returns the blocks to read ahead, if any.
func (s *streams) read(first, count uint64) scstore.Extent {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.find(first)
	s.clock++
	q.used = s.clock
	if end := first + count; end > q.end {
		q.end = end
		q.reads++
		q.blocks += count
	}
	if suspected := q.counts() && !q.cold; suspected != s.suspected.Load() {
		s.suspected.Store(suspected)
	}
	return q.next()
}

// find returns the stream that a read continues, or a new one. mu is held.
func (s *streams) find(first uint64) *sequence {
	if s.all == nil {
		s.all = new([maxStreams]sequence)
	}
	oldest := &s.all[0]
	for i := range s.all {
		q := &s.all[i]
		if q.near(first) {
			return q
		}
		if q.used < oldest.used {
			oldest = q
		}
	}
	*oldest = sequence{}
	return oldest
}

// missed records that a read was not in memory.
func (s *streams) missed(first uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		return
	}
	for i := range s.all {
		if q := &s.all[i]; q.near(first) {
			q.cold = true
		}
	}
}

// aheadJob asks for some blocks of a view. The view may have ended meanwhile. Then the hints are only useless.
type aheadJob struct {
	table        *Table
	view         uint32
	first, count uint64
}

// readAhead records a read. If that continues a stream, it has the following blocks read in the background.
func (t *Table) readAhead(view uint32, first, count uint64) {
	ahead := t.streams.read(first, count)
	end := min(uint64(ahead.End()), uint64(t.SizeBytes())/scstore.BlockSize)
	for from := uint64(ahead.First); from < end; from += aheadStep {
		select {
		case t.store.ahead <- aheadJob{t, view, from, min(end-from, aheadStep)}:
		default:
			return
		}
	}
}

// readAheadFor runs jobs until ctx ends.
func (s *Store) readAheadFor(ctx context.Context) error {
	var locs [aheadStep]loc
	var gens [aheadStep]uint32
	for {
		select {
		case <-ctx.Done():
			return nil
		case j := <-s.ahead:
			// After an error, the read itself will report it.
			if ok, err := s.resolve(j.table, j.view, j.first, locs[:j.count], gens[:j.count], false); ok && err == nil {
				s.prefetchShorter(locs[:j.count], kernelRunSlots)
			}
		}
	}
}
