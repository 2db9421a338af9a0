package block

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/fs/block/disk"
)

// The limits of the local store.
const (
	// DefaultMapMemoryBytes is how much of the extent map stays in memory.
	DefaultMapMemoryBytes = 32 << 20
	// MaxUnsyncedBytes is how much acknowledged data may await the device. Writers are
	// slowed down from half of it on, and wait for a sync at the limit.
	MaxUnsyncedBytes = 64 << 20
	// MaxReplayBytes bounds the log that a restart replays.
	MaxReplayBytes = 512 << 20
	// MinReserveBytes is the smallest default of ReserveBytes: enough free space to open
	// the index again after the store has filled its disk.
	MinReserveBytes = OpenBytes + 48<<20
	// checkpointBytes of log since the last checkpoint trigger the next one.
	checkpointBytes = MaxReplayBytes / 2
	// MaxPins bounds the pinned generations of one table, and so the versions of a block.
	// It exceeds what users and the replicated state can hold at once, with snapshots and
	// leased positions. So seals, copies and moves always have room.
	MaxPins = 2560
	// maxLayers is how many generations of a table the memtable may have before a
	// checkpoint merges them. A lookup searches each one.
	maxLayers = 32
)

// Options configures a store. The zero value of a field means its default.
type Options struct {
	// FS holds the segments and nothing else. Required.
	FS disk.FS
	// IndexDir is badger's folder. Required.
	IndexDir string
	// StoreID is the id that the store must have, or that a new store gets; zero accepts
	// any.
	StoreID scstore.StoreID
	// MustExist refuses a folder without segments, where a new store would be created.
	MustExist bool
	// Incarnation is one that the store is known to have reached. Open refuses a store with
	// a lower one, because older files were restored. 0 disables the check.
	Incarnation uint64
	// OlderHint is the hint of that error: what the user can do.
	OlderHint string
	// Logger gets state changes that need attention; nil discards them.
	Logger *slog.Logger
	// Registerer gets the store's metrics; nil: they are not exported.
	Registerer prometheus.Registerer
	// MapMemoryBytes caps the pages of the map and of checksum tables in memory.
	MapMemoryBytes int64
	// SegmentSlots is the segment size in blocks for a new store: by default 16384
	// (64 MiB), less on a small file system. An existing store ignores it.
	SegmentSlots int
	// ReserveBytes of the file system always stay free: by default 1 % of it, at least
	// MinReserveBytes and at most 4 GiB.
	ReserveBytes uint64
	// Rebuild rebuilds the index from the segments.
	Rebuild bool
	// UseIdleTime lets the store clean, and put scattered volumes in order, while it has few requests.
	UseIdleTime bool
	// Failed, if not nil, is called once when an error of the disk poisons the store. It must neither block nor use the store.
	Failed func()

	// For tests: index replaces badger in the crash model, plant adds a deliberate bug,
	// pick chooses how many of the runs a checkpoint merges with its changes, and
	// runEntries divides small maps like large ones. It is tiny by default if pick is set.
	index      rootIndex
	plant      planted
	pick       func(runs int) int
	runEntries uint64
	// Also for tests: how much a stream of writes, and one of reads, leaves in memory.
	trailSlots       int
	streamCacheBytes int64
}

// rootIndex says which checkpoint is in force (index.go).
type rootIndex interface {
	root() (rootPointer, error)
	commit(rootPointer) error
	close() error
}

