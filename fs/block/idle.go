package block

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
)

const (
	// The store is quiet while the requests of a second weigh less than quietWeight. Each weighs requestWeight and its
	// blocks, so that is about 60 small requests, or 4 MiB.
	quietWeight   = 1024
	requestWeight = 16
	// Cleaning begins after cleanAfter of quiet. Ordering waits for orderAfter, because the blocks that were just
	// written are the ones that the next burst scatters again.
	cleanAfter = time.Second
	orderAfter = 30 * time.Second
	// yieldEvery is how often running work looks for guests.
	yieldEvery = 10 * time.Millisecond
	// startDelay passes after a start before the store looks at what earlier runs have left.
	startDelay = 5 * time.Minute

	// Each block that guests write pays for creditPerBlock copies. The credit is at most creditPerLive times the live data.
	creditPerBlock = 2
	creditPerLive  = 4
	// wakeBlocks have to be written before the store looks for work again.
	wakeBlocks = 32 << 20 / scstore.BlockSize
	// idleRoundBytes are copied with one checkpoint, at most. So much is wasted if guests interrupt it.
	idleRoundBytes = 64 << 20
	// Cleaning makes half of the space without live data ready for the next burst, up to maxReadyBytes.
	maxReadyBytes = 8 << 30
	// maxUnseenRuns of the memtable are not worth a checkpoint before the map is searched.
	maxUnseenRuns = 1024
)

// errYield ends idle work, because guests are back or the store closes.
var errYield = errors.New("other work comes first")

// idler uses the time in which guests are quiet. It cleans, so that their next burst finds room without waiting for
// the cleaner, and it rewrites scattered parts of volumes in order, so that they can be read sequentially.
//
// It works in the rounds of the cleaner and of GC, so a crash leaves what it leaves there. It copies only as much as its
// credit allows. On a store with enough room and no scattered part it writes nothing, and it has no timer.
type idler struct {
	store   *Store
	cancel  context.CancelCauseFunc // nil if it was not started
	running sync.WaitGroup
	wake    chan struct{}
	weight  atomic.Int64 // of all requests so far
	written atomic.Int64 // blocks, so far

	// Only run uses these.
	paid     int64   // of written, which credit includes
	credit   int64   // blocks that may still be copied
	from     address // where the search for scattered windows goes on; endAddress if none is under way
	searched int64   // written, when the last search began
}

func (i *idler) noteRequest(blocks uint64) { i.weight.Add(requestWeight + int64(blocks)) }

func (i *idler) noteWrite(blocks uint64) {
	if total := i.written.Add(int64(blocks)); total%wakeBlocks < int64(blocks) {
		select {
		case i.wake <- struct{}{}:
		default:
		}
	}
}

func (i *idler) start(ctx context.Context) {
	ctx, i.cancel = context.WithCancelCause(ctx)
	i.running.Go(func() { i.run(ctx) })
}

// stop returns when the idler has ended. It is idempotent.
func (i *idler) stop() {
	if i.cancel != nil {
		i.cancel(errYield)
	}
	i.running.Wait()
}

// run works whenever there may be something to do, until ctx ends.
func (i *idler) run(ctx context.Context) {
	i.from = endAddress
	started := time.NewTimer(startDelay)
	defer started.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-started.C: // what guests have written before the start is not known
			i.credit, i.from = creditPerLive*i.store.cleaner.pressure().liveSlots, address{}
		case <-i.wake:
		}
		err := i.work(ctx)
		for errors.Is(err, errYield) && ctx.Err() == nil {
			err = i.work(ctx)
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, scstore.ErrNoSpace) && !errors.Is(err, scstore.ErrPoisoned) {
			i.store.logger.Warn("cleaning in idle time failed", "err", err)
		}
	}
}

