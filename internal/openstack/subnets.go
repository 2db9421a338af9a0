package openstack

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

// subnet is a part of its network's record. The cluster's network has the addresses.
type subnet struct {
	head
	Ranges    []span `json:",omitempty"` // from which ports get addresses; empty: all
	NoGateway bool   `json:",omitempty"` // it takes no router
	NoDHCP    bool   `json:",omitempty"` // so it takes no servers, which need that
	Pool      string `json:",omitempty"`
}

var errNoDHCP = conflict("Guests get their addresses by DHCP: a subnet with servers needs enable_dhcp.")

// span is a range of addresses, with both ends.
type span struct {
	Start netip.Addr `json:"start"`
	End   netip.Addr `json:"end"`
}

func (s span) has(a netip.Addr) bool { return !a.Less(s.Start) && !s.End.Less(a) }

// lastOf returns the last address of an IPv4 subnet.
func lastOf(p netip.Prefix) netip.Addr {
	b := p.Masked().Addr().As4()
	for i := p.Bits(); i < 32; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	return netip.AddrFrom4(b)
}

// forPorts returns the addresses of a subnet that ports can have.
func forPorts(p netip.Prefix) span { return span{p.Addr().Next().Next(), lastOf(p).Prev()} }

func (l lan) prefix() netip.Prefix {
	p, _ := netip.ParsePrefix(l.real.Subnet) // invalid without a subnet
	return p
}

func (l lan) ranges() []span {
	if len(l.Subnet.Ranges) > 0 {
		return l.Subnet.Ranges
	}
	return []span{forPorts(l.prefix())}
}

// getSubnet returns the network of a subnet.
func getSubnet(c *call, id string) (lan, error) {
	list, err := c.usable()
	l, found := find(list, func(l lan) bool { return l.Subnet != nil && l.Subnet.ID == id })
	if err == nil && !found {
		err = missing("Subnet", id)
	}
	return l, err
}

type subnetBody struct {
	standard
	NetworkID   string   `json:"network_id"`
	CIDR        string   `json:"cidr"`
	Version     int      `json:"ip_version"`
	Gateway     *string  `json:"gateway_ip"`
	DHCP        bool     `json:"enable_dhcp"`
	Ranges      []span   `json:"allocation_pools"`
	Nameservers []string `json:"dns_nameservers"`
	Routes      []object `json:"host_routes"`
	Services    []string `json:"service_types"`
	Pool        *string  `json:"subnetpool_id"`
	AddressMode *string  `json:"ipv6_address_mode"`
	RAMode      *string  `json:"ipv6_ra_mode"`
}

func (c *call) describeSubnet(l lan) any {
	body := subnetBody{
		standard: c.standard(l.Subnet.head), NetworkID: l.ID, CIDR: l.real.Subnet, Version: 4, DHCP: !l.Subnet.NoDHCP, Ranges: l.ranges(),
		Nameservers: orEmpty(l.real.DNS), Routes: []object{}, Services: []string{}, Pool: orNull(l.Subnet.Pool),
	}
	if !l.Subnet.NoGateway {
		body.Gateway = &l.real.Service
	}
	body.TenantID, body.ProjectID = c.ownerID(l.Project), c.ownerID(l.Project)
	return body
}

func listSubnets(c *call) ([]any, error) {
	list, err := c.usable()
	return convert(where(list, func(l lan) bool { return l.Subnet != nil }), c.describeSubnet), err
}

func showSubnet(c *call, id string) (any, error) {
	l, err := getSubnet(c, id)
	if err != nil {
		return nil, err
	}
	return c.describeSubnet(l), nil
}

// subnetChange is what a request may say about a subnet at any time.
type subnetChange struct {
	common
	Gateway     nullable[string] `json:"gateway_ip"`
	DHCP        *flag            `json:"enable_dhcp"`
	Ranges      *[]span          `json:"allocation_pools"`
	Nameservers *[]string        `json:"dns_nameservers"`
}

func (req subnetChange) apply(c *call, s *subnet, p netip.Prefix) error {
	set(&s.Ranges, req.Ranges)
	if req.Gateway.given {
		s.NoGateway = req.Gateway.value == ""
	}
	if req.DHCP != nil {
		s.NoDHCP = !bool(*req.DHCP)
	}
	first, all := p.Addr().Next().String(), forPorts(p)
	switch {
	case cmp.Or(req.Gateway.value, first) != first:
		return bad("The gateway of a subnet is its first address, %s.", first)
	case len(s.Ranges) > MaxTags, slices.ContainsFunc(s.Ranges, func(r span) bool { return !all.has(r.Start) || !all.has(r.End) || r.End.Less(r.Start) }):
		return bad("A subnet has at most %d allocation pools, from %s to %s.", MaxTags, all.Start, all.End)
	}
	if err := req.common.apply(c, &s.head); err != nil {
		return err
	}
	return s.check()
}

