package vswitch

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"

	"scstore"
	"scstore/internal/base/invariant"
)

// etherBytes is the length of an Ethernet header.
const etherBytes = 14

const (
	// quotedBytes is how much of a packet's payload an ICMP error returns (RFC 792), and
	// quoted6Bytes how much of a whole packet an ICMPv6 error does, so that it fits any path
	// (RFC 4443).
	quotedBytes  = 8
	quoted6Bytes = 1280 - 40 - 8
	// pingBytes and tcpBytes are the lengths of headers without options.
	pingBytes = 8
	tcpBytes  = 20
)

// Flags of a TCP segment.
const (
	tcpSyn   = 0x02
	tcpReset = 0x04
	tcpAck   = 0x10
)

// Inspector decides about the frames that ports send. It decodes each frame into the same
// memory. Not safe for concurrent use.
type Inspector struct {
	eth       layers.Ethernet
	arp       layers.ARP
	ip4       layers.IPv4
	ip6       layers.IPv6
	udp       layers.UDP
	icmp6     layers.ICMPv6
	solicit   layers.ICMPv6NeighborSolicitation
	transport layers.IPProtocol // what is decoded above IP: UDP, ICMPv6; else 0
	out       gopacket.SerializeBuffer
}

// NewInspector returns an inspector.
func NewInspector() *Inspector { return &Inspector{out: gopacket.NewSerializeBuffer()} }

// decode decodes a frame. It does not use the library's parser of whole packets, which
// continues into tunnels: of an IP packet in another one it would leave only the inner one
// to be checked.
func (i *Inspector) decode(frame []byte) (err error) {
	defer func() {
		if r := recover(); r != nil { // the library relies on it for hostile lengths
			err = fmt.Errorf("decode a frame: %v: %w", r, scstore.ErrCorrupt)
		}
	}()
	i.transport = 0
	if err := i.eth.DecodeFromBytes(frame, gopacket.NilDecodeFeedback); err != nil {
		return err
	}
	switch uint16(i.eth.EthernetType) {
	case uint16(layers.EthernetTypeARP):
		return i.arp.DecodeFromBytes(i.eth.Payload, gopacket.NilDecodeFeedback)
	case uint16(layers.EthernetTypeIPv4):
		err = i.ip4.DecodeFromBytes(i.eth.Payload, gopacket.NilDecodeFeedback)
		if err != nil || i.ip4.FragOffset != 0 || i.ip4.Flags&layers.IPv4MoreFragments != 0 {
			return err
		}
		return i.decodeTransport(i.ip4.Protocol, i.ip4.Payload)
	case uint16(layers.EthernetTypeIPv6):
		err = i.ip6.DecodeFromBytes(i.eth.Payload, gopacket.NilDecodeFeedback)
		if err != nil || i.ip6.HopByHop != nil {
			return err
		}
		return i.decodeTransport(i.ip6.NextHeader, i.ip6.Payload)
	}
	return nil
}

// decodeTransport decodes the transport layers that some answers need.
func (i *Inspector) decodeTransport(protocol layers.IPProtocol, payload []byte) (err error) {
	switch protocol {
	case layers.IPProtocolUDP:
		err = i.udp.DecodeFromBytes(payload, gopacket.NilDecodeFeedback)
	case layers.IPProtocolICMPv6:
		err = i.icmp6.DecodeFromBytes(payload, gopacket.NilDecodeFeedback)
		if err == nil && i.icmp6.TypeCode.Type() == layers.ICMPv6TypeNeighborSolicitation {
			err = i.solicit.DecodeFromBytes(i.icmp6.Payload, gopacket.NilDecodeFeedback)
		}
	default:
		return nil
	}
	i.transport = protocol
	return err
}

// Inspect decides about a frame that a port or an uplink has sent.
func (i *Inspector) Inspect(t *Table, vni uint32, from MAC, frame []byte) Verdict {
	n := t.networks[vni]
	if n == nil {
		return drop(ReasonNoNetwork)
	}
	p := n.sender(from)
	if p == nil {
		return drop(ReasonNoPort)
	}
	if err := i.decode(frame); err != nil {
		return drop(ReasonMalformed)
	}
	if MAC(i.eth.SrcMAC) != from {
		return drop(ReasonSpoofed)
	}
	if p == n.uplink {
		return i.fromUplink(t, n)
	}
	switch uint16(i.eth.EthernetType) {
	case uint16(layers.EthernetTypeARP):
		return i.answerARP(t, n, p)
	case uint16(layers.EthernetTypeIPv4):
		return i.inspect4(t, n, p, len(frame))
	case uint16(layers.EthernetTypeIPv6):
		return i.inspect6(t, n, p, len(frame))
	}
	return drop(ReasonProtocol)
}

