package block

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/fs/block/disk"
)

// errNeedSegment tells the caller of an append to supply a segment and retry.
var errNeedSegment = errors.New("stream needs a segment")

// How many spare segments each kind of append must leave. Guests leave the last ones to
// operations that free space, those leave some to the cleaner, which frees more than it
// takes, and all leave one to checkpoints, without which nothing is ever freed. Guests and discards also leave
// what a large map claims beyond that one: see pool.extra.
const (
	reserveNone       = 0 // for checkpoints
	reserveCheckpoint = 1 // for the cleaner: it empties at least one segment into its own
	reserveCleaner    = 2 // for discards and everything else that frees space
	reserveDiscards   = 3 // for guests' data

	// spareTarget is how many segments the filler keeps ready.
	spareTarget = reserveDiscards + 2
	// recycledSpares more are made of free files if the file system is full. The cleaner takes
	// spares in bursts then, and on a busy device a guest would wait long for the next one.
	recycledSpares = 32
	// zeroedSpares is how many of them are filled with zeros although nobody flushes often.
	zeroedSpares = 2
	// oftenSyncs is how many syncs a segment has to get while it is filled until zeros in the next
	// ones take less time than they save.
	oftenSyncs = 64
)

// poolPollInterval is how often the filler looks at the free space, which changes if others use the
// file system or if it grows.
const poolPollInterval = time.Second

// pool keeps segments ready: named, with reserved space and a durable header. If there are many
// flushes, new files are filled with zeros, too. Then an append and its fdatasync never allocate,
// which makes flushes 1.7 to 2.9 times faster (measured).
// Only its filler creates, recycles and removes files.
type pool struct {
	fs           disk.FS
	store        scstore.StoreID
	incarnation  uint64
	slots        int
	reserveBytes uint64
	freeMax      int

	mu     sync.Mutex
	cond   sync.Cond
	spares []*segment
	free   []freeFile
	nextID uint64
	full   bool  // the file system has no room for another segment
	making bool  // the filler is turning a free file into a spare
	trims  bool  // the filler deletes all free files
	hurry  bool  // the filler is behind: it writes no zeros
	often  bool  // the latest segment got many syncs
	err    error // of the filler; sticky
	closed bool
	wake   chan struct{}

	creatable int  // segments for which the file system had room when it was last measured
	crowded   bool // less than reserveBytes were free then
	// logIsReserved: the active segment of the log was taken from the spares that guests must leave.
	logIsReserved bool
	borrowing     bool // the filler makes a spare out of the reserve

	syncs atomic.Int64 // of the log since take
	extra atomic.Int64 // spares that the map claims beyond reserveCheckpoint
	// cleanerHasOne: the current round has taken a spare, so others need not leave one for it.
	cleanerHasOne atomic.Bool
}

// freeFile is the file of a dead segment. No durable checkpoint refers to it, so it can be recycled.
type freeFile struct {
	disk.File
	name      string
	allocated int // see segment
}

// level returns how many spares a kind of append must leave.
func (p *pool) level(reserve int) int {
	if reserve < reserveCleaner {
		return reserve
	}
	if p.cleanerHasOne.Load() {
		reserve--
	}
	return reserve + int(p.extra.Load())
}

// reserveForMap makes guests leave segments to the map.
func (p *pool) reserveForMap(segments int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.extra.Store(int64(max(segments-reserveCheckpoint, 0)))
	p.kick()
	p.cond.Broadcast()
}

// retry has the filler try again at once: the file system may have grown, or others may have freed space.
func (p *pool) retry() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.full = false
	p.kick()
}

// waiveClaim lets others have what the map claims beyond one segment, until the next checkpoint.
// It reports whether there was any.
func (p *pool) waiveClaim() bool { return p.extra.Swap(0) > 0 }

// has blocks until there are n spares, and reports true, or until no more can be made.
func (p *pool) has(n int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.spares) < min(n, spareTarget) && p.undecided(spareTarget) {
		p.cond.Wait()
	}
	return len(p.spares)+len(p.free)+p.creatable >= n && len(p.spares) >= min(n, spareTarget)
}

// files returns how many files are spares, or will be.
func (p *pool) files() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.spares) + len(p.free)
}

// available returns how many segments can probably be taken until something is freed.
func (p *pool) available() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.spares) + len(p.free) + p.creatable
	if p.making {
		n++
	}
	return n
}

// room is available for guests.
func (p *pool) room() int { return p.available() - p.level(reserveDiscards) }

// measure looks at the free space. If that fails, so will the next segment, with an error.
func (p *pool) measure() {
	u, err := p.fs.Usage()
	if err != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.crowded = u.FreeBytes < p.reserveBytes
	p.creatable = int(min((max(u.FreeBytes, p.reserveBytes)-p.reserveBytes)/uint64(p.segmentBytes()), math.MaxInt32/maxSlots))
}

func (p *pool) segmentBytes() int64 { return int64(p.slots) * scstore.BlockSize }

