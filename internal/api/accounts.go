package api

import (
	"context"
	"net/http"
	"time"

	"scstore"
)

// Accounts manages users, their tokens, and projects. Changes are durable when they return. The first one
// needs all hosts, with this release or a later one; else it returns ErrBusy.
type Accounts interface {
	// Login returns a token for a user's password. address is the client's, as HOST:PORT. Errors:
	// ErrDenied; ErrBusy for a while after several wrong passwords.
	Login(ctx context.Context, req Login, address string) (UserToken, error)
	// Users lists the users by name.
	Users(ctx context.Context) ([]User, error)
	// AddUser adds a user. Errors: ErrExists, ErrInvalid, ErrNoSpace, ErrNotFound (the project).
	AddUser(ctx context.Context, req AddUser) (User, error)
	// RemoveUser removes a user with all tokens and certificates. Errors: ErrNotFound.
	RemoveUser(ctx context.Context, name string, dryRun bool) (User, error)
	// SetPassword sets a password and ends the user's logins. Errors: ErrNotFound, ErrInvalid; those
	// of Login for the old one.
	SetPassword(ctx context.Context, name string, req Password) error
	// SetRole gives or takes a role. It can be repeated. Errors: ErrNotFound.
	SetRole(ctx context.Context, name string, req Membership) error
	// UserTokens lists tokens, logins and certificates that have not expired, by user and age.
	UserTokens(ctx context.Context) ([]UserToken, error)
	// NewUserToken creates a token. Errors: ErrNotFound, ErrInvalid, ErrNoSpace.
	NewUserToken(ctx context.Context, req NewUserToken) (UserToken, error)
	// RemoveUserToken revokes a token, a login or a certificate. Errors: ErrNotFound.
	RemoveUserToken(ctx context.Context, id string) (UserToken, error)
	// Projects lists the projects by name.
	Projects(ctx context.Context) ([]Project, error)
	// CreateProject makes a folder a project. The folder need not exist. Errors: ErrExists (also for
	// a network of another project), ErrInvalid, ErrNoSpace, ErrNotFound (a network).
	CreateProject(ctx context.Context, req SetProject) (Project, error)
	// SetProject replaces the quota and the networks of a project. Errors: as CreateProject.
	SetProject(ctx context.Context, req SetProject) (Project, error)
	// RemoveProject removes a project and the roles in it. Its volumes and machines stay. Errors:
	// ErrNotFound.
	RemoveProject(ctx context.Context, name string, dryRun bool) (Project, error)
}

// Login is a request for a token.
type Login struct {
	User     string `json:"user"`
	Password string `json:"password"`
}

// User is an account.
type User struct {
	Name      string       `json:"name"`
	ID        string       `json:"id"`
	Roles     []Membership `json:"roles"`
	Password  bool         `json:"has_password"`
	Tokens    int          `json:"tokens"` // with logins and certificates
	CreatedAt time.Time    `json:"created_at"`
}

// Membership is a role in a project, or in the cluster.
type Membership struct {
	Project string       `json:"project,omitempty" names:"project"` // empty: the cluster
	Role    scstore.Role `json:"role"`
}

// AddUser is a request for a user, with a first role.
type AddUser struct {
	Name     string       `json:"name"`
	Password string       `json:"password,omitempty"` // empty: the user needs tokens or certificates
	Project  string       `json:"project,omitempty" names:"project"`
	Role     scstore.Role `json:"role,omitempty"`
}

// Password is a new password.
type Password struct {
	New string `json:"new"`
	Old string `json:"old,omitempty"` // admins of the cluster need none
}

// NewUserToken is a request for a token.
type NewUserToken struct {
	User  string        `json:"user,omitempty" names:"user"` // empty: the asker
	Valid time.Duration `json:"valid_ns,omitempty"`          // 0: 30 days
	Note  string        `json:"note,omitempty"`

	// Without Password, the token expires with that of the caller, unless that is an admin of the cluster.
	Password string `json:"password,omitempty"`

	// With Project, the token has only the user's role in that one, and at most Role.
	Project string       `json:"project,omitempty" names:"project"`
	Role    scstore.Role `json:"role,omitempty"`

	Secret string `json:"-"` // the token's text, for an application credential of OpenStack
}

