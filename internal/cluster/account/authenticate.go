package account

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api/caller"
	"scstore/internal/base/wallclock"
)

const (
	// recheckPeriod is how often the rights of a request or a connection are checked while it lasts.
	recheckPeriod = time.Second
	// maxCatchUps is how many unknown tokens at once make this host ask the leader for news.
	maxCatchUps = 16
)

// authenticator recognizes clients.
type authenticator struct {
	records
	signer   Signer
	visits   *visits
	catchUps chan struct{} // a token for each
}

// pass is a token with its user.
type pass struct {
	accounts.Token
	user   string // empty if the token is unknown
	rights caller.Rights
	visit  bool
}

func (d authenticator) passOf(s *accounts.State, digest accounts.Digest) pass {
	u, t, known := s.TokenUser(digest)
	if !known {
		if v, ok := d.visits.find(digest); ok {
			return v.passIn(s)
		}
	}
	return pass{Token: t, user: u.Name, rights: rightsOf(s, rolesOf(s, u, t.Scope))}
}

func rightsOf(s *accounts.State, roles []accounts.Membership) caller.Rights {
	r := caller.Rights{Projects: map[string]scstore.Role{}, Networks: map[string]scstore.Role{}}
	for _, m := range roles {
		if m.Role == scstore.RoleMonitor {
			r.Monitors = true
			continue
		}
		if m.Project == "" {
			r.Cluster = m.Role
			continue
		}
		r.Projects[m.Project] = m.Role
		p, _ := s.Project(m.Project)
		for _, network := range p.Networks {
			r.Networks[network] = m.Role
		}
	}
	return r
}

// rolesOf returns the roles of a user that a scope leaves. A role in the cluster counts as one in the scope's project,
// except for monitor, which no project has.
func rolesOf(s *accounts.State, u accounts.User, scope accounts.Scope) []accounts.Membership {
	if scope == (accounts.Scope{}) {
		return u.Roles
	}
	project, exists := s.ProjectName(scope.Project.String())
	role := scstore.RoleNone
	for _, m := range u.Roles {
		if m.Role != scstore.RoleMonitor && (m.Project == "" || m.Project == project) {
			role = max(role, m.Role)
		}
	}
	if !exists || role == scstore.RoleNone {
		return nil
	}
	return []accounts.Membership{{Project: project, Role: min(role, scope.Role)}}
}

// Known returns the context of a client with TLS. The caller must end ctx when the client is gone.
func (d authenticator) Known(ctx context.Context, client *tls.ConnectionState, token string) (context.Context, error) {
	shown, what := []byte(token), "token"
	if token == "" {
		if len(client.PeerCertificates) == 0 {
			return ctx, refused("a client without a token or a certificate")
		}
		if _, err := d.signer.Authority().Account(client.PeerCertificates[0], wallclock.Now()); err != nil {
			return ctx, err
		}
		shown, what = client.PeerCertificates[0].Raw, "certificate" // TLS has proved that the client has its key
	}
	p := d.find(ctx, sha256.Sum256(shown))
	switch {
	case p.user == "", (p.Kind == accounts.KindCertificate) != (token == ""): // a certificate is no secret
		return ctx, refused("the " + what + " was revoked, or is not of this cluster")
	case expired(p.Token):
		return ctx, refused("the " + what + " has expired")
	}
	if p.visit {
		ctx = caller.OnlyLooks(ctx, d.onlyLooks())
	}
	ctx, end := context.WithCancelCause(caller.As(context.WithValue(ctx, tokenKey{}, p.Token), p.user, p.rights))
	d.recheck(ctx, p, end)
	return ctx, nil
}

func refused(why string) error {
	return scstore.Hint(fmt.Errorf("%s: %w", why, scstore.ErrDenied), "log in with scstore login, or get a certificate with scstore nbd certificate")
}

// find looks a token up. Another host may have made an unknown one a moment ago. Without a state, all
// are unknown.
func (d authenticator) find(ctx context.Context, digest accounts.Digest) (p pass) {
	read := func(s *accounts.State) { p = d.passOf(s, digest) }
	if d.view(read) != nil || p.user != "" {
		return p
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	select {
	case d.catchUps <- struct{}{}:
		_ = d.current(ctx, read)
		<-d.catchUps
	case <-ctx.Done():
	}
	return p
}

// recheck ends a request or a connection when it has lost a right. The end of a certificate's life
// does not count, unless it is derived from a token: it would take the disk from a running guest.
func (d authenticator) recheck(ctx context.Context, was pass, end context.CancelCauseFunc) {
	time.AfterFunc(recheckPeriod, func() {
		var now pass
		switch {
		case ctx.Err() != nil:
		case d.view(func(s *accounts.State) { now = d.passOf(s, was.Digest) }) != nil:
			d.recheck(ctx, was, end)
		case now.user == "", !now.rights.Includes(was.rights), (now.Kind != accounts.KindCertificate || now.Parent != accounts.Digest{}) && expired(now.Token):
			end(refused("the account has lost a right"))
		default:
			d.recheck(ctx, was, end)
		}
	})
}
