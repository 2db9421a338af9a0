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

// maxSubnets is how many one network has.
const maxSubnets = 16

// subnet is a part of its network's record. A network of the cluster has its addresses.
type subnet struct {
	head
	VNI       uint32     `json:",omitempty"` // of that network
	Ranges    []span     `json:",omitempty"` // from which ports get addresses; empty: all
	Gateway   netip.Addr `json:",omitzero"`  // zero: the first address
	NoGateway bool       `json:",omitempty"`
	NoDHCP    bool       `json:",omitempty"` // so it takes no servers, which need that
	Routes    []route    `json:",omitempty"` // of its guests
	Pool      string     `json:",omitempty"`
}

// segment is a subnet with what the cluster says about it.
type segment struct {
	subnet
	network string // its id
	real    api.Network
	ports   []port
}

var errNoDHCP = conflict("Guests get their addresses by DHCP: a subnet with servers needs enable_dhcp.")

// span is a range of addresses, with both ends.
type span struct {
	Start netip.Addr `json:"start"`
	End   netip.Addr `json:"end"`
}

func (s span) has(a netip.Addr) bool { return a.Is4() && !a.Less(s.Start) && !s.End.Less(a) }

// lastOf returns the last address of an IPv4 subnet.
func lastOf(p netip.Prefix) netip.Addr {
	b := p.Masked().Addr().As4()
	for i := p.Bits(); i < 32; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	return netip.AddrFrom4(b)
}

func (s segment) prefix() netip.Prefix {
	p, _ := netip.ParsePrefix(s.real.Subnet) // invalid for the zero value
	return p
}

// service returns the first address, at which the hosts answer DHCP and DNS. No server gets it.
func (s segment) service() netip.Addr { return s.prefix().Addr().Next() }

// addresses returns all that a port or a gateway can have.
func (s segment) addresses() span { return span{s.service(), lastOf(s.prefix()).Prev()} }

// gateway returns the zero value if there is none.
func (s segment) gateway() netip.Addr {
	if s.NoGateway {
		return netip.Addr{}
	}
	return cmp.Or(s.Gateway, s.service())
}

func (s segment) ranges() []span {
	all, gateway := s.addresses(), s.gateway()
	switch all.Start = all.Start.Next(); {
	case len(s.Ranges) > 0:
		return s.Ranges
	case !all.has(gateway):
		return []span{all}
	}
	return where([]span{{all.Start, gateway.Prev()}, {gateway.Next(), all.End}}, func(r span) bool { return r.has(r.Start) })
}

// allSubnets returns those that the request sees.
func (c *call) allSubnets() (list []segment, err error) {
	lans, err := c.usable()
	for _, l := range lans {
		list = append(list, l.segments...)
	}
	return list, err
}

func getSubnet(c *call, id string) (segment, error) {
	list, err := c.allSubnets()
	if err != nil {
		return segment{}, err
	}
	return seen(c, "Subnet", list, id)
}

type subnetBody struct {
	standard
	NetworkID   string      `json:"network_id"`
	CIDR        string      `json:"cidr"`
	Version     int         `json:"ip_version"`
	Gateway     *netip.Addr `json:"gateway_ip"`
	DHCP        bool        `json:"enable_dhcp"`
	Ranges      []span      `json:"allocation_pools"`
	Nameservers []string    `json:"dns_nameservers"`
	Routes      []route     `json:"host_routes"`
	Services    []string    `json:"service_types"`
	Pool        *string     `json:"subnetpool_id"`
	AddressMode *string     `json:"ipv6_address_mode"`
	RAMode      *string     `json:"ipv6_ra_mode"`
}

func (c *call) describeSubnet(s segment) any {
	return subnetBody{
		standard: c.standard(s.head), NetworkID: s.network, CIDR: s.real.Subnet, Version: 4, Gateway: orNull(s.gateway()), DHCP: !s.NoDHCP, Ranges: s.ranges(),
		Nameservers: orEmpty(s.real.DNS), Routes: orEmpty(s.Routes), Services: []string{}, Pool: orNull(s.Pool),
	}
}

func listSubnets(c *call) ([]any, error) {
	list, err := c.allSubnets()
	return convert(list, c.describeSubnet), err
}

