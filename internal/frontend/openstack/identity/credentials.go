package identity

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// credential is the record of an application credential.
type credential struct {
	cloud.Head
	User         string // its id
	Token        string // the id of scstore's token
	Role         scstore.Role
	Roles        []string  // as they were named
	Expires      time.Time `json:",omitzero"`
	Unrestricted bool      `json:",omitempty"` // it may make and delete others
}

// credentialTable has the records.
var credentialTable = &cloud.Table[credential]{Kind: "Application credential"}

func credentialToken(id, secret string) string {
	return fmt.Sprintf("scs_%x", sha256.Sum256([]byte(id+"\x00"+secret)))
}

func credentialRoutes(r cloud.Router) {
	r = r.Below("/users/{user}/application_credentials")
	r.Add(cloud.Unscoped, "GET ", http.StatusOK, listCredentials)
	r.Add(cloud.Unscoped, "GET /{id}", http.StatusOK, func(c *cloud.Call) (any, error) {
		k, err := getCredential(c, c.ID())
		return cloud.Object{cloud.CredentialMethod: describeCredential(c, k)}, err
	})
	r.Add(cloud.Unscoped, "POST ", http.StatusCreated, createCredential)
	r.Add(cloud.Unscoped, "DELETE /{id}", http.StatusNoContent, deleteCredential)
}

// isValid reports whether the token of a credential still exists: scstore token rm ends it too.
func isValid(c *cloud.Call, k credential) (is bool) {
	c.Namespace(func(s *meta.State) {
		name, _ := s.Accounts().UserName(k.User)
		u, _ := s.Accounts().User(name)
		is = slices.ContainsFunc(u.Tokens, func(t accounts.Token) bool { return t.Digest.ID() == k.Token })
	})
	return is
}

// ownCredentials returns those of the user in the path.
func ownCredentials(c *cloud.Call) ([]credential, error) {
	user := c.Request.PathValue("user")
	if user != c.UserID(c.User) && !c.IsAdmin() {
		return nil, cloud.Fail(http.StatusForbidden, "Only an admin may see the application credentials of others.")
	}
	return seq.Where(credentialTable.All(c), func(k credential) bool {
		return k.User == user && isValid(c, k) && (c.Method != cloud.CredentialMethod || k.Project == c.Project)
	}), nil
}

func getCredential(c *cloud.Call, id string) (credential, error) {
	list, err := ownCredentials(c)
	k, found := seq.Find(list, func(k credential) bool { return k.ID == id })
	if !found {
		err = cmp.Or(err, cloud.Missing("Application Credential", id))
	}
	return k, err
}

type credentialBody struct {
	ID           string        `json:"id"`
	Name         string        `json:"name"`
	Description  *string       `json:"description"`
	User         string        `json:"user_id"`
	Project      string        `json:"project_id"`
	Expires      *string       `json:"expires_at"`
	Unrestricted bool          `json:"unrestricted"`
	Roles        []cloud.Named `json:"roles"`
	Links        struct{}      `json:"links"`
	Secret       string        `json:"secret,omitempty"`
}

func describeCredential(c *cloud.Call, k credential) credentialBody {
	body := credentialBody{ID: k.ID, Name: k.Name, Description: cloud.OrNull(k.Description), User: k.User, Project: k.Owner, Unrestricted: k.Unrestricted}
	if body.Roles = seq.Map(k.Roles, roleNamed); !k.Expires.IsZero() {
		body.Expires = new(cloud.Micro(k.Expires))
	}
	return body
}

func listCredentials(c *cloud.Call) (any, error) {
	list, err := ownCredentials(c)
	body, unfound := searched(c, cloud.CredentialMethod+"s", seq.Map(list, cloud.Bind(c, describeCredential)))
	return body, cmp.Or(err, unfound)
}

// managesCredentials returns an error for the token of a credential that is restricted.
func managesCredentials(c *cloud.Call) error {
	if k, is := credentialOf(c, c.Token); is && !k.Unrestricted {
		return cloud.Fail(http.StatusForbidden, "Using method '%s' is not allowed for managing additional application credentials.", cloud.CredentialMethod)
	}
	return nil
}

// credentialOf returns the credential behind a token, whichever method its text claims.
func credentialOf(c *cloud.Call, t cloud.Token) (credential, bool) {
	stored := storedToken(c, t)
	k, _ := seq.Find(credentialTable.All(c), func(k credential) bool { return k.Token == stored.Digest.ID() })
	return k, stored.Scope != accounts.Scope{}
}

type credentialRequest struct {
	Name         string        `json:"name"`
	Description  string        `json:"description"`
	Secret       string        `json:"secret"`
	Expires      string        `json:"expires_at"`
	Roles        []cloud.Named `json:"roles"`
	Unrestricted bool          `json:"unrestricted"`
}

