package openstack

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/net/filter"
)

// Each subnet is a network of scstore. The subnets of one network, and those of one router, are peers.
//
// Security groups become groups of rules in each subnet where they have ports. A port with port security is also in
// a group that denies everything, and which every other rule outranks.
const (
	groupPrefix = api.ManagedGroups
	denyGroup   = groupPrefix + "deny"
	openGroup   = groupPrefix + "open"
)

// wiring is a subnet with all that its routing and its rules follow from.
type wiring struct {
	segment
	network lan
	router  gateway   // zero without one, or if it is down
	peers   []segment // by name
	near    []port    // the ports of the subnet and of its peers
}

// wiringOf finds the peers of a subnet.
func (c *call) wiringOf(all []lan, l lan, s segment) wiring {
	w := wiring{segment: s, network: l, near: slices.Clone(s.ports)}
	if g, _ := c.routers.lookup(s.router().Router); !g.Down {
		w.router = g
	}
	for _, other := range all {
		for _, peer := range other.segments {
			joined := other.ID == l.ID || w.router.ID != "" && peer.router().Router == w.router.ID
			if joined && !peer.prefix().Overlaps(s.prefix()) {
				w.peers, w.near = append(w.peers, peer), append(w.near, peer.ports...)
			}
		}
	}
	slices.SortFunc(w.peers, func(a, b segment) int { return cmp.Compare(a.real.Name, b.real.Name) })
	return w
}

// subnets returns the addresses that a port reaches without a gateway.
func (w wiring) subnets() []netip.Prefix {
	return append([]netip.Prefix{w.prefix()}, convert(w.peers, segment.prefix)...)
}

// routing returns the one that the subnet must have. It leaves out routes that lead nowhere.
func (w wiring) routing() (r api.Routing) {
	for _, peer := range w.peers {
		r.Peers = append(r.Peers, peer.real.Name)
	}
	for _, route := range w.router.Routes {
		if slices.ContainsFunc(w.subnets(), func(p netip.Prefix) bool { return p.Contains(route.Via) }) {
			r.Routes = append(r.Routes, route.native())
		}
	}
	for _, route := range where(w.Routes, func(r route) bool { return w.prefix().Contains(r.Via) }) {
		r.GuestRoutes = append(r.GuestRoutes, route.native())
	}
	if a := w.gateway(); a.IsValid() && (w.real.Isolated || a != w.service()) { // a guest may boot before its router exists
		r.Router = a.String()
	}
	if p := w.segment.router(); p.ID != "" && p.Address != w.service() {
		r.Interface = p.Address.String()
	}
	return r
}

// rules returns those that the subnet must have: first the rules of groups, then the groups of ports.
func (w wiring) rules(groups []group) []api.NetRule {
	var rules, members []api.NetRule
	add := func(name string, in []port, own ...api.NetRule) {
		for i := 0; i < len(own) && len(in) > 0; i++ {
			own[i].Group = name
			rules = append(rules, own[i])
		}
		for i := 0; i < len(in) && len(own) > 0; i++ {
			members = append(members, api.NetRule{Port: in[i].real.Name, Group: name})
		}
	}
	connected := where(w.ports, func(p port) bool { return p.real != nil })
	up := where(connected, func(p port) bool { return !p.Down && !w.network.Down })
	all := func(direction string, deny bool) api.NetRule {
		return api.NetRule{Direction: direction, Traffic: "all", Peer: everywhere.String(), Deny: deny}
	}
	add(denyGroup, where(connected, func(p port) bool { return !p.Open || p.Down || w.network.Down }), all(api.RuleIn, true), all(api.RuleOut, true))
	open := []api.NetRule{all(api.RuleIn, false)}
	if w.real.Isolated {
		open = append(open, api.NetRule{Direction: api.RuleSource, Peer: everywhere.String()})
	}
	add(openGroup, where(up, port.unfiltered), open...)
	for _, g := range groups {
		in := where(up, func(p port) bool { return slices.Contains(p.Groups, g.ID) })
		var allowed []api.NetRule
		for i := 0; i < len(g.Rules) && len(in) > 0; i++ {
			allowed = append(allowed, g.Rules[i].in(w)...)
		}
		add(groupPrefix+g.ID, in, allowed...)
	}
	for _, p := range up {
		add(groupPrefix+"from-"+p.ID, []port{p}, convert(p.sources(), func(from netip.Prefix) api.NetRule {
			return api.NetRule{Direction: api.RuleSource, Peer: from.String()}
		})...)
	}
	return append(rules, members...)
}

var (
	everywhere = netip.MustParsePrefix("0.0.0.0/0")
	halves     = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/1"), netip.MustParsePrefix("128.0.0.0/1")}
)

// traffic returns the protocol and the ports as scstore writes them.
func (m match) traffic() string {
	number, _ := protocolNumber(m.Protocol) // it was checked
	name := cmp.Or(map[uint8]string{0: "all", icmp: "icmp", tcp: "tcp", udp: "udp"}[number], fmt.Sprint("ip/", number))
	switch {
	case strings.HasPrefix(m.Type, "0/"): // it has no codes
		return name + "/0"
	case m.Type != "":
		return name + "/" + strings.TrimSuffix(m.Type, "/")
	case m.Low == 0, m.Low == 1 && m.High == 1<<16-1:
		return name
	case m.Low == m.High:
		return fmt.Sprint(name, "/", m.Low)
	}
	return fmt.Sprintf("%s/%d-%d", name, m.Low, m.High)
}

