package networks

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"scstore/consensus/meta/internal/subject"
)

// addr4 encodes or decodes an IPv4 address; zero for none.
func addr4(c *subject.Codec, a *netip.Addr) {
	var b [4]byte
	if a.IsValid() {
		b = a.As4()
	}
	c.Fixed(b[:])
	if c.Mode == subject.Reading {
		*a = netip.Addr{}
		if b != [4]byte{} {
			*a = netip.AddrFrom4(b)
		}
	}
}

// subnet encodes or decodes an IPv4 subnet.
func subnet(c *subject.Codec, p *netip.Prefix) {
	addr, bits := p.Addr(), uint8(max(0, p.Bits()))
	addr4(c, &addr)
	subject.Octet(c, &bits)
	if c.Mode == subject.Reading {
		*p = netip.PrefixFrom(addr, int(bits))
		c.Failed = c.Failed || !p.IsValid()
	}
}

func (o CreateNetwork) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Name, MaxLabelBytes)
	subnet(c, &o.Subnet)
	subject.Short(c, &o.MTU)
	c.Flag(&o.Kernel)
	subject.Number(c, &o.CreatedAtMs)
	return o
}

func (o RemoveNetwork) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Name, MaxLabelBytes)
	return o
}

func (o AttachPort) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Network, MaxLabelBytes)
	subject.Text(c, &o.Name, MaxLabelBytes)
	addr4(c, &o.Addr)
	o.Place.wire(c)
	c.Flag(&o.Move)
	return o
}

func (p *Place) wire(c *subject.Codec) {
	subject.Octet(c, &p.Kind)
	subject.WireDisk(c, &p.Host)
	subject.Text(c, &p.Netns, MaxNetnsBytes)
	c.Fixed(p.Volume[:])
	subject.Number(c, &p.Group)
}

func (o DetachPort) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Network, MaxLabelBytes)
	subject.Text(c, &o.Name, MaxLabelBytes)
	return o
}

func (n *Network) wire(c *subject.Codec) {
	subject.Text(c, &n.Name, MaxLabelBytes)
	subject.Word(c, &n.VNI)
	subnet(c, &n.Subnet)
	subject.Short(c, &n.MTU)
	c.Flag(&n.Kernel)
	subject.Number(c, &n.CreatedAtMs)
	subject.List(c, &n.Ports, MaxPorts, func(c *subject.Codec, p *Port) {
		subject.Text(c, &p.Name, MaxLabelBytes)
		subject.Short(c, &p.Number)
		p.wire(c)
	})
}

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	subject.Word(c, &s.lastVNI)
	gateways := s.group.Level >= subject.LevelGateways
	subject.Table(c, s.networks, MaxNetworks, cmp.Compare[string], func(n *Network) string { return n.Name }, func(c *subject.Codec, n *Network) {
		if n.wire(c); gateways {
			c.Flag(&n.Gateway)
			subject.List(c, &n.Rules, MaxRules, func(c *subject.Codec, r *Rule) {
				if r.wire(c); s.group.Level >= subject.LevelOrigins {
					subject.Octet(c, &r.By)
				}
				if s.group.Level >= subject.LevelRouting {
					c.Flag(&r.Source)
				}
			})
		}
		if s.group.Level >= subject.LevelAnnex {
			subject.List(c, &n.Nameservers, MaxNameservers, addr4)
		}
		if s.group.Level >= subject.LevelRouting {
			addr4(c, &n.Alias)
			n.Routing.wire(c)
		}
		if s.group.Level >= subject.LevelHistory {
			subject.Text(c, &n.CopyOf.Name, MaxLabelBytes)
			subject.Word(c, &n.CopyOf.VNI)
		}
	})
	subject.Table(c, s.exposed, MaxExposed, cmp.Compare[uint16], func(e *Exposed) uint16 { return e.Listen }, func(c *subject.Codec, e *Exposed) {
		if e.wire(c); gateways {
			e.Terms.wire(c)
		}
	})
	if gateways {
		subject.Table(c, s.public, MaxPublic, netip.Addr.Compare, func(a *Public) netip.Addr { return a.Addr }, func(c *subject.Codec, a *Public) { a.wire(c) })
	}
	if c.Mode == subject.Reading {
		s.byVolume = volumePortsOf(s.networks)
	}
	c.Failed = c.Failed || s.Empty()
}

// Check checks the networks and their ports.
func (s Subject) Check() error {
	if s.lastVNI > maxVNI || s.ports() > MaxPorts {
		return subject.Corruptf("%d ports, last network identifier %d", s.ports(), s.lastVNI)
	}
	identifiers := map[uint32]bool{}
	for name, n := range s.networks {
		create := CreateNetwork{Name: name, Subnet: n.Subnet, MTU: n.MTU, CreatedAtMs: n.CreatedAtMs}
		if create.validate() != nil || n.VNI == 0 || n.VNI > s.lastVNI || identifiers[n.VNI] {
			return subject.Corruptf("network %q with identifier %d", name, n.VNI)
		}
		identifiers[n.VNI] = true
		for other, m := range s.networks {
			if other != name && m.clashes(n) {
				return subject.Corruptf("networks %q and %q overlap", name, other)
			}
		}
		if err := subject.ValidateAll(n.checkPorts(), n.checkRules(), n.checkRouting()); err != nil {
			return err
		}
	}
	if !maps.EqualFunc(s.byVolume, volumePortsOf(s.networks), slices.Equal) {
		return subject.Corruptf("the index of %d ports differs from their networks", s.ports())
	}
	if err := s.checkExposed(); err != nil {
		return err
	}
	return s.checkPublic()
}

func (n *Network) checkPorts() error {
	if !subject.Rising(n.Ports, func(a, b Port) int { return cmp.Compare(a.Name, b.Name) }) {
		return subject.Corruptf("ports of network %q are not in order", n.Name)
	}
	numbers := map[uint16]bool{}
	for _, p := range n.Ports {
		attach := AttachPort{Network: n.Name, Name: p.Name, Place: p.Place}
		if attach.validate() != nil || p.Number < firstPortNumber || p.Number > n.last() || numbers[p.Number] {
			return subject.Corruptf("port %q of network %q with number %d", p.Name, n.Name, p.Number)
		}
		numbers[p.Number] = true
	}
	return nil
}
