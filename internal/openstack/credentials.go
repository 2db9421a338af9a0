package openstack

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
)

// An application credential is a token of scstore that is limited to one project. The token's text follows from the
// credential's id and its secret, neither of which is stored with it.
const (
	credentialMethod = "application_credential"
	credentialLife   = 3650 * 24 * time.Hour // of one without expires_at
	minSecret        = 12                    // characters
)

// credential is the record of an application credential.
type credential struct {
	head
	User         string // its id
	Token        string // the id of scstore's token
	Role         scstore.Role
	Roles        []string  // as they were named
	Expires      time.Time `json:",omitzero"`
	Unrestricted bool      `json:",omitempty"` // it may make and delete others
}

func credentialToken(id, secret string) string {
	return fmt.Sprintf("scs_%x", sha256.Sum256([]byte(id+"\x00"+secret)))
}

func credentialRoutes(r router) {
	r = r.below("/users/{user}/application_credentials")
	r.add(Unscoped, "GET ", http.StatusOK, listCredentials)
	r.add(Unscoped, "GET /{id}", http.StatusOK, func(c *call) (any, error) {
		k, err := getCredential(c, c.id())
		return object{credentialMethod: c.describeCredential(k)}, err
	})
	r.add(Unscoped, "POST ", http.StatusCreated, createCredential)
	r.add(Unscoped, "DELETE /{id}", http.StatusNoContent, deleteCredential)
}

// isValid reports whether the token of a credential still exists: scstore token rm ends it too.
func (c *cloud) isValid(k credential) (is bool) {
	c.namespace(func(s *meta.State) {
		name, _ := s.Accounts().UserName(k.User)
		u, _ := s.Accounts().User(name)
		is = slices.ContainsFunc(u.Tokens, func(t accounts.Token) bool { return t.Digest.ID() == k.Token })
	})
	return is
}

// ownCredentials returns those of the user in the path.
func (c *call) ownCredentials() ([]credential, error) {
	user := c.r.PathValue("user")
	if user != c.userID(c.user) && !c.isAdmin() {
		return nil, fail(http.StatusForbidden, "Only an admin may see the application credentials of others.")
	}
	return where(c.credentials.all(), func(k credential) bool {
		return k.User == user && c.isValid(k) && (c.method != credentialMethod || k.Project == c.project)
	}), nil
}

func getCredential(c *call, id string) (credential, error) {
	list, err := c.ownCredentials()
	k, found := find(list, func(k credential) bool { return k.ID == id })
	if !found {
		err = cmp.Or(err, missing("Application Credential", id))
	}
	return k, err
}

type credentialBody struct {
	ID           string   `json:"id"`
	Name         string   `json:"name"`
	Description  *string  `json:"description"`
	User         string   `json:"user_id"`
	Project      string   `json:"project_id"`
	Expires      *string  `json:"expires_at"`
	Unrestricted bool     `json:"unrestricted"`
	Roles        []named  `json:"roles"`
	Links        struct{} `json:"links"`
	Secret       string   `json:"secret,omitempty"`
}

func (c *call) describeCredential(k credential) credentialBody {
	body := credentialBody{ID: k.ID, Name: k.Name, Description: orNull(k.Description), User: k.User, Project: k.Owner, Unrestricted: k.Unrestricted}
	if body.Roles = convert(k.Roles, roleNamed); !k.Expires.IsZero() {
		body.Expires = new(micro(k.Expires))
	}
	return body
}

func listCredentials(c *call) (any, error) {
	list, err := c.ownCredentials()
	found, _, unfound := search(c, credentialBody{}, convert(list, c.describeCredential))
	return c.collection(credentialMethod+"s", found), cmp.Or(err, unfound)
}

// managesCredentials returns an error for the token of a credential that is restricted.
func (c *call) managesCredentials() error {
	if k, is := c.credentialOf(c.token); is && !k.Unrestricted {
		return fail(http.StatusForbidden, "Using method '%s' is not allowed for managing additional application credentials.", credentialMethod)
	}
	return nil
}

// credentialOf returns the credential behind a token, whichever method its text claims.
func (c *call) credentialOf(t token) (credential, bool) {
	stored := c.stored(t)
	k, _ := find(c.credentials.all(), func(k credential) bool { return k.Token == stored.Digest.ID() })
	return k, stored.Scope != accounts.Scope{}
}

type credentialRequest struct {
	Name         string  `json:"name"`
	Description  string  `json:"description"`
	Secret       string  `json:"secret"`
	Expires      string  `json:"expires_at"`
	Roles        []named `json:"roles"`
	Unrestricted bool    `json:"unrestricted"`
}

