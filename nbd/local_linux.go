package nbd

import (
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// pollers has a token for each connection of the process that polls.
var pollers = make(chan struct{}, maxPollers(runtime.GOMAXPROCS(0), runtime.NumCPU()))

// maxPollers returns half of the processors that the process may use. If it may use fewer than the machine has, it has a CPU limit. Go
// rounds that up to two or more processors, so the last one does not count: polling would spend time that the requests then lack.
func maxPollers(usable, present int) int {
	if usable < present {
		usable--
	}
	return usable / 2
}

// watchedSocket is a socket for which Go's network poller waits.
type watchedSocket interface {
	io.ReadWriteCloser
	syscall.Conn
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// localConn is a unix socket that is polled while its client sends one request right after the other.
//
// For such a client, waking a thread costs more than a cached read. Polling an ordinary net.Conn saves little: the
// kernel still wakes the thread of Go's network poller for each request, and again when the client takes the reply.
// So the socket has two states. It is watched by the network poller whenever somebody may have to sleep. While it is
// polled, it is a bare descriptor, on which no call blocks. The first call that cannot go on has it watched again.
//
// One goroutine at a time may read. All other methods are safe for concurrent use.
type localConn struct {
	local, remote net.Addr
	pollers       chan struct{}
	// answered reports whether no other goroutine works for the client. Otherwise polling would only delay that one.
	answered func() bool
	cadence  cadence // only Read uses it

	// mu is read-locked during each use of fd, and locked to change the following fields. Nobody sleeps with it.
	mu                          sync.RWMutex
	watched                     watchedSocket // nil while the socket is polled
	fd                          int           // valid while the socket is polled
	readDeadline, writeDeadline time.Time
	sleepers                    atomic.Int32 // calls that use watched without mu
}

func newLocalConn(c *net.UnixConn, answered func() bool) *localConn {
	return &localConn{local: c.LocalAddr(), remote: c.RemoteAddr(), pollers: pollers, answered: answered, watched: c}
}

func (c *localConn) LocalAddr() net.Addr  { return c.local }
func (c *localConn) RemoteAddr() net.Addr { return c.remote }

func (c *localConn) Read(p []byte) (int, error) {
	began := time.Since(epoch)
	if c.cadence.worthPolling(began) {
		if c.answered() && c.unwatch() {
			if n := c.poll(p, began); n > 0 {
				return n, nil
			}
		}
		c.cadence.interrupt()
	}
	socket := c.beginSleep()
	defer c.sleepers.Add(-1)
	n, err := socket.Read(p)
	c.cadence.slept(began, time.Since(epoch))
	return n, err
}

// poll reads the bytes that arrive within pollTime. It returns 0 at the end of the stream and after an error, too.
// The read that follows reports those.
func (c *localConn) poll(p []byte, began time.Duration) int {
	for now := began; ; now = time.Since(epoch) {
		n, again := c.try(unix.Read, p, &c.readDeadline)
		if !again || now-began >= pollTime {
			c.cadence.polled(began, now)
			return n
		}
		// The kernel often wakes the client on this very processor.
		unix.RawSyscallNoError(unix.SYS_SCHED_YIELD, 0, 0, 0)
	}
}

func (c *localConn) Write(p []byte) (int, error) {
	sent, _ := c.try(unix.Write, p, &c.writeDeadline)
	if sent == len(p) {
		return sent, nil
	}
	socket := c.beginSleep()
	defer c.sleepers.Add(-1)
	n, err := socket.Write(p[sent:])
	return sent + n, err
}

// try reads or writes once, if the socket is polled and the deadline has not passed. again says that it was not ready.
func (c *localConn) try(call func(int, []byte) (int, error), p []byte, deadline *time.Time) (n int, again bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.watched != nil || !deadline.IsZero() && time.Until(*deadline) <= 0 {
		return 0, false
	}
	n, err := call(c.fd, p)
	return max(n, 0), errors.Is(err, unix.EAGAIN)
}

// unwatch takes the socket from the network poller if that is possible, and reports whether it is polled now.
func (c *localConn) unwatch() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.watched == nil {
		return true
	}
	if c.sleepers.Load() > 0 {
		return false
	}
	select {
	case c.pollers <- struct{}{}:
	default:
		return false
	}
	// Only closing removes a descriptor from the network poller, so a duplicate keeps the connection.
	var dupErr error
	err := control(c.watched, func(fd uintptr) { c.fd, dupErr = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if err != nil || dupErr != nil {
		<-c.pollers
		return false
	}
	_ = c.watched.Close() // the descriptor is released in any case
	c.watched = nil
	return true
}

// watch returns the socket to the network poller, which needs no further descriptor. mu is held.
func (c *localConn) watch() watchedSocket {
	if c.watched == nil {
		c.watched = os.NewFile(uintptr(c.fd), "socket")
		<-c.pollers
		// These fail if the network poller has refused the socket. Then so does the first call that has to wait.
		_ = c.watched.SetReadDeadline(c.readDeadline)
		_ = c.watched.SetWriteDeadline(c.writeDeadline)
	}
	return c.watched
}

// beginSleep returns the watched socket. It stays watched until the caller decrements sleepers.
func (c *localConn) beginSleep() watchedSocket {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sleepers.Add(1)
	return c.watch()
}

func (c *localConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.watch().Close()
}

func (c *localConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *localConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readDeadline = t
	return c.watch().SetReadDeadline(t)
}

func (c *localConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeDeadline = t
	return c.watch().SetWriteDeadline(t)
}

// Control calls f with the socket's present descriptor. f must not block. It fails if the socket is closed.
func (c *localConn) Control(f func(fd uintptr)) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.watched != nil {
		return control(c.watched, f)
	}
	f(uintptr(c.fd))
	return nil
}

func control(socket syscall.Conn, f func(fd uintptr)) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(f)
}
