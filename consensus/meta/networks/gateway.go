package networks

import (
	"fmt"
	"net/netip"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// MaxPublic is the maximum of public addresses of a cluster.
const MaxPublic = 4096

// SetGateway says whether the hosts lead the ports of a network to the outside. Errors: ErrNotFound; ErrBusy
// while a port has a public address.
type SetGateway struct {
	Network string
	On      bool
}

// Public is an address that a host has besides its own. If it is attached to a port, all traffic between that
// port and the outside passes the host, under this address.
type Public struct {
	Addr          netip.Addr
	Host          scstore.DiskID
	Network, Port string // empty: it is not attached
}

// AddPublic adds an address, which is not attached. Repeating it has no effect. Errors: ErrNotFound (the
// host), ErrExists (at another host), ErrNoSpace.
type AddPublic struct {
	Addr netip.Addr
	Host scstore.DiskID
}

// AttachPublic attaches an address to a port, or detaches it if that is empty. Repeating it has no effect. Errors:
// ErrNotFound; ErrBusy if the address or the port has another one; ErrInvalid for a network without a gateway.
type AttachPublic struct {
	Addr          netip.Addr
	Network, Port string
}

// RemovePublic removes an address. Errors: ErrNotFound, ErrBusy if it is attached.
type RemovePublic struct{ Addr netip.Addr }

func validatePublic(a netip.Addr) error {
	if !a.Is4() || !a.IsGlobalUnicast() {
		return fmt.Errorf("%s is not a usable IPv4 host address: %w", a, scstore.ErrInvalid)
	}
	return nil
}

func (o SetGateway) validate() error   { return validateLabel("network", o.Network) }
func (o RemovePublic) validate() error { return validatePublic(o.Addr) }

func (o AddPublic) validate() error {
	return subject.ValidateAll(validatePublic(o.Addr), subject.ValidateDisk(o.Host))
}

func (o AttachPublic) validate() error {
	if o.Network == "" && o.Port == "" {
		return validatePublic(o.Addr)
	}
	return subject.ValidateAll(validatePublic(o.Addr), validateLabel("network", o.Network), validateLabel("port", o.Port))
}

func (o SetGateway) apply(s *State) subject.Result {
	n := s.networks[o.Network]
	switch {
	case n == nil:
		return subject.Result{Code: subject.CodeNoNetwork}
	case !o.On && s.publicOf(o.Network, "") != nil:
		return subject.Result{Code: subject.CodePublicUsed}
	}
	n.Gateway = o.On
	return subject.Result{Code: subject.CodeOK}
}

func (o AddPublic) apply(s *State) subject.Result {
	code := s.hosts.Present(o.Host)
	switch known := s.public[o.Addr]; {
	case code != subject.CodeOK, known != nil && known.Host == o.Host:
	case known != nil:
		code = subject.CodePublicTaken
	case len(s.public) >= MaxPublic:
		code = subject.CodeLimit
	default:
		s.public[o.Addr] = &Public{Addr: o.Addr, Host: o.Host}
	}
	return subject.Result{Code: code}
}

func (o AttachPublic) apply(s *State) subject.Result {
	code := subject.CodeOK
	switch a, n := s.public[o.Addr], s.networks[o.Network]; {
	case a == nil:
		code = subject.CodeNoPublic
	case o.Port == "", a.Network == o.Network && a.Port == o.Port:
		a.Network, a.Port = o.Network, o.Port
	case n == nil:
		code = subject.CodeNoNetwork
	case !n.hasGuest(o.Port):
		code = subject.CodeNoPort
	case !n.Gateway:
		code = subject.CodeNoGateway
	case a.Port != "" || s.publicOf(o.Network, o.Port) != nil:
		code = subject.CodePublicUsed
	default:
		a.Network, a.Port = o.Network, o.Port
	}
	return subject.Result{Code: code}
}

func (o RemovePublic) apply(s *State) subject.Result {
	switch a := s.public[o.Addr]; {
	case a == nil:
		return subject.Result{Code: subject.CodeNoPublic}
	case a.Port != "":
		return subject.Result{Code: subject.CodePublicUsed}
	}
	delete(s.public, o.Addr)
	return subject.Result{Code: subject.CodeOK}
}

// publicOf returns the address of a port, or of any port of the network if that is empty; or nil.
func (s *State) publicOf(network, port string) *Public {
	for _, addr := range subject.SortedBy(s.public, netip.Addr.Compare) {
		if a := s.public[addr]; a.Network == network && (port == "" || a.Port == port) {
			return a
		}
	}
	return nil
}

// PublicAddresses returns the public addresses, ascending.
func (s *State) PublicAddresses() (list []Public) {
	for _, addr := range subject.SortedBy(s.public, netip.Addr.Compare) {
		list = append(list, *s.public[addr])
	}
	return list
}

func (s *State) checkPublic() error {
	ports := map[[2]string]bool{}
	for _, a := range s.public {
		n, port := s.networks[a.Network], [2]string{a.Network, a.Port}
		if (AddPublic{a.Addr, a.Host}).validate() != nil || port != [2]string{} && (n == nil || !n.Gateway || !n.hasGuest(a.Port) || ports[port]) {
			return subject.Corruptf("public address %s", a.Addr)
		}
		ports[port] = true
	}
	return nil
}

func (o SetGateway) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Network, MaxLabelBytes)
	c.Flag(&o.On)
	return o
}

func (o AddPublic) wire(c *subject.Codec) subject.Op {
	addr4(c, &o.Addr)
	subject.WireDisk(c, &o.Host)
	return o
}

func (o AttachPublic) wire(c *subject.Codec) subject.Op {
	addr4(c, &o.Addr)
	subject.Text(c, &o.Network, MaxLabelBytes)
	subject.Text(c, &o.Port, MaxLabelBytes)
	return o
}

func (o RemovePublic) wire(c *subject.Codec) subject.Op {
	addr4(c, &o.Addr)
	return o
}

func (a *Public) wire(c *subject.Codec) {
	addr4(c, &a.Addr)
	subject.WireDisk(c, &a.Host)
	subject.Text(c, &a.Network, MaxLabelBytes)
	subject.Text(c, &a.Port, MaxLabelBytes)
}
