package network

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
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// maxSubnets is how many one network has.
const maxSubnets = 16

// subnetRecord is a part of its network's record. A network of the cluster has its addresses.
type subnetRecord struct {
	cloud.Head
	VNI       uint32     `json:",omitempty"` // of that network
	Ranges    []span     `json:",omitempty"` // from which ports get addresses; empty: all
	Gateway   netip.Addr `json:",omitzero"`  // zero: the first address
	NoGateway bool       `json:",omitempty"`
	NoDHCP    bool       `json:",omitempty"` // so it takes no servers, which need that
	Routes    []route    `json:",omitempty"` // of its guests
	Pool      string     `json:",omitempty"`
}

// Subnet is a subnet with what the cluster says about it.
type Subnet struct {
	subnetRecord
	network string // its id
	Native  api.Network
	ports   []Port
}

// ErrNoDHCP refuses a server in a subnet without DHCP.
var ErrNoDHCP = cloud.Conflict("Guests get their addresses by DHCP: a subnet with servers needs enable_dhcp.")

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

func (s Subnet) prefix() netip.Prefix {
	p, _ := netip.ParsePrefix(s.Native.Subnet) // invalid for the zero value
	return p
}

// Service returns the first address, at which the hosts answer DHCP and DNS. No server gets it.
func (s Subnet) Service() netip.Addr { return s.prefix().Addr().Next() }

// addresses returns all that a port or a gateway can have.
func (s Subnet) addresses() span { return span{s.Service(), lastOf(s.prefix()).Prev()} }

// gateway returns the zero value if there is none.
func (s Subnet) gateway() netip.Addr {
	if s.NoGateway {
		return netip.Addr{}
	}
	return cmp.Or(s.Gateway, s.Service())
}

func (s Subnet) ranges() []span {
	all, gateway := s.addresses(), s.gateway()
	switch all.Start = all.Start.Next(); {
	case len(s.Ranges) > 0:
		return s.Ranges
	case !all.has(gateway):
		return []span{all}
	}
	return seq.Where([]span{{all.Start, gateway.Prev()}, {gateway.Next(), all.End}}, func(r span) bool { return r.has(r.Start) })
}

// allSubnets returns those that the request sees.
func allSubnets(c *cloud.Call) (list []Subnet, err error) {
	lans, err := UsableNetworks(c)
	for _, l := range lans {
		list = append(list, l.Subnets...)
	}
	return list, err
}