// floorBytes is the part of the reserve that is never borrowed: the index needs it to open.
func (p *pool) floorBytes() uint64 { return min(p.reserveBytes, OpenBytes+8<<20) }

// borrow has one more spare made although the reserve of the file system shrinks, and reports
// whether that succeeded. It is the last resort of whatever frees space. The next segment that
// is not needed as a spare is deleted to make up for it.
func (p *pool) borrow() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.spares) >= reserveDiscards {
		return false
	}
	had := len(p.spares)
	p.borrowing = true
	for p.kick(); p.borrowing && !p.closed && p.err == nil; {
		p.cond.Wait()
	}
	return len(p.spares) > had
}

// lack adds to an ErrNoSpace how much space would let the pool have some spares.
func (p *pool) lack(err error, spares int) error {
	u, usageErr := p.fs.Usage()
	if usageErr != nil {
		return errors.Join(err, usageErr)
	}
	missing := int64(max(spares-p.files(), 1))*p.segmentBytes() + max(int64(p.reserveBytes)-int64(u.FreeBytes), 0)
	return scstore.Hint(err, "add %d MiB to the store's file system, or free that much space on it; nothing is lost", (missing+1<<20-1)>>20)
}

// take returns a spare segment if more than reserve are left. Errors: errNeedSegment if one
// is being made (see wait), ErrNoSpace if not.
func (p *pool) take(reserve int) (*segment, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.kick()
	kind := reserve
	reserve = p.level(kind)
	p.hurry = p.hurry || len(p.spares) <= reserve+1 // this takes the last one
	if p.closed || p.err != nil || len(p.spares) <= reserve {
		return nil, p.whyNoSpare()
	}
	g := p.spares[0]
	p.spares = slices.Delete(p.spares, 0, 1)
	switch kind {
	case reserveCheckpoint:
		p.cleanerHasOne.Store(true)
	case reserveCleaner, reserveDiscards:
		p.often = p.syncs.Swap(0) >= oftenSyncs
		p.logIsReserved = len(p.spares) < p.level(reserveDiscards)
	}
	return g, nil
}

// exhausted reports whether no more spares can be made until space is freed. p.mu is held.
func (p *pool) exhausted() bool { return p.full && len(p.free) == 0 && !p.making }

// mayUseLog returns an error if a guest's append may not use the rest of the active segment, because it was taken for
// records that free space, and no other is ready for them. The hope that one can be made is not enough: retry renews
// it for every writer that was refused. Errors: those of take.
func (p *pool) mayUseLog(reserve int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if reserve < reserveDiscards || !p.logIsReserved || len(p.spares) >= p.level(reserve) {
		return nil
	}
	return p.whyNoSpare()
}

// whyNoSpare returns the error of take for a caller that gets no spare. p.mu is held.
func (p *pool) whyNoSpare() error {
	switch {
	case p.closed:
		return fmt.Errorf("take segment: %w", scstore.ErrClosed)
	case p.err != nil:
		return p.err
	case p.exhausted():
		return fmt.Errorf("take segment: %w", scstore.ErrNoSpace)
	}
	return errNeedSegment
}

// canTake reports whether take would return a segment now.
func (p *pool) canTake(reserve int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.spares) > p.level(reserve)
}

// peekID returns the next segment's id.
func (p *pool) peekID() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nextID
}

// wait blocks until the pool may have changed for a caller that must leave reserve spares.
func (p *pool) wait(reserve int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.undecided(reserve) {
		p.cond.Wait()
	}
}

// settle blocks until take would return a segment, and reports true, or until no more can
// be made.
func (p *pool) settle(reserve int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.undecided(reserve) {
		p.cond.Wait()
	}
	return len(p.spares) > p.level(reserve)
}

// undecided reports whether a missing spare may still be made. p.mu is held.
func (p *pool) undecided(reserve int) bool {
	return !p.closed && p.err == nil && len(p.spares) <= p.level(reserve) && !p.exhausted()
}

// trim has the filler delete all files that are kept for reuse, and waits for it.
func (p *pool) trim(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.cond.Broadcast()
	})()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trims = true
	defer func() { p.trims = false }()
	for p.kick(); len(p.free) > 0 || p.making; p.cond.Wait() {
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case p.closed:
			return scstore.ErrClosed
		case p.err != nil:
			return p.err
		}
	}
	return nil
}

// kick wakes the filler. p.mu is held.
func (p *pool) kick() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// give makes the files of dead segments recyclable. No durable checkpoint refers to them or
// replays them. It ends a round of the cleaner.
func (p *pool) give(dead []*segment) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cleanerHasOne.Store(false)
	for _, g := range dead {
		g.gone.Store(true)
		p.free = append(p.free, freeFile{g.file, g.name, max(g.allocated, g.next)})
	}
	p.kick()
	p.cond.Broadcast()
}

// close closes the files of spare and free segments.
func (p *pool) close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for _, g := range p.spares {
		errs = append(errs, g.file.Close())
	}
	for _, f := range p.free {
		errs = append(errs, f.Close())
	}
	p.spares, p.free = nil, nil
	return errors.Join(errs...)
}
