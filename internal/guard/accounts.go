package guard

import (
	"context"
	"crypto/tls"

	"scstore/internal/api"
	"scstore/internal/asker"
)

func (g Guard) NewUserToken(ctx context.Context, req api.NewUserToken) (api.UserToken, error) {
	if req.User == "" && asker.IsAccount(ctx) {
		req.User = asker.Of(ctx)
	}
	return pass(ctx, g.behind, asker.NeedUser(ctx, req.User), func() (api.UserToken, error) { return g.s.NewUserToken(ctx, req) })
}

func (g Guard) Known(ctx context.Context, client *tls.ConnectionState, token string) (context.Context, error) {
	return g.s.Known(ctx, client, token)
}
