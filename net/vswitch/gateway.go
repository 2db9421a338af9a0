package vswitch

import (
	"slices"

	"github.com/google/gopacket/layers"

	"scstore"
	"scstore/net/filter"
)

// In a network with a gateway, the service address is the ports' router. Each host has an uplink for the
// network: a port with the Ethernet address of the service, which leads to the outside. A port's filter.Tracker
// chooses the host whose uplink carries a connection.

// Ports of the service that ask the host.
const (
	DNS                      = 53
	NTP                      = 123
	ntpServer layers.UDPPort = NTP
)

// Question is a datagram for the service address that only the host can answer.
type Question struct {
	Service uint16 // DNS or NTP
	Payload []byte
	Room    int // for the answer, in bytes

	n    *network
	port *Port
	from layers.UDPPort
}

// ask returns the verdict for the UDP packet that was decoded.
func (i *Inspector) ask(n *network, p *Port) Verdict {
	const headers = 20 + 8
	return Verdict{Action: Ask, Question: &Question{uint16(i.udp.DstPort), slices.Clone(i.udp.Payload), n.MTU - headers, n, p, i.udp.SrcPort}}
}

// Answer returns the frame with an answer. Safe for concurrent use.
func (q *Question) Answer(payload []byte) []byte {
	return NewInspector().replyUDP(q.n, q.port, q.port.Addr, layers.UDPPort(q.Service), q.from, payload).Frame
}

// fromUplink decides about a frame that has come from the outside.
func (i *Inspector) fromUplink(t *Table, n *network) Verdict {
	if i.eth.EthernetType == layers.EthernetTypeARP {
		return i.answerARP(t, n, n.uplink)
	}
	if i.eth.EthernetType != layers.EthernetTypeIPv4 {
		return drop(ReasonProtocol)
	}
	from, p := addr(i.ip4.SrcIP), n.byAddr.get(addr(i.ip4.DstIP))
	switch {
	case t.holder(n, from) != nil && (from != n.Service || i.ip4.Protocol != layers.IPProtocolICMPv4 || isPing(i.ip4.Payload)): // but for errors of the host
		return drop(ReasonSpoofed)
	case p == nil || p.Policy == nil || p.MAC != MAC(i.eth.DstMAC):
		return drop(ReasonNoPort)
	}
	return n.forward(t.here, p.MAC)
}

// Leave returns the verdict for frames that leave their network through a host.
func (t *Table) Leave(vni uint32, via scstore.DiskID) Verdict {
	n := t.networks[vni]
	switch {
	case n == nil || via == "":
		return drop(ReasonNoPort)
	case via == t.here:
		return Verdict{Action: Deliver, To: n.ServiceMAC}
	}
	return Verdict{Action: Send, To: n.ServiceMAC, Host: via}
}

// toUplink decides about a frame that another host sends to the outside through this one.
func (n *network) toUplink(frame []byte) Verdict {
	if p := n.byMAC.get(MAC(frame[6:])); p == nil || p.Policy == nil || p.Policy.Shields(Packet(frame)) {
		return drop(ReasonFiltered)
	}
	return Verdict{Action: Deliver, To: n.ServiceMAC}
}

// Packet returns the IPv4 packet in a frame; nil if it has none.
func Packet(frame []byte) []byte {
	if len(frame) < etherBytes || frame[12] != 0x08 || frame[13] != 0 {
		return nil
	}
	return frame[etherBytes:]
}

// Guard says how the frames of a port of this host are filtered.
type Guard struct {
	Policy *filter.Policy // nil: all pass
	Inside bool           // also those inside the network
	Uplink MAC            // the source of frames from the outside
}

// Guard returns that of a port.
func (t *Table) Guard(vni uint32, mac MAC) Guard {
	if n := t.networks[vni]; n != nil {
		return n.guards.get(mac)
	}
	return Guard{}
}

// Host returns the host of a port; empty if it has none.
func (t *Table) Host(vni uint32, mac MAC) scstore.DiskID {
	if p := t.port(vni, mac); p != nil {
		return p.Host
	}
	return ""
}
