package networks

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of networks.
const (
	MaxNetworks     = 1024
	MaxPorts        = 1 << 16 // of all networks
	MaxLabelBytes   = 63      // name of a network or a port, which is a label in the DNS
	MaxNetnsBytes   = 255
	MinSubnetBits   = 16 // largest subnet
	MaxSubnetBits   = 29 // smallest subnet
	MinNetworkMTU   = 576
	MaxNetworkMTU   = 9000
	maxVNI          = 1<<24 - 1
	servicePort     = 1 // the address at which every host answers for the network
	firstPortNumber = 2
)

// Network is a layer-2 network of one tenant, with an IPv4 subnet.
type Network struct {
	Name        string // a DNS label
	VNI         uint32 // marks its frames between hosts (RFC 7348); never used again
	Subnet      netip.Prefix
	MTU         uint16       // of its ports, in bytes
	Kernel      bool         // inside a site the kernel carries frames, without encryption
	CreatedAtMs int64        // milliseconds since 1970
	Ports       []Port       // ascending by name
	Gateway     bool         // the hosts lead its ports to the outside
	Rules       []Rule       // in the order in which they were added
	Nameservers []netip.Addr // that DHCP names; empty: the service address
	Alias       netip.Addr   // of an isolated network: see AtHost
	Routing     Routing
	CopyOf      Original // see CopyNetwork and SetOriginal
}

// PortKind is the kind of a port.
type PortKind uint8

// The kinds of ports; stored, never renumber.
const (
	PortDevice  PortKind = 1 // connects a network device of the kernel
	PortSocket  PortKind = 2 // connects a virtual machine, over a socket
	PortGateway PortKind = 3 // connects the host itself, for clients of exposed ports
)

// Place says where a port is. That of a virtual machine is at the host that owns a disk of the
// VM. So the log entry that hands over the disk moves the port too.
type Place struct {
	Kind   PortKind
	Host   scstore.DiskID   // empty for PortSocket
	Netns  string           // of PortDevice: network namespace at that host; empty: the host's own
	Volume scstore.VolumeID // of PortSocket: the disk
	Group  scstore.GroupID  // of that volume
}

// Port is a port of a network.
type Port struct {
	Name   string // a DNS label
	Number uint16 // its address is the subnet's first one plus Number
	Place
}

// Service returns the address at which every host answers for the network.
func (n *Network) Service() netip.Addr { return n.addr(servicePort) }

// Addr returns a port's address. It never changes, even if the port moves.
func (n *Network) Addr(p Port) netip.Addr { return n.addr(p.Number) }

func (n *Network) addr(number uint16) netip.Addr {
	first := n.Subnet.Addr().As4()
	binary.BigEndian.PutUint32(first[:], binary.BigEndian.Uint32(first[:])+uint32(number))
	return netip.AddrFrom4(first)
}

// number is the reverse of addr.
func (n *Network) number(a netip.Addr) uint16 {
	return binary.BigEndian.Uint16(a.AsSlice()[2:]) - binary.BigEndian.Uint16(n.Subnet.Addr().AsSlice()[2:])
}

// MAC returns the Ethernet address that belongs to an address of the network. An address
// always has the same one, so entries in the ARP tables of guests never become wrong.
func (n *Network) MAC(addr netip.Addr) [6]byte {
	a, vni := addr.As4(), cmp.Or(n.CopyOf.VNI, n.VNI)
	return [6]byte{0x02, byte(vni >> 16), byte(vni >> 8), byte(vni), a[2], a[3]}
}

// last returns the number of the last address that a port can have; the one after it is for
// broadcasts.
func (n *Network) last() uint16 { return uint16(1<<(32-n.Subnet.Bits()) - 2) }

// Free returns how many more ports the subnet has addresses for.
func (n *Network) Free() int { return int(n.last()) - firstPortNumber + 1 - len(n.Ports) }

// CreateNetwork creates a network. Errors: ErrExists (the name, or a part of the subnet),
// ErrNoSpace.
type CreateNetwork struct {
	Name        string
	Subnet      netip.Prefix
	MTU         uint16
	Kernel      bool
	CreatedAtMs int64
}

// RemoveNetwork removes a network without ports, except for gateways. Errors: ErrNotFound,
// ErrBusy.
type RemoveNetwork struct{ Name string }

// AttachPort creates a port. It gets the lowest free address, or Addr. If the port exists at
// that host, only its namespace changes. With Move, a port that is elsewhere moves and keeps
// its address. Errors: ErrNotFound (network, host), ErrExists (the port is elsewhere, or the
// address is taken), ErrNoSpace.
type AttachPort struct {
	Network string
	Name    string
	Addr    netip.Addr // zero: any
	Place   Place
	Move    bool
}

