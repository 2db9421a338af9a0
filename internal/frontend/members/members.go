// Package members carries out the API's calls that change who belongs to the cluster: it creates join
// tokens, removes tokens, hosts and sites, and replaces the certificate authority.
package members

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/trust"
	"scstore/internal/compute/dependents"
	"scstore/internal/control/health"
	"scstore/propagate/quicnet/authority"
)

// Membership is this host's membership. *cluster.Cluster is one, and says more about the methods.
type Membership interface {
	NewToken(ctx context.Context, site meta.SiteID, ttl time.Duration) (authority.Token, error)
	Tokens(ctx context.Context) ([]meta.Token, error)
	RemoveToken(ctx context.Context, t meta.Token) error
	RemoveSite(ctx context.Context, name meta.SiteID) error
	RemoveHost(ctx context.Context, name string, dryRun bool) (cluster.Removal, error)
	ReplaceAuthority(ctx context.Context, dryRun bool, waiting func([]trust.Laggard)) (trust.Replacement, error)
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	View(g meta.GroupID, f func(*meta.State)) error
	Status() cluster.Status
	HostName(meta.DiskID) string
}

// Members carries out the calls. Safe for concurrent use.
type Members struct {
	Log    Membership
	Finder *dependents.Finder
	Logger *slog.Logger

	BackupSecrets func() []api.Secret
	Tell          func(context.Context, api.Event)
}

// NewToken creates a token with which one host can join a site.
func (m *Members) NewToken(ctx context.Context, req api.NewToken) (api.Token, error) {
	valid := req.Valid
	if valid == 0 {
		valid = cluster.DefaultTokenTime
	}
	expires := time.Now().Add(valid)
	token, err := m.Log.NewToken(ctx, meta.SiteID(req.Site), valid)
	if err != nil {
		return api.Token{}, fmt.Errorf("make a token for site %q: %w", req.Site, err)
	}
	m.Logger.Info("join token created", "site", req.Site, "valid", valid)
	return api.Token{ID: tokenID(meta.TokenHash(token.ID())), Text: token.Encode(), Site: req.Site, ExpiresAt: expires.UTC()}, nil
}

// tokenID is how people name a token: the beginning of its hash.
func tokenID(hash meta.TokenHash) string { return hex.EncodeToString(hash[:6]) }

// Tokens lists the tokens whose lease has not ended.
func (m *Members) Tokens(ctx context.Context) ([]api.JoinToken, error) {
	tokens, err := m.Log.Tokens(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the tokens: %w", err)
	}
	list := make([]api.JoinToken, 0, len(tokens))
	for _, t := range tokens {
		list = append(list, m.describeToken(t))
	}
	return list, nil
}

func (m *Members) describeToken(t meta.Token) api.JoinToken {
	out := api.JoinToken{ID: tokenID(t.Hash), Site: string(t.Site), LeftMs: t.LeaseMs}
	if t.UsedBy != "" {
		out.UsedBy = m.Log.HostName(t.UsedBy)
	}
	return out
}

// RemoveToken makes a token invalid.
func (m *Members) RemoveToken(ctx context.Context, id string) (api.JoinToken, error) {
	tokens, err := m.Log.Tokens(ctx)
	if err != nil {
		return api.JoinToken{}, fmt.Errorf("remove token %q: %w", id, err)
	}
	i := slices.IndexFunc(tokens, func(t meta.Token) bool { return tokenID(t.Hash) == id })
	if i < 0 {
		return api.JoinToken{}, scstore.Hint(fmt.Errorf("token %q: %w", id, scstore.ErrNotFound), "list the tokens with scstore host token ls")
	}
	if err := m.Log.RemoveToken(ctx, tokens[i]); err != nil {
		return api.JoinToken{}, fmt.Errorf("remove token %q: %w", id, err)
	}
	m.Logger.Info("join token removed", "token", id, "site", tokens[i].Site)
	return m.describeToken(tokens[i]), nil
}

// RemoveSite removes a site without hosts.
func (m *Members) RemoveSite(ctx context.Context, name string) (api.Site, error) {
	sites := m.Log.Status().Sites
	if !slices.ContainsFunc(sites, func(s meta.Site) bool { return string(s.Name) == name }) {
		return api.Site{}, scstore.Hint(fmt.Errorf("site %q: %w", name, scstore.ErrNotFound), "list the sites with scstore site ls")
	}
	if err := m.Log.RemoveSite(ctx, meta.SiteID(name)); err != nil {
		if errors.Is(err, scstore.ErrBusy) {
			err = scstore.Hint(err, "remove its hosts first: scstore host remove NAME")
		}
		return api.Site{}, fmt.Errorf("remove site %q: %w", name, err)
	}
	m.Logger.Info("site removed", "site", name)
	return api.Site{Name: name, ID: name, Hosts: []string{}}, nil
}

// RemoveHost removes a host from the cluster permanently.
func (m *Members) RemoveHost(ctx context.Context, name string, o api.RemoveOptions) (api.HostRemoval, error) {
	r, err := m.Log.RemoveHost(ctx, name, true)
	if err != nil {
		return api.HostRemoval{}, err
	}
	list, err := m.Finder.Current(retry.Ensure(ctx), r.Disk)
	if err != nil {
		return api.HostRemoval{}, fmt.Errorf("remove host %q: %w", name, err)
	}
	out := api.HostRemoval{Host: r.Host, DryRun: o.DryRun, Records: r.Records, Dependents: dependents.Plain(list)}
	out.Only = m.Finder.Data(append(list, m.Finder.Rescues(r.Disk)...))
	out.Encryption, out.Warnings = health.EncryptionOf(r.Record), openings(r)
	if out.Secrets, err = m.secretsOf(retry.Ensure(ctx), r); err != nil {
		return api.HostRemoval{}, fmt.Errorf("remove host %q: %w", name, err)
	}
	if o.DryRun {
		return out, nil
	}
	if err := out.Refusal(); err != nil && !o.Force {
		return api.HostRemoval{}, err
	}
	if r, err = m.Log.RemoveHost(ctx, name, false); err != nil {
		return api.HostRemoval{}, err
	}
	out.Warnings = openings(r)
	return out, nil
}
