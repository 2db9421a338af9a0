package openstack

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/asker"
	"scstore/internal/retry"
)

// token identifies a client. Its text is SECRET.METHOD.PROJECT: a token of scstore, how it was got, and the id of a project,
// which may be empty. Nothing signs the last two, because they only narrow the user's own roles. Tokens that
// were made from each other share the secret, and end together.
type token struct {
	secret, method string
	scope          string // id of the project
	user, project  string // their names
	rights         asker.Rights
}

var errUnknown = fail(http.StatusUnauthorized, "The request you have made requires authentication.")

// know returns the token with a text, and a context with its rights.
func (c *call) know(text string) (t token, ctx context.Context, err error) {
	parts := append(strings.SplitN(text, ".", 3), "", "")
	t = token{secret: parts[0], method: cmp.Or(parts[1], "token"), scope: parts[2]}
	if t.secret == "" || !slices.Contains([]string{"token", "password", credentialMethod}, t.method) {
		return t, nil, errUnknown
	}
	if ctx, err = c.Service.Known(c.ctx, c.r.TLS, t.secret); err != nil {
		return t, nil, errUnknown
	}
	all := asker.RightsOf(ctx)
	t.user, t.rights = asker.Of(ctx), asker.Rights{Cluster: all.Cluster, Projects: map[string]scstore.Role{}, Networks: map[string]scstore.Role{}}
	if t.scope == "" {
		return t, ctx, nil
	}
	c.namespace(func(s *meta.State) {
		t.project, _ = s.Accounts().ProjectName(t.scope)
		p, _ := s.Accounts().Project(t.project)
		for _, name := range p.Networks {
			t.rights.Networks[name] = all.Networks[name]
		}
		t.scope, t.rights.Projects[t.project] = p.ID.String(), all.Projects[t.project]
	})
	if t.project == "" || all.In(t.project) == scstore.RoleNone {
		return t, nil, fail(http.StatusUnauthorized, "User %s has no access to this project.", t.user)
	}
	return t, asker.As(ctx, t.user, t.rights), nil
}

// admit authenticates a request, and checks the access of its route.
func (c *call) admit(access Access) error {
	if c.ctx = asker.As(c.ctx, c.r.RemoteAddr, asker.Rights{}); access == Public {
		return nil
	}
	t, ctx, err := c.know(c.r.Header.Get("X-Auth-Token"))
	if err != nil {
		c.w.Header().Set("WWW-Authenticate", `Keystone uri="`+c.url("/v3")+`"`)
		return err
	}
	c.token, c.ctx = t, ctx
	reads := c.r.Method == http.MethodGet || c.r.Method == http.MethodHead
	switch {
	case access == Admin && !c.isAdmin() && (!reads || !c.rights.SeesAll()):
		return fail(http.StatusForbidden, "This needs a role in the whole cluster.")
	case access == Member && c.project == "":
		return fail(http.StatusUnauthorized, "This needs a token for a project. Set OS_PROJECT_NAME.")
	case reads:
		return nil
	case access == Member && c.changes(c.project) != nil:
		return c.changes(c.project)
	}
	return c.catchUp()
}

// catchUpLimit is how long a change waits for a leader.
const catchUpLimit = 20 * time.Second

// catchUp applies what other hosts have decided so far. The read outlasts a change of the voters or the leader.
func (c *call) catchUp() error {
	if c.Log.Read(retry.Begin(c.ctx, catchUpLimit, nil), meta.GroupNamespace, func(*meta.State) {}) != nil {
		return scstore.Hint(scstore.ErrNoMajority, "nothing was changed; see scstore status")
	}
	return nil
}

// named is a user, a project or a domain.
type named struct {
	ID     string `json:"id,omitempty"`
	Name   string `json:"name,omitempty"`
	Domain *named `json:"domain,omitempty"`
}

var domain = named{ID: "default", Name: "Default"}

// elsewhere reports whether it is of another domain than the only one.
func (n named) elsewhere() bool {
	return n.Domain != nil && !strings.EqualFold(cmp.Or(n.Domain.ID, n.Domain.Name), domain.ID)
}

type login struct {
	Identity struct {
		Methods  []string `json:"methods"`
		Password struct {
			User struct {
				named
				Password string `json:"password"`
			} `json:"user"`
		} `json:"password"`
		Token      named           `json:"token"`
		Credential credentialLogin `json:"application_credential"`
	} `json:"identity"`
	Scope json.RawMessage `json:"scope"`
}