// in returns the rules of scstore that allow a match in a subnet. No port has IPv6.
func (m match) in(w wiring) []api.NetRule {
	r := api.NetRule{Direction: api.RuleIn, Traffic: m.traffic()}
	if m.Out {
		r.Direction = api.RuleOut
	}
	peer := cmp.Or(m.Peer, everywhere).Masked()
	peers := []netip.Prefix{peer}
	switch {
	case m.IPv6:
		peers = nil
	case m.Group != "":
		peers = nil
		for _, p := range where(w.near, func(p port) bool { return p.real != nil && slices.Contains(p.Groups, m.Group) }) {
			// As in Neutron, a member's address pairs count. So one for all addresses opens the rule to everybody.
			peers = append(append(peers, netip.PrefixFrom(p.Address, 32)), p.sources()...)
		}
	case m.Out && peer.Bits() >= 8 && filter.Private(peer.Addr()) && !w.forwards():
		peers = w.within(peer)
	}
	if i := slices.Index(peers, everywhere); i >= 0 && r.Traffic == "all" { // of two equal rules the one that denies would decide
		peers = slices.Replace(peers, i, i+1, halves...)
	}
	return convert(peers, func(p netip.Prefix) api.NetRule { r.Peer = p.String(); return r })
}

// forwards reports whether ports may stand for further addresses, such as those of their containers.
func (w wiring) forwards() bool {
	return w.real.Isolated && (len(w.router.Routes) > 0 || slices.ContainsFunc(w.near, func(p port) bool { return p.unfiltered() || len(p.Pairs) > 0 }))
}

// within returns the parts of a private range that a port can reach.
func (w wiring) within(p netip.Prefix) []netip.Prefix {
	return convert(where(w.subnets(), p.Overlaps), func(subnet netip.Prefix) netip.Prefix {
		if p.Bits() > subnet.Bits() {
			return p
		}
		return subnet
	})
}

// managed reports whether this API has made a rule.
func managed(r api.NetRule) bool {
	return strings.HasPrefix(r.Group, groupPrefix) && r.SetBy == scstore.RankUnknown
}

// changes returns the rules that a subnet lacks, and this API's that it has too many, each in a safe order.
func (w wiring) changes(groups []group) (add, remove []api.NetRule) {
	has, wants := map[api.NetRule]bool{}, map[api.NetRule]bool{}
	for _, r := range w.real.Rules {
		r.SetBy = scstore.RankUnknown
		has[r] = true
	}
	for _, r := range w.rules(groups) {
		if !has[r] && !wants[r] {
			add = append(add, r)
		}
		wants[r] = true
	}
	remove = where(w.real.Rules, func(r api.NetRule) bool { return managed(r) && !wants[r] })
	slices.SortStableFunc(remove, func(a, b api.NetRule) int { return cmp.Compare(b.Port, a.Port) }) // members first
	return add, remove
}

// maxWirings limits the rounds of wire.
const maxWirings = 16

// wire gives the subnets of a network, and their present and former peers, the routing and the rules that follow from
// the records. It reads these before the records, and repeats until nothing is left to do. So of two hosts that do
// this at once, the last one sees what both want.
func (c *call) wire(network string) error {
	c.wiring.Lock()
	defer c.wiring.Unlock()
	concerned := map[string]bool{} // subnets, by their names in scstore
	for range maxWirings {
		all, err := c.allLANs()
		changed := false
		for _, l := range where(all, func(l lan) bool { return l.ID == network }) {
			for _, s := range l.segments {
				for _, name := range slices.Concat([]string{s.real.Name}, s.real.Peers, c.wiringOf(all, l, s).routing().Peers) {
					concerned[name] = true
				}
			}
		}
		for _, l := range all {
			for _, s := range where(l.segments, func(s segment) bool { return concerned[s.real.Name] }) {
				did, failed := c.rewire(c.wiringOf(all, l, s))
				changed, err = changed || did, cmp.Or(err, failed)
			}
		}
		if err != nil || !changed {
			return err
		}
	}
	return conflict("Others keep changing the rules of the network. Try again.")
}

// rewire is one round of wire for one subnet. The routing of a network that an operator has made stays as it is, until
// this API gives it a router or another subnet.
func (c *call) rewire(w wiring) (changed bool, err error) {
	ctx := c.elevated(scstore.RoleOperator) // an admin's rules would open hosts and private ranges
	if r := w.routing(); (w.network.Made || w.network.Routed) && !reflect.DeepEqual(r, w.real.Routing) {
		if _, err := c.Service.SetRouting(ctx, w.real.Name, r); gone(err) != nil {
			return true, err
		}
		changed = true
	}
	add, remove := w.changes(c.allGroups())
	for i, r := range slices.Concat(add, remove) {
		if _, err := c.Service.SetRule(ctx, w.real.Name, r, i >= len(add)); gone(err) != nil {
			return true, err
		}
	}
	return changed || len(add)+len(remove) > 0, nil
}

// wireWhere wires the networks that have certain ports.
func (c *call) wireWhere(which func(port) bool) (err error) {
	done := map[string]bool{}
	for _, p := range c.ports.all() {
		if which(p) && !done[p.Network] {
			done[p.Network], err = true, errors.Join(err, c.wire(p.Network))
		}
	}
	return err
}

// wireGroup wires the networks in which a group has ports.
func (c *call) wireGroup(id string) error {
	return c.wireWhere(func(p port) bool { return slices.Contains(p.Groups, id) })
}
