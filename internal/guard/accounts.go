package guard

import (
	"context"
	"crypto/tls"

	"scstore/internal/api"
	"scstore/internal/asker"
)

// accounts guards the calls about users and projects.
type accounts struct{ behind }

func (g accounts) AddUser(ctx context.Context, req api.AddUser) (api.User, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.User, error) { return g.s.AddUser(ctx, req) })
}

func (g accounts) RemoveUser(ctx context.Context, name string, dryRun bool) (api.User, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.User, error) { return g.s.RemoveUser(ctx, name, dryRun) })
}

func (g accounts) SetPassword(ctx context.Context, name string, req api.Password) error {
	return do(ctx, g.behind, asker.NeedUser(ctx, name), func() error { return g.s.SetPassword(ctx, name, req) })
}

func (g accounts) Certify(ctx context.Context, name string, req api.NewCertificate) (api.Certificate, error) {
	return pass(ctx, g.behind, asker.NeedUser(ctx, name), func() (api.Certificate, error) { return g.s.Certify(ctx, name, req) })
}

func (g accounts) CreateProject(ctx context.Context, req api.SetProject) (api.Project, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.Project, error) { return g.s.CreateProject(ctx, req) })
}

func (g accounts) SetProject(ctx context.Context, req api.SetProject) (api.Project, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.Project, error) { return g.s.SetProject(ctx, req) })
}

func (g accounts) RemoveProject(ctx context.Context, name string, dryRun bool) (api.Project, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.Project, error) { return g.s.RemoveProject(ctx, name, dryRun) })
}

func (g accounts) SetRole(ctx context.Context, name string, req api.Membership) error {
	refusal := asker.NeedCluster(ctx, admin)
	if req.Project != "" {
		refusal = asker.NeedProject(ctx, admin, req.Project)
	}
	return do(ctx, g.behind, refusal, func() error { return g.s.SetRole(ctx, name, req) })
}

func (g accounts) NewUserToken(ctx context.Context, req api.NewUserToken) (api.UserToken, error) {
	if req.User == "" && asker.IsAccount(ctx) {
		req.User = asker.Of(ctx)
	}
	return pass(ctx, g.behind, asker.NeedUser(ctx, req.User), func() (api.UserToken, error) { return g.s.NewUserToken(ctx, req) })
}

func (g accounts) Users(ctx context.Context) ([]api.User, error) {
	return pass(ctx, g.behind, nil, func() ([]api.User, error) { return g.s.Users(ctx) })
}

// Everybody may use the other calls: they concern only the asker's own records.

func (g accounts) Projects(ctx context.Context) ([]api.Project, error) { return g.s.Projects(ctx) }

func (g accounts) UserTokens(ctx context.Context) ([]api.UserToken, error) {
	return g.s.UserTokens(ctx)
}

func (g accounts) RemoveUserToken(ctx context.Context, id string) (api.UserToken, error) {
	return g.s.RemoveUserToken(ctx, id)
}

func (g accounts) Login(ctx context.Context, req api.Login, address string) (api.UserToken, error) {
	return g.s.Login(ctx, req, address)
}

func (g accounts) Known(ctx context.Context, client *tls.ConnectionState, token string) (context.Context, error) {
	return g.s.Known(ctx, client, token)
}
