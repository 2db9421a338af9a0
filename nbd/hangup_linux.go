package nbd

import (
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// staleAfter is how long a request may have waited before the server checks that its client is still there. A request
// that has not waited is executed in any case, because a client may disconnect without waiting for its replies.
const staleAfter = 10 * time.Millisecond

var errHungUp = fmt.Errorf("the client has hung up, so its remaining changes are dropped: %w", io.EOF)

// descriptor lends the descriptor of a socket to a function, unless the socket is closed.
type descriptor interface {
	Control(func(fd uintptr)) error
}

// presence knows whether a client still waits for its requests (invariant I10). Only the connection's loop uses it.
type presence struct {
	raw    descriptor    // nil if the connection is no socket
	events int16         // of poll(2), that mean a hang-up
	since  time.Duration // when the loop last received requests or looked at the socket, after epoch
	waited bool          // a request has waited since the last look, and so have those behind it
	gone   bool
	poll   func(fd uintptr) // sets gone; it is made once, so that a look allocates nothing
}

func newPresence(nc net.Conn) *presence {
	p := &presence{events: unix.POLLHUP | unix.POLLERR}
	switch socket := nc.(type) {
	case *localConn:
		p.raw = socket
	case syscall.Conn:
		p.events |= unix.POLLRDHUP      // TCP does not show whether the client still reads
		p.raw, _ = socket.SyscallConn() // it fails only for a socket that was never opened
	}
	p.poll = func(fd uintptr) {
		fds := [1]unix.PollFd{{Fd: int32(fd), Events: p.events}}
		_, err := unix.Poll(fds[:], 0)
		for err == unix.EINTR {
			_, err = unix.Poll(fds[:], 0)
		}
		p.gone = fds[0].Revents&p.events != 0
	}
	return p
}

// read reads from the client. The time for which it waits for the client makes no request stale.
func (p *presence) read(from io.Reader, b []byte, atLeast int) (int, error) {
	p.waited = p.waited || time.Since(epoch)-p.since > staleAfter
	n, err := io.ReadAtLeast(from, b, atLeast)
	p.since = time.Since(epoch)
	return n, err
}

// check is a blockdev.Presence. It makes no system call for the only writer of a device that keeps up with it.
func (p *presence) check(overtaken bool) error {
	if now := time.Since(epoch); !p.gone && p.raw != nil && (overtaken || p.waited || now-p.since > staleAfter) {
		p.since, p.waited = now, false
		if p.raw.Control(p.poll) != nil { // the server has closed the socket
			p.gone = true
		}
	}
	if p.gone {
		return errHungUp
	}
	return nil
}
