package guard

import (
	"context"
	"crypto/tls"

	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// NewUserToken creates a token for the caller, unless the request names a user.
func (g Guard) NewUserToken(ctx context.Context, req api.NewUserToken) (api.UserToken, error) {
	if req.User == "" && caller.IsAccount(ctx) {
		req.User = caller.Of(ctx)
	}
	return pass(ctx, g.behind, caller.NeedUser(ctx, req.User), func() (api.UserToken, error) { return g.s.NewUserToken(ctx, req) })
}

// Known needs no role: it finds out who the caller is.
func (g Guard) Known(ctx context.Context, client *tls.ConnectionState, token string) (context.Context, error) {
	return g.s.Known(ctx, client, token)
}
