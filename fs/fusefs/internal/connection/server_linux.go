package connection

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"
)

const (
	// MaxBytesInProgress limits the memory of the requests in progress. Further ones wait in the kernel. It is more than
	// all asynchronous requests together can take, so that those of a throttled file never stop the others.
	MaxBytesInProgress = 2560 << 20
	// maxIdleWorkers is how many goroutines wait for their next turn. They keep their grown stacks.
	maxIdleWorkers = 32
	// interruptPause delays the reply to an interrupt whose request is not known yet, because the kernel repeats it at once.
	interruptPause = 10 * time.Millisecond
	forever        = -time.Second
)

// Handler carries out requests.
type Handler interface {
	// Handle writes the reply, and returns its length, which is 0 for a request that has none.
	Handle(request Request, reply []byte) int
	// Answered is called once the kernel has the reply, and so will not send the request again.
	Answered(request Request)
}

// Server reads requests and writes their replies. Its goroutines take turns: one waits for a request, passes the turn on,
// and then handles the request itself, and those that it finds afterwards without waiting. Type pace has the exception.
type Server struct {
	device  *Device
	handler Handler
	log     *slog.Logger

	reading     context.Context
	stopReading context.CancelFunc
	wake        int           // an eventfd that is readable once reading has ended
	stopped     chan struct{} // closed when no goroutine reads any more
	turn        chan struct{}
	idle        atomic.Int32
	pace        pace
	taking      sync.RWMutex // held shared from each read until calls has the request
	memory      *semaphore.Weighted
	calls       calls
	workers     sync.WaitGroup
}

// Serve handles the requests that an earlier process has left, and then those of the device until Stop.
func Serve(device *Device, handler Handler, left []Request, log *slog.Logger) (*Server, error) {
	wake, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create an eventfd: %w", err)
	}
	s := &Server{
		device: device, handler: handler, log: log, wake: wake, stopped: make(chan struct{}), turn: make(chan struct{}),
		memory: semaphore.NewWeighted(MaxBytesInProgress),
	}
	s.reading, s.stopReading = context.WithCancel(context.Background())
	s.pace.relieve = s.passTurn
	for _, request := range left {
		c := &call{request: request}
		s.calls.add(c)
		s.workers.Go(func() { s.handle(c) })
	}
	s.workers.Go(s.work)
	return s, nil
}

// work begins with the turn to wait for a request.
func (s *Server) work() {
	for waited := false; ; {
		c, err := s.read()
		if c == nil && err == nil && s.pace.buffered == 0 { // polling would keep such a writer off this processor
			waited = true
			c, err = s.poll()
		}
		if err != nil {
			s.end(err)
			return
		}
		if c == nil {
			s.device.Await(s.wake, forever)
		} else if !s.dispatch(c, waited) && !s.awaitTurn() {
			return
		}
		waited = c == nil
	}
}

func (s *Server) end(why error) {
	if s.reading.Err() == nil && s.device.Alive() {
		s.log.Error("the requests of the mount cannot be read", "err", why)
	}
	close(s.stopped)
}

// dispatch handles a request of the goroutine with the turn, and reports whether that still has it.
func (s *Server) dispatch(c *call, waited bool) bool {
	if c.request.IsForget() { // the kernel does not wait for these, so nothing else would limit them
		s.handle(c)
		return true
	}
	if s.pace.keepsTurn(c.request, waited) {
		return s.pace.keepTurn(func() { s.handle(c) })
	}
	s.pace.others.Add(1)
	defer s.pace.others.Add(-1)
	s.passTurn()
	for c != nil {
		alone := c.request.isBufferedWrite() // the next one is for the goroutine with the turn
		s.handle(c)
		if alone || s.pace.isQuick() && s.pace.others.Load() > spareReaders {
			break
		}
		c, _ = s.poll() // the goroutine with the turn gets the same error
	}
	return false
}