// sender returns the port or the uplink with an Ethernet address, or nil.
func (n *network) sender(from MAC) *Port {
	if n.Gateway && from == n.ServiceMAC {
		return n.uplink
	}
	return n.byMAC.get(from)
}

// Continues reports whether two frames are TCP segments over IPv4 between the same ports, b no longer
// than a. Then b has the verdict of a, unless that is an answer. This is faster than Inspect.
func Continues(a, b []byte) bool {
	const addresses = etherBytes + 12
	return len(b) <= len(a) && isTCP(a) && isTCP(b) && bytes.Equal(a[:12], b[:12]) && bytes.Equal(a[addresses:addresses+8], b[addresses:addresses+8])
}

// isTCP reports whether a frame has a whole IPv4 packet without options for TCP.
func isTCP(frame []byte) bool {
	const kind, length = 0x08004500, etherBytes + 2
	return len(frame) >= etherBytes+20 && binary.BigEndian.Uint32(frame[etherBytes-2:])&^0xff == kind && int(binary.BigEndian.Uint16(frame[length:])) == len(frame)-etherBytes &&
		binary.BigEndian.Uint16(frame[length+4:])&0x3fff == 0 && layers.IPProtocol(frame[length+7]) == layers.IPProtocolTCP
}

// inspect4 decides about an IPv4 packet.
func (i *Inspector) inspect4(t *Table, n *network, p *Port, frameBytes int) Verdict {
	from, to := addr(i.ip4.SrcIP), addr(i.ip4.DstIP)
	udp := i.transport == layers.IPProtocolUDP
	switch {
	case udp && i.udp.DstPort == dhcpServer && (from == p.Addr || from.IsUnspecified()):
		return i.answerDHCP(t, n, p)
	case !n.sendsFrom(p, from), udp && i.udp.DstPort == dhcpClient: // only a host answers DHCP
		return drop(ReasonSpoofed)
	case n.routesAt(to) && from != p.Addr:
		return drop(ReasonUnanswered)
	case to == n.Service && udp && i.udp.DstPort == dnsServer:
		return i.answerDNS(t, n, p)
	case to == n.Service && udp && i.udp.DstPort == ntpServer && n.Gateway:
		return i.ask(n, p)
	case n.routesAt(to):
		return i.answerAsRouter(n, p)
	case frameBytes > etherBytes+n.MTU:
		return i.refuseLarge(n, p, n.MTU)
	case MAC(i.eth.DstMAC) == n.ServiceMAC:
		return i.route(t, n, p, frameBytes)
	case to.IsMulticast() && len(p.Sources) > 0: // such as VRRP
		return t.copyTo(n, p, n.sharing)
	}
	return n.forward(t.here, MAC(i.eth.DstMAC))
}

// answerAsRouter answers a packet for an address of the hosts, in the network or in a peer.
func (i *Inspector) answerAsRouter(n *network, p *Port) Verdict {
	if to := addr(i.ip4.DstIP); to != n.Service {
		n = &network{Service: to, ServiceMAC: n.ServiceMAC}
	}
	switch i.ip4.Protocol {
	case layers.IPProtocolICMPv4:
		return i.answerPing(n, p)
	case layers.IPProtocolTCP:
		return i.refuseTCP(n, p)
	default:
		return drop(ReasonUnanswered)
	}
}

