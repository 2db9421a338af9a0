package guard

import (
	"context"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/asker"
)

// cluster guards the calls about hosts and the cluster.
type cluster struct{ behind }

func (g cluster) Cluster(ctx context.Context) (api.Cluster, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() (api.Cluster, error) { return g.s.Cluster(ctx) })
}

func (g cluster) Status(ctx context.Context) (api.Status, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, reader), func() (api.Status, error) { return g.s.Status(ctx) })
}

func (g cluster) Traffic(ctx context.Context) ([]api.VolumeTraffic, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, reader), func() ([]api.VolumeTraffic, error) { return g.s.Traffic(ctx) })
}

func (g cluster) Doctor(ctx context.Context, progress func(done, total int64)) (api.Report, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Report, error) { return g.s.Doctor(ctx, progress) })
}

func (g cluster) Scrub(ctx context.Context, req api.Scrub, progress func(done, total int64)) (api.Report, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Report, error) { return g.s.Scrub(ctx, req, progress) })
}

func (g cluster) GC(ctx context.Context) (api.GC, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.GC, error) { return g.s.GC(ctx) })
}

func (g cluster) NewToken(ctx context.Context, req api.NewToken) (api.Token, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.Token, error) { return g.s.NewToken(ctx, req) })
}

func (g cluster) Tokens(ctx context.Context) ([]api.JoinToken, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() ([]api.JoinToken, error) { return g.s.Tokens(ctx) })
}

func (g cluster) RemoveToken(ctx context.Context, id string) (api.JoinToken, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.JoinToken, error) { return g.s.RemoveToken(ctx, id) })
}

func (g cluster) RemoveSite(ctx context.Context, name string) (api.Site, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.Site, error) { return g.s.RemoveSite(ctx, name) })
}

func (g cluster) RemoveHost(ctx context.Context, name string, o api.RemoveOptions) (api.HostRemoval, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.HostRemoval, error) { return g.s.RemoveHost(ctx, name, o) })
}

func (g cluster) Mount(ctx context.Context, dir, options string) (api.Mount, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.Mount, error) { return g.s.Mount(ctx, dir, options) })
}

func (g cluster) Unmount(ctx context.Context, dir string) error {
	return do(ctx, g.behind, asker.NeedCluster(ctx, admin), func() error { return g.s.Unmount(ctx, dir) })
}

func (g cluster) Claim(ctx context.Context, id scstore.VolumeID) error {
	return do(ctx, g.behind, asker.NeedCluster(ctx, admin), func() error { return g.s.Claim(ctx, id) })
}

func (g cluster) Publish(ctx context.Context, id scstore.VolumeID) (api.Published, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.Published, error) { return g.s.Publish(ctx, id) })
}

func (g cluster) LogEnds() string { return g.s.LogEnds() }

func (g cluster) Events(ctx context.Context, which api.EventFilter, f func(api.Event) error) error {
	if err := asker.NeedSomewhere(ctx, reader); err != nil {
		return err
	}
	sight := g.sight(ctx)
	return g.s.Events(ctx, which, func(e api.Event) error {
		if !sight.event(&e) {
			return nil
		}
		return f(e)
	})
}
