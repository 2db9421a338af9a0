package vswitch

import (
	"net/netip"

	"scstore"
	"scstore/net/filter"
)

// MAC is an Ethernet address.
type MAC [6]byte

// broadcast is the Ethernet address of all ports.
var broadcast = MAC{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// linkLocal returns the IPv6 address that belongs to an Ethernet address (RFC 4862 5.3).
func (m MAC) linkLocal() netip.Addr {
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 8: m[0] ^ 2, m[1], m[2], 0xff, 0xfe, m[3], m[4], m[5]})
}

// Port is a port of a network.
type Port struct {
	Name string
	MAC  MAC
	Addr netip.Addr     // IPv4
	Host scstore.DiskID // empty: nowhere at the moment
	// Policy is nil if the network has no gateway and the port no rules.
	Policy *filter.Policy
	// Sources are further addresses from which it may send.
	Sources []netip.Prefix
}

// Network is a network with its ports.
type Network struct {
	Name        string
	VNI         uint32
	Subnet      netip.Prefix // IPv4
	MTU         int          // of the ports, in bytes
	Service     netip.Addr   // at which every host answers
	ServiceMAC  MAC
	Gateway     bool         // the service address leads to the outside
	Nameservers []netip.Addr // that DHCP names; empty: the service address
	Ports       []Port

	Peers       []uint32   // the networks whose ports it reaches, by VNI
	Routes      []Route    // that the hosts follow
	GuestRoutes []Route    // that DHCP names
	Router      netip.Addr // the default route that DHCP names; zero: the service address, with a gateway
	Interface   netip.Addr // at which the hosts route, besides the service address; may be zero
}

// network is a Network with its indexes.
type network struct {
	Network
	byMAC  index[MAC, *Port]
	byAddr index[netip.Addr, *Port] // also by link-local address
	byName index[string, *Port]
	guards index[MAC, Guard] // of this host's ports
	uplink *Port

	sharing []*Port // those with Sources
}

// Table has all networks as one host knows them. It never changes, so it is safe for
// concurrent use.
type Table struct {
	here     scstore.DiskID
	networks map[uint32]*network
}

// NewTable returns the table of a host. It keeps the networks.
func NewTable(here scstore.DiskID, networks []Network) *Table {
	t := &Table{here: here, networks: make(map[uint32]*network, len(networks))}
	for _, given := range networks {
		t.networks[given.VNI] = newNetwork(here, given)
	}
	return t
}

// port returns a port, or nil.
func (t *Table) port(vni uint32, mac MAC) *Port {
	if n := t.networks[vni]; n != nil {
		return n.byMAC.get(mac)
	}
	return nil
}

// Action is a decision about a frame.
type Action uint8

// The actions.
const (
	Drop    Action = iota // Reason says why
	Answer                // Frame goes back to the port from which the frame came
	Deliver               // to the port To of this host
	Send                  // to Host, which has the port To
	Leave                 // to the outside, if the port's filter agrees: see Table.Leave
	Ask                   // the host answers Question
	Copy                  // to each of Targets, under that port's Ethernet address
)

// Reason is why a frame was dropped.
type Reason string

// The reasons.
const (
	ReasonMalformed   Reason = "malformed"    // it can't be decoded
	ReasonSpoofed     Reason = "spoofed"      // its source is not the port that sent it
	ReasonProtocol    Reason = "protocol"     // neither IP nor ARP, such as VLAN tags
	ReasonMulticast   Reason = "multicast"    // to several ports, and nothing that a host answers
	ReasonUnanswered  Reason = "unanswered"   // a question for which there is no answer
	ReasonNoPort      Reason = "no port"      // no port has the destination
	ReasonNoNetwork   Reason = "no network"   // the network is unknown here
	ReasonMoved       Reason = "moved"        // forwarded before, and the port is not here
	ReasonTooLarge    Reason = "too large"    // for the network, or for the path to the other host
	ReasonNoDevice    Reason = "no device"    // the port's device is not open
	ReasonQueueFull   Reason = "queue full"   // too many frames wait for the other host
	ReasonUnreachable Reason = "unreachable"  // the other host can't be reached
	ReasonFiltered    Reason = "filtered"     // by a rule, or for a protected address
	ReasonDevice      Reason = "device error" // the device did not take it
)

// Reasons returns all reasons.
func Reasons() []Reason {
	return []Reason{
		ReasonMalformed, ReasonSpoofed, ReasonProtocol, ReasonMulticast, ReasonUnanswered, ReasonNoPort, ReasonNoNetwork, ReasonMoved,
		ReasonTooLarge, ReasonNoDevice, ReasonQueueFull, ReasonUnreachable, ReasonFiltered, ReasonDevice,
	}
}

// Verdict is the decision about one frame.
type Verdict struct {
	Action   Action
	Reason   Reason         // Drop
	To       MAC            // Deliver, Send
	Host     scstore.DiskID // Send
	Frame    []byte         // Answer
	Question *Question      // Ask
	Targets  *[]Verdict     // Copy
	// VNI, with Deliver and Send, is the network of a port that the frame is routed to. Then To becomes its destination.
	VNI uint32
}

// Single reports whether the verdict is for one frame alone.
func (v Verdict) Single() bool { return v.Action == Answer || v.Action == Ask || v.Action == Copy }

// Same reports whether two frames can be handled together.
func (v Verdict) Same(o Verdict) bool {
	return v.Action == o.Action && !v.Single() && v.Reason == o.Reason && v.To == o.To && v.Host == o.Host && v.VNI == o.VNI
}

func drop(r Reason) Verdict { return Verdict{Reason: r} }

// forward sends a frame to the port with its destination address.
func (n *network) forward(here scstore.DiskID, to MAC) Verdict {
	p := n.byMAC.get(to)
	switch {
	case to[0]&1 != 0:
		return drop(ReasonMulticast)
	case p == nil:
		return drop(ReasonNoPort)
	case p.Host == here:
		return Verdict{Action: Deliver, To: to}
	case p.Host == "":
		return drop(ReasonUnreachable)
	}
	return Verdict{Action: Send, To: to, Host: p.Host}
}

// Arrive decides about a frame from another host. Hosts learn about a move at different
// times, so a frame may reach the port's old host, which forwards it. forwarded says that
// the other host did that already (I3).
func (t *Table) Arrive(vni uint32, frame []byte, forwarded bool) Verdict {
	n := t.networks[vni]
	switch {
	case len(frame) < etherBytes:
		return drop(ReasonMalformed)
	case n == nil:
		return drop(ReasonNoNetwork)
	case n.Gateway && MAC(frame) == n.ServiceMAC:
		return n.toUplink(frame)
	}
	v := n.forward(t.here, MAC(frame))
	if v.Action == Send && forwarded {
		return drop(ReasonMoved)
	}
	return v
}