// DetachPort removes a port. Its addresses are free then, and its rules are gone. Errors: ErrNotFound,
// ErrBusy if it is exposed.
type DetachPort struct {
	Network string
	Name    string
}

// validateLabel checks the name of a network or a port.
func validateLabel(what, name string) error {
	odd := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '-' }
	if name == "" || len(name) > MaxLabelBytes || strings.ContainsFunc(name, odd) || name[0] == '-' || name[len(name)-1] == '-' {
		err := fmt.Errorf("%s name %q: %w", what, name, scstore.ErrInvalid)
		return scstore.Hint(err, "use 1 to %d characters from a-z, 0-9 and '-', and do not begin or end with '-'", MaxLabelBytes)
	}
	return nil
}

func (o CreateNetwork) validate() error {
	p := o.Subnet
	switch {
	case !p.Addr().Is4() || p.Masked() != p || p.Bits() < MinSubnetBits || p.Bits() > MaxSubnetBits:
		return scstore.Hint(fmt.Errorf("subnet %s: %w", p, scstore.ErrInvalid),
			"write an IPv4 subnet in CIDR notation, from /%d to /%d, such as 10.20.0.0/24", MinSubnetBits, MaxSubnetBits)
	case p.Addr().IsLoopback(), p.Addr().IsMulticast(), p.Addr().IsLinkLocalUnicast(), p.Addr().As4()[0] == 0, p.Addr().As4()[0] >= 224:
		return fmt.Errorf("subnet %s is reserved for another purpose: %w", p, scstore.ErrInvalid)
	case o.MTU < MinNetworkMTU || o.MTU > MaxNetworkMTU:
		return fmt.Errorf("MTU of %d bytes, want %d to %d: %w", o.MTU, MinNetworkMTU, MaxNetworkMTU, scstore.ErrInvalid)
	}
	return subject.ValidateAll(validateLabel("network", o.Name), subject.ValidateTime(o.CreatedAtMs))
}

func (o RemoveNetwork) validate() error { return validateLabel("network", o.Name) }

func (o AttachPort) validate() error {
	if o.Addr.IsValid() && !o.Addr.Is4() {
		return fmt.Errorf("address %s is not an IPv4 address: %w", o.Addr, scstore.ErrInvalid)
	}
	return subject.ValidateAll(validateLabel("network", o.Network), validateLabel("port", o.Name), o.Place.validate())
}

func (p Place) validate() error {
	bare := Place{Kind: p.Kind, Host: p.Host}
	switch p.Kind {
	case PortDevice:
		bare.Netns = p.Netns
	case PortGateway:
	case PortSocket:
		bare = Place{Kind: p.Kind, Volume: p.Volume, Group: p.Group}
		if err := subject.ValidateAll(subject.ValidateID(p.Volume), subject.ValidateVolumeGroup(p.Group)); err != nil {
			return err
		}
	default:
		return fmt.Errorf("port of kind %d: %w", p.Kind, scstore.ErrInvalid)
	}
	if bare != p {
		return fmt.Errorf("malformed place of a port of kind %d: %w", p.Kind, scstore.ErrInvalid)
	}
	if p.Kind == PortSocket {
		return nil
	}
	return subject.ValidateAll(subject.ValidateDisk(p.Host), validateNetns(p.Netns))
}

// at reports whether two places are the same but for the namespace.
func (p Place) at(q Place) bool {
	p.Netns = q.Netns
	return p == q
}

func (o DetachPort) validate() error {
	return subject.ValidateAll(validateLabel("network", o.Network), validateLabel("port", o.Name))
}

// validateNetns checks the name of a network namespace, which is a file's name.
func validateNetns(name string) error {
	odd := func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '/' }
	if len(name) > MaxNetnsBytes || strings.ContainsFunc(name, odd) || name == "." || name == ".." {
		return fmt.Errorf("name of a network namespace %q: %w", name, scstore.ErrInvalid)
	}
	return nil
}

func (o CreateNetwork) apply(s *State) subject.Result { return o.create(s, netip.Addr{}) }

func (o CreateNetwork) create(s *State, alias netip.Addr) subject.Result {
	if s.networks[o.Name] != nil {
		return subject.Result{Code: subject.CodeNameTaken}
	}
	made := &Network{Name: o.Name, VNI: s.lastVNI + 1, Subnet: o.Subnet, MTU: o.MTU, Kernel: o.Kernel, CreatedAtMs: o.CreatedAtMs, Alias: alias}
	for _, n := range s.networks {
		if n.clashes(made) {
			return subject.Result{Code: subject.CodeSubnetTaken}
		}
	}
	if len(s.networks) >= MaxNetworks || s.lastVNI >= maxVNI {
		return subject.Result{Code: subject.CodeLimit}
	}
	s.lastVNI++
	s.networks[o.Name] = made
	return subject.Result{Code: subject.CodeOK}
}

