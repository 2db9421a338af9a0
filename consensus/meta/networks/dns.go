package networks

import (
	"fmt"
	"net/netip"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// MaxNameservers is as many as the resolver of Linux uses.
const MaxNameservers = 3

// SetNameservers says which name servers DHCP names in a network; none: its service address. Errors: ErrNotFound.
type SetNameservers struct {
	Network string
	Servers []netip.Addr
}

// Kind returns the number of the operation in the log.
func (SetNameservers) Kind() subject.OpKind { return 126 }

func (o SetNameservers) validate() error {
	for i, a := range o.Servers {
		if !a.Is4() || !a.IsGlobalUnicast() || i >= MaxNameservers {
			return fmt.Errorf("name server %s: a network has at most %d, with addresses of IPv4: %w", a, MaxNameservers, scstore.ErrInvalid)
		}
	}
	return validateLabel("network", o.Network)
}

func (o SetNameservers) apply(s *State) subject.Result {
	n := s.networks[o.Network]
	if n == nil {
		return subject.Result{Code: subject.CodeNoNetwork}
	}
	n.Nameservers = append([]netip.Addr(nil), o.Servers...)
	return subject.Result{Code: subject.CodeOK}
}

func (o SetNameservers) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Network, MaxLabelBytes)
	subject.List(c, &o.Servers, MaxNameservers, addr4)
	return o
}
