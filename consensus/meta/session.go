package meta

import (
	"cmp"
	"slices"

	"scstore/consensus/meta/internal/subject"
)

// Limits of the stored results.
const (
	MaxSessions       = 1024 // beyond it, the session that was idle for the longest time expires
	MaxSessionResults = 32   // of one session; also the maximum of its commands in flight
)

// session has the results of one client's latest commands.
type session struct {
	client   ClientID
	lastUsed uint64          // State.Applied at its last command; different for all sessions
	floor    uint64          // of sequence numbers up to this one, only those in results are known
	results  []sessionResult // ascending by seq
}

type sessionResult struct {
	seq    uint64
	result Result
}

// openSession creates a client's session, or marks it as used.
func (s *State) openSession(client ClientID) {
	ses := s.sessions[client]
	if ses == nil {
		if len(s.sessions) >= MaxSessions {
			s.expireSession()
		}
		ses = &session{client: client}
		s.sessions[client] = ses
	}
	ses.lastUsed = s.group.Applied
}

// expireSession removes the session that was idle for the longest time. If its commands are
// repeated, the result is CodeSessionExpired, and they are never applied twice.
func (s *State) expireSession() {
	var oldest ClientID
	found := false
	for client, ses := range s.sessions {
		if !found || ses.lastUsed < s.sessions[oldest].lastUsed {
			oldest, found = client, true
		}
	}
	delete(s.sessions, oldest)
}

// result returns the result of a repeated command: the first one, or CodeSessionExpired if
// that is no longer known.
func (ses *session) result(seq uint64) (Result, bool) {
	i, found := ses.search(seq)
	switch {
	case found:
		return ses.results[i].result, true
	case seq <= ses.floor:
		return Result{Code: CodeSessionExpired}, true
	}
	return Result{}, false
}

// record stores a result as a snapshot does, without its parts, and removes the one with the
// lowest number if there are too many.
func (ses *session) record(seq uint64, result Result) {
	result.Each = nil
	i, _ := ses.search(seq)
	ses.results = slices.Insert(ses.results, i, sessionResult{seq, result})
	if len(ses.results) > MaxSessionResults {
		ses.floor = ses.results[0].seq
		ses.results = slices.Delete(ses.results, 0, 1)
	}
}

func (ses *session) search(seq uint64) (int, bool) {
	return slices.BinarySearchFunc(ses.results, seq, func(r sessionResult, seq uint64) int { return cmp.Compare(r.seq, seq) })
}

// wire encodes or decodes one session.
func (ses *session) wire(c *subject.Codec) {
	c.Fixed(ses.client[:])
	subject.Number(c, &ses.lastUsed)
	subject.Number(c, &ses.floor)
	subject.List(c, &ses.results, MaxSessionResults, func(c *subject.Codec, r *sessionResult) {
		subject.Number(c, &r.seq)
		subject.WireOutcome(c, &r.result)
	})
}

// checkSessions checks the sessions.
func (s *State) checkSessions() error {
	used := map[uint64]bool{}
	for client, ses := range s.sessions {
		if client == (ClientID{}) || ses.lastUsed == 0 || ses.lastUsed > s.group.Applied || used[ses.lastUsed] {
			return subject.Corruptf("session %s, used at %d", client, ses.lastUsed)
		}
		used[ses.lastUsed] = true
		last := ses.floor
		for _, r := range ses.results {
			if r.seq <= last {
				return subject.Corruptf("session %s, result %d after %d", client, r.seq, last)
			}
			last = r.seq
		}
	}
	return nil
}
