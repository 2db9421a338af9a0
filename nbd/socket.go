package nbd

import (
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// sendStep is how many bytes a client must read within SendTimeout.
	sendStep = 1 << 20
	// endGrace replaces SendTimeout once the connection ends.
	endGrace = time.Second
)

// socket is the socket of one connection, with time limits. It sends whole replies. Safe
// for concurrent use. A slow client can block a send, so never send while holding anything
// that others wait for (invariant I7).
type socket struct {
	net.Conn
	secure  *tls.Conn // on Conn, from STARTTLS on; set before anybody else reads or writes. nil: plain
	sent    interface{ Inc() }
	timeout time.Duration // for sendStep bytes in the transmission phase

	sendMu  sync.Mutex   // held while sending a reply, so that replies do not mix
	err     error        // the first error; guarded by sendMu
	renewed time.Time    // time of the last change of the write deadline; guarded by sendMu
	waits   atomic.Int64 // since when the current step waits for the client, after epoch; 0: it does not

	mu          sync.Mutex // guards the deadlines and what follows
	transmitted bool       // the handshake and its time limit are over
	ended       bool
}

// Read reads from the client.
func (s *socket) Read(p []byte) (int, error) {
	if s.secure != nil {
		return s.secure.Read(p)
	}
	return s.Conn.Read(p)
}

// Write writes to the client.
func (s *socket) Write(p []byte) (int, error) {
	if s.secure != nil {
		return s.secure.Write(p)
	}
	return s.Conn.Write(p)
}

// finish closes the socket after the last reply. Over TLS it says so first: otherwise the
// client reports that the connection was cut off.
func (s *socket) finish() {
	if s.secure != nil {
		_ = s.secure.CloseWrite() // for 5 seconds at most
	}
	_ = s.Close() // nothing is left to send
}

// epoch is the beginning of the time that sockets measure.
var epoch = time.Now().Add(-time.Second)

// stuck returns how long the socket has waited for the client to read.
func (s *socket) stuck() time.Duration {
	since := s.waits.Load()
	if since == 0 {
		return 0
	}
	return time.Since(epoch) - time.Duration(since)
}

// unlimit lifts the handshake's time limit, unless the connection is ending.
func (s *socket) unlimit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transmitted = true
	if !s.ended {
		_ = s.SetDeadline(time.Time{})
	}
}

// end stops reading at once, and stops sending when the client reads nothing for endGrace.
func (s *socket) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	now := time.Now()
	_ = s.SetReadDeadline(now)
	_ = s.SetWriteDeadline(now.Add(endGrace))
}

// renew extends the write deadline. It is called for each reply, so it skips the system
// call unless a good part of the time limit has passed. sendMu is held.
func (s *socket) renew() {
	now := time.Now()
	s.waits.Store(int64(now.Sub(epoch)))
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ended:
		_ = s.SetWriteDeadline(now.Add(endGrace))
	case s.transmitted && now.Sub(s.renewed) >= s.timeout/8:
		s.renewed = now
		_ = s.SetWriteDeadline(now.Add(s.timeout))
	}
}

// send sends the parts, with nothing else between them. The first error is kept and closes the socket, which also ends the loop.
func (s *socket) send(parts ...[]byte) error {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	if s.err != nil {
		return s.err
	}
	s.sent.Inc()
	defer s.waits.Store(0)
	for _, b := range parts {
		for step := range slices.Chunk(b, sendStep) {
			s.renew()
			if _, err := s.Write(step); err != nil {
				s.err = fmt.Errorf("send replies: %w", err)
				_ = s.Close()
				return s.err
			}
		}
	}
	return nil
}
