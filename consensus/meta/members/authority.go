package members

import (
	"fmt"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// MaxAuthorityBytes is the longest certificate of an authority.
const MaxAuthorityBytes = 4 << 10

// Authority is the latest replacement of the cluster's certificate authority. Its key is never in the state.
type Authority struct {
	Generation  uint64 // how often it was replaced
	Certificate string // in DER form; empty: each host keeps the authority that it has
	DecidedAt   uint64 // State.Applied at that time
	Pending     bool   // nobody has seen yet that all hosts have adopted it
}

// ReplaceAuthority makes all hosts adopt another authority, and ends the unused join tokens, which name the former one. Repeating it
// has no effect. Errors: ErrBusy unless the present Generation is After.
type ReplaceAuthority struct {
	After       uint64
	Certificate string
}

// SettleAuthority records that all hosts have adopted the authority of a generation. For another generation it has no effect.
type SettleAuthority struct{ Generation uint64 }

// AuthorityOps are the operations that subject.LevelAuthority adds.
var AuthorityOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: ReplaceAuthority{}, Traits: subject.Repeatable | subject.OfMembers, About: subject.NoVolume},
	{Op: SettleAuthority{}, Traits: subject.Repeatable | subject.OfMembers, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (ReplaceAuthority) Kind() subject.OpKind { return 178 }

// Kind returns the number of the operation in the log.
func (SettleAuthority) Kind() subject.OpKind { return 179 }

func (o ReplaceAuthority) validate() error {
	if o.Certificate == "" || len(o.Certificate) > MaxAuthorityBytes || o.After >= subject.MaxCounter {
		return fmt.Errorf("an authority of %d bytes after generation %d: %w", len(o.Certificate), o.After, scstore.ErrInvalid)
	}
	return nil
}

func (SettleAuthority) validate() error { return nil }

func (o ReplaceAuthority) apply(s *State) subject.Result {
	switch {
	case s.authority.Certificate == o.Certificate:
		return subject.Result{Code: subject.CodeOK}
	case s.authority.Generation != o.After:
		return subject.Result{Code: subject.CodeStale}
	}
	s.authority = Authority{Generation: o.After + 1, Certificate: o.Certificate, DecidedAt: s.group.Applied, Pending: true}
	for _, t := range s.Tokens() {
		if t.UsedBy == "" {
			delete(s.tokens, t.Hash)
		}
	}
	return subject.Result{Code: subject.CodeOK}
}

func (o SettleAuthority) apply(s *State) subject.Result {
	if s.authority.Generation == o.Generation {
		s.authority.Pending = false
	}
	return subject.Result{Code: subject.CodeOK}
}

func (o ReplaceAuthority) wire(c *subject.Codec) subject.Op {
	subject.Number(c, &o.After)
	subject.Text(c, &o.Certificate, MaxAuthorityBytes)
	return o
}

func (o SettleAuthority) wire(c *subject.Codec) subject.Op {
	subject.Number(c, &o.Generation)
	return o
}

// Authority returns the latest replacement of the certificate authority, which is zero if there was none.
func (s *State) Authority() Authority { return s.authority }

// Authorities is the subject.Part of AuthorityOps.
type Authorities struct{ *State }

// Apply implements subject.Part.
func (s Authorities) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Wire implements subject.Part.
func (s Authorities) Wire(c *subject.Codec) {
	subject.Number(c, &s.authority.Generation)
	subject.Text(c, &s.authority.Certificate, MaxAuthorityBytes)
	subject.Number(c, &s.authority.DecidedAt)
	c.Flag(&s.authority.Pending)
}

// Empty implements subject.Part.
func (s Authorities) Empty() bool { return s.authority == Authority{} }

// Check implements subject.Part.
func (s Authorities) Check() error {
	a := s.authority
	if a.Generation > subject.MaxCounter || a.DecidedAt > s.group.Applied || a.Pending && a.Certificate == "" {
		return subject.Corruptf("authority of generation %d", a.Generation)
	}
	return nil
}
