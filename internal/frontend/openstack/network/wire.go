package network

import (
	"cmp"
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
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
	Subnet
	network Network
	router  router   // zero without one, or if it is down
	peers   []Subnet // by name
	near    []Port   // the ports of the subnet and of its peers
}

// wiringOf finds the peers of a subnet.
func wiringOf(c *cloud.Call, all []Network, l Network, s Subnet) wiring {
	w := wiring{Subnet: s, network: l, near: slices.Clone(s.ports)}
	if g, _ := routerTable.Lookup(c, s.router().Router); !g.Down {
		w.router = g
	}
	for _, other := range all {
		for _, peer := range other.Subnets {
			joined := other.ID == l.ID || w.router.ID != "" && peer.router().Router == w.router.ID
			if joined && !peer.prefix().Overlaps(s.prefix()) {
				w.peers, w.near = append(w.peers, peer), append(w.near, peer.ports...)
			}
		}
	}
	slices.SortFunc(w.peers, func(a, b Subnet) int { return cmp.Compare(a.Native.Name, b.Native.Name) })
	return w
}

// subnets returns the addresses that a port reaches without a gateway.
func (w wiring) subnets() []netip.Prefix {
	return append([]netip.Prefix{w.prefix()}, seq.Map(w.peers, Subnet.prefix)...)
}

// routing returns the one that the subnet must have. It leaves out routes that lead nowhere.
func (w wiring) routing() (r api.Routing) {
	for _, peer := range w.peers {
		r.Peers = append(r.Peers, peer.Native.Name)
	}
	for _, route := range w.router.Routes {
		if slices.ContainsFunc(w.subnets(), func(p netip.Prefix) bool { return p.Contains(route.Via) }) {
			r.Routes = append(r.Routes, route.native())
		}
	}
	for _, route := range seq.Where(w.Routes, func(r route) bool { return w.prefix().Contains(r.Via) }) {
		r.GuestRoutes = append(r.GuestRoutes, route.native())
	}
	if a := w.gateway(); a.IsValid() && (w.Native.Isolated || a != w.Service()) { // a guest may boot before its router exists
		r.Router = a.String()
	}
	if p := w.Subnet.router(); p.ID != "" && p.Address != w.Service() {
		r.Interface = p.Address.String()
	}
	return r
}

// rules returns those that the subnet must have: first the rules of groups, then the groups of ports.
func (w wiring) rules(groups []SecurityGroup) []api.NetRule {
	var rules, members []api.NetRule
	add := func(name string, in []Port, own ...api.NetRule) {
		for i := 0; i < len(own) && len(in) > 0; i++ {
			own[i].Group = name
			rules = append(rules, own[i])
		}
		for i := 0; i < len(in) && len(own) > 0; i++ {
			members = append(members, api.NetRule{Port: in[i].Native.Name, Group: name})
		}
	}
	connected := seq.Where(w.ports, func(p Port) bool { return p.Native != nil })
	up := seq.Where(connected, func(p Port) bool { return !p.Down && !w.network.Down })
	all := func(direction string, deny bool) api.NetRule {
		return api.NetRule{Direction: direction, Traffic: "all", Peer: everywhere.String(), Deny: deny}
	}
	add(denyGroup, seq.Where(connected, func(p Port) bool { return !p.Open || p.Down || w.network.Down }), all(api.RuleIn, true), all(api.RuleOut, true))
	open := []api.NetRule{all(api.RuleIn, false)}
	if w.Native.Isolated {
		open = append(open, api.NetRule{Direction: api.RuleSource, Peer: everywhere.String()})
	}
	add(openGroup, seq.Where(up, Port.unfiltered), open...)
	for _, g := range groups {
		in := seq.Where(up, func(p Port) bool { return slices.Contains(p.Groups, g.ID) })
		var allowed []api.NetRule
		for i := 0; i < len(g.Rules) && len(in) > 0; i++ {
			allowed = append(allowed, g.Rules[i].in(w)...)
		}
		add(groupPrefix+g.ID, in, allowed...)
	}
	for _, p := range up {
		add(groupPrefix+"from-"+p.ID, []Port{p}, seq.Map(p.sources(), func(from netip.Prefix) api.NetRule {
			return api.NetRule{Direction: api.RuleSource, Peer: from.String()}
		})...)
	}
	return append(rules, members...)
}

