package network

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/userinput"
	"scstore/net/vswitch"
)

// SetRouting replaces the routing of a network.
func (o Outside) SetRouting(ctx context.Context, network string, req api.Routing) (api.Network, error) {
	r, err := parseRouting(req)
	if err == nil {
		ctx, err = o.n.o.Cluster.Ready(ctx)
	}
	if err == nil {
		err = o.n.checkRouting(network, r)
	}
	if err == nil {
		err = o.n.decide(ctx, meta.SetRouting{Network: network, Routing: r})
	}
	if err != nil {
		return api.Network{}, fmt.Errorf("change the routing of network %q: %w", network, err)
	}
	return o.n.Network(ctx, network)
}

// checkRouting refuses peers and routes that would have no effect. Errors: ErrNotFound, ErrInvalid.
func (n *Networks) checkRouting(network string, r meta.Routing) error {
	var subnets []netip.Prefix
	for _, name := range append([]string{network}, r.Peers...) {
		in, exists, err := n.readPort(name, "")
		switch {
		case err != nil:
			return err
		case !exists:
			return fmt.Errorf("network %q: %w", name, meta.Result{Code: meta.CodeNoNetwork}.Err())
		case len(subnets) > 0 && in.Subnet.Overlaps(subnets[0]):
			return fmt.Errorf("the subnet of peer %q overlaps its own: %w", name, scstore.ErrInvalid)
		}
		subnets = append(subnets, in.Subnet)
	}
	for _, route := range r.Routes {
		if !slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(route.Via) }) {
			return fmt.Errorf("next hop %s is neither in its subnet nor in that of a peer: %w", route.Via, scstore.ErrInvalid)
		}
	}
	return nil
}

// parseRouting reads a request. Errors: ErrInvalid.
func parseRouting(req api.Routing) (r meta.Routing, err error) {
	address := func(text string) netip.Addr {
		a, failed := userinput.Address(text)
		err = cmp.Or(err, failed)
		return a
	}
	routes := func(list []api.Route) (parsed []meta.Route) {
		for _, route := range list {
			to, failed := parsePeer(route.To)
			parsed, err = append(parsed, meta.Route{To: to, Via: address(route.Via)}), cmp.Or(err, failed)
		}
		return parsed
	}
	r = meta.Routing{Peers: slices.Compact(slices.Sorted(slices.Values(req.Peers))), Routes: routes(req.Routes), GuestRoutes: routes(req.GuestRoutes)}
	if req.Router != "" {
		r.Router = address(req.Router)
	}
	if req.Interface != "" {
		r.Interface = address(req.Interface)
	}
	return r, err
}

func describeRouting(r meta.Routing) api.Routing {
	routes := func(list []meta.Route) (shown []api.Route) {
		for _, route := range list {
			shown = append(shown, api.Route{To: route.To.String(), Via: route.Via.String()})
		}
		return shown
	}
	out := api.Routing{Peers: r.Peers, Routes: routes(r.Routes), GuestRoutes: routes(r.GuestRoutes)}
	if r.Router.IsValid() {
		out.Router = r.Router.String()
	}
	if r.Interface.IsValid() {
		out.Interface = r.Interface.String()
	}
	return out
}

// reach is what a network reaches without a gateway.
type reach struct {
	peers   []uint32       // their VNIs
	subnets []netip.Prefix // of these
	foreign bool           // ports exchange packets with addresses outside of all these subnets
}

// reachOf counts only the peers that name a network too.
func reachOf(n *meta.Network, byName map[string]*meta.Network) reach {
	forwards := func(n *meta.Network) bool {
		return len(n.Routing.Routes) > 0 || slices.ContainsFunc(n.Rules, func(r meta.Rule) bool { return r.Source })
	}
	r := reach{foreign: forwards(n)}
	for _, name := range n.Routing.Peers {
		if peer := byName[name]; peer != nil && slices.Contains(peer.Routing.Peers, n.Name) && !peer.Subnet.Overlaps(n.Subnet) {
			r.peers, r.subnets, r.foreign = append(r.peers, peer.VNI), append(r.subnets, peer.Subnet), r.foreign || forwards(peer)
		}
	}
	return r
}

func switchRoutes(list []meta.Route) (out []vswitch.Route) {
	for _, r := range list {
		out = append(out, vswitch.Route(r))
	}
	return out
}

// sourcesOf returns the further addresses from which the rules of a port let it send.
func sourcesOf(rules []meta.Rule) (list []netip.Prefix) {
	for _, r := range rules {
		if r.Source {
			list = append(list, r.Peer)
		}
	}
	return list
}