// inspect6 decides about an IPv6 packet.
func (i *Inspector) inspect6(t *Table, n *network, p *Port, frameBytes int) Verdict {
	from := addr(i.ip6.SrcIP)
	switch {
	case from != p.MAC.linkLocal() && !from.IsUnspecified():
		return drop(ReasonSpoofed)
	case i.transport == layers.IPProtocolICMPv6 && i.icmp6.TypeCode.Type() == layers.ICMPv6TypeNeighborSolicitation:
		return i.answerSolicitation(n, p)
	case from.IsUnspecified(), i.transport == layers.IPProtocolICMPv6 && discovers(i.icmp6.TypeCode.Type()):
		return drop(ReasonUnanswered)
	case frameBytes > etherBytes+n.MTU:
		return i.refuseLarge6(n, p, n.MTU)
	}
	return n.forward(t.here, MAC(i.eth.DstMAC))
}

// discovers reports whether a type of ICMPv6 belongs to neighbour discovery. Such messages
// could make other ports send their packets to the wrong one.
func discovers(kind uint8) bool {
	return kind >= layers.ICMPv6TypeRouterSolicitation && kind <= layers.ICMPv6TypeRedirect
}

// TooLarge decides again about a frame that Inspect sends to another host, if the path there
// carries only packets of up to mtu bytes.
func (i *Inspector) TooLarge(t *Table, vni uint32, from MAC, frame []byte, mtu int) Verdict {
	n := t.networks[vni]
	switch {
	case n == nil || n.sender(from) == nil || i.decode(frame) != nil:
	case n.sender(from) == n.uplink: // the sender is outside
		to := &Port{MAC: from, Addr: addr(i.ip4.SrcIP)}
		return i.refuseLarge(&network{Service: addr(i.ip4.DstIP), ServiceMAC: MAC(i.eth.DstMAC)}, to, mtu)
	case i.eth.EthernetType == layers.EthernetTypeIPv4:
		return i.refuseLarge(n, n.byMAC.get(from), mtu)
	case i.eth.EthernetType == layers.EthernetTypeIPv6:
		return i.refuseLarge6(n, n.byMAC.get(from), mtu)
	}
	return drop(ReasonTooLarge)
}

// refuseLarge tells the sender of an IPv4 packet which size fits (RFC 1191). If the packet may
// be split, the sender splits the next ones itself. There are no errors about errors, nor about
// later fragments (RFC 1122 3.2.2).
func (i *Inspector) refuseLarge(n *network, p *Port, mtu int) Verdict {
	if i.ip4.FragOffset != 0 || i.ip4.Protocol == layers.IPProtocolICMPv4 && !isPing(i.ip4.Payload) {
		return drop(ReasonTooLarge)
	}
	quoted := slices.Concat(i.ip4.Contents, i.ip4.Payload[:min(quotedBytes, len(i.ip4.Payload))])
	return i.reply4(n, p, layers.IPProtocolICMPv4,
		&layers.ICMPv4{TypeCode: layers.CreateICMPv4TypeCode(layers.ICMPv4TypeDestinationUnreachable, layers.ICMPv4CodeFragmentationNeeded), Seq: uint16(mtu)},
		gopacket.Payload(quoted))
}

// refuseLarge6 does the same for IPv6 (RFC 4443 3.2).
func (i *Inspector) refuseLarge6(n *network, p *Port, mtu int) Verdict {
	if i.transport == layers.IPProtocolICMPv6 && i.icmp6.TypeCode.Type() < layers.ICMPv6TypeEchoRequest {
		return drop(ReasonTooLarge)
	}
	ip := &layers.IPv6{
		Version: 6, HopLimit: 64, NextHeader: layers.IPProtocolICMPv6, SrcIP: n.ServiceMAC.linkLocal().AsSlice(), DstIP: p.MAC.linkLocal().AsSlice(),
	}
	icmp := &layers.ICMPv6{TypeCode: layers.CreateICMPv6TypeCode(layers.ICMPv6TypePacketTooBig, 0)}
	_ = icmp.SetNetworkLayerForChecksum(ip) // fails only for layers that are no IP
	quoted := i.eth.Payload[:min(quoted6Bytes, len(i.eth.Payload))]
	return i.reply(n.ServiceMAC, p.MAC, layers.EthernetTypeIPv6, ip, icmp, gopacket.Payload(binary.BigEndian.AppendUint32(nil, uint32(mtu))), gopacket.Payload(quoted))
}

// isPing reports whether an ICMP message is an echo request or its answer.
func isPing(message []byte) bool {
	return len(message) >= pingBytes && (message[0] == layers.ICMPv4TypeEchoRequest || message[0] == layers.ICMPv4TypeEchoReply)
}

