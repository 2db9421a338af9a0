package vswitch

import (
	"net/netip"
	"slices"

	"github.com/insomniacslk/dhcp/dhcpv4"
)

// Every host is the router of a network. It sends a packet for a peer straight to the port there, as a frame of that
// network with the sender's Ethernet address.

// Route sends the packets for a subnet to the port with an address.
type Route struct {
	To  netip.Prefix
	Via netip.Addr
}

// routesAt reports whether the hosts have an address of the network.
func (n *network) routesAt(a netip.Addr) bool {
	return a == n.Service || a == n.Interface && n.byAddr.get(a) == nil
}

// holder returns the network itself or the peer that has an address in its subnet, or nil.
func (t *Table) holder(n *network, a netip.Addr) *network {
	if n.Subnet.Contains(a) {
		return n
	}
	for _, vni := range n.Peers {
		if peer := t.networks[vni]; peer != nil && peer.Subnet.Contains(a) {
			return peer
		}
	}
	return nil
}

// nextHop returns the address to which the longest route leads a packet, or the destination itself. No route leads back
// to the sender.
func (n *network) nextHop(from *Port, to netip.Addr) netip.Addr {
	hop, longest := to, -1
	for _, r := range n.Routes {
		if r.To.Contains(to) && r.To.Bits() > longest && r.Via != from.Addr {
			hop, longest = r.Via, r.To.Bits()
		}
	}
	return hop
}

// route decides about a packet that a port sends to its router.
func (i *Inspector) route(t *Table, n *network, p *Port, frameBytes int) Verdict {
	to := addr(i.ip4.DstIP)
	next := t.holder(n, to)
	if next == nil {
		to = n.nextHop(p, to)
		next = t.holder(n, to)
	}
	switch {
	case next == nil && n.Gateway && addr(i.ip4.SrcIP) == p.Addr:
		return Verdict{Action: Leave}
	case next == nil && n.Gateway: // NAT could not tell where the answers belong
		return drop(ReasonSpoofed)
	case next == nil, next == n && to == addr(i.ip4.DstIP):
		return drop(ReasonNoPort)
	case next.routesAt(addr(i.ip4.DstIP)):
		return i.answerAsRouter(n, p)
	case frameBytes > etherBytes+next.MTU:
		return i.refuseLarge(n, p, next.MTU)
	}
	q := next.byAddr.get(to)
	if q == nil {
		return t.copyTo(next, p, next.candidates(to))
	}
	return t.routeTo(next, q)
}

// routeTo returns the verdict for a frame that becomes one for a port of a network.
func (t *Table) routeTo(n *network, p *Port) Verdict {
	v := n.forward(t.here, p.MAC)
	v.VNI = n.VNI
	return v
}

// defaultRouter returns the one that DHCP names; zero for none.
func (n *network) defaultRouter() netip.Addr {
	if n.Router.IsValid() || !n.Gateway {
		return n.Router
	}
	return n.Service
}

// guestRoutes returns the routes that DHCP names. A guest that gets any ignores the option for the default router
// (RFC 3442), so that is among them.
func (t *Table) guestRoutes(n *network) (list dhcpv4.Routes) {
	routes, router := slices.Clone(n.GuestRoutes), n.defaultRouter()
	for _, vni := range n.Peers {
		if peer := t.networks[vni]; peer != nil && (!router.IsValid() || !n.routesAt(router)) {
			routes = append(routes, Route{peer.Subnet, n.Service})
		}
	}
	if len(routes) > 0 && router.IsValid() && !slices.ContainsFunc(routes, func(r Route) bool { return r.To.Bits() == 0 }) {
		routes = append(routes, Route{netip.PrefixFrom(netip.IPv4Unspecified(), 0), router})
	}
	for _, r := range routes {
		list = append(list, &dhcpv4.Route{Dest: ipNet(r.To), Router: r.Via.AsSlice()})
	}
	return list
}