func (o Options) withDefaults() (Options, error) {
	if o.FS == nil || o.IndexDir == "" && o.index == nil {
		return o, fmt.Errorf("open store: no directory: %w", scstore.ErrInvalid)
	}
	u, err := o.FS.Usage()
	if err != nil {
		return o, fmt.Errorf("open store: %w", err)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.MapMemoryBytes == 0 {
		o.MapMemoryBytes = DefaultMapMemoryBytes
	}
	if o.SegmentSlots == 0 {
		o.SegmentSlots = defaultSlots(u.TotalBytes)
	}
	if o.runEntries == 0 && o.pick != nil {
		o.runEntries = 24
	}
	o.trailSlots = cmp.Or(o.trailSlots, defaultTrailSlots)
	o.streamCacheBytes = cmp.Or(o.streamCacheBytes, disk.MemoryBytes()/streamMemoryShare)
	if o.ReserveBytes == 0 {
		o.ReserveBytes = max(MinReserveBytes, min(u.TotalBytes/100, 4<<30))
	}
	if o.MapMemoryBytes < MinMapMemoryBytes || o.SegmentSlots < minSlots || o.SegmentSlots > maxSlots {
		return o, fmt.Errorf("open store: map memory %d, segment of %d slots: %w",
			o.MapMemoryBytes, o.SegmentSlots, scstore.ErrInvalid)
	}
	return o, nil
}

// defaultSlots returns a segment size with which the file system has room for 1024, so that the
// spares take little of it. Below 16 MiB 256 are enough: the file system may grow, and each
// segment is an open file.
func defaultSlots(totalBytes uint64) int {
	fit := func(slots int) uint64 { return totalBytes / scstore.BlockSize / uint64(slots) }
	slots := maxSlots
	for slots > minSlots && fit(slots) < 256 || slots > maxSlots/4 && fit(slots) < 1024 {
		slots /= 2
	}
	return slots
}

// Store is the local store of one host: one log for all volumes, and a map that locates
// every block.
//
// The obvious store has one file for each volume and writes in place. It fails in three
// ways. The old content is gone, so a snapshot or a replica has to copy every block before
// it is first overwritten. Each volume has to flush its own file, while a device completes
// few flushes in a second. And a write that a crash tears leaves a mixture of old and new
// bytes that nobody detects.
//
// A log solves all three: nothing is overwritten, one fdatasync serves all volumes, and
// checksums reveal a torn write. What remains hard is the order in which state becomes
// visible and durable. Two rules decide it:
//
//  1. Nothing durable refers to data that is not durable. Otherwise a crash would
//     leave a map that points to garbage.
//  2. Recovery restores one prefix of the log, for all volumes together. Otherwise a
//     clone could survive whose base has lost the blocks that the clone shows.
//
// A write passes through these stages:
//
//	lock logMu
//	  append    add data and record to the open group, in memory or directly in the file
//	  apply     map the blocks to their new slots in the memtable: reads see them
//	unlock
//	Publish     write the group's header to the page cache: the write survives kill -9,
//	            so the front end may acknowledge it
//	Sync        close the group, fdatasync the segments: all of it survives power loss
//	Checkpoint  in the background: write the memtable as a sorted run, then a root that
//	            names the runs and the place where replay begins
//	clean       in the background: copy the live blocks of mostly overwritten segments to
//	            segments of their own, and recycle the files
//
// Sync does not hold logMu during the fdatasync: otherwise each flush of one guest would
// stop the writes of all. Calls that arrive during a sync share the next one (group
// commit).
//
// The costs: a header page of 4 KiB for each flush, the copies that the cleaner makes, and
// a lookup in the map for each read. A write looks nothing up.
//
// All methods are safe for concurrent use. Lock order: noteMu, createMu, gcMu, cleaner.mu,
// censusMu, ckptMu, paceMu, logMu, mapMu, then the leaf locks (pool, cache, syncMu, damageMu, written).
type Store struct {
	id          scstore.StoreID
	incarnation uint64
	super       superblock
	slots       int
	opts        Options
	logger      *slog.Logger
	index       rootIndex
	cache       *pageCache
	pool        *pool
	metrics     *metrics
	planner     planner

	// logMu guards the log stream, the tables' generations, and the order of writes.
	logMu       sync.Mutex
	log         *appender
	logBytes    int64 // appended since the last checkpoint
	unsynced    int64 // bytes appended since the last sync began
	smallRounds int   // of syncs in a row
	nextTable   uint32
	marks       int   // of all tables
	poison      error // sticky; set once a write or sync failed

	// mapMu guards everything that a lookup reads. Memtables change under both locks.
	mapMu    sync.RWMutex
	mem      *memtable
	frozen   *memtable // being written as a run
	layout   *layout
	tables   map[uint32]*Table
	byID     map[scstore.VolumeID]*Table
	segments map[uint64]*segment

	// noteMu guards the places of notes.
	noteMu sync.Mutex
	notes  map[scstore.VolumeID]notePlace // nil until they are known
	places map[uint64]bool                // places with a note, or with the damaged rest of one
	// fullBelow: all lower places are used.
	fullBelow uint64

	// createMu serializes Create and Delete.
	createMu sync.Mutex
	deleted  int64 // bytes of deleted volumes since one of them requested a pass of the cleaner

	// ckptMu guards the map stream and the cold stream. It is held for a whole checkpoint.
	ckptMu     sync.Mutex
	mapLog     *appender
	cold       *appender // for the cleaner's copies
	nextRun    uint32
	checkpoint uint64   // number of the latest root
	capture    *capture // of a checkpoint not yet in force; also guarded by logMu

	inForce atomic.Uint64 // number of the checkpoint in force, for Stats

	syncMu    sync.Mutex
	syncCond  sync.Cond
	syncing   bool
	syncBegan time.Time     // start of the latest round
	syncTook  time.Duration // duration of the latest completed round
	synced    atomic.Uint64 // every record below this seq is durable
	undurable atomic.Int64  // bytes appended and not yet durable
	turns     turns

	written writtenTables

	// paceMu is held by the one writer that is sleeping to slow down.
	paceMu sync.Mutex
	paceAt time.Time // when the pace allows the next write

	requests [taskCount]chan struct{}
	ahead    aheadQueues
	behind   chan span // for the goroutine that frees the pages of streams
	toldFull bool      // tryCheckpoint has reported that the disk is full

	damageMu sync.Mutex
	damage   []Damage
	recovery RecoveryReport

	gcMu     sync.Mutex // held for a whole GC
	cleaner  cleaner
	idle     idler
	censusMu sync.Mutex // held for a whole census
	census   census

	group     *errgroup.Group
	cancel    context.CancelCauseFunc
	closeOnce sync.Once
	closeErr  error
}

// nextLogSeq returns the seq of the next record. logMu is held.
func (s *Store) nextLogSeq() uint64 { return s.log.seq }

// segment returns the segment with the id, or nil.
func (s *Store) segment(id uint64) *segment {
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	return s.segments[id]
}

// noteDead subtracts slots from a segment's live count. mapMu is held.
func (s *Store) noteDead(at loc, count uint64) {
	if !at.stored() {
		return
	}
	if g := s.segments[at.segment()]; g != nil {
		g.live.Add(-int64(count))
	}
}

// appendLog is appendIf for a record without data or a condition.
func (s *Store) appendLog(t *Table, r record, reserve int) error {
	return s.appendIf(nil, t, r, nil, reserve)
}

// appendIf appends one record of table t with its data and applies it to the map: steps W2
// and W3. t is nil for a record that creates a table. If the record does not fit a segment,
// it is appended in pieces. At least reserve spare segments are left. The record gets the
// table's current generation.
// wanted is the condition of Table.WriteBlocksIf.
func (s *Store) appendIf(wanted func() error, t *Table, r record, data []byte, reserve int) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	begun, withdrawn := false, false
	err := s.appendLocked(r, data, reserve, func(rest *record) error {
		begun = rest.count < r.count
		if err := s.throttle(rest); err != nil {
			return err
		}
		if wanted != nil {
			if err := wanted(); err != nil {
				withdrawn = true
				return err
			}
		}
		return t.admit(rest)
	})
	isWrite := r.kind == recordData || r.kind == recordZero || r.kind == recordDiscard
	if isWrite && (begun || !withdrawn && !errors.Is(err, scstore.ErrNoSpace)) {
		t.writes.Add(1)
	}
	return err
}

