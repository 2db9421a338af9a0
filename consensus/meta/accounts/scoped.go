package accounts

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Scope limits a token to a role in one project. The zero value is no limit.
type Scope struct {
	Project ID
	Role    scstore.Role
}

// AddScopedToken is AddToken, or with Token.Parent DeriveToken, for a token that has a Scope.
type AddScopedToken struct{ DeriveToken }

// Kind returns the number of the operation in the log.
func (AddScopedToken) Kind() subject.OpKind { return 144 }

func (o AddScopedToken) validate() error {
	if s := o.Token.Scope; s.Project == (ID{}) || s.Role == scstore.RoleNone || s.Role > scstore.RoleAdmin {
		return fmt.Errorf("a scope needs a project and a role: %w", scstore.ErrInvalid)
	}
	return o.AddToken.validate()
}

func (o AddScopedToken) apply(s *State) subject.Code {
	if o.Token.Parent == (Digest{}) {
		return o.add(s)
	}
	return o.derive(s)
}

func (o AddScopedToken) wire(c *subject.Codec) subject.Op {
	o.DeriveToken, _ = o.DeriveToken.wire(c).(DeriveToken)
	o.Token.Scope.wire(c)
	return o
}

func (s *Scope) wire(c *subject.Codec) {
	if subject.Octet(c, &s.Role); s.Role != scstore.RoleNone {
		c.Fixed(s.Project[:])
	}
}

// ScopeOps are the operations that subject.LevelScopes adds.
var ScopeOps = subject.NewOps(op.validate, op.wire, []subject.Row{{Op: AddScopedToken{}, About: subject.NoVolume}})

// Scopes is the subject.Part that has the scopes of tokens, in the order of Subject.
type Scopes struct{ Subject }

// Check implements subject.Part. Any scope is valid: one of an unknown project allows nothing.
func (Scopes) Check() error { return nil }

// Empty implements subject.Part.
func (s Scopes) Empty() bool {
	return !slices.ContainsFunc(s.Users(), func(u User) bool {
		return slices.ContainsFunc(u.Tokens, func(t Token) bool { return t.Scope != Scope{} })
	})
}

// Wire implements subject.Part.
func (s Scopes) Wire(c *subject.Codec) {
	for _, u := range s.Users() {
		for i := range u.Tokens {
			u.Tokens[i].Scope.wire(c)
		}
	}
}