var (
	everywhere = netip.MustParsePrefix("0.0.0.0/0")
	halves     = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/1"), netip.MustParsePrefix("128.0.0.0/1")}
)

// forwards reports whether ports may stand for further addresses, such as those of their containers.
func (w wiring) forwards() bool {
	return w.Native.Isolated && (len(w.router.Routes) > 0 || slices.ContainsFunc(w.near, func(p Port) bool { return p.unfiltered() || len(p.Pairs) > 0 }))
}

// within returns the parts of a private range that a port can reach.
func (w wiring) within(p netip.Prefix) []netip.Prefix {
	return seq.Map(seq.Where(w.subnets(), p.Overlaps), func(subnet netip.Prefix) netip.Prefix {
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
func (w wiring) changes(groups []SecurityGroup) (add, remove []api.NetRule) {
	has, wants := map[api.NetRule]bool{}, map[api.NetRule]bool{}
	for _, r := range w.Native.Rules {
		r.SetBy = scstore.RankUnknown
		has[r] = true
	}
	for _, r := range w.rules(groups) {
		if !has[r] && !wants[r] {
			add = append(add, r)
		}
		wants[r] = true
	}
	remove = seq.Where(w.Native.Rules, func(r api.NetRule) bool { return managed(r) && !wants[r] })
	slices.SortStableFunc(remove, func(a, b api.NetRule) int { return cmp.Compare(b.Port, a.Port) }) // members first
	return add, remove
}

// wiringLock is held while ports get addresses, and while rules and gateways are set.
var wiringLock cloud.Local[sync.Mutex]

// maxWirings limits the rounds of wire.
const maxWirings = 16

// wire gives the subnets of a network, and their present and former peers, the routing and the rules that follow from
// the records. It reads these before the records, and repeats until nothing is left to do. So of two hosts that do
// this at once, the last one sees what both want.
func wire(c *cloud.Call, network string) error {
	defer c.Lock(&wiringLock)()
	concerned := map[string]bool{} // subnets, by their names in scstore
	for range maxWirings {
		all, err := AllNetworks(c)
		changed := false
		for _, l := range seq.Where(all, func(l Network) bool { return l.ID == network }) {
			for _, s := range l.Subnets {
				for _, name := range slices.Concat([]string{s.Native.Name}, s.Native.Peers, wiringOf(c, all, l, s).routing().Peers) {
					concerned[name] = true
				}
			}
		}
		for _, l := range all {
			for _, s := range seq.Where(l.Subnets, func(s Subnet) bool { return concerned[s.Native.Name] }) {
				did, failed := rewire(c, wiringOf(c, all, l, s))
				changed, err = changed || did, cmp.Or(err, failed)
			}
		}
		if err != nil || !changed {
			return err
		}
	}
	return cloud.Conflict("Others keep changing the rules of the network. Try again.")
}

// rewire is one round of wire for one subnet. The routing of a network that an operator has made stays as it is, until
// this API gives it a router or another subnet.
func rewire(c *cloud.Call, w wiring) (changed bool, err error) {
	ctx := c.Elevated(scstore.RoleOperator) // an admin's rules would open hosts and private ranges
	if r := w.routing(); (w.network.Made || w.network.Routed) && !reflect.DeepEqual(r, w.Native.Routing) {
		if _, err := c.Service.SetRouting(ctx, w.Native.Name, r); cloud.Gone(err) != nil {
			return true, err
		}
		changed = true
	}
	add, remove := w.changes(AllGroups(c))
	for i, r := range slices.Concat(add, remove) {
		if _, err := c.Service.SetRule(ctx, w.Native.Name, r, i >= len(add)); cloud.Gone(err) != nil {
			return true, err
		}
	}
	return changed || len(add)+len(remove) > 0, nil
}

// wireWhere wires the networks that have certain ports.
func wireWhere(c *cloud.Call, which func(Port) bool) (err error) {
	done := map[string]bool{}
	for _, p := range PortTable.All(c) {
		if which(p) && !done[p.Network] {
			done[p.Network], err = true, errors.Join(err, wire(c, p.Network))
		}
	}
	return err
}

// wireGroup wires the networks in which a group has ports.
func wireGroup(c *cloud.Call, id string) error {
	return wireWhere(c, func(p Port) bool { return slices.Contains(p.Groups, id) })
}