func showSubnet(c *call, id string) (any, error) {
	s, err := getSubnet(c, id)
	if err != nil {
		return nil, err
	}
	return c.describeSubnet(s), nil
}

// subnetChange is what a request may say about a subnet at any time.
type subnetChange struct {
	common
	Gateway     nullable[netip.Addr] `json:"gateway_ip"`
	DHCP        *flag                `json:"enable_dhcp"`
	Ranges      *[]span              `json:"allocation_pools"`
	Nameservers *[]string            `json:"dns_nameservers"`
	Routes      nullable[[]route]    `json:"host_routes"`
}

func (req subnetChange) apply(c *call, s *segment) error {
	set(&s.Ranges, req.Ranges)
	if req.Gateway.given {
		s.Gateway, s.NoGateway = req.Gateway.value, !req.Gateway.value.IsValid()
	}
	if req.DHCP != nil {
		s.NoDHCP = !bool(*req.DHCP)
	}
	if req.Routes.given {
		s.Routes = req.Routes.value
	}
	switch all, gateway := s.addresses(), s.gateway(); {
	case gateway.IsValid() && !all.has(gateway):
		return bad("The gateway of this subnet is one of the addresses from %s to %s.", all.Start, all.End)
	case len(s.Ranges) > MaxTags, slices.ContainsFunc(s.Ranges, func(r span) bool { return !all.has(r.Start) || !all.has(r.End) || r.End.Less(r.Start) }):
		return bad("A subnet has at most %d allocation pools, from %s to %s.", MaxTags, all.Start, all.End)
	case slices.ContainsFunc(s.Ranges, func(r span) bool { return r.has(gateway) }):
		return &fault{http.StatusConflict, "GatewayConflictWithAllocationPools", "The gateway is in an allocation pool."}
	}
	return cmp.Or(checkRoutes(s.Routes, meta.MaxGuestRoutes), req.common.apply(c, &s.head), s.check())
}

// plain reports whether a subnet has nothing that needs a routing.
func (s segment) plain() bool {
	return len(s.Routes) == 0 && cmp.Or(s.Gateway, s.service()) == s.service()
}

func (req subnetChange) setDNS(c *call, s segment) (err error) {
	if req.Nameservers != nil && !slices.Equal(*req.Nameservers, s.real.DNS) {
		_, err = c.Service.SetDNS(c.elevated(scstore.RoleOperator), s.real.Name, *req.Nameservers)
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

// prefixFor returns the addresses that a request asks for.
func (c *call) prefixFor(req *subnetRequest, l lan) (p netip.Prefix, err error) {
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
	case slices.ContainsFunc(l.segments, func(s segment) bool { return s.prefix().Overlaps(p) }):
		err = overlapping(p)
	}
	return p, err
}

func overlapping(p netip.Prefix) error {
	return bad("Requested subnet with cidr: %s overlaps with another subnet.", p)
}

// newSubnet returns the subnet of a request, which the cluster does not have yet.
func (c *call) newSubnet(req *subnetRequest, l lan) (s segment, err error) {
	p, err := c.prefixFor(req, l)
	s = segment{subnet: subnet{head: c.newHead(""), Pool: req.Pool}, network: l.ID, real: api.Network{Subnet: p.String()}}
	if s.Project, s.Revision = l.Project, 1; err == nil {
		err = req.apply(c, &s)
	}
	all, _ := c.allSubnets() // the network came from the same list
	switch {
	case err != nil:
	case len(l.segments) >= maxSubnets, len(where(all, func(other segment) bool { return other.Project == l.Project })) >= MaxNetworks && !c.isAdmin():
		err = &fault{http.StatusConflict, "OverQuota", "Quota exceeded for resources: ['subnet']."}
	case len(l.segments) > 0 || !s.plain() || !p.Addr().IsPrivate() && !c.isAdmin(): // unless it is isolated, it takes these addresses from all guests
		err = c.route(l)
	}
	return s, err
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
	}
	s, err := c.newSubnet(&req, l)
	if err != nil {
		return "", err
	}
	if s.real, err = c.createSegment(l, s); err != nil {
		return "", err
	}
	s.VNI = s.real.VNI
	if err = req.setDNS(c, s); err == nil {
		_, err = c.networks.update(c, l.network, func(n *network) error {
			others := c.lanWith(l.ID).segments // another request may have added one
			if slices.ContainsFunc(others, func(other segment) bool { return other.prefix().Overlaps(s.prefix()) }) {
				return overlapping(s.prefix())
			}
			n.MTU = s.real.MTU
			n.setSubnets(append(n.subnets(), s.subnet))
			return nil
		})
	}
	if err != nil {
		return "", errors.Join(err, c.dismantle(s))
	}
	return s.ID, cmp.Or(c.share(l.Project, s.real.Name, true), c.wire(l.ID))
}