func (s *Server) passTurn() {
	select {
	case s.turn <- struct{}{}:
	default:
		s.workers.Go(s.work)
	}
}

func (s *Server) awaitTurn() bool {
	defer s.idle.Add(-1)
	if s.idle.Add(1) > maxIdleWorkers {
		return false
	}
	select {
	case <-s.turn:
		return true
	case <-s.stopped:
		return false
	}
}

// poll is read, which it repeats for a moment while requests are quick.
func (s *Server) poll() (*call, error) {
	for began := time.Now(); ; {
		c, err := s.read()
		if c != nil || err != nil || !s.pace.isQuick() || time.Since(began) > pollTime {
			return c, err
		}
		unix.RawSyscallNoError(unix.SYS_SCHED_YIELD, 0, 0, 0) // the kernel often wakes the program on this very processor
	}
}

// read returns the next request once there is memory to handle it, or nil if there is none. It fails after Stop and at the
// end of the connection.
func (s *Server) read() (*call, error) {
	s.taking.RLock()
	defer s.taking.RUnlock()
	if err := s.reading.Err(); err != nil {
		return nil, err
	}
	buffer := takeBuffer(MaxRequestBytes)
	request, err := s.device.Read(*buffer)
	if request == nil {
		returnBuffer(buffer)
		return nil, err
	}
	c := &call{request: request, buffer: buffer}
	// A request may wait for long, and should not hold the largest buffer then. A file has only one buffered write.
	if len(request) < MaxTransfer/16 || len(request) < MaxTransfer/2 && !request.isBufferedWrite() {
		small := takeBuffer(len(c.request))
		c.request = append((*small)[:0], c.request...)
		returnBuffer(c.buffer)
		c.buffer = small
	}
	s.calls.add(c)
	c.memory = int64(len(*c.buffer) + c.request.replyBytes())
	if err := s.memory.Acquire(s.reading, c.memory); err != nil {
		return nil, err // Stop returns the request
	}
	return c, nil
}

func (s *Server) handle(c *call) {
	reply := takeBuffer(c.request.replyBytes())
	defer returnBuffer(reply)
	defer s.memory.Release(c.memory)
	began := time.Now()
	n := s.handler.Handle(c.request, *reply)
	s.pace.handled(c.request, time.Since(began))
	if n > 0 && c.request.IsInterrupt() {
		time.Sleep(interruptPause)
	}
	if !s.calls.finish(c, func() { s.send(c.request, (*reply)[:n]) }) {
		return
	}
	s.handler.Answered(c.request)
	if c.buffer != nil {
		returnBuffer(c.buffer)
	}
}

func (s *Server) send(request Request, reply []byte) {
	if len(reply) == 0 {
		return
	}
	// ENOENT says that the request was aborted.
	if err := s.device.Write(reply); err != nil && !errors.Is(err, unix.ENOENT) && s.device.Alive() {
		s.log.Warn("the kernel has refused a reply", "opcode", request.opcode(), "err", err)
	}
}

// Stopped is closed when the server reads no more, because of Stop or because the connection has ended.
func (s *Server) Stopped() <-chan struct{} { return s.stopped }

// Stop ends the reading, and gives the requests in progress some time. It returns those that are unanswered then. Their
// handlers may go on, but the replies are dropped. Stop must be called once.
func (s *Server) Stop(patience time.Duration) []Request {
	s.stopReading()
	_, _ = unix.Write(s.wake, native.AppendUint64(nil, 1)) // the counter cannot overflow
	<-s.stopped
	s.taking.Lock()
	defer s.taking.Unlock()
	_ = unix.Close(s.wake) // it has no content
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	_ = s.memory.Acquire(ctx, MaxBytesInProgress) // all of it is free once no request is in progress
	return s.calls.abandon()
}

// Wait returns when all handlers have returned, after Stop.
func (s *Server) Wait() { s.workers.Wait() }