func issueToken(c *call) (any, error) {
	var req login
	if err := c.read("auth", &req); err != nil {
		return nil, err
	}
	var scope struct{ Project, Domain *named }
	_ = json.Unmarshal(req.Scope, &scope) // "unscoped" is none, and so is the system: the roles in the cluster always count
	method, secret := strings.Join(req.Identity.Methods, "+"), ""
	switch user := req.Identity.Password.User; method {
	case "token":
		secret, _, _ = strings.Cut(req.Identity.Token.ID, ".")
	case "password":
		if user.elsewhere() {
			return nil, errUnknown
		} else if user.ID != "" {
			c.namespace(func(s *meta.State) { user.Name, _ = s.Accounts().UserName(user.ID) })
		}
		got, err := c.Service.Login(c.ctx, api.Login{User: user.Name, Password: user.Password}, c.r.RemoteAddr)
		if errors.Is(err, scstore.ErrDenied) {
			return nil, errUnknown
		} else if err != nil {
			return nil, err
		}
		secret = got.Text
	case credentialMethod:
		if scope.Project != nil || scope.Domain != nil {
			return nil, fail(http.StatusUnauthorized, "Application credentials cannot request a scope.")
		}
		return c.handOut(req.Identity.Credential.token(c))
	default:
		return nil, fail(http.StatusUnauthorized, "scstore knows the methods password, token and application_credential.")
	}
	text := secret + "." + method + "."
	if p := scope.Project; p != nil && !p.elsewhere() {
		text += cmp.Or(p.ID, c.projectID(p.Name), "/") // no project has this name
	} else if p != nil || scope.Domain != nil {
		return nil, fail(http.StatusUnauthorized, "There is one domain, default, and tokens are for projects.")
	}
	return c.handOut(text)
}

// handOut answers with a token if it is valid.
func (c *call) handOut(text string) (any, error) {
	t, _, err := c.know(text)
	if err != nil {
		return nil, err
	}
	c.w.Header().Set("X-Subject-Token", text)
	return c.describeToken(t), nil
}

// stored returns the record of a token's secret.
func (c *call) stored(t token) (stored accounts.Token) {
	c.namespace(func(s *meta.State) { _, stored, _ = s.Accounts().TokenUser(sha256.Sum256([]byte(t.secret))) })
	return stored
}

type tokenBody struct {
	Methods   []string  `json:"methods"`
	User      tokenUser `json:"user"`
	AuditIDs  []string  `json:"audit_ids"`
	IssuedAt  string    `json:"issued_at"`
	ExpiresAt string    `json:"expires_at"`
	Project   *named    `json:"project,omitempty"`
	Roles     []named   `json:"roles,omitempty"`
	Catalog   []offer   `json:"catalog,omitempty"`

	Credential *tokenCredential `json:"application_credential,omitempty"`
}

type tokenCredential struct {
	named
	Restricted bool `json:"restricted"`
}

type tokenUser struct {
	named
	PasswordExpiresAt *string `json:"password_expires_at"`
}

func (c *call) describeToken(t token) object {
	stored := c.stored(t)
	at := func(ms int64) string { return micro(time.UnixMilli(ms)) + "Z" }
	body := tokenBody{
		Methods: []string{t.method}, User: tokenUser{named: named{c.userID(t.user), t.user, &domain}},
		AuditIDs: []string{stored.Digest.ID()}, IssuedAt: at(stored.CreatedAtMs), ExpiresAt: at(stored.ExpiresAtMs),
	}
	if t.project != "" {
		body.Project = &named{t.scope, t.project, &domain}
	}
	if t.project != "" || t.rights.SeesAll() {
		body.Roles, body.Catalog = rolesOf(t.rights.Cluster, t.rights.In(t.project)), c.catalog(t.scope)
	}
	if k, is := c.credentialOf(t); is && k.ID != "" {
		body.Credential = &tokenCredential{named{ID: k.ID, Name: k.Name}, !k.Unrestricted}
	}
	return object{"token": body}
}

// subject returns the token that a request asks about. Users may only ask about their own.
func (c *call) subject() (token, error) {
	text := c.r.Header.Get("X-Subject-Token")
	t, _, err := c.know(text)
	if err != nil || t.user != c.user && !c.isAdmin() {
		return t, missing("Token", "")
	}
	c.w.Header().Set("X-Subject-Token", text)
	return t, nil
}

func validateToken(c *call) (any, error) {
	t, err := c.subject()
	if err != nil {
		return nil, err
	}
	return c.describeToken(t), nil
}

func revokeToken(c *call) (any, error) {
	t, err := c.subject()
	if err != nil {
		return nil, err
	}
	if k, _ := c.credentialOf(t); k.ID != "" {
		return nil, fail(http.StatusForbidden, "The tokens of an application credential end with it. Delete the credential.")
	}
	return nothing(c.Service.RemoveUserToken(context.WithoutCancel(c.ctx), c.stored(t).Digest.ID()))
}

// offer is a service in the catalog.
type offer struct {
	ID        string     `json:"id"`
	Type      string     `json:"type"`
	Name      string     `json:"name"`
	Endpoints []endpoint `json:"endpoints"`
}

type endpoint struct {
	ID        string `json:"id"`
	Interface string `json:"interface"`
	Region    string `json:"region"`
	RegionID  string `json:"region_id"`
	URL       string `json:"url"`
}

func (c *call) catalog(project string) (list []offer) {
	volumes := strings.TrimSuffix("/volume/v3/"+project, "/")
	for _, s := range [][3]string{
		{"identity", "keystone", "/v3"}, {"compute", "nova", "/compute/v2.1"}, {"image", "glance", "/image"},
		{"volumev3", "cinderv3", volumes}, {"block-storage", "cinder", volumes}, {"network", "neutron", "/network"},
	} {
		o := offer{ID: derivedID(s[0]), Type: s[0], Name: s[1]}
		for _, face := range []string{"public", "internal", "admin"} {
			o.Endpoints = append(o.Endpoints, endpoint{derivedID(s[0], face), face, region, region, c.url(s[2])})
		}
		list = append(list, o)
	}
	return list
}
