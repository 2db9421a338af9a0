package api

import (
	"context"
	"net/http"
)

func userPath(name string) string { return "/v1/users/" + pathSegment(name) }

// Login returns a token for a password.
func (c *Client) Login(ctx context.Context, req Login) (UserToken, error) {
	return call[UserToken](ctx, c, http.MethodPost, "/v1/login", req)
}

// Users lists the users.
func (c *Client) Users(ctx context.Context) ([]User, error) {
	return call[[]User](ctx, c, http.MethodGet, "/v1/users", nil)
}

// AddUser adds a user.
func (c *Client) AddUser(ctx context.Context, req AddUser) (User, error) {
	return call[User](ctx, c, http.MethodPost, "/v1/users", req)
}

// RemoveUser removes a user with all tokens and certificates.
func (c *Client) RemoveUser(ctx context.Context, name string, dryRun bool) (User, error) {
	return call[User](ctx, c, http.MethodDelete, userPath(name)+"?"+RemoveOptions{DryRun: dryRun}.query(), nil)
}

// SetPassword sets a password and ends the user's logins.
func (c *Client) SetPassword(ctx context.Context, name string, req Password) error {
	_, err := call[struct{}](ctx, c, http.MethodPut, userPath(name)+"/password", req)
	return err
}

// SetRole gives or takes a role.
func (c *Client) SetRole(ctx context.Context, name string, req Membership) error {
	_, err := call[struct{}](ctx, c, http.MethodPut, userPath(name)+"/role", req)
	return err
}

// UserTokens lists tokens, logins and certificates.
func (c *Client) UserTokens(ctx context.Context) ([]UserToken, error) {
	return call[[]UserToken](ctx, c, http.MethodGet, "/v1/user-tokens", nil)
}

// NewUserToken creates a token.
func (c *Client) NewUserToken(ctx context.Context, req NewUserToken) (UserToken, error) {
	return call[UserToken](ctx, c, http.MethodPost, "/v1/user-tokens", req)
}

// RemoveUserToken revokes a token, a login or a certificate.
func (c *Client) RemoveUserToken(ctx context.Context, id string) (UserToken, error) {
	return call[UserToken](ctx, c, http.MethodDelete, "/v1/user-tokens/"+pathSegment(id), nil)
}

// Projects lists the projects.
func (c *Client) Projects(ctx context.Context) ([]Project, error) {
	return call[[]Project](ctx, c, http.MethodGet, "/v1/projects", nil)
}

// CreateProject makes a folder a project.
func (c *Client) CreateProject(ctx context.Context, req SetProject) (Project, error) {
	return call[Project](ctx, c, http.MethodPost, "/v1/projects", req)
}

// SetProject replaces the quota and the networks of a project.
func (c *Client) SetProject(ctx context.Context, req SetProject) (Project, error) {
	return call[Project](ctx, c, http.MethodPut, "/v1/projects/"+pathSegment(req.Name), req)
}

// RemoveProject removes a project and the roles in it.
func (c *Client) RemoveProject(ctx context.Context, name string, dryRun bool) (Project, error) {
	return call[Project](ctx, c, http.MethodDelete, "/v1/projects/"+pathSegment(name)+"?"+RemoveOptions{DryRun: dryRun}.query(), nil)
}
