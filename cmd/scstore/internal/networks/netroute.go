package networks

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

// routingFlags are those of net set that change a network's routing.
type routingFlags struct {
	peers, routes, guestRoutes []string
	router                     string
}

func (o *routingFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSliceVar(&o.peers, "peers", nil, "networks to peer with; each of them must list this network too")
	f.StringSliceVar(&o.routes, "routes", nil, "static routes as CIDR=ADDRESS: the hosts forward packets for CIDR to the port with ADDRESS")
	f.StringSliceVar(&o.guestRoutes, "guest-routes", nil, "routes to announce to guests by DHCP, as CIDR=ADDRESS")
	f.StringVar(&o.router, "router", "", `default router to announce to guests by DHCP; "" selects the network's gateway`)
}

func (*routingFlags) given(cmd *cobra.Command) bool {
	return slices.ContainsFunc([]string{"peers", "routes", "guest-routes", "router"}, cmd.Flags().Changed)
}

// set changes the parts of the routing that the flags name.
func (o *routingFlags) set(cmd *cobra.Command, c *api.Client, network string) (api.Network, error) {
	n, err := c.Network(cmd.Context(), network)
	if err != nil {
		return n, err
	}
	if cmd.Flags().Changed("peers") {
		n.Peers = o.peers
	}
	if cmd.Flags().Changed("router") {
		n.Router = o.router
	}
	for _, list := range []struct {
		flag  string
		texts []string
		into  *[]api.Route
	}{{"routes", o.routes, &n.Routes}, {"guest-routes", o.guestRoutes, &n.GuestRoutes}} {
		if cmd.Flags().Changed(list.flag) {
			*list.into = nil
		}
		for _, text := range list.texts {
			to, via, both := strings.Cut(text, "=")
			*list.into = append(*list.into, api.Route{To: to, Via: via})
			if !both || to == "" {
				return n, cli.UsageError(cmd, "write a route as CIDR=ADDRESS, such as 10.9.0.0/16=10.20.0.5")
			}
		}
	}
	return c.SetRouting(cmd.Context(), network, n.Routing)
}

// tellRouting says where a network's packets go, as far as that was changed.
func tellRouting(e *cli.Env, n api.Network) {
	if n.Isolated {
		e.Message("it is isolated: other networks may have the same subnet")
	}
	if len(n.Peers) > 0 {
		e.Message("its peers are %s", strings.Join(n.Peers, ", "))
	}
	for _, r := range n.Routes {
		e.Message("the hosts send packets for %s to %s", r.To, r.Via)
	}
	for _, r := range n.GuestRoutes {
		e.Message("its guests send packets for %s to %s", r.To, r.Via)
	}
	if n.Router != "" {
		e.Message("the default route of its guests is %s", n.Router)
	}
}
