package overlay

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"scstore"
)

const (
	// MaxSocketQueue is how many frames wait for a virtual machine. Further ones are dropped.
	MaxSocketQueue = 512
	// minRedial and maxRedial bound the pause before a VM that does not listen is tried
	// again.
	minRedial = 20 * time.Millisecond
	maxRedial = time.Second
	// maxStaleRedial is the longest pause for a socket that an ended VM has left, if a new one is reported.
	maxStaleRedial = 5 * time.Minute
	// frameLengthBytes is the length of the number before each frame.
	frameLengthBytes = 4
)

// socket connects a port with a virtual machine. The VM listens on a unix socket, and this end
// connects as soon as it can. So each of the two can be restarted alone. Before each frame there
// are 4 bytes with its length.
type socket struct {
	path    string
	created <-chan struct{} // has a token when the path was created; nil if that is not reported
	closed  func()
	ctx     context.Context
	cancel  context.CancelFunc
	writer  sync.WaitGroup
	watcher sync.WaitGroup // of a connection with datagrams; only ReadFrames uses it
	input   *bufio.Reader
	frames  [][]byte      // those of the latest ReadFrames
	more    chan struct{} // has a token when the queue has frames

	mu     sync.Mutex // guards the rest
	conn   net.Conn   // nil: not connected
	queue  []byte     // frames for the VM, each after its length
	queued int        // how many
}

// OpenSocket returns the wire of the VM that listens at a path, now or later: QEMU with
// -netdev stream,server=on, or with -netdev dgram that sends to HostPath.
func OpenSocket(path string) Device { return openSocket(path, nil, func() {}) }

func openSocket(path string, created <-chan struct{}, closed func()) Device {
	s := &socket{path: path, created: created, closed: closed, more: make(chan struct{}, 1)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.writer.Go(s.send)
	return s
}

// connection returns the connection, or nil.
func (s *socket) connection() net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conn
}

// dial connects with the VM. Errors: ErrClosed.
func (s *socket) dial() error {
	s.watcher.Wait() // that of the last connection must not take the report of the next VM
	for pause := time.Duration(0); ; {
		conn, err := dialMachine(s.ctx, s.path)
		if err == nil {
			s.mu.Lock()
			s.conn = conn
			s.mu.Unlock()
			s.input = bufio.NewReaderSize(conn, 2*(frameLengthBytes+maxFrameBytes))
			if d, is := conn.(*datagrams); is {
				s.watcher.Go(func() { d.watch(s.path, s.created) })
			}
			if s.ctx.Err() != nil { // Close did not see the connection
				s.hangUp()
			}
			return nil
		}
		var again <-chan time.Time
		if pause = s.nextPause(pause, err); pause > 0 {
			again = time.After(pause)
		}
		select {
		case <-again:
		case <-s.created:
			pause = 0
		case <-s.ctx.Done():
			return fmt.Errorf("socket %s: %w", s.path, scstore.ErrClosed)
		}
	}
}

// nextPause returns the pause after a failed attempt; 0 waits until the path is created.
func (s *socket) nextPause(last time.Duration, err error) time.Duration {
	longest := maxRedial
	switch {
	case s.created == nil:
	case errors.Is(err, syscall.ENOENT):
		return 0
	case errors.Is(err, syscall.ECONNREFUSED): // also for a moment before a new VM listens
		longest = maxStaleRedial
	}
	return min(max(2*last, minRedial), longest)
}

// signal puts a token into a channel, unless it has one or is nil.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// hangUp ends the connection.
func (s *socket) hangUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil {
		_ = s.conn.Close() // the VM has ended, or there will be another connection
		s.conn = nil
	}
}

// ReadFrames returns the frames that the VM has sent. It waits for the VM.
func (s *socket) ReadFrames() ([][]byte, error) {
	for {
		if s.connection() == nil {
			if err := s.dial(); err != nil {
				return nil, err
			}
		}
		if s.frames = s.frames[:0]; s.next() {
			return s.frames, nil
		}
		s.hangUp() // the VM has ended, or does not send frames
	}
}

// next waits for a frame, and adds it and those that have arrived with it to s.frames. It returns
// false if the connection is of no use any more.
func (s *socket) next() bool {
	length, err := s.input.Peek(frameLengthBytes)
	if err != nil || binary.BigEndian.Uint32(length) > maxFrameBytes {
		return false
	}
	if _, err := s.input.Peek(frameLengthBytes + int(binary.BigEndian.Uint32(length))); err != nil {
		return false
	}
	arrived, _ := s.input.Peek(s.input.Buffered()) // which reads nothing
	rest := arrived
	for len(rest) >= frameLengthBytes && len(s.frames) < MaxBatch {
		end := frameLengthBytes + int(binary.BigEndian.Uint32(rest))
		if end > len(rest) {
			break
		}
		s.frames = append(s.frames, rest[frameLengthBytes:end])
		rest = rest[end:]
	}
	_, _ = s.input.Discard(len(arrived) - len(rest)) // which leaves the frames where they are
	return true
}

// WriteFrames queues frames. Without a VM it takes none.
func (s *socket) WriteFrames(frames [][]byte) (dropped int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil {
		return len(frames)
	}
	taken := min(len(frames), MaxSocketQueue-s.queued)
	for _, frame := range frames[:taken] {
		s.queue = append(binary.BigEndian.AppendUint32(s.queue, uint32(len(frame))), frame...)
	}
	s.queued += taken
	signal(s.more)
	return len(frames) - taken
}

// send writes the queued frames.
func (s *socket) send() {
	var sent []byte
	for {
		select {
		case <-s.more:
		case <-s.ctx.Done():
			return
		}
		s.mu.Lock()
		conn, queue := s.conn, s.queue
		s.queue, s.queued = sent[:0], 0
		s.mu.Unlock()
		if conn != nil && len(queue) > 0 {
			_, _ = conn.Write(queue) // ReadFrames notices that the VM has ended
		}
		sent = queue
	}
}

// Close ends the connection. The VM sees that its link is down.
func (s *socket) Close() error {
	s.cancel()
	s.hangUp()
	s.writer.Wait()
	s.closed()
	return nil
}
