package vswitch

import (
	"net/netip"
	"slices"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
)

// Flags of a neighbour advertisement (RFC 4861 4.4).
const (
	solicited = 0x40
	override  = 0x20
)

// allNodes is the IPv6 address of everybody in a network.
var allNodes = netip.MustParseAddr("ff02::1")

// answerARP answers a port's question for the Ethernet address of another one.
func (i *Inspector) answerARP(t *Table, n *network, p *Port) Verdict {
	a := &i.arp
	if a.Protocol != layers.EthernetTypeIPv4 || len(a.SourceHwAddress) != 6 || len(a.SourceProtAddress) != 4 {
		return drop(ReasonMalformed)
	}
	from, wanted := addr(a.SourceProtAddress), addr(a.DstProtAddress)
	public := p == n.uplink && !n.Subnet.Contains(from) // Linux asks in the name of a packet's source, if that is its own
	if MAC(a.SourceHwAddress) != p.MAC || !n.sendsFrom(p, from) && !from.IsUnspecified() && !public {
		return drop(ReasonSpoofed)
	}
	if v, shared := i.relayARP(t, n, p, from, wanted); shared {
		return v
	}
	owner := n.ServiceMAC
	if !n.routesAt(wanted) {
		q := n.byAddr.get(wanted)
		if q == nil || q == p {
			return drop(ReasonUnanswered)
		}
		owner = q.MAC
	}
	if a.Operation != layers.ARPRequest {
		return drop(ReasonUnanswered)
	}
	return i.reply(owner, p.MAC, layers.EthernetTypeARP, arp(layers.ARPReply, owner, wanted, p.MAC, from))
}

func arp(operation uint16, mac MAC, ip netip.Addr, toMAC MAC, toIP netip.Addr) *layers.ARP {
	return &layers.ARP{
		AddrType: layers.LinkTypeEthernet, Protocol: layers.EthernetTypeIPv4, Operation: operation,
		SourceHwAddress: mac[:], SourceProtAddress: ip.AsSlice(), DstHwAddress: toMAC[:], DstProtAddress: toIP.AsSlice(),
	}
}

// answerSolicitation answers the same question for IPv6. VMs also send it to check that their
// own address is free. That gets no answer, which means that the address is free.
func (i *Inspector) answerSolicitation(n *network, p *Port) Verdict {
	wanted := addr(i.solicit.TargetAddress)
	q := n.byAddr.get(wanted)
	if q == nil || q == p || addr(i.ip6.SrcIP).IsUnspecified() {
		return drop(ReasonUnanswered)
	}
	return i.reply(q.MAC, p.MAC, layers.EthernetTypeIPv6, advertise(q, p.MAC.linkLocal(), solicited|override)...)
}

// advertise returns the layers of a neighbour advertisement.
func advertise(p *Port, to netip.Addr, flags uint8) []gopacket.SerializableLayer {
	own := p.MAC.linkLocal().AsSlice()
	ip := &layers.IPv6{Version: 6, HopLimit: 255, NextHeader: layers.IPProtocolICMPv6, SrcIP: own, DstIP: to.AsSlice()}
	icmp := &layers.ICMPv6{TypeCode: layers.CreateICMPv6TypeCode(layers.ICMPv6TypeNeighborAdvertisement, 0)}
	_ = icmp.SetNetworkLayerForChecksum(ip) // fails only for layers that are no IP
	return []gopacket.SerializableLayer{ip, icmp, &layers.ICMPv6NeighborAdvertisement{
		Flags: flags, TargetAddress: own, Options: layers.ICMPv6Options{{Type: layers.ICMPv6OptTargetAddress, Data: p.MAC[:]}},
	}}
}

// Announcement is a pair of frames for the ports that this host has in a network.
type Announcement struct {
	VNI    uint32
	Port   MAC
	Frames [2][]byte // a gratuitous ARP request, an unsolicited neighbour advertisement
}

// Announcements returns the announcements of all ports that are at another host than in an earlier
// table. Every host announces them to its own ports, so nothing is sent between hosts. Machines
// know the right address already. The announcements are for switches and bridges behind the ports.
func (t *Table) Announcements(before *Table) []Announcement {
	var list []Announcement
	for vni, n := range t.networks {
		for _, p := range n.all() {
			if was := before.port(vni, p.MAC); was != nil && was.Host != p.Host && p.Host != "" {
				list = append(list, p.announce(vni))
			}
		}
	}
	return list
}

func (p *Port) announce(vni uint32) Announcement {
	out := gopacket.NewSerializeBuffer()
	write(out, p.MAC, broadcast, layers.EthernetTypeARP, arp(layers.ARPRequest, p.MAC, p.Addr, MAC{}, p.Addr))
	a := Announcement{VNI: vni, Port: p.MAC}
	a.Frames[0] = slices.Clone(out.Bytes())
	write(out, p.MAC, MAC{0x33, 0x33, 5: 1}, layers.EthernetTypeIPv6, advertise(p, allNodes, override)...)
	a.Frames[1] = slices.Clone(out.Bytes())
	return a
}