func (o RemoveNetwork) apply(s *State) subject.Result {
	n := s.networks[o.Name]
	switch {
	case n == nil:
		return subject.Result{Code: subject.CodeNoNetwork}
	case slices.ContainsFunc(n.Ports, func(p Port) bool { return p.Kind != PortGateway }):
		return subject.Result{Code: subject.CodeHasPorts}
	}
	delete(s.networks, o.Name)
	return subject.Result{Code: subject.CodeOK}
}

func comparePort(p Port, name string) int { return cmp.Compare(p.Name, name) }

func (o AttachPort) apply(s *State) subject.Result {
	n := s.networks[o.Network]
	if n == nil {
		return subject.Result{Code: subject.CodeNoNetwork}
	}
	if code := s.hosts.Present(o.Place.Host); code != subject.CodeOK && o.Place.Kind != PortSocket {
		return subject.Result{Code: code}
	}
	p, i := subject.Find(n.Ports, o.Name, comparePort)
	if p != nil {
		if !p.at(o.Place) && !o.Move {
			return subject.Result{Code: subject.CodePortElsewhere}
		}
		if o.Addr.IsValid() && o.Addr != n.Addr(*p) {
			return subject.Result{Code: subject.CodePortAddr}
		}
		s.byVolume.remove(n.Name, *p)
		p.Place = o.Place
		s.byVolume.add(n.Name, *p)
		if p.Kind == PortGateway {
			s.release(n, o.Name)
		}
		return subject.Result{Code: subject.CodeOK}
	}
	if s.ports() >= MaxPorts {
		return subject.Result{Code: subject.CodeLimit}
	}
	number, code := n.free(o.Addr)
	if code == subject.CodeOK {
		n.Ports = slices.Insert(n.Ports, i, Port{Name: o.Name, Number: number, Place: o.Place})
		s.byVolume.add(n.Name, n.Ports[i])
	}
	return subject.Result{Code: code}
}

// ports returns the number of ports in all networks.
func (s *State) ports() (count int) {
	for _, n := range s.networks {
		count += len(n.Ports)
	}
	return count
}

// free returns the number of an address, or of the lowest free one.
func (n *Network) free(wanted netip.Addr) (uint16, subject.Code) {
	used := make([]bool, int(n.last())+1)
	for _, p := range n.Ports {
		used[p.Number] = true
	}
	if !wanted.IsValid() {
		for _, a := range []netip.Addr{n.Routing.Router, n.Routing.Interface} {
			if a.IsValid() && n.number(a) <= n.last() {
				used[n.number(a)] = true
			}
		}
		if i := slices.Index(used[firstPortNumber:], false); i >= 0 {
			return uint16(i + firstPortNumber), subject.CodeOK
		}
		return 0, subject.CodeSubnetFull
	}
	for number := uint16(firstPortNumber); number <= n.last(); number++ {
		if n.addr(number) != wanted {
			continue
		}
		if used[number] {
			return 0, subject.CodeAddrTaken
		}
		return number, subject.CodeOK
	}
	return 0, subject.CodeNotInSubnet
}

func (o DetachPort) apply(s *State) subject.Result {
	n := s.networks[o.Network]
	if n == nil {
		return subject.Result{Code: subject.CodeNoNetwork}
	}
	p, i := subject.Find(n.Ports, o.Name, comparePort)
	if p == nil {
		return subject.Result{Code: subject.CodeNoPort}
	}
	if listen := s.listens(o.Network, o.Name); listen != 0 {
		return subject.Result{Code: subject.CodeExposed, Number: uint64(listen)}
	}
	s.byVolume.remove(n.Name, *p)
	n.Ports = slices.Delete(n.Ports, i, i+1)
	s.release(n, o.Name)
	return subject.Result{Code: subject.CodeOK}
}

// release removes the rules of a port, and detaches its public address.
func (s *State) release(n *Network, port string) {
	n.Rules = slices.DeleteFunc(n.Rules, func(r Rule) bool { return r.Port == port })
	if a := s.publicOf(n.Name, port); a != nil {
		a.Network, a.Port = "", ""
	}
}

// Networks returns the networks by name.
func (s *State) Networks() []Network {
	var list []Network
	for _, name := range subject.SortedBy(s.networks, cmp.Compare[string]) {
		n, _ := s.Network(name)
		list = append(list, n)
	}
	return list
}

// Network returns the network with this name.
func (s *State) Network(name string) (Network, bool) {
	n := s.networks[name]
	if n == nil {
		return Network{}, false
	}
	network := n.withoutPorts()
	network.Ports = slices.Clone(n.Ports)
	return network, true
}