// UserToken proves that a client belongs to a user.
type UserToken struct {
	ID        string    `json:"id"`
	Text      string    `json:"token,omitempty"` // the secret; only a new token has it
	User      string    `json:"user"`
	Kind      string    `json:"kind"` // token, login, certificate
	Note      string    `json:"note,omitempty"`
	CreatedAt time.Time `json:"created_at"`
	ExpiresAt time.Time `json:"expires_at"`

	Role scstore.Role `json:"role,omitempty"` // the highest that it has, if it is limited to one project
}

// Project is a folder with members and a quota.
type Project struct {
	Name     string                  `json:"name"`
	ID       string                  `json:"id"`
	Members  map[string]scstore.Role `json:"members"` // by user
	Networks []string                `json:"networks"`
	Quota    Amount                  `json:"quota"` // 0: no limit
	Used     Amount                  `json:"used"`
}

// SetProject has the settings of a project.
type SetProject struct {
	Name     string   `json:"name,omitempty"`
	Networks []string `json:"networks,omitempty" names:"network"`
	Quota    Amount   `json:"quota"`
}

// Amount is a quota, or its use. Machines count whether they run or not.
type Amount struct {
	Volumes     int64 `json:"volumes"` // with images
	Bytes       int64 `json:"bytes"`   // their sizes, as guests see them
	Machines    int64 `json:"machines"`
	MemoryBytes int64 `json:"memory_bytes"`
	CPUs        int64 `json:"cpus"`
}

// accountsRoutes adds the paths for Accounts.
func (s *Server) accountsRoutes(mux router) {
	a := s.service
	serveBody(mux, "POST /v1/login", http.StatusCreated, func(r *http.Request, req Login) (UserToken, error) {
		return a.Login(r.Context(), req, r.RemoteAddr)
	})
	serveCall(mux, "GET /v1/users", func(r *http.Request) ([]User, error) { return a.Users(r.Context()) })
	serveBody(mux, "POST /v1/users", http.StatusCreated, func(r *http.Request, req AddUser) (User, error) { return a.AddUser(r.Context(), req) })
	serveCall(mux, "DELETE /v1/users/{name}", func(r *http.Request) (User, error) {
		return a.RemoveUser(r.Context(), r.PathValue("name"), removeOptions(r).DryRun)
	})
	serveBody(mux, "PUT /v1/users/{name}/password", http.StatusOK, func(r *http.Request, req Password) (struct{}, error) {
		return struct{}{}, a.SetPassword(r.Context(), r.PathValue("name"), req)
	})
	serveBody(mux, "PUT /v1/users/{name}/role", http.StatusOK, func(r *http.Request, req Membership) (Membership, error) {
		return req, a.SetRole(r.Context(), r.PathValue("name"), req)
	})
	serveBody(mux, "POST /v1/users/{name}/certificate", http.StatusCreated, func(r *http.Request, req NewCertificate) (Certificate, error) {
		return a.Certify(r.Context(), r.PathValue("name"), req)
	})
	serveCall(mux, "GET /v1/user-tokens", func(r *http.Request) ([]UserToken, error) { return a.UserTokens(r.Context()) })
	serveBody(mux, "POST /v1/user-tokens", http.StatusCreated, func(r *http.Request, req NewUserToken) (UserToken, error) {
		return a.NewUserToken(r.Context(), req)
	})
	serveCall(mux, "DELETE /v1/user-tokens/{id}", func(r *http.Request) (UserToken, error) { return a.RemoveUserToken(r.Context(), r.PathValue("id")) })
	serveCall(mux, "GET /v1/projects", func(r *http.Request) ([]Project, error) { return a.Projects(r.Context()) })
	serveBody(mux, "POST /v1/projects", http.StatusCreated, func(r *http.Request, req SetProject) (Project, error) {
		return a.CreateProject(r.Context(), req)
	})
	serveBody(mux, "PUT /v1/projects/{name}", http.StatusOK, func(r *http.Request, req SetProject) (Project, error) {
		req.Name = r.PathValue("name")
		return a.SetProject(r.Context(), req)
	})
	serveCall(mux, "DELETE /v1/projects/{name}", func(r *http.Request) (Project, error) {
		return a.RemoveProject(r.Context(), r.PathValue("name"), removeOptions(r).DryRun)
	})
}
