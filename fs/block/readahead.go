package block

import (
	"context"
	"slices"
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
	// A read continues a stream if it begins within streamSlack of its end, because a base sees only the parts that its clone lacks.
	streamSlack = 1 << 20 / scstore.BlockSize
	// The requests of a deep queue overtake each other. So the slack grows with the stream, by up to maxOvertaken times a read's size.
	maxOvertaken = 32
	// A stream counts after minStreamReads reads that have advanced it, and minStreamBlocks.
	minStreamReads  = 3
	minStreamBlocks = 128 << 10 / scstore.BlockSize
	// A stream is read ahead by aheadFactor times what it has read so far, and at most by maxAheadBlocks.
	aheadFactor    = 4
	maxAheadBlocks = 16 << 20 / scstore.BlockSize
	// aheadStep is the most that one job asks for.
	aheadStep = 2 << 20 / scstore.BlockSize
	// A stream of minOutlookBlocks gets an outlook. Its horizon has outlookFactor times as many, and at most maxOutlookBlocks.
	minOutlookBlocks = 1 << 20 / scstore.BlockSize
	outlookFactor    = 32
	maxOutlookBlocks = 512 << 20 / scstore.BlockSize

	// Each stream has one of the workers, which runs its jobs in order. Beyond maxAheadJobs for a worker, jobs are dropped.
	maxAheadJobs = 64
	aheadWorkers = 4
)

// aheadQueues has the jobs for each worker that reads ahead.
type aheadQueues struct {
	all      [aheadWorkers]chan aheadJob
	assigned atomic.Uint32
}

// assign returns the queue for a new stream.
func (a *aheadQueues) assign() chan<- aheadJob { return a.all[a.assigned.Add(1)%aheadWorkers] }

// sequence is one stream of sequential reads.
type sequence struct {
	end    uint64 // of the furthest read
	asked  uint64 // the end of what was read ahead
	reads  int
	blocks uint64
	used   uint64 // streams.clock at its last read
	// cold says that one of its reads had to wait for the device. Hints for blocks that are in memory would only cost time.
	cold  bool
	queue chan<- aheadJob // nil before its first job
	// The outlook covers the horizon, which is moved when asked reaches moveAt. Both are zero while the stream is short.
	outlook *outlook
	horizon scstore.Extent
	moveAt  uint64
}

func (q *sequence) near(first, count uint64) bool {
	slack := streamSlack + min(q.blocks, maxOvertaken*count)
	return q.reads > 0 && first+streamSlack+slack >= q.end && first <= q.end+slack
}

func (q *sequence) counts() bool { return q.reads >= minStreamReads && q.blocks >= minStreamBlocks }

// missed records that a read with this end was not in memory.
func (q *sequence) missed(end uint64) {
	q.cold = true
	if q.outlook != nil && end > q.outlook.missedEnd.Load() {
		q.outlook.missedEnd.Store(end)
	}
}

// next returns the job that reads ahead now, which is mostly empty. It waits until the blocks are a good part of the distance, so that
// hints are large.
func (q *sequence) next(queues *aheadQueues) aheadJob {
	if !q.cold || !q.counts() {
		return aheadJob{}
	}
	distance := min(aheadFactor*q.blocks, maxAheadBlocks)
	from, to := max(q.asked, q.end), q.end+distance
	if len(q.queue) == 0 && q.outlook != nil && q.outlook.interleaved.Load() {
		// The stream's next blocks came with earlier ones. The device would rest while they are read, and then be the limit again.
		to = max(to, min(from+maxAheadBlocks, q.end+min(aheadFactor*q.blocks, maxOutlookBlocks)))
	}
	if to < from+min(distance/4, aheadStep) {
		return aheadJob{}
	}
	q.asked = to
	if q.queue == nil {
		q.queue = queues.assign()
	}
	if q.blocks >= minOutlookBlocks && q.asked >= q.moveAt {
		q.moveHorizon()
	}
	return aheadJob{queue: q.queue, first: from, count: to - from, outlook: q.outlook, horizon: q.horizon}
}

// moveHorizon makes the horizon reach from the stream's end far beyond what was read ahead.
func (q *sequence) moveHorizon() {
	if q.outlook == nil {
		q.outlook = new(outlook)
	}
	beyond := min(outlookFactor*q.blocks, maxOutlookBlocks)
	q.horizon = scstore.Extent{First: scstore.BlockIndex(q.end), Count: q.asked - q.end + beyond}
	q.moveAt = q.asked + min(q.blocks, beyond/4)
}

// streams recognizes the sequential readers of one table. It does no I/O. Safe for concurrent use; its mutex is a leaf.
type streams struct {
	// suspected says that the last read has continued a stream that is not known to be cold.
	suspected atomic.Bool

	mu    sync.Mutex
	clock uint64
	all   *[maxStreams]sequence // nil before the first read
}

// read records a read, and returns the job that reads ahead, without its table and view.
func (s *streams) read(first, count uint64, queues *aheadQueues) aheadJob {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.find(first, count)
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
	return q.next(queues)
}

// find returns the stream that a read continues, or a new one. mu is held.
func (s *streams) find(first, count uint64) *sequence {
	if s.all == nil {
		s.all = new([maxStreams]sequence)
	}
	oldest := &s.all[0]
	for i := range s.all {
		q := &s.all[i]
		if q.near(first, count) {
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
func (s *streams) missed(first, count uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		return
	}
	for i := range s.all {
		if q := &s.all[i]; q.near(first, count) {
			q.missed(first + count)
		}
	}
}

// aheadJob asks for some blocks of a view. The view may have ended meanwhile. Then the hints are only useless.
type aheadJob struct {
	queue        chan<- aheadJob
	table        *Table
	view         uint32
	first, count uint64
	outlook      *outlook // nil for a short stream
	horizon      scstore.Extent
}

// readAhead records a read. If that continues a stream, it has the following blocks read in the background.
func (t *Table) readAhead(view uint32, first, count uint64) {
	j := t.streams.read(first, count, &t.store.ahead)
	j.table, j.view = t, view
	for end := min(j.first+j.count, uint64(t.SizeBytes())/scstore.BlockSize); j.first < end; j.first += aheadStep {
		j.count = min(end-j.first, aheadStep)
		select {
		case j.queue <- j:
		default:
			return
		}
	}
}

// readAheadFor runs the jobs of a queue until ctx ends.
func (s *Store) readAheadFor(ctx context.Context, queue <-chan aheadJob) error {
	var locs [aheadStep]loc
	var gens [aheadStep]uint32
	for {
		select {
		case <-ctx.Done():
			return nil
		case j := <-queue:
			// After an error, the read itself will report it.
			if ok, err := s.resolve(j.table, j.view, j.first, locs[:j.count], gens[:j.count], false); ok && err == nil {
				s.fetch(j, locs[:j.count])
			}
		}
	}
}

// fetch has the device read the slots of a job. It changes locs.
func (s *Store) fetch(j aheadJob, locs []loc) {
	var whole []region
	if j.outlook != nil {
		search := func(horizon scstore.Extent) map[region]int { return j.table.neededSlots(j.view, horizon) }
		for _, r := range j.outlook.moveTo(j.horizon, search) {
			s.dropSpan(span{r.loc, regionSlots})
		}
		whole = j.outlook.claim(locs)
	}
	slices.Sort(locs) // neighbours in a segment share a hint
	s.prefetchAll(locs)
	for _, r := range whole {
		if s.load(r) || j.outlook.overtaken(j.first) {
			j.outlook.brought(r, s.opts.streamCacheBytes)
		}
	}
}