func (req subnetChange) setDNS(c *call, l lan) (err error) {
	if req.Nameservers != nil && !slices.Equal(*req.Nameservers, l.real.DNS) {
		_, err = c.Service.SetDNS(c.elevated(scstore.RoleOperator), l.real.Name, *req.Nameservers)
	}
	return err
}

type subnetRequest struct {
	subnetChange
	NetworkID string `json:"network_id"`
	CIDR      string `json:"cidr"`
	Version   number `json:"ip_version"`
	Pool      string `json:"subnetpool_id"`
	Bits      number `json:"prefixlen"`
}

// shared is the range of RFC 6598, which clouds use like a private one.
var shared = netip.MustParsePrefix("100.64.0.0/10")

// prefixFor returns the addresses that a request asks for.
func (c *call) prefixFor(req *subnetRequest) (p netip.Prefix, err error) {
	p, unparsed := netip.ParsePrefix(req.CIDR)
	if req.Pool != "" {
		p, err = c.fromPool(req.Pool, p, int(req.Bits))
	} else if unparsed != nil {
		err = bad("Invalid input for cidr: write a subnet such as 10.20.0.0/24.")
	}
	switch p = p.Masked(); {
	case err != nil:
	case !p.Addr().Is4() || cmp.Or(req.Version, 4) != 4:
		err = bad("The subnets of scstore are IPv4.")
	case p.Bits() < meta.MinSubnetBits || p.Bits() > meta.MaxSubnetBits:
		err = bad("A subnet has a prefix of %d to %d bits.", meta.MinSubnetBits, meta.MaxSubnetBits)
	case !p.Addr().IsPrivate() && !shared.Contains(p.Addr()) && !c.isAdmin():
		err = bad("Only an admin can make a subnet of public addresses. Take one in 10.0.0.0/8.")
	}
	return p, err
}

func createSubnet(c *call, body json.RawMessage) (string, error) {
	var req subnetRequest
	if err := decode(body, &req); err != nil {
		return "", err
	}
	l, err := ownLAN(c, req.NetworkID)
	if err == nil {
		err = c.builds(l)
	}
	if err != nil {
		return "", err
	} else if l.Subnet != nil {
		return "", conflict("A network of scstore has one subnet. Make another network.")
	}
	s := subnet{head: c.newHead(""), Pool: req.Pool}
	s.Project, s.Revision = l.Project, 1
	p, err := c.prefixFor(&req)
	if err == nil {
		err = req.apply(c, &s, p)
	}
	if err != nil {
		return "", err
	}
	name := slug(l.Name, "net") + "-" + l.ID[:8] // no project can take a name from another one
	l.real, err = c.Service.CreateNetwork(c.elevated(scstore.RoleOperator), api.CreateNetwork{Name: name, Subnet: p.String(), MTU: l.MTU})
	if errors.Is(err, scstore.ErrExists) { // its text names the other network
		return "", bad("The subnet %s overlaps with another subnet. In scstore no two do, in any project.", p)
	} else if err != nil {
		return "", err
	}
	l.Subnet = &s
	if err = req.setDNS(c, l); err == nil {
		_, err = c.networks.update(c, l.network, func(n *network) error { n.VNI, n.MTU, n.Subnet = l.real.VNI, l.real.MTU, &s; return nil })
	}
	if err != nil {
		return "", errors.Join(err, c.dismantle(l))
	}
	return s.ID, c.share(l.Project, name, true)
}

// changeSubnet changes the subnet in the request's path.
func changeSubnet(c *call, f func(*subnet, lan) error) (head, error) {
	l, err := owned(c, getSubnet, c.id())
	if err != nil {
		return head{}, err
	}
	var h head
	_, err = c.networks.update(c, l.network, func(n *network) error {
		if n.Subnet == nil {
			return missing("Subnet", c.id())
		}
		n.Subnet.Revision, n.Subnet.Updated = n.Subnet.Revision+1, now()
		err := f(n.Subnet, l)
		if err == nil {
			err = n.Subnet.check()
		}
		h = n.Subnet.head
		return err
	})
	return h, err
}

func editSubnet(c *call, change func(*head) error) (head, error) {
	if change != nil {
		return changeSubnet(c, func(s *subnet, _ lan) error { return change(&s.head) })
	}
	l, err := getSubnet(c, c.id())
	if err != nil {
		return head{}, err
	}
	return l.Subnet.head, nil
}

func updateSubnet(c *call, body json.RawMessage) error {
	var req subnetChange
	if err := decode(body, &req); err != nil {
		return err
	}
	_, err := changeSubnet(c, func(s *subnet, l lan) error {
		if req.Gateway.given && req.Gateway.value == "" && l.router() != "" {
			return conflict("A router uses the gateway's address.")
		}
		if err := req.apply(c, s, l.prefix()); err != nil {
			return err
		} else if s.NoDHCP && slices.ContainsFunc(l.ports, func(p port) bool { return p.Server != "" || p.real != nil }) {
			return errNoDHCP
		}
		return req.setDNS(c, l)
	})
	return err
}

