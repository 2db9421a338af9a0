package meta

import (
	"fmt"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Level returns the group's level.
func (s *State) Level() Level { return s.group.Level }

// SetLevel raises the level of a group. A lower one than the group has changes nothing.
type SetLevel struct{ Level Level }

func (o SetLevel) validate() error {
	if o.Level > MaxLevel {
		return fmt.Errorf("level %d, want at most %d: %w", o.Level, MaxLevel, scstore.ErrInvalid)
	}
	return nil
}

func (o SetLevel) apply(s *State) Result {
	s.group.Level = max(s.group.Level, o.Level)
	return Result{Code: CodeOK, Number: uint64(s.group.Level)}
}

func (o SetLevel) wire(c *subject.Codec) Op {
	wireLevel(c, &o.Level)
	return o
}

func wireLevel(c *subject.Codec, l *Level) {
	if subject.Number(c, l); *l > MaxLevel {
		c.Failed, c.Newer = true, true
	}
}

var levelOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: SetLevel{}, Traits: subject.Repeatable, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (SetLevel) Kind() subject.OpKind { return 80 }

// levelPart is the subject.Part of the level.
type levelPart struct{ s *State }

func (p levelPart) Apply(o Op) Result     { return o.(op).apply(p.s) }
func (p levelPart) Wire(c *subject.Codec) { wireLevel(c, &p.s.group.Level) }
func (p levelPart) Check() error          { return nil }
func (p levelPart) Empty() bool           { return p.s.group.Level == LevelFirst }
