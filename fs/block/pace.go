package block

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"scstore"
)

const (
	// writeBackBytes is how far a segment grows before the kernel is told to start writing
	// it, so that flushes find little left to write, and the device always has work.
	writeBackBytes = 2 << 20
	// maxPause is the longest single sleep of a writer that is slowed down, minPause the
	// shortest. Shorter pauses add up until they reach it.
	maxPause = 20 * time.Millisecond
	minPause = time.Millisecond
)

// throttle slows down the writer of a record while too much data awaits the device or a
// checkpoint, or while the cleaner is behind.
// Precondition: logMu is held; throttle unlocks it while it waits.
func (s *Store) throttle(r *record) error {
	if s.log.behind() >= writeBackBytes {
		s.request(taskWriteBack)
	}
	if s.unsynced >= MaxUnsyncedBytes/2 {
		s.request(taskSync)
	}
	if s.logBytes >= checkpointBytes || s.mem.runs() >= s.memtableEntries() {
		s.request(taskCheckpoint)
	}
	var err error
	switch {
	case s.unsynced >= MaxUnsyncedBytes:
		s.logMu.Unlock()
		err = s.Sync()
		s.logMu.Lock()
	case s.logBytes >= MaxReplayBytes || s.mem.runs() >= 2*s.memtableEntries():
		s.logMu.Unlock()
		err = s.Checkpoint()
		s.logMu.Lock()
	case (s.unsynced > MaxUnsyncedBytes/2 || s.cleaner.pace.active.Load()) && r.kind.hasSlots():
		left, slots := MaxUnsyncedBytes-s.unsynced, s.log.room()
		s.logMu.Unlock()
		s.slowDown(int64(min(r.count, maxGroupBlocks)), left, slots)
		s.logMu.Lock()
	}
	return errors.Join(err, s.poison)
}

// slowDown delays writers of some blocks one after the other, so that small writes do not reach
// a limit, where each would wait for a whole sync or a round of the cleaner. unsyncedLeft is what
// remains of MaxUnsyncedBytes, slotsLeft of the active segment.
func (s *Store) slowDown(blocks, unsyncedLeft int64, slotsLeft int) {
	s.paceMu.Lock()
	defer s.paceMu.Unlock()
	now := time.Now()
	var delay time.Duration
	if unsyncedLeft < MaxUnsyncedBytes/2 {
		s.syncMu.Lock()
		took := s.syncTook
		if s.syncing {
			took = max(took, now.Sub(s.syncBegan))
		}
		s.syncMu.Unlock()
		delay = pause(blocks*scstore.BlockSize, unsyncedLeft, took)
	}
	if s.cleaner.pace.active.Load() {
		delay = max(delay, s.cleaner.pace.pause(now, blocks, int64(max(s.pool.room(), 0)*s.slots+slotsLeft), int64(s.slots)))
	}
	if s.paceAt.Before(now) {
		s.paceAt = now
	}
	s.paceAt = s.paceAt.Add(delay)
	if ahead := s.paceAt.Sub(now); ahead >= minPause {
		time.Sleep(ahead)
	}
}

// pause returns how long a write should take. Its share of that time in the last sync's
// duration is its share of the remaining allowance (left). So writes slow down more and
// more as left shrinks, and left never reaches 0.
func pause(bytes, left int64, took time.Duration) time.Duration {
	return min(time.Duration(float64(took)*float64(bytes)/float64(left)), maxPause)
}

// writeBack tells the kernel to start writing the new part of the active segment. The call
// waits for a busy device, so it runs in the background.
func (s *Store) writeBack() {
	s.logMu.Lock()
	a := s.log
	g, from, length := a.seg, a.started, a.behind()
	a.started += length
	s.logMu.Unlock()
	if g == nil {
		return
	}
	err := g.file.WriteBack(from, length)
	if err == nil || errors.Is(err, fs.ErrClosed) { // the segment was emptied meanwhile
		return
	}
	s.logMu.Lock()
	defer s.logMu.Unlock()
	_ = s.poisonLocked(fmt.Errorf("start writeback of segment %x: %w", g.id, err)) // the next writer gets the error
}
