package nbd

import (
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// deafAfter is how long a client that reads nothing keeps memory that others wait for.
const deafAfter = time.Second

// memory limits the large buffers for replies to all clients together. A client that does
// not read its replies keeps their buffers. If another client waits for memory, the one that
// has read nothing for the longest time is disconnected. Small buffers are not counted, so
// the usual requests of guests never wait here: MaxWorkers limits them.
type memory struct {
	cut  func(*socket) // disconnects a client
	used prometheus.Gauge

	mu    sync.Mutex // a leaf
	left  int64
	held  map[*socket]int64
	freed chan struct{} // closed when memory is returned; nil if nobody waits
}

// take reserves n bytes for replies on a socket. It returns false if end is closed first. It
// may wait for other clients, so the caller is outside the gate.
func (m *memory) take(n int64, s *socket, end <-chan struct{}) bool {
	for {
		m.mu.Lock()
		if n <= m.left {
			m.left -= n
			m.held[s] += n
			m.used.Add(float64(n))
			m.mu.Unlock()
			return true
		}
		if m.freed == nil {
			m.freed = make(chan struct{})
		}
		freed, deaf := m.freed, m.deaf()
		m.mu.Unlock()
		if deaf != nil {
			m.cut(deaf)
		}
		timer := time.NewTimer(deafAfter)
		select {
		case <-freed:
		case <-timer.C: // look for deaf clients again
		case <-end:
			timer.Stop()
			return false
		}
		timer.Stop()
	}
}

// deaf returns the socket that has waited for its client for the longest time, if that is at
// least deafAfter. mu is held.
func (m *memory) deaf() (worst *socket) {
	most := deafAfter
	for s := range m.held {
		if d := s.stuck(); d >= most {
			worst, most = s, d
		}
	}
	return worst
}

// give returns n bytes that take reserved.
func (m *memory) give(n int64, s *socket) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.left += n
	m.used.Sub(float64(n))
	if m.held[s] -= n; m.held[s] == 0 {
		delete(m.held, s)
	}
	if m.freed != nil {
		close(m.freed)
		m.freed = nil
	}
}

// cutDeaf disconnects a client that keeps memory.
func (s *Server) cutDeaf(deaf *socket) {
	s.metrics.deaf.Inc()
	s.strangers.log(s.o.Logger, slog.LevelWarn, "nbd client disconnected: it does not read its replies, and others need the memory", nil,
		"peer", peerOf(deaf.Conn))
	_ = deaf.Close() // its sends fail and return the memory
}

// buffer returns a buffer of at least n bytes for a reply. For a large one it may wait, so it
// first sends the pending replies and leaves the gate. Errors: errEnding, those of the socket.
func (c *conn) buffer(n int) (*buffer, error) {
	size := classBytes(classOf(n))
	if size <= maxInPlace {
		return getBuffer(n), nil
	}
	if err := c.flushOut(); err != nil {
		return nil, err
	}
	m := c.s.memory
	if !m.take(size, c.sock, c.ending) {
		return nil, errEnding
	}
	b := getBuffer(n)
	b.free = func() { m.give(size, c.sock) }
	return b, nil
}
