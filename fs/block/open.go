package block

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
)

// Open opens the store in o.FS, or creates one if the folder is empty. It recovers the
// state that the last process left: the newest checkpoint and the log after it. It returns
// only after its own first checkpoint is in force, so that no replay ever spans two
// incarnations. ctx applies to the opening only.
//
// Errors: ErrVersion (made by a newer scstore), ErrCorrupt (with a hint), ErrNoSpace
// (nothing was changed), ErrInvalid, also for the files of another store.
func Open(ctx context.Context, o Options) (*Store, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := o.checkSpace(); err != nil {
		return nil, err
	}
	super, err := openSuperblock(o)
	if err != nil {
		return nil, err
	}
	s := newStore(o, super)
	started := time.Now()
	if err := s.recover(); err != nil {
		return nil, errors.Join(err, s.closeFiles())
	}
	s.super = super
	s.pool.measure()
	s.start()
	if err := errors.Join(ctx.Err(), s.checkpointWith(chores{quick: true})); err != nil {
		return nil, errors.Join(fmt.Errorf("open store: %w", err), s.stop(), s.closeFiles())
	}
	s.recovery.Took = time.Since(started)
	return s, nil
}

// checkSpace refuses to open badger on a disk so full that badger would crash.
func (o Options) checkSpace() error {
	if o.index != nil {
		return nil
	}
	u, err := o.FS.Usage()
	if err != nil {
		return fmt.Errorf("open store: %w", err)
	}
	if u.FreeBytes < OpenBytes {
		return scstore.Hint(fmt.Errorf("open store: %d bytes free, %d needed: %w", u.FreeBytes, uint64(OpenBytes), scstore.ErrNoSpace),
			"free space on the store's file system; nothing of the store was changed")
	}
	return nil
}

func newStore(o Options, super superblock) *Store {
	s := &Store{
		id: super.id, incarnation: super.incarnation, slots: super.slots, opts: o, logger: o.Logger,
		cache: newPageCache(o.MapMemoryBytes), metrics: newMetrics(o.Registerer),
		nextTable: 1, nextRun: 1, layout: arrange(nil), mem: newMemtable(), tables: map[uint32]*Table{},
		byID: map[scstore.VolumeID]*Table{}, segments: map[uint64]*segment{},
	}
	s.planner.runEntries = cmp.Or(o.runEntries, uint64(super.slots/4*entriesPerPage))
	s.log, s.mapLog, s.cold = newAppender(s, streamLog), newAppender(s, streamMap), newAppender(s, streamLog)
	s.cold.seq = 0
	s.census.stale.Store(true) // the root's counts are estimates
	s.syncCond.L = &s.syncMu
	s.cleaner.store = s
	s.idle.store, s.idle.wake = s, make(chan struct{}, 1)
	s.behind = make(chan span, maxSpansBehind)
	for i := range s.ahead.all {
		s.ahead.all[i] = make(chan aheadJob, maxAheadJobs)
	}
	s.cleaner.passes.cond.L = &s.cleaner.passes.mu
	for i := range s.requests {
		s.requests[i] = make(chan struct{}, 1)
	}
	freeMax := int(4<<30/(int64(super.slots)*scstore.BlockSize)) + spareTarget
	s.pool = &pool{
		fs: o.FS, store: super.id, incarnation: super.incarnation, slots: super.slots,
		reserveBytes: o.ReserveBytes, freeMax: freeMax, nextID: 1, wake: make(chan struct{}, 1),
	}
	s.pool.cond = *sync.NewCond(&s.pool.mu)
	return s
}

// start starts the filler and the background tasks.
func (s *Store) start() {
	ctx, cancel := context.WithCancelCause(context.Background())
	s.cancel = cancel
	s.group, ctx = errgroup.WithContext(ctx)
	s.group.Go(func() error { return s.pool.fill(ctx) })
	if s.opts.UseIdleTime {
		s.idle.start(ctx)
	}
	s.group.Go(func() error { return s.dropBehind(ctx) })
	for _, queue := range s.ahead.all {
		s.group.Go(func() error { return s.readAheadFor(ctx, queue) })
	}
	for kind, work := range map[task]func(context.Context){
		taskWriteBack:  func(context.Context) { s.writeBack() },
		taskSync:       func(context.Context) { _ = s.Sync() },
		taskCheckpoint: func(context.Context) { s.tryCheckpoint() },
		taskPrefetch:   func(context.Context) { s.cleaner.prefetchUpcoming() },
		taskClean:      s.cleaner.run,
	} {
		s.group.Go(func() error {
			for {
				select {
				case <-ctx.Done():
					return nil
				case <-s.requests[kind]:
					work(ctx)
				}
			}
		})
	}
}

// task is background work that a writer requests and does not wait for.
type task int

const (
	taskWriteBack  task = iota // start writeback early, so that flushes find little left to write
	taskSync                   // much is unsynced: the next flush should not pay for all of it
	taskCheckpoint             // the log that a restart replays grows long
	taskClean                  // space is running low
	taskPrefetch               // the cleaner will need segments that may not be in memory
	taskCount
)

// request requests a task. Requests do not queue up: one that is pending is enough.
func (s *Store) request(kind task) {
	select {
	case s.requests[kind] <- struct{}{}:
	default:
	}
}

// requestSpace requests a pass of the cleaner.
func (s *Store) requestSpace() { s.request(taskClean) }

// tryCheckpoint writes a checkpoint. It reports a full disk once.
func (s *Store) tryCheckpoint() {
	err := s.Checkpoint()
	full := errors.Is(err, scstore.ErrNoSpace)
	if err != nil && (!full || !s.toldFull) {
		s.logger.Warn("checkpoint failed", "err", err)
	}
	s.toldFull = full
	if p := s.cleaner.pressure(); err == nil && (cleanAsNeeded.cleans(p) || s.census.due(p.deadSlots)) {
		s.requestSpace()
	}
}

// Close makes everything durable, writes a last checkpoint and closes the store. Tables
// must no longer be in use. It is idempotent and returns the first error; after an error, a
// restart replays the log.
func (s *Store) Close() error {
	s.closeOnce.Do(func() {
		s.idle.stop()
		err := s.checkpointWith(chores{quick: true, last: true})
		s.closeErr = errors.Join(err, s.stop(), s.closeFiles())
	})
	return s.closeErr
}

// stop ends the store's goroutines.
func (s *Store) stop() error {
	if s.cancel == nil {
		return nil
	}
	s.cancel(scstore.ErrClosed)
	s.cleaner.passes.note(func() { s.cleaner.passes.closed = true })
	s.pool.mu.Lock()
	s.pool.closed = true
	s.pool.cond.Broadcast()
	s.pool.mu.Unlock()
	s.idle.stop()
	return s.group.Wait()
}

func (s *Store) closeFiles() error {
	s.logMu.Lock()
	if s.poison == nil {
		s.poison = fmt.Errorf("store: %w", scstore.ErrClosed)
	}
	s.logMu.Unlock()
	errs := []error{s.pool.close()}
	s.mapMu.Lock()
	for _, g := range s.segments {
		errs = append(errs, g.file.Close())
	}
	clear(s.segments)
	s.mapMu.Unlock()
	if s.index != nil && !errors.Is(s.spaceForIndex(), scstore.ErrNoSpace) { // else it ends as in a crash
		errs = append(errs, s.index.close())
	}
	s.metrics.unregister()
	return errors.Join(errs...)
}
