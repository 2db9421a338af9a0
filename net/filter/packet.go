package filter

import (
	"encoding/binary"
	"net/netip"
)

// Flags of a TCP segment.
const (
	fin   = 0x01
	syn   = 0x02
	reset = 0x04
	ack   = 0x10
)

// Types of ICMP.
const (
	echoReply   = 0
	unreachable = 3
	echo        = 8
	expired     = 11
)

// packet is what matters of an IPv4 packet.
type packet struct {
	from, to         netip.Addr
	fromPort, toPort uint16 // both are the id of a ping
	protocol, flags  uint8
	id               uint16
	kind             uint16 // of ICMP other than pings and errors: 256 * type + code
	more, later      bool   // further fragments follow; it is not the first one
	quoted           []byte // by an error of ICMP: the beginning of a packet in the other direction
	answers          bool   // it cannot be the first of a connection
}

// parse reads a packet, of which the header and 8 bytes are enough, as errors quote them.
func parse(b []byte) (p packet, ok bool) {
	const shortest, quote, flagsAt = 20, 8, 13
	if len(b) < shortest || b[0]>>4 != 4 || int(b[0]&15)*4 < shortest || int(b[0]&15)*4 > len(b) {
		return p, false
	}
	fragment, rest := binary.BigEndian.Uint16(b[6:]), b[int(b[0]&15)*4:]
	p = packet{
		from: netip.AddrFrom4([4]byte(b[12:])), to: netip.AddrFrom4([4]byte(b[16:])), protocol: b[9], id: binary.BigEndian.Uint16(b[4:]),
		more: fragment&0x2000 != 0, later: fragment&0x1fff != 0,
	}
	switch {
	case p.later:
		return p, p.protocol != tcp || fragment&0x1fff > 2 // it would overwrite the flags (RFC 1858)
	case p.protocol != tcp && p.protocol != udp && p.protocol != icmp:
	case len(rest) < quote:
		return p, false
	case p.protocol != icmp:
		p.fromPort, p.toPort = binary.BigEndian.Uint16(rest), binary.BigEndian.Uint16(rest[2:])
		if p.protocol == tcp && len(rest) > flagsAt {
			p.flags = rest[flagsAt]
		}
		p.answers = p.protocol == tcp && p.flags&(syn|ack|reset) != syn
	case rest[0] == echo, rest[0] == echoReply:
		p.fromPort = binary.BigEndian.Uint16(rest[4:])
		p.toPort, p.answers = p.fromPort, rest[0] == echoReply
	case rest[0] == unreachable, rest[0] == expired:
		p.quoted = rest[quote:len(rest):len(rest)]
	default:
		p.kind = binary.BigEndian.Uint16(rest)
	}
	return p, true
}

// Key names a connection of a port.
type Key struct {
	Peer           netip.Addr `json:"peer"`
	Port, PeerPort uint16
	Protocol       uint8
	Fragments      bool `json:",omitempty"` // it names the fragments of one packet, whose id is Port
}

// key returns the connection of a packet that the port sends, or else receives.
func (p *packet) key(out bool) Key {
	if out {
		return Key{Peer: p.to, Port: p.fromPort, PeerPort: p.toPort, Protocol: p.protocol}
	}
	return Key{Peer: p.from, Port: p.toPort, PeerPort: p.fromPort, Protocol: p.protocol}
}

// fragments returns the key of all fragments of the packet.
func (p *packet) fragments(out bool) Key {
	k := p.key(out)
	k.Port, k.PeerPort, k.Fragments = p.id, 0, true
	return k
}