func deleteSubnet(c *call, id string) error {
	l, err := owned(c, getSubnet, id)
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(l.ports, func(p port) bool { return p.Address.IsValid() }):
		return &fault{http.StatusConflict, "SubnetInUse", "Ports have addresses of the subnet. Delete them, or their servers, first."}
	}
	if err := c.dismantle(l); err != nil {
		return err
	}
	_, err = c.networks.update(c, l.network, func(n *network) error { n.VNI, n.Subnet = 0, nil; return nil })
	return err
}

// pool is the record of a subnet pool: addresses from which subnets are cut.
type pool struct {
	head
	Prefixes          []netip.Prefix
	Default, Min, Max int // bits of its subnets
}

func getPool(c *call, id string) (pool, error) { return c.pools.get(c, id) }

// fromPool returns a subnet of a pool: the one that is asked for, or the first free one.
func (c *call) fromPool(id string, asked netip.Prefix, bits int) (netip.Prefix, error) {
	of, err := getPool(c, id)
	used, unread := c.allNetworks()
	if err = cmp.Or(err, unread); err != nil {
		return asked, err
	}
	if bits = cmp.Or(bits, of.Default); asked.IsValid() {
		bits = asked.Bits()
	}
	if bits < of.Min || bits > of.Max {
		return asked, bad("The subnets of this pool have %d to %d bits.", of.Min, of.Max)
	}
	for _, whole := range where(of.Prefixes, func(whole netip.Prefix) bool { return whole.Bits() <= bits }) {
		if whole.Contains(asked.Addr()) {
			return asked, nil
		}
		for p := netip.PrefixFrom(whole.Addr(), bits); !asked.IsValid() && whole.Contains(p.Addr()); {
			other, taken := find(convert(used, func(n api.Network) netip.Prefix { return lan{real: n}.prefix() }), p.Overlaps)
			if !taken {
				return p, nil
			}
			p = netip.PrefixFrom(lastOf(netip.PrefixFrom(p.Addr(), min(bits, other.Bits()))).Next(), bits)
		}
	}
	return asked, conflict("The pool has no room for that subnet.")
}

type poolBody struct {
	standard
	Prefixes  []netip.Prefix `json:"prefixes"`
	Default   int            `json:"default_prefixlen"`
	Min       int            `json:"min_prefixlen"`
	Max       int            `json:"max_prefixlen"`
	Version   int            `json:"ip_version"`
	Shared    bool           `json:"shared"`
	IsDefault bool           `json:"is_default"`
	Quota     *int           `json:"default_quota"`
	Scope     *string        `json:"address_scope_id"`
}

func (c *call) describePool(p pool) any {
	return poolBody{standard: c.standard(p.head), Prefixes: p.Prefixes, Default: p.Default, Min: p.Min, Max: p.Max, Version: 4}
}

func listPools(c *call) ([]any, error) { return shown(c, c.pools.all(), c.describePool), nil }

func showPool(c *call, id string) (any, error) {
	p, err := getPool(c, id)
	return c.describePool(p), err
}

func (c *call) changePool(p *pool, body json.RawMessage) error {
	req := struct {
		common
		Prefixes []netip.Prefix `json:"prefixes"`
		Default  number         `json:"default_prefixlen"`
		Min      number         `json:"min_prefixlen"`
		Max      number         `json:"max_prefixlen"`
	}{Prefixes: p.Prefixes, Default: number(p.Default), Min: number(p.Min), Max: number(p.Max)}
	if err := decode(body, &req); err != nil {
		return err
	}
	p.Prefixes, p.Min, p.Max, p.Default = convert(req.Prefixes, netip.Prefix.Masked), int(req.Min), int(req.Max), int(cmp.Or(req.Default, req.Min))
	switch {
	case len(p.Prefixes) == 0, len(p.Prefixes) > MaxTags, slices.ContainsFunc(p.Prefixes, func(p netip.Prefix) bool { return !p.Addr().Is4() }):
		return bad("A pool has 1 to %d prefixes of IPv4.", MaxTags)
	case p.Min < 0 || p.Default < p.Min || p.Max < p.Default || p.Max > 32:
		return bad("It must hold that min_prefixlen <= default_prefixlen <= max_prefixlen <= 32.")
	}
	return req.apply(c, &p.head)
}

func createPool(c *call, body json.RawMessage) (string, error) {
	p := pool{head: c.newHead(""), Min: 8, Max: 32}
	if err := c.changePool(&p, body); err != nil {
		return "", err
	}
	return p.ID, c.pools.add(c, p)
}

func updatePool(c *call, body json.RawMessage) error {
	p, err := owned(c, getPool, c.id())
	if err == nil {
		_, err = c.pools.update(c, p, func(p *pool) error { return c.changePool(p, body) })
	}
	return err
}

func deletePool(c *call, id string) error {
	if _, err := owned(c, getPool, id); err != nil {
		return err
	}
	if slices.ContainsFunc(c.networks.all(), func(n network) bool { return n.Subnet != nil && n.Subnet.Pool == id }) {
		return conflict("The pool has subnets.")
	}
	return c.pools.remove(c, id)
}
