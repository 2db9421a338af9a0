package openstack

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/net/filter"
)

// Security groups become groups of rules in each network where they have ports. A port with port security is also in
// a group that denies everything, and which every other rule outranks.
const (
	groupPrefix = api.ManagedGroups
	denyGroup   = groupPrefix + "deny"
)

// rulesFor returns the rules that a network must have: first those of groups, then the groups of ports.
func rulesFor(l lan, groups []group) []api.NetRule {
	var rules, members []api.NetRule
	closed := where(l.ports, func(p port) bool { return p.real != nil && (!p.Open || p.Down || l.Down) })
	for _, p := range closed {
		members = append(members, api.NetRule{Port: p.real.Name, Group: denyGroup})
	}
	for _, direction := range []string{api.RuleIn, api.RuleOut} {
		if len(closed) > 0 {
			rules = append(rules, api.NetRule{Group: denyGroup, Direction: direction, Traffic: "all", Peer: everywhere.String(), Deny: true})
		}
	}
	for _, g := range groups {
		var allowed []api.NetRule
		in := where(closed, func(p port) bool { return slices.Contains(p.Groups, g.ID) && !p.Down && !l.Down })
		for i := 0; i < len(g.Rules) && len(in) > 0; i++ {
			allowed = append(allowed, g.Rules[i].in(l, groupPrefix+g.ID)...)
		}
		for i := 0; i < len(in) && len(allowed) > 0; i++ {
			members = append(members, api.NetRule{Port: in[i].real.Name, Group: groupPrefix + g.ID})
		}
		rules = append(rules, allowed...)
	}
	return append(rules, members...)
}

var (
	everywhere = netip.MustParsePrefix("0.0.0.0/0")
	halves     = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/1"), netip.MustParsePrefix("128.0.0.0/1")}
)

// in returns the rules of scstore that allow a match in a network.
func (m match) in(l lan, group string) []api.NetRule {
	r := api.NetRule{Group: group, Direction: api.RuleIn, Traffic: protocols[m.Protocol]}
	if m.Out {
		r.Direction = api.RuleOut
	}
	switch {
	case m.Low == 0, m.Low == 1 && m.High == 1<<16-1:
	case m.Low == m.High:
		r.Traffic += fmt.Sprint("/", m.Low)
	default:
		r.Traffic += fmt.Sprintf("/%d-%d", m.Low, m.High)
	}
	peer, own := cmp.Or(m.Peer, everywhere).Masked(), l.prefix()
	peers := []netip.Prefix{peer}
	switch {
	case m.Group != "":
		in := where(l.ports, func(p port) bool { return p.real != nil && slices.Contains(p.Groups, m.Group) })
		peers = convert(in, func(p port) netip.Prefix { return netip.PrefixFrom(p.Address, 32) })
	case peer == everywhere && r.Traffic == "all": // of two equal rules the one that denies would decide
		peers = halves
	case !m.Out || peer.Bits() < 8 || !filter.Private(peer.Addr()) || own.Contains(peer.Addr()) && peer.Bits() >= own.Bits():
	case peer.Overlaps(own): // no way leads to private addresses outside of the network
		peers = []netip.Prefix{own}
	default:
		peers = nil
	}
	return convert(peers, func(p netip.Prefix) api.NetRule { r.Peer = p.String(); return r })
}

// changesFor returns the rules that a network lacks, and the door's that it has too many, each in a safe order.
func changesFor(l lan, groups []group) (add, remove []api.NetRule) {
	has, wants := map[api.NetRule]bool{}, map[api.NetRule]bool{}
	for _, r := range l.real.Rules {
		r.SetBy = scstore.RankUnknown
		has[r] = true
	}
	for _, r := range rulesFor(l, groups) {
		if !has[r] && !wants[r] {
			add = append(add, r)
		}
		wants[r] = true
	}
	remove = where(l.real.Rules, func(r api.NetRule) bool {
		return strings.HasPrefix(r.Group, groupPrefix) && r.SetBy == scstore.RankUnknown && !wants[r]
	})
	slices.SortStableFunc(remove, func(a, b api.NetRule) int { return cmp.Compare(b.Port, a.Port) }) // members first
	return add, remove
}

// maxWirings limits the rounds of wire.
const maxWirings = 16

// wire gives a network the rules that follow from the records. It reads the rules before the records, and repeats
// until nothing is left to do. So of two hosts that do this at once, the last one sees what both want.
func (c *call) wire(network string) error {
	c.wiring.Lock()
	defer c.wiring.Unlock()
	ctx := c.elevated(scstore.RoleOperator) // an admin's rules would open hosts and private ranges
	for range maxWirings {
		l := c.lanWith(network)
		add, remove := changesFor(l, c.allGroups())
		if len(add)+len(remove) == 0 {
			return nil
		}
		for i, r := range slices.Concat(add, remove) {
			if _, err := c.Service.SetRule(ctx, l.real.Name, r, i >= len(add)); gone(err) != nil {
				return err
			}
		}
	}
	return conflict("Others keep changing the rules of the network. Try again.")
}

// wireGroup wires the networks in which a group has ports.
func (c *call) wireGroup(id string) (err error) {
	done := map[string]bool{}
	for _, p := range c.ports.all() {
		if slices.Contains(p.Groups, id) && !done[p.Network] {
			done[p.Network], err = true, errors.Join(err, c.wire(p.Network))
		}
	}
	return err
}
