package logclient

import (
	"sync"

	"scstore/consensus/meta"
)

// sharedSessions is the most sessions that a host opens in a group for commands under retry.Share.
const sharedSessions = 16

// sessions are those of this host in a group. A session has few commands in flight, so the steps of many new files
// have several of their own, and no other command waits behind them.
type sessions struct {
	main *session

	mu     sync.Mutex
	shared [sharedSessions]*session
	users  map[*session]int
}

func newSessions(host meta.HostID) *sessions {
	all := &sessions{main: newSession(host), users: map[*session]int{}}
	for i := range all.shared {
		all.shared[i] = newSession("") // Steps in the background must not attract the leader.
	}
	return all
}

// join returns the first shared session with room, or the one with the fewest users. The caller must call leave.
func (all *sessions) join() *session {
	all.mu.Lock()
	defer all.mu.Unlock()
	best := all.shared[0]
	for _, s := range all.shared {
		if n := all.users[best]; n >= meta.MaxSessionResults && all.users[s] < n {
			best = s
		}
	}
	all.users[best]++
	return best
}

func (all *sessions) leave(s *session) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.users[s]--
}

// session is for commands that must not be applied twice. The first such command opens it.
type session struct {
	caller meta.HostID   // for whom its commands count (package callers)
	turn   chan struct{} // capacity 1: held while opening a session

	mu       sync.Mutex
	client   meta.ClientID // zero: no open session
	last     uint64        // number of the latest command
	inFlight map[uint64]struct{}
	freed    chan struct{} // closed and replaced when a command ends
}

func newSession(caller meta.HostID) *session {
	return &session{caller: caller, turn: make(chan struct{}, 1), inFlight: map[uint64]struct{}{}, freed: make(chan struct{})}
}

// take returns the next command's id. ok is false if no session is open, or if the caller
// first has to wait for wait: the state remembers a limited number of results.
func (s *session) take() (id meta.CommandID, wait <-chan struct{}, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client == (meta.ClientID{}) {
		return meta.CommandID{}, nil, false
	}
	oldest := s.last + 1
	for seq := range s.inFlight {
		oldest = min(oldest, seq)
	}
	if s.last+1-oldest >= meta.MaxSessionResults {
		return meta.CommandID{}, s.freed, false
	}
	s.last++
	s.inFlight[s.last] = struct{}{}
	return meta.CommandID{Client: s.client, Seq: s.last}, nil, true
}

// done ends a command begun by take.
func (s *session) done(id meta.CommandID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id.Client == s.client {
		delete(s.inFlight, id.Seq)
	}
	close(s.freed)
	s.freed = make(chan struct{})
}

// replace replaces a client with another one; zero: no session.
func (s *session) replace(old, fresh meta.ClientID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client == old {
		s.client, s.last, s.inFlight = fresh, 0, map[uint64]struct{}{}
	}
}

func (s *session) isOpen() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.client != meta.ClientID{}
}
