package meta

import (
	"scstore/consensus/meta/internal/subject"
	"scstore/internal/base/invariant"
)

// NewGroup returns the empty state of a group.
func NewGroup(g GroupID) *State {
	s := &State{group: subject.Group{ID: g}, sessions: map[ClientID]*session{}}
	for _, sub := range subjects {
		s.parts = append(s.parts, sub.init(s))
	}
	return s
}

// Plant activates a bug, for tests of the checkers here and in the simulation. It is not
// part of the encoded state, and has no effect without the build tag plants.
func (s *State) Plant(b Bug) { s.group.Planted = b }

// Group returns the state's group.
func (s *State) Group() GroupID { return s.group.ID }

// Applied returns the number of commands applied, including refused ones: the position in
// the log.
func (s *State) Applied() uint64 { return s.group.Applied }

// Apply applies one command and returns its result. Both depend only on the state and the
// command. A refused command changes no record.
//
// step W7 (CommitEpoch)
func (s *State) Apply(c Command) Result {
	s.group.Applied++
	result := s.applyOnce(c)
	if invariant.Enabled && s.group.Planted == BugNone {
		err := s.verify()
		invariant.Check(err == nil, "state after %+v: %v", c, err)
	}
	return result
}

// applyOnce applies the command unless its session has applied it before (I7).
func (s *State) applyOnce(c Command) Result {
	if c.Validate() != nil {
		return Result{Code: CodeInvalid}
	}
	if _, opens := c.Op.(OpenSession); opens {
		s.openSession(c.ID.Client)
		return Result{Code: CodeOK}
	}
	if !s.accepts(c.Op) {
		return Result{Code: CodeWrongGroup}
	}
	if c.ID.IsZero() {
		return s.applyOp(c.Op)
	}
	ses := s.sessions[c.ID.Client]
	if ses == nil {
		return Result{Code: CodeSessionExpired}
	}
	ses.lastUsed = s.group.Applied
	if result, known := ses.result(c.ID.Seq); known {
		return result
	}
	result := s.applyOp(c.Op)
	ses.record(c.ID.Seq, result)
	return result
}

// verify checks the whole state. It takes as long as encoding it.
func (s *State) verify() error {
	if s.group.ID > subject.MaxCounter || s.group.Applied > subject.MaxCounter {
		return subject.Corruptf("group %d, %d commands applied", s.group.ID, s.group.Applied)
	}
	for i, part := range s.parts {
		if !s.has(i) && !part.Empty() {
			return subject.Corruptf("group %d with facts of another kind of group", s.group.ID)
		}
		if err := part.Check(); err != nil {
			return err
		}
	}
	return nil
}