// appendLocked is appendLog with logMu held. It calls allow before each piece, because
// logMu may have been released since the last one.
func (s *Store) appendLocked(r record, data []byte, reserve int, allow func(*record) error) error {
	for {
		if s.poison != nil {
			return s.poison
		}
		if err := allow(&r); err != nil {
			return err
		}
		if refusal := s.pool.mayUseLog(reserve); refusal != nil {
			if err := s.awaitSpare(refusal, reserve); err != nil {
				return err
			}
			continue
		}
		n, at, err := s.log.append(r, data)
		if errors.Is(err, errNeedSegment) {
			if err := s.newLogSegment(reserve); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return s.poisonLocked(err)
		}
		piece := r
		if r.kind.hasSlots() {
			piece.count = uint64(n)
		}
		s.mapMu.Lock()
		s.apply(&piece, at)
		t := s.tables[r.table]
		s.mapMu.Unlock()
		if n > 0 {
			s.extendTrail(t, piece.first, span{at, n})
		}
		if len(s.mem.gens[r.table]) > maxLayers {
			s.request(taskCheckpoint)
		}
		bytes := int64(n) * scstore.BlockSize
		s.logBytes += bytes + recordSize
		s.unsynced += bytes
		s.undurable.Add(bytes)
		if !r.kind.hasSlots() || uint64(n) == r.count {
			return nil
		}
		r.first, r.count, data = r.first+uint64(n), r.count-uint64(n), data[bytes:]
	}
}

