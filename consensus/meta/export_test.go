package meta

import "scstore/consensus/meta/internal/subject"

// Verify checks the invariants, whatever the build tags.
func (s *State) Verify() error { return s.verify() }

// LastCode is the highest code.
const LastCode = subject.LastCode

// NewOp returns the zero operation of a kind, nil for an unknown one.
func NewOp(kind uint8) Op { return ops[kind].Op }

// RequireLevel makes the subject of an operation one that came with a level, until undo is called.
func RequireLevel(o Op, l Level) (undo func()) {
	level := &subjects[ops[o.Kind()].part].level
	before := *level
	*level = l
	return func() { *level = before }
}
