package connection

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// minStreak is how many requests in a row have to be of one kind before the next one is expected to be so too.
	minStreak = 8
	// quickTime is less than a read from a disk takes, and about what it costs to wake a thread.
	quickTime = 40 * time.Microsecond
	// pollTime is how long a goroutine looks for the next quick request before it sleeps.
	pollTime = 60 * time.Microsecond
	// watchPeriod is how often the request of the reader is checked. Others wait behind it for at most two periods.
	watchPeriod = time.Millisecond
)

// pace decides when the reader handles a request without passing its turn on, because waking another thread would cost more
// than it gains. That is so while reads and writes are quick, and while one program sends buffered writes, each of which
// waits for the last. If such a request has to wait after all, a timer passes the turn on.
type pace struct {
	relieve func()       // passes the turn on
	quick   atomic.Int32 // reads and writes in a row that took less than quickTime
	others  atomic.Int32 // goroutines that handle requests without the turn

	// Only the goroutine with the turn uses these.
	node     uint64
	buffered int // writes in a row to node
	backlog  int // requests in a row for which the reader did not have to wait

	mu       sync.Mutex
	begun    uint64 // counts the calls of keepTurn
	current  uint64 // the number of the one whose goroutine has the turn; 0 for none
	seen     uint64 // begun at the last check
	watching bool
}

// spareReaders is how many goroutines help with a backlog of quick requests.
var spareReaders = int32(min(runtime.GOMAXPROCS(0), 16) - 1)

// keepsTurn reports whether the reader should call keepTurn for a request. waited says that none was there at first.
func (p *pace) keepsTurn(r Request, waited bool) bool {
	p.backlog++
	if waited {
		p.backlog = 0
	}
	p.buffered++
	if !r.isBufferedWrite() || r.Node() != p.node {
		p.node, p.buffered = r.Node(), 0
	}
	needsHelp := p.backlog >= minStreak && p.others.Load() < spareReaders
	return p.buffered >= minStreak || r.transfers() && p.isQuick() && !needsHelp
}

func (p *pace) isQuick() bool { return p.quick.Load() >= minStreak }

// handled records how long a request took.
func (p *pace) handled(r Request, took time.Duration) {
	switch {
	case !r.transfers(), took > quickTime:
		p.quick.Store(0)
	case !p.isQuick():
		p.quick.Add(1)
	}
}

// keepTurn calls handle, and reports whether the caller still has the turn afterwards.
func (p *pace) keepTurn(handle func()) bool {
	number := p.begin()
	handle()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current != number {
		return false
	}
	p.current = 0
	return true
}

func (p *pace) begin() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.begun++
	p.current = p.begun
	if !p.watching {
		p.watching = true
		time.AfterFunc(watchPeriod, p.check)
	}
	return p.current
}

// check takes the turn from a request that was in progress at the last check already.
func (p *pace) check() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.seen != p.begun {
		p.seen = p.begun
		time.AfterFunc(watchPeriod, p.check)
		return
	}
	p.watching = false
	if p.current != 0 {
		p.current, p.buffered = 0, 0
		p.quick.Store(0)
		p.relieve()
	}
}