// apply changes the map and the tables according to the record. Replay runs the same code
// in the same order. logMu and mapMu are held.
func (s *Store) apply(r *record, at loc) {
	if r.kind == recordData {
		s.census.note(r.count)
	} else { // a discard of a large range may hit few blocks
		s.census.note(min(r.count, censusRemovalBlocks))
	}
	switch r.kind {
	case recordData:
		s.mem.put(entry{r.table, r.gen, r.first, r.count, at}, s.noteDead)
	case recordKept:
		s.mem.put(entry{r.table, r.gen, r.first, r.count, at | locKept}, s.noteDead)
	case recordZero, recordDiscard:
		s.mem.put(entry{r.table, r.gen, r.first, r.count, locHole}, s.noteDead)
	case recordSeal:
		s.tables[r.table].gen.Store(r.gen + 1)
	case recordFreeze:
		s.tables[r.table].frozen.Store(true)
	case recordResize:
		s.tables[r.table].sizeBytes.Store(r.sizeBytes)
	case recordCreate:
		s.addTable(rootTable{no: r.table, id: r.id, sizeBytes: r.sizeBytes, base: r.base, baseGen: r.baseGen})
	case recordDelete:
		if t := s.tables[r.table]; t != nil {
			s.dropTable(t)
		}
	case recordRemote:
		s.mem.put(entry{r.table, r.gen, r.first, r.count, locRemote}, s.noteDead)
		s.tables[r.table].remote.Add(int64(r.count))
	case recordMark, recordUnmark, recordAdvance, recordRollback:
		s.tables[r.table].applyMarks(r)
	case recordDetach, recordKeptRemote:
		s.applyFlatten(r)
	case recordMapPage, recordRootPage, recordStaged:
		// These are not in the log stream, or the decoder refuses them.
	}
}

// newLogSegment makes a spare the log's active segment. If one is still being made, it
// releases logMu and waits.
func (s *Store) newLogSegment(reserve int) error {
	g, err := s.pool.take(reserve)
	if err != nil {
		return s.awaitSpare(err, reserve)
	}
	if s.cleaner.spaceIsShort() {
		s.requestSpace()
	}
	s.adopt(g, streamLog)
	if err := s.log.use(g); err != nil {
		return s.poisonLocked(err)
	}
	return nil
}