// work waits until the store is quiet, and does all that is due. Errors: errYield; those of a round.
func (i *idler) work(ctx context.Context) error {
	for quiet := false; !quiet; {
		before := i.weight.Load()
		if err := sleep(ctx, cleanAfter); err != nil {
			return err
		}
		quiet = i.weight.Load()-before < quietWeight
	}
	i.collect()
	ctx, stop := i.whileQuiet(ctx)
	defer stop()
	err := i.cleanAhead(ctx)
	if err == nil && i.searchIsDue() {
		err = i.putInOrder(ctx)
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// collect adds the credit for the writes since the last call.
func (i *idler) collect() {
	written := i.written.Load()
	most := creditPerLive * i.store.cleaner.pressure().liveSlots
	i.credit = min(i.credit+creditPerBlock*(written-i.paid), most)
	i.paid = written
}

// whileQuiet returns a context that ends with errYield as soon as the store is not quiet.
func (i *idler) whileQuiet(parent context.Context) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(parent)
	var watching sync.WaitGroup
	watching.Go(func() {
		before, since := i.weight.Load(), time.Now()
		for sleep(ctx, yieldEvery) == nil {
			weight := i.weight.Load()
			if weight-before >= quietWeight {
				cancel(errYield)
			} else if time.Since(since) >= time.Second {
				before, since = weight, time.Now()
			}
		}
	})
	return ctx, func() {
		cancel(nil)
		watching.Wait()
	}
}

// cleanAhead cleans until half of the space without live data is ready.
func (i *idler) cleanAhead(ctx context.Context) error {
	s := i.store
	_, err := i.cleanUntil(ctx, func(p pressure) bool {
		ready := int64(p.room) * int64(s.slots)
		return ready >= p.deadSlots || ready >= maxReadyBytes/scstore.BlockSize
	})
	return err
}

// cleanUntil cleans until there is enough room, and reports whether there is. It gives up when the credit is spent, or
// no segment is worth it. Writers that wait for space rely on the cleaner's own passes, so these rounds are none.
func (i *idler) cleanUntil(ctx context.Context, enough func(pressure) bool) (bool, error) {
	s, c := i.store, &i.store.cleaner
	for ctx.Err() == nil {
		p := c.pressure()
		tight := int64(p.room)*int64(s.slots) < p.liveSlots+p.deadSlots // else no count could show a need
		if tight && s.census.due(p.deadSlots) {
			if err := s.Recount(ctx); err != nil {
				return false, err
			}
			p = c.pressure()
		}
		if enough(p) {
			return true, nil
		}
		if i.credit <= 0 || p.room <= 0 {
			return false, nil
		}
		if cleaned, err := i.cleanOnce(ctx); !cleaned {
			return false, err
		}
	}
	return false, context.Cause(ctx)
}

// cleanOnce empties the best victims, if there are any that are at least an eighth dead.
func (i *idler) cleanOnce(ctx context.Context) (cleaned bool, err error) {
	s, c := i.store, &i.store.cleaner
	c.mu.Lock()
	defer c.mu.Unlock()
	var batch []*segment
	live := int64(0)
	for _, g := range s.victims(s.usableSlots() * 7 / 8) {
		if live < idleRoundBytes/scstore.BlockSize {
			batch = append(batch, g)
			live += max(g.live.Load(), 0)
		}
	}
	r, err := c.round(ctx, batch, c.pressure())
	if errors.Is(err, errNoVictim) {
		return false, nil
	}
	if r != nil {
		i.credit -= int64(max(r.copied, 1))
	}
	return err == nil && r.freed > 0, err
}

// searchIsDue reports whether to search for scattered windows. A search reads the whole map, so a new one waits until
// enough was written to pay for that.
func (i *idler) searchIsDue() bool {
	if i.from == endAddress && i.paid-i.searched >= max(wakeBlocks/2, i.store.census.entries.Load()/maxCensusCost) {
		i.from, i.searched = address{}, i.paid
	}
	return i.from != endAddress && i.credit > 0
}

// putInOrder rewrites the scattered windows, once the store has been quiet for long.
func (i *idler) putInOrder(ctx context.Context) error {
	s := i.store
	if err := sleep(ctx, orderAfter-cleanAfter); err != nil {
		return err
	}
	s.mapMu.RLock()
	unseen := s.mem.runs()
	s.mapMu.RUnlock()
	if unseen > maxUnseenRuns {
		if err := s.Checkpoint(); err != nil {
			return err
		}
	}
	for i.from != endAddress && i.credit > 0 {
		found, err := i.findScattered(ctx)
		if err != nil {
			return err
		}
		if !found {
			break
		}
		if ordered, err := i.orderOnce(ctx); !ordered {
			return err
		}
	}
	return i.cleanAhead(ctx)
}

// findScattered advances to the next scattered window, and reports whether there is one. It writes nothing.
func (i *idler) findScattered(ctx context.Context) (bool, error) {
	s := i.store
	for i.from != endAddress && ctx.Err() == nil {
		s.mapMu.RLock()
		l := s.layout
		s.mapMu.RUnlock()
		o := ordering{from: i.from, blocks: 1, maxJumps: idleJumps}
		switch err := o.scan(s, l, s.keepsNow); {
		case errors.Is(err, errMoved): // a merge has replaced the layout
		case err != nil:
			return false, err
		case len(o.chosen) > 0:
			i.from = o.chosen[0][0].addresses().from
			return true, nil
		default:
			i.from = o.from
		}
	}
	return false, context.Cause(ctx)
}

// orderOnce rewrites the next scattered windows, if it gets room for them beside the guests' headroom. It cleans as
// late as it can, because each round leaves the old segments emptier.
func (i *idler) orderOnce(ctx context.Context) (ordered bool, err error) {
	s := i.store
	spare := func(p pressure) int64 { return int64(p.room-p.headroom-1) * int64(s.usableSlots()) }
	if roomy, err := i.cleanUntil(ctx, func(p pressure) bool { return spare(p) > orderWindowBlocks }); !roomy {
		return false, err
	}
	blocks := max(min(spare(s.cleaner.pressure())-orderWindowBlocks, idleRoundBytes/scstore.BlockSize, i.credit), 1)
	o := ordering{from: i.from, blocks: uint64(blocks), maxJumps: idleJumps}
	copied, err := s.order(ctx, &o)
	i.credit -= int64(copied)
	if err != nil {
		s.census.note(0) // some of its copies may be left, and are dead
		return false, err
	}
	i.from = o.from
	return true, nil
}

// sleep waits for some time. Errors: ctx's cause.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
