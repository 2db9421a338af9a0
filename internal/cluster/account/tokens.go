package account

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/propagate/quicnet/authority"
)

// The lives of tokens.
const (
	LoginLife    = 7 * 24 * time.Hour
	TokenLife    = 30 * 24 * time.Hour // by default
	MaxTokenLife = 3650 * 24 * time.Hour
)

// tokenPrefix lets people and scanners for secrets recognize a token.
const tokenPrefix = "scs_"

// tokens has the calls about tokens, logins and certificates.
type tokens struct {
	records
	passwords *passwords
	signer    Signer
	visits    *visits
}

// loginPatience is how long a login waits for a leader, before it does without. It outlasts two elections.
const loginPatience = 8 * time.Second

func newText() string { return tokenPrefix + strings.ToLower(rand.Text()) }

func expired(t accounts.Token) bool { return wallclock.Now().UnixMilli() >= t.ExpiresAtMs }

func describeToken(user string, t accounts.Token) api.UserToken {
	return api.UserToken{
		ID: t.Digest.ID(), User: user, Kind: t.Kind.String(), Note: t.Note,
		CreatedAt: time.UnixMilli(t.CreatedAtMs).UTC(), ExpiresAt: time.UnixMilli(t.ExpiresAtMs).UTC(), Role: t.Scope.Role,
	}
}

// Login returns a token for a password, and without a majority a visit.
func (a tokens) Login(ctx context.Context, req api.Login, address string) (api.UserToken, error) {
	try := newAttempt(req.User, address)
	var u accounts.User
	var alone bool
	err := a.passwords.wrong.allow(try)
	if err == nil {
		alone = a.log.Read(retry.Look(retry.Begin(ctx, loginPatience, nil)), meta.GroupNamespace, func(*meta.State) {}) != nil
		err = a.view(func(s *accounts.State) { u, _ = s.User(req.User) })
	}
	if err == nil {
		err = a.passwords.check(ctx, try, req.Password, u.Password)
	}
	if err != nil {
		return api.UserToken{}, fmt.Errorf("log in: %w", err)
	}
	t := accounts.Token{Kind: accounts.KindLogin, Note: "from " + try.address}
	if alone {
		return a.visits.begin(u, t), nil
	}
	return a.issue(ctx, u, nil, t, LoginLife, "")
}

// NewUserToken creates a token.
func (a tokens) NewUserToken(ctx context.Context, req api.NewUserToken) (api.UserToken, error) {
	if req.User == "" {
		return api.UserToken{}, scstore.Hint(fmt.Errorf("a token needs a user: %w", scstore.ErrInvalid), "specify the user: scstore token new USER")
	}
	if req.Valid < 0 || req.Valid > MaxTokenLife {
		return api.UserToken{}, fmt.Errorf("a token for %s, want at most ten years: %w", req.Valid, scstore.ErrInvalid)
	}
	u, err := a.user(ctx, req.User)
	if err != nil {
		return api.UserToken{}, err
	}
	parent, err := a.parent(ctx, u, req.Password)
	t := accounts.Token{Kind: accounts.KindToken, Note: req.Note}
	if err == nil {
		t.Scope, err = a.scope(ctx, req, parent)
	}
	if err != nil {
		return api.UserToken{}, fmt.Errorf("make a token: %w", err)
	}
	if req.Secret != "" && parent != nil && parent.Kind == accounts.KindLogin && wallclock.Now().UnixMilli() < parent.CreatedAtMs+freshLogin.Milliseconds() {
		parent = nil // OpenStack's requests have no place for the password
	}
	if parent != nil && wallclock.Now().Add(req.Valid).UnixMilli() > parent.ExpiresAtMs {
		return api.UserToken{}, scstore.Hint(fmt.Errorf("a token for %s would outlive your %s: %w", req.Valid, parent.Kind, scstore.ErrDenied), "confirm with your password (scstore token new --password, or scstore nbd certificate --password), choose a shorter validity, or ask an admin")
	}
	return a.issue(ctx, u, parent, t, cmp.Or(req.Valid, TokenLife), req.Secret)
}

// issue creates a token for a user. Its text is random unless one is given.
func (a tokens) issue(ctx context.Context, u accounts.User, parent *accounts.Token, t accounts.Token, life time.Duration, text string) (api.UserToken, error) {
	text = cmp.Or(text, newText())
	t.Digest, t.ExpiresAtMs = sha256.Sum256([]byte(text)), wallclock.Now().Add(life).UnixMilli()
	out, err := a.add(ctx, u, parent, t)
	out.Text = text
	return out, err
}

