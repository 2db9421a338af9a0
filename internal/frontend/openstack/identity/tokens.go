package identity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
)

type login struct {
	Identity struct {
		Methods  []string `json:"methods"`
		Password struct {
			User struct {
				cloud.Named
				Password string `json:"password"`
			} `json:"user"`
		} `json:"password"`
		Token      cloud.Named     `json:"token"`
		Credential credentialLogin `json:"application_credential"`
	} `json:"identity"`
	Scope json.RawMessage `json:"scope"`
}

func issueToken(c *cloud.Call) (any, error) {
	var req login
	if err := c.Read("auth", &req); err != nil {
		return nil, err
	}
	var scope struct{ Project, Domain *cloud.Named }
	_ = json.Unmarshal(req.Scope, &scope) // "unscoped" is none, and so is the system: the roles in the cluster always count
	method, secret := strings.Join(req.Identity.Methods, "+"), ""
	switch user := req.Identity.Password.User; method {
	case "token":
		secret, _, _ = strings.Cut(req.Identity.Token.ID, ".")
	case "password":
		if user.Elsewhere() {
			return nil, cloud.ErrUnknown
		} else if user.ID != "" {
			c.Namespace(func(s *meta.State) { user.Name, _ = s.Accounts().UserName(user.ID) })
		}
		got, err := c.Service.Login(c.Ctx, api.Login{User: user.Name, Password: user.Password}, c.Request.RemoteAddr)
		if errors.Is(err, scstore.ErrDenied) {
			return nil, cloud.ErrUnknown
		} else if err != nil {
			return nil, err
		}
		secret = got.Text
	case cloud.CredentialMethod:
		if scope.Project != nil || scope.Domain != nil {
			return nil, cloud.Fail(http.StatusUnauthorized, "Application credentials cannot request a scope.")
		}
		return handOut(c, req.Identity.Credential.token(c))
	default:
		return nil, cloud.Fail(http.StatusUnauthorized, "scstore knows the methods password, token and application_credential.")
	}
	text := secret + "." + method + "."
	if p := scope.Project; p != nil && !p.Elsewhere() {
		text += cmp.Or(p.ID, c.ProjectID(p.Name), "/") // no project has this name
	} else if p != nil || scope.Domain != nil {
		return nil, cloud.Fail(http.StatusUnauthorized, "There is one domain, default, and tokens are for projects.")
	}
	return handOut(c, text)
}

// handOut answers with a token if it is valid.
func handOut(c *cloud.Call, text string) (any, error) {
	t, _, err := c.Know(text)
	if err != nil {
		return nil, err
	}
	c.Writer.Header().Set("X-Subject-Token", text)
	return describeToken(c, t), nil
}

// storedToken returns the record of a token's secret.
func storedToken(c *cloud.Call, t cloud.Token) (stored accounts.Token) {
	c.Namespace(func(s *meta.State) { _, stored, _ = s.Accounts().TokenUser(sha256.Sum256([]byte(t.Secret))) })
	return stored
}

type tokenBody struct {
	Methods   []string      `json:"methods"`
	User      tokenUser     `json:"user"`
	AuditIDs  []string      `json:"audit_ids"`
	IssuedAt  string        `json:"issued_at"`
	ExpiresAt string        `json:"expires_at"`
	Project   *cloud.Named  `json:"project,omitempty"`
	Roles     []cloud.Named `json:"roles,omitempty"`
	Catalog   []offer       `json:"catalog,omitempty"`

	Credential *tokenCredential `json:"application_credential,omitempty"`
}

type tokenCredential struct {
	cloud.Named
	Restricted bool `json:"restricted"`
}

type tokenUser struct {
	cloud.Named
	PasswordExpiresAt *string `json:"password_expires_at"`
}

func describeToken(c *cloud.Call, t cloud.Token) cloud.Object {
	stored := storedToken(c, t)
	at := func(ms int64) string { return cloud.Micro(time.UnixMilli(ms)) + "Z" }
	body := tokenBody{
		Methods: []string{t.Method}, User: tokenUser{Named: cloud.Named{ID: c.UserID(t.User), Name: t.User, Domain: &cloud.Domain}},
		AuditIDs: []string{stored.Digest.ID()}, IssuedAt: at(stored.CreatedAtMs), ExpiresAt: at(stored.ExpiresAtMs),
	}
	if t.Project != "" {
		body.Project = &cloud.Named{ID: t.Scope, Name: t.Project, Domain: &cloud.Domain}
	}
	if t.Project != "" || t.Rights.SeesAll() {
		body.Roles, body.Catalog = rolesOf(t.Rights.Cluster, t.Rights.In(t.Project)), serviceCatalog(c, t.Scope)
	}
	if k, is := credentialOf(c, t); is && k.ID != "" {
		body.Credential = &tokenCredential{cloud.Named{ID: k.ID, Name: k.Name}, !k.Unrestricted}
	}
	return cloud.Object{"token": body}
}

// subjectToken returns the token that a request asks about. Users may only ask about their own.
func subjectToken(c *cloud.Call) (cloud.Token, error) {
	text := c.Request.Header.Get("X-Subject-Token")
	t, _, err := c.Know(text)
	if err != nil || t.User != c.User && !c.IsAdmin() {
		return t, cloud.Missing("Token", "")
	}
	c.Writer.Header().Set("X-Subject-Token", text)
	return t, nil
}

func validateToken(c *cloud.Call) (any, error) {
	t, err := subjectToken(c)
	if err != nil {
		return nil, err
	}
	return describeToken(c, t), nil
}

func revokeToken(c *cloud.Call) (any, error) {
	t, err := subjectToken(c)
	if err != nil {
		return nil, err
	}
	if k, _ := credentialOf(c, t); k.ID != "" {
		return nil, cloud.Fail(http.StatusForbidden, "The tokens of an application credential end with it. Delete the credential.")
	}
	return cloud.Nothing(c.Service.RemoveUserToken(context.WithoutCancel(c.Ctx), storedToken(c, t).Digest.ID()))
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

func serviceCatalog(c *cloud.Call, project string) (list []offer) {
	volumes := strings.TrimSuffix("/volume/v3/"+project, "/")
	for _, s := range [][3]string{
		{"identity", "keystone", "/v3"}, {"compute", "nova", "/compute/v2.1"}, {"image", "glance", "/image"},
		{"volumev3", "cinderv3", volumes}, {"block-storage", "cinder", volumes}, {"network", "neutron", "/network"},
	} {
		o := offer{ID: cloud.DerivedID(s[0]), Type: s[0], Name: s[1]}
		for _, face := range []string{"public", "internal", "admin"} {
			o.Endpoints = append(o.Endpoints, endpoint{cloud.DerivedID(s[0], face), face, cloud.RegionName, cloud.RegionName, c.URL(s[2])})
		}
		list = append(list, o)
	}
	return list
}
