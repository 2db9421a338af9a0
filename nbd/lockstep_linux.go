package nbd

import (
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// A client is in lockstep after minLoneFlushes flushes in a row that took less than
	// quickFlush, and during which it sent nothing else.
	minLoneFlushes = 8
	quickFlush     = 10 * time.Millisecond
	// probeEvery-th flush goes to a flusher even then, which shows whether that is still so.
	probeEvery = 16
	// pollTime is how long the loop polls for the next request. After maxMisses polls in vain in a row, it sleeps
	// at once for the next pollBackoff requests.
	pollTime    = 60 * time.Microsecond
	maxMisses   = 4
	pollBackoff = 64
	// maxCommitRequests without a flush end the polling.
	maxCommitRequests = 16
)

// pollers counts the connections of the process that poll. They get at most half of the processors.
var (
	pollers    atomic.Int32
	maxPollers = int32(runtime.GOMAXPROCS(0) / 2)
)

// lockstep recognizes a client that writes, flushes and waits, as a database does for each commit.
// For it, waking threads takes as long as a third of the flush. So the loop flushes by itself, and
// polls for a moment before it sleeps. A request that arrives during such a flush waits for it.
type lockstep struct {
	received  atomic.Uint64 // requests
	lone      atomic.Int32  // flushes in a row
	flushes   int           // for the loop only, as are the following
	flushedAt uint64        // received, at the latest flush
	misses    int           // polls in vain, in a row
	sleeps    int           // until the next poll
}

func (l *lockstep) holds() bool { return l.lone.Load() >= minLoneFlushes }

// flushesInLoop reports whether the loop does the next flush.
func (l *lockstep) flushesInLoop() bool {
	l.flushes++
	l.flushedAt = l.received.Load()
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

// poll is called before the loop reads the socket. It returns when that has data, or after pollTime.
func (l *lockstep) poll(s *socket) {
	if !l.holds() || l.received.Load()-l.flushedAt > maxCommitRequests || s.secure != nil {
		return
	}
	if l.sleeps > 0 {
		l.sleeps--
		return
	}
	defer pollers.Add(-1)
	if conn, ok := s.Conn.(syscall.Conn); pollers.Add(1) <= maxPollers && ok && arrivesSoon(conn) {
		l.misses = 0
	} else if l.misses++; l.misses == maxMisses {
		l.misses, l.sleeps = 0, pollBackoff
	}
}

func arrivesSoon(conn syscall.Conn) (arrived bool) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) { // fails only if the connection is closed, which the read reports
		for began := time.Now(); !arrived && time.Since(began) < pollTime; {
			n, err := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
			arrived = n > 0 || err != nil
		}
	})
	return arrived
}
