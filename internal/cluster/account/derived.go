package account

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// tokenKey is that of the caller's accounts.Token in a context.
type tokenKey struct{}

// parent returns the token that a new one of a user must not outlive. It is nil for an admin of the cluster, and with
// the user's password. Errors: those of Login.
func (a tokens) parent(ctx context.Context, u accounts.User, password string) (*accounts.Token, error) {
	if password != "" {
		return nil, a.passwords.check(ctx, attempt{user: u.Name, address: "user " + u.Name}, password, u.Password)
	}
	denied := caller.NeedCluster(ctx, scstore.RoleAdmin)
	if t, known := ctx.Value(tokenKey{}).(accounts.Token); known && denied != nil {
		return &t, nil
	}
	return nil, denied
}

// freshLogin is for how long a login stands for the password when it makes an application credential.
const freshLogin = time.Hour

// scope returns the one that a request names, which is within that of the parent. Errors: ErrNotFound, ErrDenied,
// ErrInvalid.
func (a tokens) scope(ctx context.Context, req api.NewUserToken, parent *accounts.Token) (accounts.Scope, error) {
	if req.Project == "" {
		if req.Role != scstore.RoleNone || req.Secret != "" {
			return accounts.Scope{}, fmt.Errorf("a role without a project: %w", scstore.ErrInvalid)
		}
		return accounts.Scope{}, nil
	}
	if req.Role == scstore.RoleMonitor {
		return accounts.Scope{}, fmt.Errorf("the role monitor exists only for the whole cluster: %w", scstore.ErrInvalid)
	}
	if err := caller.NeedProject(ctx, scstore.RoleReader, req.Project); err != nil {
		return accounts.Scope{}, err
	}
	p, err := a.project(ctx, req.Project)
	scope := accounts.Scope{Project: p.ID, Role: cmp.Or(req.Role, scstore.RoleAdmin)}
	if parent != nil && parent.Scope != (accounts.Scope{}) { // whose project is the only one that the caller sees
		scope.Role = min(scope.Role, parent.Scope.Role)
	}
	return scope, err
}
