package accounts

import (
	"encoding/hex"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Digest is the SHA-256 digest of a token's text, or of a certificate.
type Digest [32]byte

// ID returns the part of the digest by which people name a token.
func (d Digest) ID() string { return hex.EncodeToString(d[:6]) }

// Kind is the kind of a token.
type Kind uint8

// The kinds; stored, never renumber.
const (
	KindToken       Kind = 1 // for a program
	KindLogin       Kind = 2 // given for a password
	KindCertificate Kind = 3 // of a client with TLS
)

var kindNames = map[Kind]string{KindToken: "token", KindLogin: "login", KindCertificate: "certificate"}

// String returns the kind's name; empty for an unknown one.
func (k Kind) String() string { return kindNames[k] }

// Token proves that a client belongs to a user. Each host compares its end with its own clock.
type Token struct {
	Digest      Digest
	Kind        Kind
	Note        string
	CreatedAtMs int64
	ExpiresAtMs int64
	Parent      Digest // of the token with which it was made; only DeriveToken records it
	Scope       Scope  // only AddScopedToken records it
}

func (t Token) isLogin() bool { return t.Kind == KindLogin }

// AddToken adds a token, if the user still has the id and the password that the proposer has seen. At
// MaxTokens, expired tokens make room, or else the oldest login from which none is derived.
// Errors: ErrNotFound, ErrExists, ErrNoSpace.
type AddToken struct {
	Name     string
	ID       ID
	Password string
	Token    Token
}

// RevokeToken removes a token. It is no error if there is none.
type RevokeToken struct{ Digest Digest }

func (t Token) validate() error {
	if t.Kind.String() == "" {
		return fmt.Errorf("token of kind %d: %w", t.Kind, scstore.ErrInvalid)
	}
	return subject.ValidateAll(validateText("note", t.Note), subject.ValidateTime(t.CreatedAtMs), subject.ValidateTime(t.ExpiresAtMs))
}

func (o AddToken) validate() error {
	return subject.ValidateAll(validateUser(o.Name), validateText("hash", o.Password), o.Token.validate())
}

func (RevokeToken) validate() error { return nil }

func (o AddToken) apply(s *State) subject.Code {
	o.Token.Parent, o.Token.Scope = Digest{}, Scope{}
	return o.add(s)
}

func (o AddToken) add(s *State) subject.Code {
	u := s.users[o.Name]
	switch {
	case u == nil || u.ID != o.ID || u.Password != o.Password:
		return subject.CodeNoName
	case s.byToken[o.Token.Digest] != nil:
		return subject.CodeIDTaken
	case len(u.Tokens) == MaxTokens:
		s.revoke(u, func(t Token) bool { return t.ExpiresAtMs <= o.Token.CreatedAtMs })
	}
	if len(u.Tokens) == MaxTokens {
		oldest := slices.IndexFunc(u.Tokens, func(t Token) bool {
			return t.isLogin() && t.Digest != o.Token.Parent && !slices.ContainsFunc(u.Tokens, func(child Token) bool { return child.Parent == t.Digest })
		})
		if oldest < 0 {
			return subject.CodeLimit
		}
		RevokeToken{u.Tokens[oldest].Digest}.apply(s)
	}
	u.Tokens, s.byToken[o.Token.Digest] = append(slices.Clip(u.Tokens), o.Token), u
	return subject.CodeOK
}

func (o RevokeToken) apply(s *State) subject.Code {
	if u := s.byToken[o.Digest]; u != nil {
		s.revoke(u, func(t Token) bool { return t.Digest == o.Digest })
	}
	return subject.CodeOK
}

// revoke removes some tokens of a user, and those that are derived from them. A parent precedes its children.
func (s *State) revoke(u *User, which func(Token) bool) {
	for _, t := range u.Tokens {
		if which(t) || t.Parent != (Digest{}) && s.byToken[t.Parent] == nil {
			delete(s.byToken, t.Digest)
		}
	}
	u.Tokens = without(u.Tokens, func(t Token) bool { return s.byToken[t.Digest] == nil })
}

// TokenUser returns a token, which may have expired, with its user.
func (s *State) TokenUser(d Digest) (User, Token, bool) {
	u := s.byToken[d]
	if u == nil {
		return User{}, Token{}, false
	}
	return *u, u.Tokens[slices.IndexFunc(u.Tokens, func(t Token) bool { return t.Digest == d })], true
}
