package cloud

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
)

// An application credential is a token of scstore that is limited to one project. The token's text follows from the
// credential's id and its secret, neither of which is stored with it.
const (
	CredentialMethod = "application_credential"
	CredentialLife   = 3650 * 24 * time.Hour // of one without expires_at
	MinSecret        = 12                    // characters
)

// Token identifies a client. Its text is SECRET.METHOD.PROJECT: a token of scstore, how it was got, and the id of a project,
// which may be empty. Nothing signs the last two, because they only narrow the user's own roles. Tokens that
// were made from each other share the secret, and end together.
type Token struct {
	Secret, Method string
	Scope          string // id of the project
	User, Project  string // their names
	Rights         caller.Rights
}

// ErrUnknown is the answer to a wrong token or password.
var ErrUnknown = Fail(http.StatusUnauthorized, "The request you have made requires authentication.")

// Know returns the token with a text, and a context with its rights.
func (c *Call) Know(text string) (t Token, ctx context.Context, err error) {
	parts := append(strings.SplitN(text, ".", 3), "", "")
	t = Token{Secret: parts[0], Method: cmp.Or(parts[1], "token"), Scope: parts[2]}
	if t.Secret == "" || !slices.Contains([]string{"token", "password", CredentialMethod}, t.Method) {
		return t, nil, ErrUnknown
	}
	if ctx, err = c.Service.Known(c.Ctx, c.Request.TLS, t.Secret); err != nil {
		return t, nil, ErrUnknown
	}
	all := caller.RightsOf(ctx)
	t.User, t.Rights = caller.Of(ctx), caller.Rights{Cluster: all.Cluster, Projects: map[string]scstore.Role{}, Networks: map[string]scstore.Role{}}
	if t.Scope == "" {
		return t, ctx, nil
	}
	c.Namespace(func(s *meta.State) {
		t.Project, _ = s.Accounts().ProjectName(t.Scope)
		p, _ := s.Accounts().Project(t.Project)
		for _, name := range p.Networks {
			t.Rights.Networks[name] = all.Networks[name]
		}
		t.Scope, t.Rights.Projects[t.Project] = p.ID.String(), all.Projects[t.Project]
	})
	if t.Project == "" || all.In(t.Project) == scstore.RoleNone {
		return t, nil, Fail(http.StatusUnauthorized, "User %s has no access to this project.", t.User)
	}
	return t, caller.As(ctx, t.User, t.Rights), nil
}

// admit authenticates a request, and checks the access of its route.
func (c *Call) admit(access Access) error {
	if c.Ctx = caller.As(c.Ctx, c.Request.RemoteAddr, caller.Rights{}); access == Public {
		return nil
	}
	t, ctx, err := c.Know(c.Request.Header.Get("X-Auth-Token"))
	if err != nil {
		c.Writer.Header().Set("WWW-Authenticate", `Keystone uri="`+c.URL("/v3")+`"`)
		return err
	}
	c.Token, c.Ctx = t, ctx
	reads := c.Request.Method == http.MethodGet || c.Request.Method == http.MethodHead
	switch {
	case access == Admin && !c.IsAdmin() && (!reads || !c.Rights.SeesAll()):
		return Fail(http.StatusForbidden, "This needs a role in the whole cluster.")
	case access == Member && c.Project == "":
		return Fail(http.StatusUnauthorized, "This needs a token for a project. Set OS_PROJECT_NAME.")
	case reads:
		return nil
	case caller.MayChange(ctx) != nil:
		return caller.MayChange(ctx)
	case access == Member && c.Changes(c.Project) != nil:
		return c.Changes(c.Project)
	}
	return c.CatchUp()
}

// catchUpLimit is how long a change waits for a leader.
const catchUpLimit = 20 * time.Second

// CatchUp applies what other hosts have decided so far. The read outlasts a change of the voters or the leader.
func (c *Call) CatchUp() error {
	if c.Log.Read(retry.Begin(c.Ctx, catchUpLimit, nil), meta.GroupNamespace, func(*meta.State) {}) != nil {
		return scstore.Hint(scstore.ErrNoMajority, "nothing was changed; see scstore status")
	}
	return nil
}

// Named is a user, a project or a domain.
type Named struct {
	ID     string `json:"id,omitempty"`
	Name   string `json:"name,omitempty"`
	Domain *Named `json:"domain,omitempty"`
}

// Domain is the only one.
var Domain = Named{ID: "default", Name: "Default"}

// Elsewhere reports whether it is of another domain than the only one.
func (n Named) Elsewhere() bool {
	return n.Domain != nil && !strings.EqualFold(cmp.Or(n.Domain.ID, n.Domain.Name), Domain.ID)
}
