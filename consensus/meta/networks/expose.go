package networks

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/internal/base/invariant"
)

// MaxExposed is the maximum of exposed ports of a cluster.
const MaxExposed = 1024

// Exposed is a TCP port in a network that is reachable from outside: every host listens on
// Listen and relays connections to it.
type Exposed struct {
	Listen  uint16
	Network string
	Port    string
	Target  uint16 // TCP port
	Proxy   bool   // begin each connection with the client's address (PROXY protocol)
	Terms
}

// MaxTermBytes limits each text of Terms.
const MaxTermBytes = 2048

// Terms is the part of an exposed port that only ExposeWith sets.
type Terms struct {
	From string // the subnets of the clients that may connect, with spaces between them; empty: all
	// Name is kept pointing at the hosts, at the name server Server, with Key. All are empty, or none.
	Name, Server, Key string
}

// Clients returns the subnets of From.
func (t Terms) Clients() (list []netip.Prefix) {
	for text := range strings.FieldsSeq(t.From) {
		p, _ := netip.ParsePrefix(text) // an invalid one contains no address
		list = append(list, p)
	}
	return list
}

// ExposeWith is Expose with terms. It replaces those of a port that is exposed in the same way.
type ExposeWith struct{ Exposed }

func (o ExposeWith) validate() error {
	t := o.Terms
	if slices.Contains(t.Clients(), netip.Prefix{}) || (t.Name == "") != (t.Server == "") || (t.Name == "") != (t.Key == "") ||
		max(len(t.From), len(t.Name), len(t.Server), len(t.Key)) > MaxTermBytes {
		return fmt.Errorf("too many or invalid subnets, or a name without its server and key: %w", scstore.ErrInvalid)
	}
	o.Terms = Terms{}
	return Expose(o).validate()
}

func (o ExposeWith) apply(s *State) subject.Result {
	plain := o.Exposed
	if known := s.exposed[o.Listen]; known != nil {
		plain.Terms = known.Terms
	}
	r := Expose{plain}.apply(s)
	if r.Code == subject.CodeOK {
		s.exposed[o.Listen].Terms = o.Terms
	}
	return r
}

func (o ExposeWith) wire(c *subject.Codec) subject.Op {
	o.Exposed.wire(c)
	o.Terms.wire(c)
	return o
}

func (t *Terms) wire(c *subject.Codec) {
	for _, text := range []*string{&t.From, &t.Name, &t.Server, &t.Key} {
		subject.Text(c, text, MaxTermBytes)
	}
}

// Expose exposes a port. Repeating it has no effect. Errors: ErrNotFound, ErrExists,
// ErrNoSpace.
type Expose struct{ Exposed }

// Unexpose ends that. Errors: ErrNotFound.
type Unexpose struct{ Listen uint16 }

func (o Expose) validate() error {
	if o.Terms != (Terms{}) {
		return fmt.Errorf("terms need ExposeWith: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(validateTCP(o.Listen), validateTCP(o.Target), validateLabel("network", o.Network), validateLabel("port", o.Port))
}

func (o Unexpose) validate() error { return validateTCP(o.Listen) }

func validateTCP(port uint16) error {
	if port == 0 {
		return fmt.Errorf("TCP port 0: %w", scstore.ErrInvalid)
	}
	return nil
}

func (o Expose) apply(s *State) subject.Result {
	n := s.networks[o.Network]
	if n == nil {
		return subject.Result{Code: subject.CodeNoNetwork}
	}
	if p, _ := subject.Find(n.Ports, o.Port, comparePort); p == nil || p.Kind == PortGateway {
		return subject.Result{Code: subject.CodeNoPort}
	}
	known := s.exposed[o.Listen]
	switch {
	case known != nil && *known == o.Exposed:
		return subject.Result{Code: subject.CodeOK}
	case known != nil:
		return subject.Result{Code: subject.CodeListenTaken}
	case len(s.exposed) >= MaxExposed:
		return subject.Result{Code: subject.CodeLimit}
	}
	e := o.Exposed
	s.exposed[o.Listen] = &e
	return subject.Result{Code: subject.CodeOK}
}

func (o Unexpose) apply(s *State) subject.Result {
	if s.exposed[o.Listen] == nil {
		return subject.Result{Code: subject.CodeNotExposed}
	}
	delete(s.exposed, o.Listen)
	return subject.Result{Code: subject.CodeOK}
}

// listens returns the lowest port on which hosts listen for a port of a network, or 0.
func (s *State) listens(network, port string) (lowest uint16) {
	for listen, e := range s.exposed {
		if e.Network != network || e.Port != port {
			continue
		}
		if invariant.Plants && s.group.Planted == subject.BugOtherRefusal {
			return listen
		}
		if lowest == 0 || listen < lowest {
			lowest = listen
		}
	}
	return lowest
}

// ExposedPorts returns the exposed ports by the port on which hosts listen.
func (s *State) ExposedPorts() []Exposed {
	var list []Exposed
	for _, listen := range subject.SortedBy(s.exposed, cmp.Compare[uint16]) {
		list = append(list, *s.exposed[listen])
	}
	return list
}

func (o Expose) wire(c *subject.Codec) subject.Op {
	o.Exposed.wire(c)
	return o
}

func (o Unexpose) wire(c *subject.Codec) subject.Op {
	subject.Short(c, &o.Listen)
	return o
}

func (e *Exposed) wire(c *subject.Codec) {
	subject.Short(c, &e.Listen)
	subject.Text(c, &e.Network, MaxLabelBytes)
	subject.Text(c, &e.Port, MaxLabelBytes)
	subject.Short(c, &e.Target)
	c.Flag(&e.Proxy)
}

// checkExposed checks that exposed ports exist.
func (s *State) checkExposed() error {
	for listen, e := range s.exposed {
		n := s.networks[e.Network]
		if listen != e.Listen || (ExposeWith{*e}).validate() != nil || n == nil {
			return subject.Corruptf("exposed port %d", listen)
		}
		if p, _ := subject.Find(n.Ports, e.Port, comparePort); p == nil || p.Kind == PortGateway {
			return subject.Corruptf("exposed port %d of %q, which does not exist", listen, e.Port)
		}
	}
	return nil
}
