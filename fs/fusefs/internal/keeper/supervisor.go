package keeper

import (
	"log/slog"
	"net"
	"sync"
	"time"

	"scstore"
)

// restartPause is the time between the end of a keeper and the start of the next.
const restartPause = 200 * time.Millisecond

// Supervisor is a host's side of the link. It starts another keeper if one ends. It is safe for concurrent use.
type Supervisor struct {
	start   func() (*net.UnixConn, error)
	log     *slog.Logger
	leaving chan struct{}
	done    chan struct{}

	mu   sync.Mutex
	link *net.UnixConn // nil while there is no keeper
	why  error         // there is none
}

// Supervise supervises the keeper at a link. If link is nil, it starts the first one.
func Supervise(link *net.UnixConn, start func() (*net.UnixConn, error), log *slog.Logger) *Supervisor {
	s := &Supervisor{start: start, log: log, link: link, leaving: make(chan struct{}), done: make(chan struct{})}
	if link == nil {
		s.link, s.why = start()
	}
	go s.run()
	return s
}

func (s *Supervisor) run() {
	defer close(s.done)
	for pause := restartPause; ; pause = min(2*pause, time.Minute) {
		began := time.Now()
		s.awaitEnd()
		if time.Since(began) > time.Second {
			pause = restartPause
		}
		select {
		case <-s.leaving:
			return
		case <-time.After(pause):
			s.restart()
		}
	}
}

func (s *Supervisor) awaitEnd() {
	link, _ := s.current()
	if link == nil {
		return
	}
	_, _ = link.Read(make([]byte, 1)) // a keeper sends nothing, so each result is the end
	_ = link.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.link, s.why = nil, scstore.ErrClosed
}

func (s *Supervisor) restart() {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.leaving:
	default:
		s.log.Warn("the mount has no keeper, so another one is started", "err", s.why)
		s.link, s.why = s.start()
	}
}

func (s *Supervisor) current() (*net.UnixConn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.link, s.why
}

// Err returns why there is no keeper now, or nil.
func (s *Supervisor) Err() error {
	_, why := s.current()
	return why
}

// Notify has the keeper send a notification to the kernel.
func (s *Supervisor) Notify(message []byte) error {
	link, err := s.current()
	if link != nil {
		_, err = link.Write(message)
	}
	return err
}

// Leave leaves the connection to the keeper, whose time begins to run. Either Leave or Dismiss must be called once.
func (s *Supervisor) Leave() { s.leave(0) }

// Dismiss waits until the keeper of an aborted connection has ended.
func (s *Supervisor) Dismiss() { s.leave(answerTime) }

func (s *Supervisor) leave(patience time.Duration) {
	close(s.leaving)
	if link, _ := s.current(); link != nil { // these fail only if the keeper has just ended
		_ = link.CloseWrite()
		_ = link.SetDeadline(time.Now().Add(patience))
	}
	<-s.done
}

// Dismiss is Supervisor.Dismiss for a link that has no supervisor. Each step fails only if the keeper has ended.
func Dismiss(link *net.UnixConn) {
	defer link.Close()
	_ = link.CloseWrite()
	_ = link.SetDeadline(time.Now().Add(answerTime))
	_, _ = link.Read(make([]byte, 1))
}
