package guard

import (
	"cmp"
	"context"

	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// DetachPort also needs the rank of the port's firewall rules.
func (g Guard) DetachPort(ctx context.Context, network, port string) error {
	return g.run(ctx, g.needPort(ctx, network, port), &struct{}{}, func() error { return g.s.DetachPort(ctx, network, port) })
}

// AttachPort leaves ports without a VM to admins: they are network devices of the host.
func (g Guard) AttachPort(ctx context.Context, network, port string, req api.AttachPort) (api.Port, error) {
	refusal := cmp.Or(caller.NeedNetwork(ctx, operator, network), caller.Need(ctx, operator, req.Disk))
	if req.Disk == "" || req.Netns != "" {
		refusal = cmp.Or(refusal, caller.NeedCluster(ctx, admin))
	}
	if refusal == nil {
		refusal = g.needVolume(ctx, req.Disk)
	}
	if refusal == nil && req.Move {
		refusal = g.needPort(ctx, network, port)
	}
	return pass(ctx, g.behind, refusal, func() (api.Port, error) { return g.s.AttachPort(ctx, network, port, req) })
}