// answerPing answers a ping of the service address. The answer has the same content, so each
// fragment of a long ping is answered on its own, and the sender puts the answers together.
func (i *Inspector) answerPing(n *network, p *Port) Verdict {
	message := slices.Clone(i.ip4.Payload)
	if i.ip4.FragOffset == 0 {
		if !isPing(message) || message[0] != layers.ICMPv4TypeEchoRequest {
			return drop(ReasonUnanswered)
		}
		message[0] = layers.ICMPv4TypeEchoReply
		sum := uint32(binary.BigEndian.Uint16(message[2:])) + uint32(layers.ICMPv4TypeEchoRequest)<<8 // RFC 1624
		binary.BigEndian.PutUint16(message[2:], uint16(sum+sum>>16))
	}
	ip := &layers.IPv4{
		Version: 4, TTL: 64, Protocol: layers.IPProtocolICMPv4, SrcIP: n.Service.AsSlice(), DstIP: p.Addr.AsSlice(),
		Id: i.ip4.Id, Flags: i.ip4.Flags, FragOffset: i.ip4.FragOffset,
	}
	return i.reply(n.ServiceMAC, p.MAC, layers.EthernetTypeIPv4, ip, gopacket.Payload(message))
}

// refuseTCP refuses a connection to the service address (RFC 9293 3.5.2), such as DNS over TCP.
func (i *Inspector) refuseTCP(n *network, p *Port) Verdict {
	b := i.ip4.Payload
	if i.ip4.FragOffset != 0 || len(b) < tcpBytes || len(b) < int(b[12]>>4)*4 || b[13]&tcpReset != 0 {
		return drop(ReasonUnanswered)
	}
	answer := &layers.TCP{SrcPort: layers.TCPPort(binary.BigEndian.Uint16(b[2:])), DstPort: layers.TCPPort(binary.BigEndian.Uint16(b)), RST: true}
	if b[13]&tcpAck != 0 {
		answer.Seq = binary.BigEndian.Uint32(b[8:])
	} else {
		answer.ACK, answer.Ack = true, binary.BigEndian.Uint32(b[4:])+uint32(len(b)-int(b[12]>>4)*4)+uint32(b[13]&tcpSyn/tcpSyn)
	}
	ip := &layers.IPv4{Version: 4, TTL: 64, Protocol: layers.IPProtocolTCP, SrcIP: n.Service.AsSlice(), DstIP: p.Addr.AsSlice()}
	_ = answer.SetNetworkLayerForChecksum(ip) // fails only for layers that are no IP
	return i.reply(n.ServiceMAC, p.MAC, layers.EthernetTypeIPv4, ip, answer)
}

// reply4 sends an IPv4 packet from the service address to a port.
func (i *Inspector) reply4(n *network, p *Port, protocol layers.IPProtocol, payload ...gopacket.SerializableLayer) Verdict {
	ip := &layers.IPv4{Version: 4, TTL: 64, Protocol: protocol, SrcIP: n.Service.AsSlice(), DstIP: p.Addr.AsSlice()}
	return i.reply(n.ServiceMAC, p.MAC, layers.EthernetTypeIPv4, append([]gopacket.SerializableLayer{ip}, payload...)...)
}

// reply returns an answer.
func (i *Inspector) reply(from, to MAC, kind layers.EthernetType, packet ...gopacket.SerializableLayer) Verdict {
	write(i.out, from, to, kind, packet...)
	return Verdict{Action: Answer, Frame: bytes.Clone(i.out.Bytes())}
}

// write writes a frame. UDP and ICMPv6 must know the IP header for their checksums.
func write(out gopacket.SerializeBuffer, from, to MAC, kind layers.EthernetType, packet ...gopacket.SerializableLayer) {
	eth := &layers.Ethernet{SrcMAC: net.HardwareAddr(from[:]), DstMAC: net.HardwareAddr(to[:]), EthernetType: kind}
	err := gopacket.SerializeLayers(out, gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}, append([]gopacket.SerializableLayer{eth}, packet...)...)
	invariant.Check(err == nil, "write a frame: %v", err)
}

// addr converts an address of 4 or 16 bytes.
func addr(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a
}