// roles returns the names of the roles that a request asks for, and the highest. A credential has none in the cluster.
func (req credentialRequest) roles(has scstore.Role) (names []string, highest scstore.Role, err error) {
	held := rolesOf(scstore.RoleNone, has)
	if len(req.Roles) == 0 {
		req.Roles = held
	}
	for _, asked := range req.Roles {
		r, found := find(held, func(r named) bool { return r.ID == asked.ID || r.Name == asked.Name })
		if !found {
			return nil, 0, bad("Invalid application credential: it can have only your roles in the project, and not %.40q.", cmp.Or(asked.Name, asked.ID))
		}
		names = append(names, r.Name)
		for role, name := range roleNames {
			if name == r.Name {
				highest = max(highest, role)
			}
		}
	}
	return names, highest, nil
}

// newCredential checks a request.
func (c *call) newCredential(req credentialRequest) (k credential, err error) {
	k = credential{head: c.newHead(req.Name), User: c.userID(c.user), Unrestricted: req.Unrestricted}
	k.ID, k.Description, k.Owner = strings.ReplaceAll(k.ID, "-", ""), req.Description, c.scope
	if k.Roles, k.Role, err = req.roles(c.rights.In(c.project)); err == nil && req.Expires != "" {
		k.Expires, err = parseTime(req.Expires)
	}
	others, unread := c.ownCredentials()
	switch err = cmp.Or(err, unread, c.managesCredentials(), checkText("name", k.Name, true), k.check()); {
	case err != nil:
	case c.r.PathValue("user") != k.User, c.project == "":
		err = fail(http.StatusForbidden, "Users make their own application credentials, with a token for a project.")
	case len(req.Secret) < minSecret:
		err = bad("A secret has at least %d characters. Leave it out to get a random one.", minSecret)
	case req.Expires != "" && !k.Expires.After(now()):
		err = bad("The expires_at of an application credential must be in the future.")
	case slices.ContainsFunc(others, func(other credential) bool { return other.Name == k.Name }):
		err = conflict("An application credential with that name already exists.")
	}
	return k, err
}

// createCredential makes the token first. After a crash before the record, scstore token ls has a token whose secret
// nobody knows.
func createCredential(c *call) (any, error) {
	var req credentialRequest
	if err := c.read(credentialMethod, &req); err != nil {
		return nil, err
	}
	req.Secret = cmp.Or(req.Secret, rand.Text()+rand.Text())
	k, err := c.newCredential(req)
	if err != nil {
		return nil, err
	}
	want := api.NewUserToken{Valid: credentialLife, Note: "application credential " + slug(k.Name, k.ID), Project: c.project, Role: k.Role, Secret: credentialToken(k.ID, req.Secret)}
	if parent, is := c.credentialOf(c.token); !k.Expires.IsZero() {
		want.Valid = k.Expires.Sub(now())
	} else if is {
		want.Valid, k.Expires = time.UnixMilli(c.stored(c.token).ExpiresAtMs).Sub(now())-time.Minute, parent.Expires
	}
	t, err := c.Service.NewUserToken(c.ctx, want)
	if err != nil {
		return nil, scstore.Hint(err, "a credential outlives the token that makes it only within an hour of a login with a password")
	}
	k.Token = t.ID
	body := c.describeCredential(k)
	body.Secret = req.Secret
	return object{credentialMethod: body}, c.credentials.add(c, k)
}

func deleteCredential(c *call) (any, error) {
	k, err := getCredential(c, c.id())
	if err = cmp.Or(err, c.managesCredentials()); err == nil {
		_, err = c.Service.RemoveUserToken(c.ctx, k.Token)
	}
	if err != nil {
		return nil, err
	}
	return nil, c.credentials.remove(c, k.ID)
}

// credentialLogin names a credential by its id, or by its name and its user.
type credentialLogin struct {
	named
	User   named  `json:"user"`
	Secret string `json:"secret"`
}

// token returns the text of the token that a login stands for. It is unknown if the secret is wrong.
func (req credentialLogin) token(c *call) string {
	user := cmp.Or(req.User.ID, c.userID(req.User.Name))
	is := func(k credential) bool {
		return k.ID == req.ID || req.ID == "" && k.Name == req.Name && k.User == user && c.isValid(k)
	}
	if !slices.ContainsFunc(c.credentials.all(), is) {
		waiting, cancel := c.within(2 * time.Second)
		defer cancel()
		_ = waiting.catchUp() // another host may have made it a moment ago
	}
	k, _ := find(c.credentials.all(), is)
	return credentialToken(k.ID, req.Secret) + "." + credentialMethod + "." + k.Owner
}

// forgetCredentials removes the records of those whose tokens are gone.
func (c *call) forgetCredentials() (err error) {
	for _, k := range where(c.credentials.all(), func(k credential) bool { return !c.isValid(k) }) {
		err = cmp.Or(err, c.credentials.remove(c, k.ID))
	}
	return err
}
