package nbd

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// MaxBacklogBytes limits the requests that are read ahead for one TCP connection.
	MaxBacklogBytes = 64 << 20
	// MaxBacklogsBytes limits those of all connections together.
	MaxBacklogsBytes = 256 << 20

	// A connection is held up if it consumes less than heldUpBytes in backlogInterval.
	backlogInterval = 100 * time.Millisecond
	heldUpBytes     = 1 << 20
	// While requests are arriving for such a connection, they are collected this often.
	collectInterval = time.Millisecond
)

// backlog is a TCP connection that goes on receiving while its requests are held up. TCP delivers the end of a
// connection only after all its data. So a full receive buffer would hide that the client has hung up.
type backlog struct {
	*net.TCPConn
	total *atomic.Int64 // the bytes of all backlogs of the server
	armed atomic.Bool   // timer will call collect

	mu       sync.Mutex  // held while the socket is read
	timer    *time.Timer // nil outside of the transmission phase
	chunks   net.Buffers
	bytes    int // in chunks
	consumed int // since the last call of collect
}

// start begins to read ahead whenever that is necessary. The caller must call stop after its last Read.
func (b *backlog) start() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.timer = time.AfterFunc(backlogInterval, b.collect)
}

func (b *backlog) stop() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.timer.Stop()
	b.count(-b.bytes)
	b.timer, b.chunks = nil, nil
}

func (b *backlog) count(n int) {
	b.bytes += n
	b.total.Add(int64(n))
}

// Read returns what was read ahead, and then reads the socket.
func (b *backlog) Read(p []byte) (n int, err error) {
	b.mu.Lock()
	if b.bytes > 0 {
		n, _ = b.chunks.Read(p) // its only error says that it is empty now
		b.count(-n)
	} else {
		n, err = b.TCPConn.Read(p)
	}
	b.consumed += n
	timer := b.timer
	b.mu.Unlock()
	if timer != nil && !b.armed.Swap(true) {
		timer.Reset(backlogInterval)
	}
	return n, err
}

// collect is the timer's function. An idle connection needs no timer.
func (b *backlog) collect() {
	b.armed.Store(false)
	if !b.mu.TryLock() { // its holder arms the timer again
		return
	}
	timer := b.timer
	if timer == nil {
		b.mu.Unlock()
		return
	}
	next := b.readAhead()
	b.mu.Unlock()
	// The lock must be free by now. Otherwise the next call could find it held, and nobody would arm the timer again.
	b.armed.Store(true)
	timer.Reset(next)
}

// readAhead moves what has arrived into memory, if the connection is held up. It returns when to look again. b.mu is held.
func (b *backlog) readAhead() time.Duration {
	n := min(b.unread(), MaxBacklogBytes-b.bytes, MaxBacklogsBytes-int(b.total.Load()))
	if n <= 0 || b.consumed >= heldUpBytes {
		b.consumed = 0
		return backlogInterval
	}
	chunk := make([]byte, n)
	n, _ = b.TCPConn.Read(chunk) // after an error, the next Read fails too
	if n == 0 {
		return backlogInterval
	}
	b.chunks = append(b.chunks, chunk[:n])
	b.count(n)
	return collectInterval
}

// unread returns how many bytes can be read without waiting; none if the socket is closed.
func (b *backlog) unread() (n int) {
	if raw, err := b.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) })
	}
	return n
}
