package network

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// asked returns the subnet and the address that a request names, as far as it does.
func (l Network) asked(f FixedIP) (subnet string, a netip.Addr, err error) {
	a, _ = netip.ParseAddr(f.Address) // an invalid one is in no subnet
	s, found := seq.Find(l.Subnets, func(s Subnet) bool {
		return cmp.Or(f.Subnet, s.ID) == s.ID && (f.Address == "" || s.addresses().has(a))
	})
	switch {
	case !found && f.Address != "":
		return "", a, cloud.Bad("%.40q is not a valid address for a port in that subnet or network.", f.Address)
	case !found:
		return "", a, cloud.Bad("The network does not have that subnet.")
	case f == FixedIP{}:
		return "", a, nil
	}
	return s.ID, a, nil
}

// free returns the first address that no port has: the one that is asked for, or one of the pools.
func (s Subnet) free(asked netip.Addr) (netip.Addr, bool) {
	used := map[string]bool{s.Native.Service: !asked.IsValid()}
	for _, p := range s.ports {
		used[p.Address.String()] = true
	}
	for _, p := range s.Native.Ports {
		used[p.Address] = true
	}
	ranges := s.ranges()
	if asked.IsValid() {
		ranges = []span{{asked, asked}}
	}
	for _, r := range ranges {
		for a := r.Start; r.has(a); a = a.Next() {
			if !used[a.String()] {
				return a, true
			}
		}
	}
	return asked, false
}

// free is that of the first subnet that has such an address. The empty id is any subnet.
func (l Network) free(subnet string, asked netip.Addr) (netip.Addr, error) {
	for _, s := range seq.Where(l.Subnets, func(s Subnet) bool { return cmp.Or(subnet, s.ID) == s.ID }) {
		if a, found := s.free(asked); found {
			return a, nil
		}
	}
	return asked, &cloud.Fault{Status: http.StatusConflict, Kind: "IpAddressAlreadyAllocated", Message: "The address is in use, or the subnet has no free one."}
}

func (p Port) clashes(other Port) bool {
	return other.Network == p.Network && other.Address == p.Address
}

// Reserve gives a new port an address, and writes its record.
func Reserve(c *cloud.Call, p *Port) error {
	defer c.Lock(&wiringLock)()
	for asked := p.Address; ; {
		l := ByID(c, p.Network)
		if len(l.Subnets) == 0 {
			return PortTable.Add(c, *p)
		}
		var err error
		if p.Address, err = l.free(p.Subnet, asked); err != nil {
			return err
		}
		if won, err := PortTable.Claim(c, *p, p.clashes); won || err != nil {
			p.Revision = 1
			return err
		}
	}
}

// readdress gives a port that nothing uses the address of a request, unless it has it. Its Ethernet address follows.
func readdress(c *cloud.Call, p Port, f FixedIP) error {
	defer c.Lock(&wiringLock)()
	l := ByID(c, p.Network)
	subnet, a, err := l.asked(f)
	has := l.SubnetAt(p.Address).ID
	if err != nil || has != "" && cmp.Or(subnet, has) == has && cmp.Or(a, p.Address) == p.Address {
		return err
	}
	move := func(to netip.Addr) (Port, error) {
		return PortTable.Update(c, p, func(p *Port) error {
			if p.Address = to; p.Server != "" || p.Router != "" {
				return cloud.Conflict("A port keeps its address while a server or a router has it.")
			}
			return nil
		})
	}
	if a, err = l.free(subnet, a); err != nil {
		return err
	}
	moved, err := move(a)
	if err == nil && slices.ContainsFunc(PortTable.All(c), func(other Port) bool { return other.ID != p.ID && moved.clashes(other) }) { // as in table.claim
		_, err = move(p.Address)
		return cmp.Or(err, cloud.Conflict("Another port has just got the address."))
	}
	return err
}