// roles returns the names of the roles that a request asks for, and the highest. A credential has none in the cluster.
func (req credentialRequest) roles(has scstore.Role) (names []string, highest scstore.Role, err error) {
	held := rolesOf(scstore.RoleNone, has)
	if len(req.Roles) == 0 {
		req.Roles = held
	}
	for _, asked := range req.Roles {
		r, found := seq.Find(held, func(r cloud.Named) bool { return r.ID == asked.ID || r.Name == asked.Name })
		if !found {
			return nil, 0, cloud.Bad("Invalid application credential: it can have only your roles in the project, and not %.40q.", cmp.Or(asked.Name, asked.ID))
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
func newCredential(c *cloud.Call, req credentialRequest) (k credential, err error) {
	k = credential{Head: c.NewHead(req.Name), User: c.UserID(c.User), Unrestricted: req.Unrestricted}
	k.ID, k.Description, k.Owner = strings.ReplaceAll(k.ID, "-", ""), req.Description, c.Scope
	if k.Roles, k.Role, err = req.roles(c.Rights.In(c.Project)); err == nil && req.Expires != "" {
		k.Expires, err = cloud.ParseTime(req.Expires)
	}
	others, unread := ownCredentials(c)
	restricted, unnamed, unfit := managesCredentials(c), cloud.CheckText("name", k.Name, true), k.Check()
	switch err = cmp.Or(err, unread, restricted, unnamed, unfit); {
	case err != nil:
	case c.Request.PathValue("user") != k.User, c.Project == "":
		err = cloud.Fail(http.StatusForbidden, "Users make their own application credentials, with a token for a project.")
	case len(req.Secret) < cloud.MinSecret:
		err = cloud.Bad("A secret has at least %d characters. Leave it out to get a random one.", cloud.MinSecret)
	case req.Expires != "" && !k.Expires.After(cloud.Now()):
		err = cloud.Bad("The expires_at of an application credential must be in the future.")
	case slices.ContainsFunc(others, func(other credential) bool { return other.Name == k.Name }):
		err = cloud.Conflict("An application credential with that name already exists.")
	}
	return k, err
}

// createCredential makes the token first. After a crash before the record, scstore token ls has a token whose secret
// nobody knows.
func createCredential(c *cloud.Call) (any, error) {
	var req credentialRequest
	if err := c.Read(cloud.CredentialMethod, &req); err != nil {
		return nil, err
	}
	req.Secret = cmp.Or(req.Secret, rand.Text()+rand.Text())
	k, err := newCredential(c, req)
	if err != nil {
		return nil, err
	}
	want := api.NewUserToken{Valid: cloud.CredentialLife, Note: "application credential " + cloud.Slug(k.Name, k.ID), Project: c.Project, Role: k.Role, Secret: credentialToken(k.ID, req.Secret)}
	if parent, is := credentialOf(c, c.Token); !k.Expires.IsZero() {
		want.Valid = k.Expires.Sub(cloud.Now())
	} else if is {
		want.Valid, k.Expires = time.UnixMilli(storedToken(c, c.Token).ExpiresAtMs).Sub(cloud.Now())-time.Minute, parent.Expires
	}
	t, err := c.Service.NewUserToken(c.Ctx, want)
	if err != nil {
		return nil, scstore.Hint(err, "to create a credential that outlives your token, log in with a password first, and create it within an hour")
	}
	k.Token = t.ID
	body := describeCredential(c, k)
	body.Secret = req.Secret
	return cloud.Object{cloud.CredentialMethod: body}, credentialTable.Add(c, k)
}

func deleteCredential(c *cloud.Call) (any, error) {
	k, err := getCredential(c, c.ID())
	if err == nil {
		err = managesCredentials(c)
	}
	if err == nil {
		_, err = c.Service.RemoveUserToken(c.Ctx, k.Token)
	}
	if err != nil {
		return nil, err
	}
	return nil, credentialTable.Remove(c, k.ID)
}

// credentialLogin names a credential by its id, or by its name and its user.
type credentialLogin struct {
	cloud.Named
	User   cloud.Named `json:"user"`
	Secret string      `json:"secret"`
}

// token returns the text of the token that a login stands for. It is unknown if the secret is wrong.
func (req credentialLogin) token(c *cloud.Call) string {
	user := cmp.Or(req.User.ID, c.UserID(req.User.Name))
	is := func(k credential) bool {
		return k.ID == req.ID || req.ID == "" && k.Name == req.Name && k.User == user && isValid(c, k)
	}
	if !slices.ContainsFunc(credentialTable.All(c), is) {
		waiting, cancel := c.Within(2 * time.Second)
		defer cancel()
		_ = waiting.CatchUp() // another host may have made it a moment ago
	}
	k, _ := seq.Find(credentialTable.All(c), is)
	return credentialToken(k.ID, req.Secret) + "." + cloud.CredentialMethod + "." + k.Owner
}

// Tidy removes the records of those whose tokens are gone.
func Tidy(c *cloud.Call) (err error) {
	for _, k := range seq.Where(credentialTable.All(c), func(k credential) bool { return !isValid(c, k) }) {
		err = errors.Join(err, credentialTable.Remove(c, k.ID))
	}
	return errors.Join(err, credentialTable.DropOrphans(c))
}
