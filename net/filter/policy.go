// Package filter decides which connections a port of a tenant's network may have, and through which host those
// to the outside pass. It has no I/O. A Policy judges a new connection. A Tracker remembers the connections of
// one port, so that their answers pass, and so that each keeps its host when the port moves.
//
// Without a rule, a port talks with all ports of its network and its peers, may begin connections to the outside, and takes
// none from there. Of the rules that fit, the one with the smallest subnet decides; then the one with the
// fewest ports; then one that denies. But no rule allows what the rules of higher ranks deny.
//
// Invariants:
//
//	I1 No connection reaches another tenant's network, unless that is a peer, or an address that is never routed.
//	I2 None reaches a host, a link-local address or a private range, unless a rule with Opens allows it. The
//	   public address of a port is that port's, not its host's.
//	I3 A Tracker has at most MaxFlows connections.
//
// Sources: RFC 6890 (special addresses), RFC 5382 and RFC 4787 (times of NAT).
package filter

import (
	"cmp"
	"net/netip"
	"slices"

	"scstore"
)

// Protocols of IP.
const (
	icmp = 1
	tcp  = 6
	udp  = 17
)

// Rule allows or denies connections.
type Rule struct {
	Out, Deny bool
	Protocol  uint8  // 0: all
	Low, High uint16 // the destination's ports; for ICMP, 256 * type + code; both 0: all
	Peer      netip.Prefix
	Opens     bool         // see I2
	By        scstore.Rank // without one, it has the highest if it allows, and the lowest if it denies
}

// Protected is what one host knows of the addresses that guests must not reach.
type Protected struct {
	Networks []netip.Prefix      // of all tenants
	Hosts    map[netip.Addr]bool // the addresses of all hosts; true for those of this one
	Public   map[netip.Addr]bool // addresses that lead to a port: they are not protected, in whichever range they are
}

// Policy has all that decides about the connections of one port. It never changes.
type Policy struct {
	Subnet    netip.Prefix // of its network
	Rules     []Rule
	Exit      scstore.DiskID // the host for new connections with the outside; empty: there is none
	Public    bool           // the port has a public address at that host
	Protected *Protected
	Relays    []netip.Addr   // ports of the network that have asked AllowsRelayed about their clients
	Peers     []netip.Prefix // the subnets of its network's peers, which count as inside
	Foreign   bool           // ports exchange packets with other addresses too, such as those of their containers
}

func within(a netip.Addr, prefixes ...netip.Prefix) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(a) })
}

func prefix(a, b, c, d byte, bits int) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{a, b, c, d}), bits)
}

// unrouted reports whether no packet to an address may leave a network: this host, loopback, multicast, reserved.
func unrouted(a netip.Addr) bool {
	return within(a, prefix(0, 0, 0, 0, 8), prefix(127, 0, 0, 0, 8), prefix(224, 0, 0, 0, 3))
}

// Private reports whether an address leads into the surroundings of a host. Clouds keep a host's secrets at
// link-local addresses, in the last three ranges too.
func Private(a netip.Addr) bool {
	return a.IsPrivate() || a.IsLinkLocalUnicast() || within(a, prefix(100, 64, 0, 0, 10), prefix(192, 0, 0, 0, 24), prefix(168, 63, 129, 16, 32))
}

// Inside reports whether connections inside the network have to be checked.
func (p *Policy) Inside() bool {
	return slices.ContainsFunc(p.Rules, func(r Rule) bool {
		return r.Deny && (p.Foreign || r.Peer.Overlaps(p.Subnet) || slices.ContainsFunc(p.Peers, r.Peer.Overlaps))
	})
}

// near reports whether an address is in the network or in one of its peers.
func (p *Policy) near(a netip.Addr) bool { return p.Subnet.Contains(a) || within(a, p.Peers...) }

// Allows reports whether a connection may begin. port is that of its destination.
func (p *Policy) Allows(out bool, protocol uint8, port uint16, peer netip.Addr) bool {
	return p.allows(p.near(peer), out, protocol, port, peer)
}

// allows is Allows for a connection that stays inside, or else passes a gateway.
func (p *Policy) allows(inside, out bool, protocol uint8, port uint16, peer netip.Addr) bool {
	if !inside && (p.Exit == "" || !out && !p.Public || unrouted(peer) || within(peer, p.Protected.Networks...)) {
		return false
	}
	if !out && protocol == tcp && slices.Contains(p.Relays, peer) {
		return true
	}
	r := p.decides(out, protocol, port, peer)
	if protocol == icmp && port != 0 && port != echo<<8 && (r == nil || r.High == 0) { // such as a redirect: only a rule for its type allows it
		return false
	}
	if _, host := p.Protected.Hosts[peer]; out && !inside && (host || Private(peer)) && !p.Protected.Public[peer] {
		return r != nil && r.Opens
	}
	if r == nil {
		return inside || out
	}
	return !r.Deny
}

// AllowsRelayed reports whether a relay may connect a client to a TCP port. Without a rule it may. The client is
// outside of the network, whatever its address. One with IPv6 fits only the rules for the whole internet.
func (p *Policy) AllowsRelayed(port uint16, client netip.Addr) bool {
	outside := Policy{Rules: slices.DeleteFunc(slices.Clone(p.Rules), func(r Rule) bool {
		return r.Peer.Bits() >= p.Subnet.Bits() && p.Subnet.Contains(r.Peer.Addr()) || !client.Is4() && r.Peer.Bits() > 1
	})}
	if !client.Is4() {
		client = netip.IPv4Unspecified()
	}
	r := outside.decides(false, tcp, port, client)
	return r == nil || !r.Deny
}

// decides returns the rule that decides, or nil.
func (p *Policy) decides(out bool, protocol uint8, port uint16, peer netip.Addr) *Rule {
	var best [scstore.RankClusterAdmin + 1]*Rule // of the rules of each rank and above
	for i := range p.Rules {
		r := &p.Rules[i]
		if r.Out != out || !r.Peer.Contains(peer) || r.Protocol != 0 && (r.Protocol != protocol || r.High != 0 && (port < r.Low || port > r.High)) {
			continue
		}
		for rank, b := range best {
			counts := int(r.By) >= rank || r.By == scstore.RankUnknown && !r.Deny
			if counts && (b == nil || cmp.Or(b.Peer.Bits()-r.Peer.Bits(), r.width()-b.width(), b.strength()-r.strength()) < 0) {
				best[rank] = r
			}
		}
	}
	for _, r := range best {
		if r != nil && r.Deny {
			return r
		}
	}
	return best[0]
}

// width is larger for a rule that fits more ports.
func (r *Rule) width() int {
	if r.Protocol == 0 {
		return 1 << 16
	} else if r.High == 0 {
		return 1<<16 - 1
	}
	return int(r.High - r.Low)
}

func (r *Rule) strength() int {
	switch {
	case r.Deny:
		return 2
	case r.Opens:
		return 1
	}
	return 0
}

// Shields reports whether a host must not take a packet of the port from another host. The other one has judged
// it, but does not know all addresses of this one.
func (p *Policy) Shields(b []byte) bool {
	k, ok := parse(b)
	return !ok || p.Protected.Hosts[k.to] && !p.Protected.Public[k.to] && !slices.ContainsFunc(p.Rules, func(r Rule) bool { return r.Opens && r.Peer.Contains(k.to) })
}
