package protocol

import (
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// This file is the copy's end of the stream. The copy writes the changes to the head of its table, above its newest position, and marks
// each position as it comes. A crash leaves a prefix of the store's log, and so the volume as it was at some point of the owner's writes.

// streamPause is how long a copy waits for more of the stream before it fetches. A slow link may be busy with one message for that long.
const streamPause = HoldPatience + time.Second

// The errors of [Appended], besides those with which a copy refuses any data.
var (
	// ErrLost says that a message or its answer was lost. The session can go on.
	ErrLost = errors.New("the stream was interrupted")
	// ErrDiverged says that the copy has other writes after the session's position, or has done something else since the last message.
	ErrDiverged = fmt.Errorf("the copy does not continue where the stream does: %w", scstore.ErrExists)
)

// session is what a copy remembers of the stream that it follows. A restart ends it, because nothing says how much of it has survived.
type session struct {
	id    Session
	fence scstore.Fence
	taken Offset
	tail  core.Tail // The facts have this tail for as long as nothing else has changed the copy.
}

// appendArrived stores those changes of a message that the copy does not have yet.
func (c *Copy) appendArrived(e AppendArrived) {
	a := &e.Append
	if err := c.follow(&e); err != nil {
		c.emit(AnswerAppend{Err: err})
		return
	}
	s := &c.session
	changes, offset := a.Changes, a.From
	for len(changes) > 0 && offset < s.taken {
		offset, changes = offset+changes[0].Bytes(), changes[1:]
	}
	if offset > s.taken {
		c.emit(AnswerAppend{Err: ErrLost})
		return
	}
	for len(changes) > 0 {
		changes = c.store(changes)
	}
	c.fetchAfter = c.now + streamPause
	c.emit(AnswerAppend{Boot: e.Boot, Taken: s.taken, Has: s.tail.Base, Sync: a.Sync})
}

// store stores the first of some changes if it is a mark, and otherwise all up to the next mark. It returns the others.
func (c *Copy) store(changes []Change) (rest []Change) {
	s := &c.session
	if mark := &changes[0]; mark.IsMark() {
		if !s.tail.Written {
			c.emit(ReturnTo{s.tail.Base})
		}
		s.taken, s.tail.Base, s.tail.Written = s.taken+mark.Bytes(), mark.Mark, false
		c.emit(StoreMark{s.tail})
		return changes[1:]
	}
	if !s.tail.Written {
		s.tail.Written = true
		c.emit(ReturnTo{s.tail.Base})
		c.emit(SaveTail{s.tail})
	}
	n := 0
	for ; n < len(changes) && !changes[n].IsMark(); n++ {
		s.taken += changes[n].Bytes()
	}
	c.emit(StoreWrites{changes[:n]})
	return changes[n:]
}

// follow checks that a message continues the copy's session, or begins a new one. It returns why the copy takes nothing of it.
func (c *Copy) follow(e *AppendArrived) error {
	a, f, s := &e.Append, e.Facts, &c.session
	switch {
	case a.Fence <= f.Floor && !c.options.Planted.is(BugTakesRevoked): // This is invariant P4.
		return scstore.ErrFenced
	case e.Role != core.Copy || c.leaving || e.Mapping:
		return errNotFollowing
	case !e.HasRoom:
		return scstore.ErrNoSpace
	case s.id == a.Session && s.fence == a.Fence:
		if !s.continues(e) {
			return ErrDiverged
		}
		return nil
	case a.Base == scstore.Position{} || a.Base != f.NewestHeld():
		return errNotFollowing
	}
	// The writes of another session may be the only ones that a flush has. A later position has these flushes too (P8).
	if t := f.Tail; t != nil && (t.Base.Compare(a.Base) > 0 || t.Base == a.Base && t.Written) {
		return ErrDiverged
	}
	if a.Fence-1 > f.Floor { // This host has yet to apply the end of that fence, and its owner could replace the tail meanwhile.
		c.emit(RefuseFence{a.Fence - 1})
	}
	*s = session{id: a.Session, fence: a.Fence, taken: a.From, tail: core.Tail{Fence: a.Fence, Writer: e.Writer, Base: a.Base}}
	if !e.BaseCommitted() { // A flush may rely on this position from now on.
		c.emit(SaveTail{s.tail})
	} else if f.Tail != nil {
		c.emit(EndTail{})
	}
	return nil
}

// continues reports whether nothing but the session has changed the copy. A tail without writes ends when its position is committed.
func (s *session) continues(e *AppendArrived) bool {
	t := e.Facts.Tail
	if s.tail.Written {
		return t != nil && *t == s.tail && !e.SetAside
	}
	return e.Facts.NewestHeld() == s.tail.Base && (t == nil || *t == s.tail)
}

// endObsoleteTail ends a tail on which no flush relies. During a promote it stays, because the successor may have chosen it already.
func (c *Copy) endObsoleteTail(s *CopyState) {
	v, h := s.View, &s.Here
	if h.Tail == nil || !v.Current() || v.Tenure.Phase == meta.PhaseRevoked {
		return
	}
	forgets := c.options.Planted.is(BugForgetsTail) && h.Tail.Fence < v.Tenure.Fence
	if c.retention.OnDemand && !v.IsMember() || core.Obsolete(v, h.Facts) && !c.options.Planted.is(BugKeepsSurplus) || forgets {
		staged := h.Tail.Written && !s.Changing && h.Jump != nil && h.Jump.To == scstore.Position{}
		h.Tail = nil
		if c.emit(EndTail{}); staged {
			c.discardStaged(h)
		}
	}
}

// Event returns the event by which the owner learns of the answer that a disk has given in a session.
func (a AnswerAppend) Event(disk meta.DiskID, s Session) Appended {
	return Appended{Disk: disk, Session: s, Err: a.Err, Taken: a.Taken, Boot: a.Boot, Synced: a.Sync, Has: a.Has}
}
