package network

import (
	"cmp"
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"slices"

	"scstore"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// A router has no address of its own in the outside: each host leads its servers there under the host's address. So
// external_fixed_ips names the address of one host. The router's record keeps the choice, which therefore is the same
// at every host, and does not change when hosts join.

// uplink is a router's external_gateway_info.
type uplink struct {
	NetworkID string    `json:"network_id"`
	SNAT      *bool     `json:"enable_snat"`
	FixedIPs  []FixedIP `json:"external_fixed_ips"`
}

// UnmarshalJSON refuses unknown members, such as qos_policy_id (I2).
func (u *uplink) UnmarshalJSON(text []byte) error {
	type plain uplink // without this method
	return cloud.Decode(json.RawMessage(text), (*plain)(u))
}

// outsideSubnet is the id of the subnet that such addresses are in. As with a provider's subnet in Neutron, lists do not
// offer it.
var outsideSubnet = cloud.DerivedID("outside", "subnet")

func describeOutsideSubnet(c *cloud.Call) any {
	body := subnetBody{
		standard: standardOf(c, outside.Head), NetworkID: outside.ID, CIDR: "0.0.0.0/0", Version: 4,
		Ranges: []span{}, Nameservers: []string{}, Routes: []route{}, Services: []string{},
	}
	body.ID, body.TenantID, body.ProjectID = outsideSubnet, "", ""
	return body
}

// exits returns the IPv4 addresses of the hosts that can have servers (I1): public ones first, and those of loopback last.
func exits(c *cloud.Call) (list []netip.Addr, err error) {
	cluster, err := c.Service.Cluster(c.Elevated(scstore.RoleReader))
	for _, h := range cluster.Hosts {
		for _, text := range h.Addresses {
			if at, _ := netip.ParseAddrPort(text); at.Addr().Is4() && !at.Addr().IsUnspecified() && h.State == "active" && !h.Witness {
				list = append(list, at.Addr())
			}
		}
	}
	rank := func(a netip.Addr) int {
		return map[bool]int{true: 1}[a.IsPrivate()] + map[bool]int{false: 2}[a.IsGlobalUnicast()]
	}
	slices.SortStableFunc(list, func(a, b netip.Addr) int { return rank(a) - rank(b) })
	return list, err
}

// exit returns the router's address among those of the hosts. It changes only when no host has it any more.
func (g router) exit(all []netip.Addr) netip.Addr {
	if len(all) == 0 || slices.Contains(all, g.Exit) {
		return g.Exit
	}
	return all[0]
}

// reachedAt returns the address at which the client has reached this host, for hosts that tell each other only names.
// Over IPv6 it is 0.0.0.0, which says that none is known.
func reachedAt(c *cloud.Call) netip.Addr {
	if local, ok := c.Request.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr); ok && local.IP.To4() != nil {
		return local.AddrPort().Addr().Unmap()
	}
	return netip.IPv4Unspecified()
}

// describeUplink returns nil without a gateway. A router of a release up to 0.3 has no address until it is changed.
func describeUplink(g router, exits []netip.Addr) *uplink {
	if !g.External {
		return nil
	}
	up := &uplink{outside.ID, new(true), []FixedIP{}}
	if g.Exit.IsValid() {
		up.FixedIPs = append(up.FixedIPs, FixedIP{outsideSubnet, g.exit(exits).String()})
	}
	return up
}

// setUplink applies the external_gateway_info of a request. Clients send back what they have read.
func setUplink(c *cloud.Call, g *router, req cloud.Nullable[uplink]) error {
	up := req.Value
	if req.Given {
		g.External = up.NetworkID != ""
	}
	switch {
	case up.NetworkID != "" && up.NetworkID != outside.ID:
		_, err := getNetwork(c, up.NetworkID)
		return cmp.Or(err, cloud.Bad("Network %s is not an external network. The only one is %s.", up.NetworkID, outside.Name))
	case up.SNAT != nil && !*up.SNAT:
		return cloud.Bad("A router leads outside by the address of its server's host, or by a floating IP.")
	case len(up.FixedIPs) > 1, len(up.FixedIPs) > 0 && !g.External:
		return cloud.Bad("A router has one external fixed IP, and only with the network_id of a gateway.")
	case !g.External:
		g.Exit = netip.Addr{}
		return nil
	}
	all, err := exits(c)
	if err != nil {
		return err
	}
	g.Exit = cmp.Or(g.exit(all), reachedAt(c))
	asked, _ := seq.Find(up.FixedIPs, func(f FixedIP) bool { return f != FixedIP{} })
	if cmp.Or(asked.Subnet, outsideSubnet) != outsideSubnet || cmp.Or(asked.Address, g.Exit.String()) != g.Exit.String() {
		return cloud.Bad("A router cannot choose its external fixed IP: it is %s, that of a host, in the subnet %s. A floating IP gives a server an address of its own.", g.Exit, outsideSubnet)
	}
	return nil
}