func getSubnet(c *cloud.Call, id string) (Subnet, error) {
	list, err := allSubnets(c)
	if err != nil {
		return Subnet{}, err
	}
	return cloud.Seen(c, "Subnet", list, id)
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

func describeSubnet(c *cloud.Call, s Subnet) any {
	return subnetBody{
		standard: standardOf(c, s.Head), NetworkID: s.network, CIDR: s.Native.Subnet, Version: 4, Gateway: cloud.OrNull(s.gateway()), DHCP: !s.NoDHCP, Ranges: s.ranges(),
		Nameservers: seq.OrEmpty(s.Native.DNS), Routes: seq.OrEmpty(s.Routes), Services: []string{}, Pool: cloud.OrNull(s.Pool),
	}
}

func listSubnets(c *cloud.Call) ([]any, error) {
	list, err := allSubnets(c)
	answers := seq.Map(list, cloud.Bind(c, describeSubnet))
	if slices.Contains(c.Query["id"], outsideSubnet) {
		answers = append(answers, describeOutsideSubnet(c))
	}
	return answers, err
}

func showSubnet(c *cloud.Call, id string) (any, error) {
	if id == outsideSubnet {
		return describeOutsideSubnet(c), nil
	}
	s, err := getSubnet(c, id)
	if err != nil {
		return nil, err
	}
	return describeSubnet(c, s), nil
}

// subnetChange is what a request may say about a subnet at any time.
type subnetChange struct {
	cloud.Common
	Gateway     cloud.Nullable[netip.Addr] `json:"gateway_ip"`
	DHCP        *cloud.Flag                `json:"enable_dhcp"`
	Ranges      *[]span                    `json:"allocation_pools"`
	Nameservers *[]string                  `json:"dns_nameservers"`
	Routes      cloud.Nullable[[]route]    `json:"host_routes"`
}

func (req subnetChange) apply(c *cloud.Call, s *Subnet) error {
	cloud.Set(&s.Ranges, req.Ranges)
	if req.Gateway.Given {
		s.Gateway, s.NoGateway = req.Gateway.Value, !req.Gateway.Value.IsValid()
	}
	if req.DHCP != nil {
		s.NoDHCP = !bool(*req.DHCP)
	}
	if req.Routes.Given {
		s.Routes = req.Routes.Value
	}
	switch all, gateway := s.addresses(), s.gateway(); {
	case gateway.IsValid() && !all.has(gateway):
		return cloud.Bad("The gateway of this subnet is one of the addresses from %s to %s.", all.Start, all.End)
	case len(s.Ranges) > cloud.MaxTags, slices.ContainsFunc(s.Ranges, func(r span) bool { return !all.has(r.Start) || !all.has(r.End) || r.End.Less(r.Start) }):
		return cloud.Bad("A subnet has at most %d allocation pools, from %s to %s.", cloud.MaxTags, all.Start, all.End)
	case slices.ContainsFunc(s.Ranges, func(r span) bool { return r.has(gateway) }):
		return &cloud.Fault{Status: http.StatusConflict, Kind: "GatewayConflictWithAllocationPools", Message: "The gateway is in an allocation pool."}
	}
	unrouted, foreign := checkRoutes(s.Routes, meta.MaxGuestRoutes), req.Apply(c, &s.Head)
	unfit := s.Check()
	return cmp.Or(unrouted, foreign, unfit)
}

// plain reports whether a subnet has nothing that needs a routing.
func (s Subnet) plain() bool {
	return len(s.Routes) == 0 && cmp.Or(s.Gateway, s.Service()) == s.Service()
}

func (req subnetChange) setDNS(c *cloud.Call, s Subnet) (err error) {
	if req.Nameservers != nil && !slices.Equal(*req.Nameservers, s.Native.DNS) {
		_, err = c.Service.SetDNS(c.Elevated(scstore.RoleOperator), s.Native.Name, *req.Nameservers)
	}
	return err
}

type subnetRequest struct {
	subnetChange
	NetworkID string       `json:"network_id"`
	CIDR      string       `json:"cidr"`
	Version   cloud.Number `json:"ip_version"`
	Pool      string       `json:"subnetpool_id"`
	Bits      cloud.Number `json:"prefixlen"`
}

// prefixFor returns the addresses that a request asks for.
func prefixFor(c *cloud.Call, req *subnetRequest, l Network) (p netip.Prefix, err error) {
	p, unparsed := netip.ParsePrefix(req.CIDR)
	if req.Pool != "" {
		p, err = fromPool(c, req.Pool, p, int(req.Bits))
	} else if unparsed != nil {
		err = cloud.Bad("Invalid input for cidr: write a subnet such as 10.20.0.0/24.")
	}
	switch p = p.Masked(); {
	case err != nil:
	case !p.Addr().Is4() || cmp.Or(req.Version, 4) != 4:
		err = cloud.Bad("The subnets of scstore are IPv4.")
	case p.Bits() < meta.MinSubnetBits || p.Bits() > meta.MaxSubnetBits:
		err = cloud.Bad("A subnet has a prefix of %d to %d bits.", meta.MinSubnetBits, meta.MaxSubnetBits)
	case slices.ContainsFunc(l.Subnets, func(s Subnet) bool { return s.prefix().Overlaps(p) }):
		err = overlapping(p)
	}
	return p, err
}

func overlapping(p netip.Prefix) error {
	return cloud.Bad("Requested subnet with cidr: %s overlaps with another subnet.", p)
}

// newSubnet returns the subnet of a request, which the cluster does not have yet.
func newSubnet(c *cloud.Call, req *subnetRequest, l Network) (s Subnet, err error) {
	p, err := prefixFor(c, req, l)
	s = Subnet{Head: c.NewHead(""), Pool: req.Pool, network: l.ID, Native: api.Network{Subnet: p.String()}}
	if s.Project, s.Revision = l.Project, 1; err == nil {
		err = req.apply(c, &s)
	}
	all, _ := allSubnets(c) // the network came from the same list
	switch {
	case err != nil:
	case len(l.Subnets) >= maxSubnets, len(seq.Where(all, func(other Subnet) bool { return other.Project == l.Project })) >= MaxNetworks && !c.IsAdmin():
		err = &cloud.Fault{Status: http.StatusConflict, Kind: "OverQuota", Message: "Quota exceeded for resources: ['subnet']."}
	case len(l.Subnets) > 0 || !s.plain() || !p.Addr().IsPrivate() && !c.IsAdmin(): // unless it is isolated, it takes these addresses from all guests
		err = prepareRouting(c, l)
	}
	return s, err
}

func createSubnet(c *cloud.Call, body json.RawMessage) (string, error) {
	var req subnetRequest
	if err := cloud.Decode(body, &req); err != nil {
		return "", err
	}
	l, err := ownNetwork(c, req.NetworkID)
	if err == nil {
		err = mayBuild(c, l)
	}
	if err != nil {
		return "", err
	}
	s, err := newSubnet(c, &req, l)
	if err != nil {
		return "", err
	}
	if s.Native, err = createNative(c, l, s); err != nil {
		return "", err
	}
	s.VNI = s.Native.VNI
	if err = req.setDNS(c, s); err == nil {
		_, err = networkTable.Update(c, l.networkRecord, func(n *networkRecord) error {
			others := ByID(c, l.ID).Subnets // another request may have added one
			if slices.ContainsFunc(others, func(other Subnet) bool { return other.prefix().Overlaps(s.prefix()) }) {
				return overlapping(s.prefix())
			}
			n.MTU = s.Native.MTU
			n.setSubnetRecords(append(n.subnetRecords(), s.subnetRecord))
			return nil
		})
	}
	if err != nil {
		return "", errors.Join(err, dismantle(c, s))
	}
	return s.ID, errors.Join(shareNetwork(c, l.Project, s.Native.Name, true), wire(c, l.ID))
}

// createNative makes the cluster's network for a subnet. While a host runs an earlier release, it cannot be isolated.
func createNative(c *cloud.Call, l Network, s Subnet) (api.Network, error) {
	req := api.CreateNetwork{Subnet: s.Native.Subnet, MTU: l.MTU, Isolated: c.Log.TryRaise(c.Ctx, meta.GroupNamespace, meta.LevelRouting)}
	for _, id := range []string{l.ID, s.ID} { // no project can take a name from another one
		req.Name = cloud.Slug(l.Name, "net") + "-" + id[:8]
		if n, err := c.Service.CreateNetwork(c.Elevated(scstore.RoleOperator), req); !errors.Is(err, scstore.ErrExists) {
			return n, err
		}
	}
	return api.Network{}, overlapping(s.prefix()) // the error's text names the other network
}

// changeSubnet changes the subnet in the request's path.
func changeSubnet(c *cloud.Call, f func(*Subnet) error) (Subnet, error) {
	s, err := cloud.Owned(c, getSubnet, c.ID())
	if err != nil {
		return s, err
	}
	_, err = networkTable.Update(c, ByID(c, s.network).networkRecord, func(n *networkRecord) error {
		list := n.subnetRecords()
		i := slices.IndexFunc(list, func(other subnetRecord) bool { return other.ID == s.ID })
		if i < 0 {
			return cloud.Missing("Subnet", s.ID)
		}
		s.subnetRecord = list[i]
		s.Revision, s.Updated = s.Revision+1, cloud.Now()
		err := f(&s)
		if err == nil {
			err = s.Check()
		}
		list[i] = s.subnetRecord
		n.setSubnetRecords(list)
		return err
	})
	return s, err
}

func editSubnet(c *cloud.Call, change func(*cloud.Head) error) (cloud.Head, error) {
	s, err := getSubnet(c, c.ID())
	if change != nil {
		s, err = changeSubnet(c, func(s *Subnet) error { return change(&s.Head) })
	}
	return s.Head, err
}

func updateSubnet(c *cloud.Call, body json.RawMessage) error {
	var req subnetChange
	if err := cloud.Decode(body, &req); err != nil {
		return err
	}
	s, err := changeSubnet(c, func(s *Subnet) error {
		was := s.gateway()
		switch err := req.apply(c, s); {
		case err != nil:
			return err
		case s.gateway() != was && s.router().Address == was && was.IsValid():
			return cloud.Conflict("A router uses the gateway's address.")
		case s.NoDHCP && slices.ContainsFunc(s.ports, func(p Port) bool { return p.Server != "" || p.Native != nil }):
			return ErrNoDHCP
		case !s.plain():
			if err := mayRoute(c, s.network); err != nil {
				return err
			}
		}
		return req.setDNS(c, *s)
	})
	if err == nil && !s.plain() {
		err = prepareRouting(c, ByID(c, s.network))
	}
	if err != nil {
		return err
	}
	return wire(c, s.network)
}

func deleteSubnet(c *cloud.Call, id string) error {
	s, err := cloud.Owned(c, getSubnet, id)
	if err != nil {
		return err
	} else if len(s.ports) > 0 {
		return &cloud.Fault{Status: http.StatusConflict, Kind: "SubnetInUse", Message: "Ports have addresses of the subnet. Delete them, or their servers, first."}
	}
	l := ByID(c, s.network)
	if err = mayBuild(c, l); err == nil {
		err = dismantle(c, s)
	}
	if err == nil {
		_, err = networkTable.Update(c, l.networkRecord, func(n *networkRecord) error {
			n.setSubnetRecords(seq.Where(n.subnetRecords(), func(other subnetRecord) bool { return other.ID != id }))
			return nil
		})
	}
	if err != nil {
		return err
	}
	return wire(c, l.ID)
}
