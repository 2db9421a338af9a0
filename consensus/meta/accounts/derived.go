package accounts

import (
	"slices"

	"scstore/consensus/meta/internal/subject"
)

// DeriveToken is AddToken for a token that is revoked together with Token.Parent. Errors: also ErrNotFound if the user
// does not have that one any more.
type DeriveToken struct{ AddToken }

// Kind returns the number of the operation in the log.
func (DeriveToken) Kind() subject.OpKind { return 138 }

func (o DeriveToken) apply(s *State) subject.Code {
	o.Token.Scope = Scope{}
	return o.derive(s)
}

func (o DeriveToken) derive(s *State) subject.Code {
	if u, parent, _ := s.TokenUser(o.Token.Parent); u.Name != o.Name || parent.ExpiresAtMs <= o.Token.CreatedAtMs {
		return subject.CodeNoName
	}
	return o.add(s)
}

func (o DeriveToken) wire(c *subject.Codec) subject.Op {
	o.AddToken, _ = o.AddToken.wire(c).(AddToken)
	c.Fixed(o.Token.Parent[:])
	return o
}

// ParentOps are the operations that subject.LevelOrigins adds.
var ParentOps = subject.NewOps(op.validate, op.wire, []subject.Row{{Op: DeriveToken{}, About: subject.NoVolume}})

// Parents is the subject.Part that has the parents of tokens: 32 bytes for each token, in the order of Subject.
type Parents struct{ Subject }

// Check implements subject.Part. Any parent is valid: a token whose parent is unknown ends with the next revocation.
func (Parents) Check() error { return nil }

// Empty implements subject.Part.
func (s Parents) Empty() bool {
	return !slices.ContainsFunc(s.Users(), func(u User) bool {
		return slices.ContainsFunc(u.Tokens, func(t Token) bool { return t.Parent != Digest{} })
	})
}

// Wire implements subject.Part.
func (s Parents) Wire(c *subject.Codec) {
	for _, u := range s.Users() {
		for i := range u.Tokens {
			c.Fixed(u.Tokens[i].Parent[:])
		}
	}
}
