package meta

import "scstore/consensus/meta/internal/subject"

// op is an operation of this package.
type op interface {
	validate() error
	wire(*subject.Codec) Op
	apply(*State) Result
}

// ownOps are the operations on sessions, and those that span subjects.
var ownOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: OpenSession{}, About: subject.NoVolume},
	{Op: Batch{}, Scope: subject.ScopeVolumes, Traits: subject.Repeatable},
	{Op: Expire{}, Traits: subject.Repeatable},
	{Op: RemoveDisk{}, Traits: subject.OfMembers},
})

// Kind returns the number of the operation in the log.
func (OpenSession) Kind() subject.OpKind { return 1 }

// Kind returns the number of the operation in the log.
func (Batch) Kind() subject.OpKind { return 10 }

// Kind returns the number of the operation in the log.
func (Expire) Kind() subject.OpKind { return 11 }

// Kind returns the number of the operation in the log.
func (RemoveDisk) Kind() subject.OpKind { return 22 }

// ownPart is the subject.Part of ownOps. Its records are the sessions.
type ownPart struct{ s *State }

func (p ownPart) Apply(o Op) Result { return o.(op).apply(p.s) }
func (p ownPart) Check() error      { return p.s.checkSessions() }
func (p ownPart) Empty() bool       { return len(p.s.sessions) == 0 }

func (p ownPart) Wire(c *subject.Codec) {
	subject.Table(c, p.s.sessions, MaxSessions, subject.CompareBytes[ClientID], func(v *session) ClientID { return v.client }, func(c *subject.Codec, v *session) { v.wire(c) })
}
