package networks

import (
	"fmt"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of a network's Routing.
const (
	MaxPeers       = 64
	MaxRoutes      = 64
	MaxGuestRoutes = 20
)

// firstAlias is the first byte of the lowest alias. No one is ever assigned an address from 240.0.0.0 on (RFC 1112).
const firstAlias = 250

// CreateIsolated is CreateNetwork for a network whose subnet other networks may have too. Errors: ErrExists (the
// name), ErrNoSpace.
type CreateIsolated struct{ CreateNetwork }

// Routing says where the packets go that are not for a network's own subnet.
type Routing struct {
	Peers       []string   // networks whose ports it reaches, if they name it too
	Routes      []Route    // that the hosts follow
	GuestRoutes []Route    // that DHCP names
	Router      netip.Addr // the default route that DHCP names; zero: the service address, if it has a gateway
	Interface   netip.Addr // an address of the subnet at which the hosts route, besides the service address
}

// Route sends the packets for a subnet to the port with an address.
type Route struct {
	To  netip.Prefix
	Via netip.Addr
}

// SetRouting replaces the Routing of a network. Errors: ErrNotFound; ErrInvalid for an address outside of its subnet,
// and for a network whose frames the kernel carries.
type SetRouting struct {
	Network string
	Routing Routing
}

// Kind returns the number of the operation in the log.
func (CreateIsolated) Kind() subject.OpKind { return 140 }

// Kind returns the number of the operation in the log.
func (SetRouting) Kind() subject.OpKind { return 141 }

// Isolated reports whether other networks may have the same subnet.
func (n *Network) Isolated() bool { return n.Alias.IsValid() }

// HostSubnet returns the subnet as the kernels of hosts know it. No two networks share that.
func (n *Network) HostSubnet() netip.Prefix {
	return netip.PrefixFrom(n.AtHost(n.Subnet.Addr()), n.Subnet.Bits())
}

// AtHost returns the address in HostSubnet for one in the subnet. They differ in the first two bytes.
func (n *Network) AtHost(a netip.Addr) netip.Addr {
	if !n.Isolated() {
		return a
	}
	alias, own := n.Alias.As4(), a.As4()
	return netip.AddrFrom4([4]byte{alias[0], alias[1], own[2], own[3]})
}

func alias(slot int) netip.Addr {
	return netip.AddrFrom4([4]byte{firstAlias + byte(slot>>8), byte(slot), 0, 0})
}

func (o CreateIsolated) apply(s *State) subject.Result {
	used, slot := map[netip.Addr]bool{}, 0
	for _, n := range s.networks {
		used[n.Alias] = true
	}
	for used[alias(slot)] {
		slot++
	}
	return o.create(s, alias(slot))
}

// clashes reports whether two networks cannot both exist.
func (n *Network) clashes(other *Network) bool { return n.HostSubnet().Overlaps(other.HostSubnet()) }

func (o SetRouting) validate() error {
	r := o.Routing
	if len(r.Peers) > MaxPeers || len(r.Routes) > MaxRoutes || len(r.GuestRoutes) > MaxGuestRoutes {
		return fmt.Errorf("a network has at most %d peers, %d routes and %d routes for guests: %w", MaxPeers, MaxRoutes, MaxGuestRoutes, scstore.ErrInvalid)
	}
	if slices.Contains(r.Peers, o.Network) {
		return fmt.Errorf("a network cannot be its own peer: %w", scstore.ErrInvalid)
	}
	errs := []error{validateLabel("network", o.Network)}
	for _, name := range r.Peers {
		errs = append(errs, validateLabel("network", name))
	}
	for _, route := range slices.Concat(r.Routes, r.GuestRoutes) {
		errs = append(errs, validateSubnet(route.To), validatePublic(route.Via))
	}
	for _, a := range []netip.Addr{r.Router, r.Interface} {
		if a.IsValid() {
			errs = append(errs, validatePublic(a))
		}
	}
	return subject.ValidateAll(errs...)
}

func validateSubnet(p netip.Prefix) error {
	if !p.IsValid() || !p.Addr().Is4() || p != p.Masked() {
		return fmt.Errorf("%s is not an IPv4 subnet: %w", p, scstore.ErrInvalid)
	}
	return nil
}

// takes returns why a network cannot have a Routing.
func (n *Network) takes(r Routing) subject.Code {
	outside := func(a netip.Addr) bool { return a.IsValid() && !n.Subnet.Contains(a) }
	switch {
	case n.Kernel && len(r.Peers)+len(r.Routes) > 0:
		return subject.CodeUnfiltered
	case outside(r.Router), outside(r.Interface), slices.ContainsFunc(r.GuestRoutes, func(route Route) bool { return outside(route.Via) }):
		return subject.CodeNotInSubnet
	}
	return subject.CodeOK
}

func (o SetRouting) apply(s *State) subject.Result {
	n := s.networks[o.Network]
	if n == nil {
		return subject.Result{Code: subject.CodeNoNetwork}
	}
	code := n.takes(o.Routing)
	if code == subject.CodeOK {
		n.Routing = o.Routing.clone()
	}
	return subject.Result{Code: code}
}

func (r Routing) clone() Routing {
	r.Peers, r.Routes, r.GuestRoutes = append([]string(nil), r.Peers...), append([]Route(nil), r.Routes...), append([]Route(nil), r.GuestRoutes...)
	return r
}

func (n *Network) checkRouting() error {
	slot := n.Alias.AsSlice()
	if n.Isolated() && (slot[0] < firstAlias || int(slot[0]-firstAlias)<<8 >= MaxNetworks || slot[2] != 0 || slot[3] != 0) ||
		(SetRouting{n.Name, n.Routing}).validate() != nil || n.takes(n.Routing) != subject.CodeOK {
		return subject.Corruptf("routing of network %q", n.Name)
	}
	return nil
}

func (o CreateIsolated) wire(c *subject.Codec) subject.Op {
	o.CreateNetwork, _ = o.CreateNetwork.wire(c).(CreateNetwork)
	return o
}

func (o SetRouting) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Network, MaxLabelBytes)
	o.Routing.wire(c)
	return o
}

func (r *Routing) wire(c *subject.Codec) {
	route := func(c *subject.Codec, r *Route) {
		anySubnet(c, &r.To)
		addr4(c, &r.Via)
	}
	subject.List(c, &r.Peers, MaxPeers, func(c *subject.Codec, name *string) { subject.Text(c, name, MaxLabelBytes) })
	subject.List(c, &r.Routes, MaxRoutes, route)
	subject.List(c, &r.GuestRoutes, MaxGuestRoutes, route)
	addr4(c, &r.Router)
	addr4(c, &r.Interface)
}