// createSegment makes the cluster's network for a subnet. While a host runs an earlier release, it cannot be isolated.
func (c *call) createSegment(l lan, s segment) (api.Network, error) {
	req := api.CreateNetwork{Subnet: s.real.Subnet, MTU: l.MTU, Isolated: c.Log.TryRaise(c.ctx, meta.GroupNamespace, meta.LevelRouting)}
	for _, id := range []string{l.ID, s.ID} { // no project can take a name from another one
		req.Name = slug(l.Name, "net") + "-" + id[:8]
		if n, err := c.Service.CreateNetwork(c.elevated(scstore.RoleOperator), req); !errors.Is(err, scstore.ErrExists) {
			return n, err
		}
	}
	return api.Network{}, overlapping(s.prefix()) // the error's text names the other network
}

// changeSubnet changes the subnet in the request's path.
func changeSubnet(c *call, f func(*segment) error) (segment, error) {
	s, err := owned(c, getSubnet, c.id())
	if err != nil {
		return s, err
	}
	_, err = c.networks.update(c, c.lanWith(s.network).network, func(n *network) error {
		list := n.subnets()
		i := slices.IndexFunc(list, func(other subnet) bool { return other.ID == s.ID })
		if i < 0 {
			return missing("Subnet", s.ID)
		}
		s.subnet = list[i]
		s.Revision, s.Updated = s.Revision+1, now()
		err := cmp.Or(f(&s), s.check())
		list[i] = s.subnet
		n.setSubnets(list)
		return err
	})
	return s, err
}

func editSubnet(c *call, change func(*head) error) (head, error) {
	s, err := getSubnet(c, c.id())
	if change != nil {
		s, err = changeSubnet(c, func(s *segment) error { return change(&s.head) })
	}
	return s.head, err
}

func updateSubnet(c *call, body json.RawMessage) error {
	var req subnetChange
	if err := decode(body, &req); err != nil {
		return err
	}
	s, err := changeSubnet(c, func(s *segment) error {
		was := s.gateway()
		switch err := req.apply(c, s); {
		case err != nil:
			return err
		case s.gateway() != was && s.router().Address == was && was.IsValid():
			return conflict("A router uses the gateway's address.")
		case s.NoDHCP && slices.ContainsFunc(s.ports, func(p port) bool { return p.Server != "" || p.real != nil }):
			return errNoDHCP
		case !s.plain():
			if err := cmp.Or(c.builds(c.lanWith(s.network)), c.upgraded(meta.LevelRouting)); err != nil {
				return err
			}
		}
		return req.setDNS(c, *s)
	})
	if err == nil && !s.plain() {
		err = c.route(c.lanWith(s.network))
	}
	if err != nil {
		return err
	}
	return c.wire(s.network)
}

func deleteSubnet(c *call, id string) error {
	s, err := owned(c, getSubnet, id)
	if err != nil {
		return err
	} else if len(s.ports) > 0 {
		return &fault{http.StatusConflict, "SubnetInUse", "Ports have addresses of the subnet. Delete them, or their servers, first."}
	}
	l := c.lanWith(s.network)
	if err = c.builds(l); err == nil {
		err = c.dismantle(s)
	}
	if err == nil {
		_, err = c.networks.update(c, l.network, func(n *network) error {
			n.setSubnets(where(n.subnets(), func(other subnet) bool { return other.ID != id }))
			return nil
		})
	}
	if err != nil {
		return err
	}
	return c.wire(l.ID)
}