// add records a token, which expires with its parent at the latest.
func (a tokens) add(ctx context.Context, u accounts.User, parent *accounts.Token, t accounts.Token) (api.UserToken, error) {
	t.CreatedAtMs = wallclock.Now().UnixMilli()
	if parent != nil {
		t.Parent, t.ExpiresAtMs = parent.Digest, min(t.ExpiresAtMs, parent.ExpiresAtMs)
		t.Scope = cmp.Or(t.Scope, parent.Scope)
	}
	plain := accounts.AddToken{Name: u.Name, ID: u.ID, Password: u.Password, Token: t}
	var op meta.Op = plain
	// Programs rely on a token after a logout or a new password. So a login only limits its time.
	if parent != nil && parent.Kind != accounts.KindLogin && a.log.TryRaise(ctx, meta.GroupNamespace, meta.LevelOrigins) {
		op = accounts.DeriveToken{AddToken: plain}
	}
	propose := a.propose
	if t.Scope != (accounts.Scope{}) {
		if _, derived := op.(accounts.DeriveToken); !derived {
			plain.Token.Parent = accounts.Digest{}
		}
		op, propose = accounts.AddScopedToken{AddToken: plain}, a.create
	}
	err := propose(ctx, op)
	if errors.Is(err, scstore.ErrNoSpace) {
		err = scstore.Hint(err, "a user can have at most %d tokens: revoke some with scstore token rm", accounts.MaxTokens)
	}
	if err != nil {
		return api.UserToken{}, fmt.Errorf("make a %s for %q: %w", t.Kind, u.Name, err)
	}
	return describeToken(u.Name, t), nil
}

// Certify signs a client's certificate, and records it like a token.
func (a tokens) Certify(ctx context.Context, name string, req api.NewCertificate) (api.Certificate, error) {
	u, err := a.user(ctx, name)
	if err != nil {
		return api.Certificate{}, err
	}
	parent, err := a.parent(ctx, u, req.Password)
	var cert *x509.Certificate
	if err == nil {
		cert, err = a.sign(ctx, u, req.Request)
	}
	if err != nil {
		return api.Certificate{}, fmt.Errorf("make a certificate for %q: %w", name, err)
	}
	t, err := a.add(ctx, u, parent, accounts.Token{Digest: sha256.Sum256(cert.Raw), Kind: accounts.KindCertificate, ExpiresAtMs: cert.NotAfter.UnixMilli()})
	text := func(der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	return api.Certificate{ID: t.ID, Account: name, Certificate: text(cert.Raw), Authority: text(a.signer.Authority().Certificate()), ExpiresAt: t.ExpiresAt}, err
}

func (a tokens) sign(ctx context.Context, u accounts.User, request []byte) (*x509.Certificate, error) {
	named, err := authority.RequestedAccount(request)
	if err != nil {
		return nil, err
	}
	if named != u.Name && named != u.ID.String() {
		return nil, fmt.Errorf("the request names %q: %w", named, scstore.ErrInvalid)
	}
	der, err := a.signer.Certify(ctx, request)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// each calls f with the tokens that the caller manages. One with a scope manages only itself and its children.
func (a tokens) each(ctx context.Context, f func(user string, t accounts.Token)) error {
	var list []accounts.User
	err := a.current(ctx, func(s *accounts.State) { list = s.Users() })
	own, _ := ctx.Value(tokenKey{}).(accounts.Token)
	for _, u := range list {
		if caller.NeedUser(ctx, u.Name) == nil {
			for _, t := range u.Tokens {
				if own.Scope == (accounts.Scope{}) || t.Digest == own.Digest || t.Parent == own.Digest {
					f(u.Name, t)
				}
			}
		}
	}
	return err
}

// UserTokens lists the caller's tokens, or all for an admin of the cluster.
func (a tokens) UserTokens(ctx context.Context) ([]api.UserToken, error) {
	list := []api.UserToken{}
	err := a.each(ctx, func(user string, t accounts.Token) {
		if !expired(t) {
			list = append(list, describeToken(user, t))
		}
	})
	return list, err
}

// RemoveUserToken revokes one of them. A visit can only end itself.
func (a tokens) RemoveUserToken(ctx context.Context, id string) (out api.UserToken, err error) {
	own, _ := ctx.Value(tokenKey{}).(accounts.Token)
	if v, visits := a.visits.find(own.Digest); visits && own.Digest.ID() == id {
		a.visits.end(own.Digest)
		return v.describe(), nil
	}
	if err := caller.MayChange(ctx); err != nil {
		return out, err
	}
	var digest accounts.Digest
	err = a.each(ctx, func(user string, t accounts.Token) {
		if t.Digest.ID() == id {
			out, digest = describeToken(user, t), t.Digest
		}
	})
	switch {
	case err != nil:
		return out, err
	case out.ID == "": // the text is not repeated, because it may be a secret
		return out, scstore.Hint(fmt.Errorf("a token with this id: %w", scstore.ErrNotFound), "list the ids with scstore token ls")
	}
	return out, a.propose(ctx, accounts.RevokeToken{Digest: digest})
}
