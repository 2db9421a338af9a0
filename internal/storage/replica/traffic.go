package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/propagate"
	"scstore/propagate/reuse"
)

// traffic counts the I/O of clients on a volume at this host, and what it has received for it.
type traffic struct {
	tally         propagate.Tally // of what was fetched
	reuse         reuse.Getter
	read, written atomic.Int64 // bytes
	degraded      atomic.Bool
}

// Traffic describes the use of a volume at this host.
type Traffic struct {
	ID                      scstore.VolumeID
	ReadBytes, WrittenBytes int64         // since the host has started
	Lag                     time.Duration // age of the oldest write that no placed copy has
	Degraded                bool          // a site of its sync placement is not in the in-sync set
	Stalled                 bool          // its lease is over
}

// Traffic lists the volumes for which there is something to say, in any order. It waits for no disk.
func (s *Set) Traffic() (list []Traffic) {
	for _, r := range s.all() {
		t := Traffic{ReadBytes: r.traffic.read.Load(), WrittenBytes: r.traffic.written.Load(), Degraded: r.traffic.degraded.Load(), Stalled: !r.writer.leaseHolds()}
		if since := r.shown.Load().exposed; since != 0 {
			t.Lag = s.now() - since
		}
		if t != (Traffic{}) {
			t.ID = r.id
			list = append(list, t)
		}
	}
	return list
}

// stopwatch measures the time during which at least one request waits. Safe for concurrent use.
type stopwatch struct {
	mu      sync.Mutex
	waiting int
	since   time.Duration
	total   time.Duration
}

// add counts requests that begin or end to wait, and returns the total.
func (w *stopwatch) add(requests int, now time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiting > 0 {
		w.total += max(now-w.since, 0)
	}
	w.waiting, w.since = w.waiting+requests, max(w.since, now)
	return w.total
}

func (w *stopwatch) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.total = 0
}

// Waited returns how long requests for a volume have waited for blocks of other hosts, since it was
// last booted from here.
func (s *Set) Waited(id scstore.VolumeID) time.Duration {
	if r, ok := s.lookup(id); ok {
		return r.boots.waited.add(0, s.now())
	}
	return 0
}