// adopt adds a spare to the store's segments.
func (s *Store) adopt(g *segment, kind stream) {
	g.begin(kind) // before others can see it
	s.mapMu.Lock()
	s.segments[g.id] = g
	s.mapMu.Unlock()
}

// Publish writes everything appended so far to the page cache, so that it survives the
// death of this process. Call it before acknowledging a write. Errors: ErrPoisoned.
func (s *Store) Publish() error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.publishLocked()
}

func (s *Store) publishLocked() error {
	if s.poison != nil {
		return s.poison
	}
	if err := s.log.publish(); err != nil {
		return s.poisonLocked(err)
	}
	return nil
}

// poisonLocked makes the log's first error sticky. All later writes and flushes fail, and
// no fsync is retried: the kernel may report success for pages that it has dropped. Reads
// of synced data continue. A restart replays what the disk really has. logMu is held.
func (s *Store) poisonLocked(err error) error {
	if s.poison == nil {
		s.poison = scstore.Hint(fmt.Errorf("%w: %w", scstore.ErrPoisoned, err),
			"check the disk, then restart scstore to recover the data on it")
		if s.opts.Failed != nil {
			s.opts.Failed()
		}
		s.logger.Error("store is poisoned: writes are refused until a restart", "err", err)
	}
	return s.poison
}

// Sync makes every write that returned before the call durable. Concurrent calls share one
// fdatasync (group commit). After an error, nothing is known about unsynced writes, and
// every later call fails. Errors: ErrPoisoned.
func (s *Store) Sync() error {
	s.logMu.Lock()
	if err := s.publishLocked(); err != nil {
		s.logMu.Unlock()
		return err
	}
	target := s.nextLogSeq()
	s.logMu.Unlock()

	s.syncMu.Lock()
	for s.synced.Load() < target {
		if s.syncing {
			s.syncCond.Wait()
			continue
		}
		s.syncing, s.syncBegan = true, time.Now()
		s.syncMu.Unlock()
		err := s.syncRound()
		s.syncMu.Lock()
		s.syncing, s.syncTook = false, time.Since(s.syncBegan)
		s.syncCond.Broadcast()
		if err != nil {
			s.syncMu.Unlock()
			return err
		}
	}
	s.syncMu.Unlock()
	return nil
}

// syncRound syncs the log up to now: step W4. It first closes the group, so that a header
// is never rewritten after a sync has covered it.
func (s *Store) syncRound() error {
	s.logMu.Lock()
	if s.poison != nil {
		s.logMu.Unlock()
		return s.poison
	}
	err := s.log.closeGroup()
	if s.smallRounds++; s.unsynced > smallSyncBytes {
		s.smallRounds = 0
	}
	small := s.smallRounds >= smallSyncs
	if small && err == nil {
		err = s.log.zeroAhead()
	}
	if err != nil {
		defer s.logMu.Unlock()
		return s.poisonLocked(err)
	}
	target := s.nextLogSeq()
	todo := s.log.unsynced
	s.log.unsynced = nil
	if s.log.seg != nil {
		s.log.unsynced = []*segment{s.log.seg}
	}
	bytes := s.unsynced
	s.unsynced = 0
	s.logMu.Unlock()

	for _, g := range todo {
		if err := g.file.Datasync(); err != nil {
			s.logMu.Lock()
			defer s.logMu.Unlock()
			return s.poisonLocked(fmt.Errorf("sync segment %x: %w", g.id, err))
		}
	}
	s.synced.Store(target)
	s.undurable.Add(-bytes)
	s.metrics.syncs.Inc()
	if !small { // these see to their zeros themselves
		s.pool.syncs.Add(1)
	}
	return nil
}

// Fatal returns a channel on which nothing arrives: a full disk ends no process any more.
func (s *Store) Fatal() <-chan error { return nil }
