package guard

import (
	"cmp"
	"context"

	"scstore/internal/api"
	"scstore/internal/asker"
)

// networks guards the calls about networks.
type networks struct{ behind }

func (g networks) Networks(ctx context.Context) ([]api.Network, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.Network, error) { return g.s.Networks(ctx) })
}

func (g networks) Flows(ctx context.Context) ([]api.Flow, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.Flow, error) { return g.s.Flows(ctx) })
}

func (g networks) Network(ctx context.Context, name string) (api.Network, error) {
	return pass(ctx, g.behind, asker.NeedNetwork(ctx, reader, name), func() (api.Network, error) { return g.s.Network(ctx, name) })
}

func (g networks) CreateNetwork(ctx context.Context, req api.CreateNetwork) (api.Network, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Network, error) { return g.s.CreateNetwork(ctx, req) })
}

func (g networks) RemoveNetwork(ctx context.Context, name string) error {
	return do(ctx, g.behind, asker.NeedCluster(ctx, operator), func() error { return g.s.RemoveNetwork(ctx, name) })
}

func (g networks) DetachPort(ctx context.Context, network, port string) error {
	return do(ctx, g.behind, g.needPort(ctx, network, port), func() error { return g.s.DetachPort(ctx, network, port) })
}

func (g networks) Expose(ctx context.Context, req api.Exposed) (api.Exposed, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Exposed, error) { return g.s.Expose(ctx, req) })
}

func (g networks) Unexpose(ctx context.Context, listen uint16) error {
	return do(ctx, g.behind, asker.NeedCluster(ctx, operator), func() error { return g.s.Unexpose(ctx, listen) })
}

// AttachPort leaves ports without a machine to admins: they are network devices of the host.
func (g networks) AttachPort(ctx context.Context, network, port string, req api.AttachPort) (api.Port, error) {
	refusal := cmp.Or(asker.NeedNetwork(ctx, operator, network), asker.Need(ctx, operator, req.Disk))
	if req.Disk == "" || req.Netns != "" {
		refusal = cmp.Or(refusal, asker.NeedCluster(ctx, admin))
	}
	if refusal == nil && req.Move {
		refusal = g.needPort(ctx, network, port)
	}
	return pass(ctx, g.behind, refusal, func() (api.Port, error) { return g.s.AttachPort(ctx, network, port, req) })
}

func (g networks) SetGateway(ctx context.Context, network string, on bool) (api.Network, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Network, error) { return g.s.SetGateway(ctx, network, on) })
}

func (g networks) SetDNS(ctx context.Context, network string, servers []string) (api.Network, error) {
	return pass(ctx, g.behind, asker.NeedNetwork(ctx, operator, network), func() (api.Network, error) { return g.s.SetDNS(ctx, network, servers) })
}

func (g networks) SetRouting(ctx context.Context, network string, r api.Routing) (api.Network, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Network, error) { return g.s.SetRouting(ctx, network, r) })
}

// SetRule leaves the rest to the service: only an admin's rule opens hosts and private ranges.
func (g networks) SetRule(ctx context.Context, network string, r api.NetRule, remove bool) (api.NetRule, error) {
	return pass(ctx, g.behind, asker.NeedNetwork(ctx, operator, network), func() (api.NetRule, error) { return g.s.SetRule(ctx, network, r, remove) })
}

func (g networks) Addresses(ctx context.Context) ([]api.Address, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.Address, error) { return g.s.Addresses(ctx) })
}

func (g networks) AddAddress(ctx context.Context, address, host string) (api.Address, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, admin), func() (api.Address, error) { return g.s.AddAddress(ctx, address, host) })
}

func (g networks) AttachAddress(ctx context.Context, address string, to api.PortName) (api.Address, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Address, error) { return g.s.AttachAddress(ctx, address, to) })
}

func (g networks) RemoveAddress(ctx context.Context, address string) error {
	return do(ctx, g.behind, asker.NeedCluster(ctx, admin), func() error { return g.s.RemoveAddress(ctx, address) })
}
