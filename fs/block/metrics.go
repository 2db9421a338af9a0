package block

import (
	"github.com/prometheus/client_golang/prometheus"

	"scstore"
)

// metrics are the store's counters.
type metrics struct {
	syncs       prometheus.Counter
	checkpoints prometheus.Counter
	cleaned     prometheus.Counter
	mended      prometheus.Counter
	mapBytes    prometheus.Counter
	copiedBytes prometheus.Counter
	lookups     prometheus.Counter
	damage      *prometheus.CounterVec
	registerer  prometheus.Registerer
}

func newMetrics(r prometheus.Registerer) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	m := &metrics{
		syncs:       counter("scstore_block_syncs_total", "Times the log was made durable."),
		checkpoints: counter("scstore_block_checkpoints_total", "Checkpoints that came into force."),
		mended:      counter("scstore_block_mended_blocks_total", "Damaged blocks that were replaced by good ones."),
		cleaned:     counter("scstore_block_cleaned_segments_total", "Segments emptied by the cleaner."),
		mapBytes:    counter("scstore_block_map_written_bytes_total", "Bytes of the extent map written."),
		copiedBytes: counter("scstore_block_copied_bytes_total", "Bytes of live blocks that the cleaner copied."),
		lookups:     counter("scstore_block_map_walk_steps_total", "Steps of walks over the extent map: block status, changes, discards."),
		damage: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "scstore_block_damage_total", Help: "Stored places that failed to verify.",
		}, []string{"kind"}),
		registerer: r,
	}
	if r != nil {
		r.MustRegister(m.all()...)
	}
	return m
}

func (m *metrics) all() []prometheus.Collector {
	return []prometheus.Collector{m.syncs, m.checkpoints, m.cleaned, m.mended, m.mapBytes, m.copiedBytes, m.lookups, m.damage}
}

func (m *metrics) unregister() {
	if m.registerer != nil {
		for _, c := range m.all() {
			m.registerer.Unregister(c)
		}
	}
}

// Stats describes the store's use of space, in bytes unless said otherwise.
type Stats struct {
	StoreID        scstore.StoreID
	Incarnation    uint64 // how often the store was opened
	Checkpoint     uint64 // number of the one in force
	Volumes        int
	Segments       int
	LogBytes       int64 // written to log segments, headers and overwritten blocks included
	LiveBytes      int64 // upper bound of the part to which the map still refers
	MapBytes       int64 // of the extent map's runs
	MapRuns        int
	MapMemoryBytes int64 // pages of the map and of checksum tables in memory
	MemtableRuns   int   // runs of blocks changed since the last checkpoint
	ReplayBytes    int64 // log that a restart would replay
	UnsyncedBytes  int64
	SpareSegments  int   // ready for appends
	ReusableBytes  int64 // files kept for reuse, and overwritten blocks
	FreeBytes      uint64
	TotalBytes     uint64
	ReserveBytes   uint64
	Full           bool // writes are refused until space is freed
	Poisoned       error
}

// Stats returns a snapshot of the store's figures.
func (s *Store) Stats() Stats {
	st := Stats{StoreID: s.id, Incarnation: s.incarnation, Checkpoint: s.inForce.Load(), ReserveBytes: s.opts.ReserveBytes}
	if u, err := s.opts.FS.Usage(); err == nil {
		st.FreeBytes, st.TotalBytes = u.FreeBytes, u.TotalBytes
	}
	s.logMu.Lock()
	st.ReplayBytes, st.UnsyncedBytes, st.Poisoned = s.logBytes, s.unsynced, s.poison
	s.logMu.Unlock()
	s.mapMu.RLock()
	runs := s.layout.runs()
	st.Volumes, st.Segments, st.MemtableRuns = len(s.tables), len(s.segments), s.mem.runs()
	if s.byID[notesID] != nil {
		st.Volumes-- // the notes' hidden table
	}
	s.mapMu.RUnlock()
	st.LogBytes, st.LiveBytes = s.logSpace()
	st.MapRuns, st.MapBytes = len(runs), int64(pagesOf(runs))*scstore.BlockSize
	st.MapMemoryBytes = int64(s.cache.pages()) * scstore.BlockSize
	s.pool.mu.Lock()
	st.SpareSegments, st.Full = len(s.pool.spares), len(s.pool.spares) <= s.pool.level(reserveDiscards) && s.pool.exhausted()
	st.ReusableBytes = int64(len(s.pool.free)) * s.segmentBytes()
	s.pool.mu.Unlock()
	st.ReusableBytes += s.cleanableBytes()
	return st
}

// logSpace returns the bytes that were written to the segments with data, and an upper bound of
// the live ones.
func (s *Store) logSpace() (logBytes, liveBytes int64) {
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	for _, g := range s.segments {
		if g.stream == streamLog {
			live := max(g.live.Load(), 0)
			logBytes += max(int64(g.used()), live) * scstore.BlockSize // some may be in a group's buffer
			liveBytes += live * scstore.BlockSize
		}
	}
	return logBytes, liveBytes
}

// cleanableBytes returns what the cleaner can gain. It adds up segment by segment, so that the removal of a small
// volume shows in a large store.
func (s *Store) cleanableBytes() (sum int64) {
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	for _, g := range s.segments {
		if live := max(g.live.Load(), 0); g.stream == streamLog {
			sum += max(int64(g.used())-live-live/(headerShare-1), 0) * scstore.BlockSize
		}
	}
	return sum
}

// headerShare is the part of the log that headers and nearly full segments may waste:
// cleaning cannot reclaim it.
const headerShare = 16

func (s *Store) segmentBytes() int64 { return int64(s.slots) * scstore.BlockSize }

// Room returns approximately how many bytes guests can still write: free space of the file
// system above the reserve, and files kept for reuse. It is negative if less than the
// reserve is free. It may not yet include blocks overwritten since the last census,
// or freed by a removal or a rollback: see Reclaim.
func (s *Store) Room() int64 {
	st := s.Stats()
	spare := int64(max(st.SpareSegments-reserveDiscards-int(s.pool.extra.Load()), 0)) * s.segmentBytes()
	return int64(st.FreeBytes) - int64(st.ReserveBytes) + spare + st.ReusableBytes
}

// Reclaim starts a pass of the cleaner in the background. The pass finds the blocks that
// are no longer needed and frees their space where space is short.
func (s *Store) Reclaim() {
	s.census.wanted.Store(true)
	s.requestSpace()
}
