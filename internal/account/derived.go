package account

import (
	"context"

	"scstore"
	"scstore/consensus/meta/accounts"
	"scstore/internal/asker"
)

// tokenKey is that of the caller's accounts.Token in a context.
type tokenKey struct{}

// parent returns the token that a new one of a user must not outlive. It is nil for an admin of the cluster, and with
// the user's password. Errors: those of Login.
func (a tokens) parent(ctx context.Context, u accounts.User, password string) (*accounts.Token, error) {
	if password != "" {
		return nil, a.passwords.check(ctx, attempt{user: u.Name, address: "user " + u.Name}, password, u.Password)
	}
	denied := asker.NeedCluster(ctx, scstore.RoleAdmin)
	if t, known := ctx.Value(tokenKey{}).(accounts.Token); known && denied != nil {
		return &t, nil
	}
	return nil, denied
}
