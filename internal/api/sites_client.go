package api

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"scstore"
)

// Cluster describes sites, hosts and groups.
func (c *Client) Cluster(ctx context.Context) (Cluster, error) {
	return call[Cluster](ctx, c, http.MethodGet, "/v1/cluster", nil)
}

// NewToken creates a token with which one host can join a site.
func (c *Client) NewToken(ctx context.Context, req NewToken) (Token, error) {
	return call[Token](ctx, c, http.MethodPost, "/v1/tokens", req)
}

// Tokens lists the tokens.
func (c *Client) Tokens(ctx context.Context) ([]JoinToken, error) {
	return call[[]JoinToken](ctx, c, http.MethodGet, "/v1/tokens", nil)
}

// RemoveToken makes a token invalid.
func (c *Client) RemoveToken(ctx context.Context, id string) (JoinToken, error) {
	if id == "" {
		return JoinToken{}, fmt.Errorf("the token's id is empty: %w", scstore.ErrInvalid)
	}
	return call[JoinToken](ctx, c, http.MethodDelete, "/v1/tokens/"+pathSegment(id), nil)
}

// RemoveSite removes a site without hosts.
func (c *Client) RemoveSite(ctx context.Context, name string) (Site, error) {
	if name == "" {
		return Site{}, fmt.Errorf("the site's name is empty: %w", scstore.ErrInvalid)
	}
	return call[Site](ctx, c, http.MethodDelete, "/v1/sites/"+pathSegment(name), nil)
}

// RemoveHost removes a host from the cluster for good.
func (c *Client) RemoveHost(ctx context.Context, name string, o RemoveOptions) (HostRemoval, error) {
	if name == "" {
		return HostRemoval{}, fmt.Errorf("the host's name is empty: %w", scstore.ErrInvalid)
	}
	return call[HostRemoval](ctx, c, http.MethodDelete, "/v1/hosts/"+pathSegment(name)+"?"+o.query(), nil)
}

// SetPlacement sets which sites have copies of a volume or an image, and of which kind.
func (c *Client) SetPlacement(ctx context.Context, name string, p Placement) (Placement, error) {
	path, err := namePath(KindVolume, name)
	if err != nil {
		return Placement{}, err
	}
	return call[Placement](ctx, c, http.MethodPut, path+"/placement", p)
}

// Placement returns the policy of a volume or an image and the state of each copy.
func (c *Client) Placement(ctx context.Context, name string) (Placement, error) {
	path, err := namePath(KindVolume, name)
	if err != nil {
		return Placement{}, err
	}
	return call[Placement](ctx, c, http.MethodGet, path+"/placement", nil)
}

// Move hands a volume over to another host. When it returns, the new owner serves the
// volume. progress, in bytes, may be nil.
func (c *Client) Move(ctx context.Context, name string, req Move, progress func(done, total int64)) (MoveReport, error) {
	path, err := namePath(KindVolume, name)
	if err != nil {
		return MoveReport{}, err
	}
	l, err := c.follow(ctx, http.MethodPost, path+"/move", req, progress)
	if err != nil {
		return MoveReport{}, err
	}
	if l.Move == nil {
		return MoveReport{}, c.broken(ctx, io.ErrUnexpectedEOF)
	}
	return *l.Move, nil
}

// Promote makes another host the owner of a volume without the old owner's participation.
func (c *Client) Promote(ctx context.Context, name string, req Promote) (PromoteReport, error) {
	path, err := namePath(KindVolume, name)
	if err != nil {
		return PromoteReport{}, err
	}
	ctx, detach := c.attach(ctx, path+"/promote")
	defer detach()
	return call[PromoteReport](ctx, c, http.MethodPost, path+"/promote", req)
}
