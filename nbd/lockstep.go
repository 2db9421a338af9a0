package nbd

import (
	"sync/atomic"
	"time"
)

const (
	// A client is in lockstep after minLoneFlushes flushes in a row that took less than
	// quickFlush, and during which it sent nothing else.
	minLoneFlushes = 8
	quickFlush     = 10 * time.Millisecond
	// probeEvery-th flush goes to a flusher even then, which shows whether that is still so.
	probeEvery = 16
)

// lockstep recognizes a client that writes, flushes and waits, as a database does for each commit.
// For it, waking threads takes as long as a third of the flush. So the loop flushes by itself.
// A request that arrives during such a flush waits for it.
type lockstep struct {
	received atomic.Uint64 // requests
	lone     atomic.Int32  // flushes in a row
	flushes  int           // for the loop only
}

func (l *lockstep) holds() bool { return l.lone.Load() >= minLoneFlushes }

// flushesInLoop reports whether the loop does the next flush.
func (l *lockstep) flushesInLoop() bool {
	l.flushes++
	return l.holds() && l.flushes%probeEvery != 0
}

// flushed records a flush, before its reply is sent. received is the count when it was requested.
func (l *lockstep) flushed(received uint64, took time.Duration) {
	if l.received.Load() != received || took >= quickFlush {
		l.lone.Store(0)
	} else if !l.holds() {
		l.lone.Add(1)
	}
}
