package uplink

import (
	"encoding/binary"
	"net/netip"

	"gvisor.dev/gvisor/pkg/tcpip/checksum"
	"gvisor.dev/gvisor/pkg/tcpip/header"

	"scstore/net/overlay"
	"scstore/net/vswitch"
)

// aliased is a device behind which a network has other addresses.
type aliased struct {
	overlay.Device
	out, in renaming
}

// Aliased returns a device at whose far side a subnet has the addresses of alias. So one kernel can lead several
// networks with the same subnet to the outside. Precondition: the two differ only in their first two bytes.
func Aliased(d overlay.Device, subnet, alias netip.Prefix) overlay.Device {
	return &aliased{d, renaming{subnet, [2]byte(alias.Addr().AsSlice())}, renaming{alias, [2]byte(subnet.Addr().AsSlice())}}
}

func (a *aliased) ReadFrames() ([][]byte, error) {
	frames, err := a.Device.ReadFrames()
	for _, frame := range frames {
		a.in.frame(frame)
	}
	return frames, err
}

func (a *aliased) WriteFrames(frames [][]byte) (dropped int) {
	for _, frame := range frames {
		a.out.frame(frame)
	}
	return a.Device.WriteFrames(frames)
}

// renaming gives the addresses of a subnet another beginning.
type renaming struct {
	from netip.Prefix
	to   [2]byte
}

func (r renaming) frame(frame []byte) {
	const arpSender, arpTarget, arpBytes = header.EthernetMinimumSize + 14, header.EthernetMinimumSize + 24, header.EthernetMinimumSize + header.ARPSize
	if vswitch.IsARP(frame) && len(frame) >= arpBytes {
		r.address(frame[arpSender:])
		r.address(frame[arpTarget:])
	}
	r.packet(vswitch.Packet(frame), true)
}

// packet renames the addresses of an IPv4 packet, which may be cut short, and those of the one that it quotes.
func (r renaming) packet(b []byte, outer bool) {
	const tcpSum, udpSum, icmpSum, quoteAt = 16, 6, 2, 8
	ip := header.IPv4(b)
	if len(ip) < header.IPv4MinimumSize || int(ip.HeaderLength()) > len(ip) || ip.HeaderLength() < header.IPv4MinimumSize {
		return
	}
	sums, rest := [][]byte{b[10:]}, b[ip.HeaderLength():]
	switch protocol := ip.TransportProtocol(); {
	case ip.FragmentOffset() != 0:
	case protocol == header.TCPProtocolNumber && len(rest) >= tcpSum+2:
		sums = append(sums, rest[tcpSum:])
	case protocol == header.UDPProtocolNumber && len(rest) >= udpSum+2 && binary.BigEndian.Uint16(rest[udpSum:]) != 0: // 0: it has none
		sums = append(sums, rest[udpSum:])
	case protocol == header.ICMPv4ProtocolNumber && outer && len(rest) > quoteAt && quotes(header.ICMPv4Type(rest[0])):
		before := checksum.Checksum(rest[quoteAt:], 0)
		r.packet(rest[quoteAt:], false)
		adjust(rest[icmpSum:], before, checksum.Checksum(rest[quoteAt:], 0))
	}
	r.address(b[sourceAt:], sums...)
	r.address(b[destinationAt:], sums...)
}

func quotes(kind header.ICMPv4Type) bool {
	return kind == header.ICMPv4DstUnreachable || kind == header.ICMPv4TimeExceeded
}

// address renames the address at the beginning of b, and corrects the checksums that cover it.
func (r renaming) address(b []byte, sums ...[]byte) {
	if !r.from.Contains(netip.AddrFrom4([4]byte(b))) {
		return
	}
	for _, sum := range sums {
		adjust(sum, binary.BigEndian.Uint16(b), binary.BigEndian.Uint16(r.to[:]))
	}
	copy(b, r.to[:])
}

// adjust corrects a checksum for one word that changes (RFC 1624).
func adjust(sum []byte, before, after uint16) {
	binary.BigEndian.PutUint16(sum, ^checksum.Combine(checksum.Combine(^binary.BigEndian.Uint16(sum), ^before), after))
}
