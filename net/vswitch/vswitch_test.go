package vswitch_test

import (
	"bytes"
	"net"
	"net/netip"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/miekg/dns"

	"scstore"
	"scstore/net/vswitch"
)

const (
	here  = scstore.DiskID("disk-a")
	there = scstore.DiskID("disk-b")
	blue  = 7
	red   = 8
)

var (
	everybody = vswitch.MAC{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	service   = netip.MustParseAddr("10.20.0.1")
)

// port returns a port of the network blue.
func port(name string, n byte, host scstore.DiskID) vswitch.Port {
	return vswitch.Port{Name: name, MAC: vswitch.MAC{2, 0, 0, blue, 0, n}, Addr: netip.AddrFrom4([4]byte{10, 20, 0, n}), Host: host}
}

// Two ports of blue are here and one is there. Red has a port here.
var (
	web  = port("web1", 2, here)
	db   = port("db", 3, here)
	far  = port("far", 4, there)
	evil = vswitch.Port{Name: "evil", MAC: vswitch.MAC{2, 0, 0, red, 0, 2}, Addr: netip.MustParseAddr("10.21.0.2"), Host: here}
)

func table(ports ...vswitch.Port) *vswitch.Table {
	return vswitch.NewTable(here, []vswitch.Network{
		{Name: "blue", VNI: blue, Subnet: netip.MustParsePrefix("10.20.0.0/24"), MTU: 1350, Service: service, ServiceMAC: vswitch.MAC{2, 0, 0, blue, 0, 1}, Ports: ports},
		{Name: "red", VNI: red, Subnet: netip.MustParsePrefix("10.21.0.0/24"), MTU: 1350, Service: netip.MustParseAddr("10.21.0.1"), ServiceMAC: vswitch.MAC{2, 0, 0, red, 0, 1}, Ports: []vswitch.Port{evil}},
	})
}

// frame returns an Ethernet frame.
func frame(t testing.TB, from, to vswitch.MAC, kind layers.EthernetType, packet ...gopacket.SerializableLayer) []byte {
	t.Helper()
	out := gopacket.NewSerializeBuffer()
	eth := &layers.Ethernet{SrcMAC: from[:], DstMAC: to[:], EthernetType: kind}
	if err := gopacket.SerializeLayers(out, gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}, append([]gopacket.SerializableLayer{eth}, packet...)...); err != nil {
		t.Fatal(err)
	}
	return bytes.Clone(out.Bytes())
}

// packet4 returns a frame with a UDP packet.
func packet4(t testing.TB, from vswitch.Port, to vswitch.MAC, dst netip.Addr, srcPort, dstPort layers.UDPPort, payload []byte) []byte {
	t.Helper()
	ip := &layers.IPv4{Version: 4, TTL: 64, Protocol: layers.IPProtocolUDP, Flags: layers.IPv4DontFragment, SrcIP: from.Addr.AsSlice(), DstIP: dst.AsSlice()}
	udp := &layers.UDP{SrcPort: srcPort, DstPort: dstPort}
	if err := udp.SetNetworkLayerForChecksum(ip); err != nil {
		t.Fatal(err)
	}
	return frame(t, from.MAC, to, layers.EthernetTypeIPv4, ip, udp, gopacket.Payload(payload))
}

func data(t testing.TB, from, to vswitch.Port, payloadBytes int) []byte {
	t.Helper()
	return packet4(t, from, to.MAC, to.Addr, 1000, 2000, make([]byte, payloadBytes))
}

func question(t testing.TB, from vswitch.Port, operation uint16, ip, wanted netip.Addr) []byte {
	t.Helper()
	return frame(t, from.MAC, everybody, layers.EthernetTypeARP, &layers.ARP{
		AddrType: layers.LinkTypeEthernet, Protocol: layers.EthernetTypeIPv4, Operation: operation,
		SourceHwAddress: from.MAC[:], SourceProtAddress: ip.AsSlice(), DstHwAddress: make([]byte, 6), DstProtAddress: wanted.AsSlice(),
	})
}

func linkLocal(p vswitch.Port) net.IP {
	m := p.MAC
	return net.IP{0xfe, 0x80, 0, 0, 0, 0, 0, 0, m[0] ^ 2, m[1], m[2], 0xff, 0xfe, m[3], m[4], m[5]}
}

// packet6 returns a frame with an ICMPv6 message.
func packet6(t testing.TB, from vswitch.Port, to vswitch.MAC, src, dst net.IP, kind uint8, body gopacket.SerializableLayer) []byte {
	t.Helper()
	ip := &layers.IPv6{Version: 6, HopLimit: 255, NextHeader: layers.IPProtocolICMPv6, SrcIP: src, DstIP: dst}
	icmp := &layers.ICMPv6{TypeCode: layers.CreateICMPv6TypeCode(kind, 0)}
	if err := icmp.SetNetworkLayerForChecksum(ip); err != nil {
		t.Fatal(err)
	}
	return frame(t, from.MAC, to, layers.EthernetTypeIPv6, ip, icmp, body)
}

func TestInspect_Verdicts(t *testing.T) {
	spoofedIP, spoofedMAC, tunnel := web, web, web
	spoofedIP.Addr, spoofedMAC.MAC = db.Addr, db.MAC
	inner := &layers.IPv4{Version: 4, TTL: 64, Protocol: layers.IPProtocolTCP, SrcIP: web.Addr.AsSlice(), DstIP: db.Addr.AsSlice()}
	outer := &layers.IPv4{Version: 4, TTL: 64, Protocol: layers.IPProtocolIPv4, SrcIP: db.Addr.AsSlice(), DstIP: far.Addr.AsSlice()}
	solicit := &layers.ICMPv6NeighborSolicitation{TargetAddress: linkLocal(db)}
	advert := &layers.ICMPv6NeighborAdvertisement{TargetAddress: linkLocal(db)}
	echo := &layers.ICMPv6Echo{}
	for name, c := range map[string]struct {
		frame []byte
		want  vswitch.Verdict
	}{
		"to a port here":              {data(t, web, db, 100), vswitch.Verdict{Action: vswitch.Deliver, To: db.MAC}},
		"to a port there":             {data(t, web, far, 100), vswitch.Verdict{Action: vswitch.Send, To: far.MAC, Host: there}},
		"to another network":          {data(t, web, evil, 100), vswitch.Verdict{Reason: vswitch.ReasonNoPort}},
		"with another's address":      {data(t, spoofedIP, far, 100), vswitch.Verdict{Reason: vswitch.ReasonSpoofed}},
		"with another's MAC":          {data(t, spoofedMAC, far, 100), vswitch.Verdict{Reason: vswitch.ReasonSpoofed}},
		"with another's, in a tunnel": {frame(t, tunnel.MAC, far.MAC, layers.EthernetTypeIPv4, outer, inner), vswitch.Verdict{Reason: vswitch.ReasonSpoofed}},
		"to everybody":                {packet4(t, web, everybody, netip.MustParseAddr("10.20.0.255"), 1, 2, nil), vswitch.Verdict{Reason: vswitch.ReasonMulticast}},
		"DHCP of its own making":      {packet4(t, web, db.MAC, db.Addr, 67, 68, nil), vswitch.Verdict{Reason: vswitch.ReasonSpoofed}},
		"to a closed service":         {packet4(t, web, vswitch.MAC{2, 0, 0, blue, 0, 1}, service, 1, 99, nil), vswitch.Verdict{Reason: vswitch.ReasonUnanswered}},
		"VLAN":                        {frame(t, web.MAC, db.MAC, layers.EthernetTypeDot1Q, gopacket.Payload("tagged")), vswitch.Verdict{Reason: vswitch.ReasonProtocol}},
		"half a header":               {web.MAC[:], vswitch.Verdict{Reason: vswitch.ReasonMalformed}},
		"ARP for nobody":              {question(t, web, layers.ARPRequest, web.Addr, netip.MustParseAddr("10.20.0.99")), vswitch.Verdict{Reason: vswitch.ReasonUnanswered}},
		"ARP for itself":              {question(t, web, layers.ARPRequest, netip.IPv4Unspecified(), web.Addr), vswitch.Verdict{Reason: vswitch.ReasonUnanswered}},
		"ARP with another's address":  {question(t, web, layers.ARPRequest, db.Addr, far.Addr), vswitch.Verdict{Reason: vswitch.ReasonSpoofed}},
		"ARP reply":                   {question(t, web, layers.ARPReply, web.Addr, db.Addr), vswitch.Verdict{Reason: vswitch.ReasonUnanswered}},
		"IPv6 to a port here":         {packet6(t, web, db.MAC, linkLocal(web), linkLocal(db), layers.ICMPv6TypeEchoRequest, echo), vswitch.Verdict{Action: vswitch.Deliver, To: db.MAC}},
		"IPv6 with another's address": {packet6(t, web, db.MAC, linkLocal(far), linkLocal(db), layers.ICMPv6TypeEchoRequest, echo), vswitch.Verdict{Reason: vswitch.ReasonSpoofed}},
		"IPv6 check of an address":    {packet6(t, web, everybody, net.IPv6unspecified, linkLocal(db), layers.ICMPv6TypeNeighborSolicitation, solicit), vswitch.Verdict{Reason: vswitch.ReasonUnanswered}},
		"IPv6 false neighbour":        {packet6(t, web, far.MAC, linkLocal(web), linkLocal(far), layers.ICMPv6TypeNeighborAdvertisement, advert), vswitch.Verdict{Reason: vswitch.ReasonUnanswered}},
	} {
		got := vswitch.NewInspector().Inspect(table(web, db, far), blue, web.MAC, c.frame)
		if got.Action != c.want.Action || got.Reason != c.want.Reason || got.To != c.want.To || got.Host != c.want.Host {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// answer returns the packet that a port gets in reply to a frame.
func answer(t *testing.T, from vswitch.Port, sent []byte) gopacket.Packet {
	t.Helper()
	v := vswitch.NewInspector().Inspect(table(web, db, far), blue, from.MAC, sent)
	if v.Action != vswitch.Answer {
		t.Fatalf("got %+v, want an answer", v)
	}
	p := gopacket.NewPacket(v.Frame, layers.LayerTypeEthernet, gopacket.Default)
	if fail := p.ErrorLayer(); fail != nil {
		t.Fatalf("malformed answer: %v", fail.Error())
	}
	if eth := p.LinkLayer().(*layers.Ethernet); vswitch.MAC(eth.DstMAC) != from.MAC {
		t.Errorf("the answer is for %s", eth.DstMAC)
	}
	return p
}

func TestInspect_AnswersForTheOtherPorts(t *testing.T) {
	for _, wanted := range []struct {
		ip  netip.Addr
		mac vswitch.MAC
	}{{far.Addr, far.MAC}, {db.Addr, db.MAC}, {service, vswitch.MAC{2, 0, 0, blue, 0, 1}}} {
		a := answer(t, web, question(t, web, layers.ARPRequest, web.Addr, wanted.ip)).Layer(layers.LayerTypeARP).(*layers.ARP)
		if a.Operation != layers.ARPReply || vswitch.MAC(a.SourceHwAddress) != wanted.mac || !net.IP(a.SourceProtAddress).Equal(wanted.ip.AsSlice()) {
			t.Errorf("ARP for %s: %+v", wanted.ip, a)
		}
	}
	sent := packet6(t, web, vswitch.MAC{0x33, 0x33}, linkLocal(web), linkLocal(far), layers.ICMPv6TypeNeighborSolicitation, &layers.ICMPv6NeighborSolicitation{TargetAddress: linkLocal(far)})
	a := answer(t, web, sent).Layer(layers.LayerTypeICMPv6NeighborAdvertisement).(*layers.ICMPv6NeighborAdvertisement)
	if !a.TargetAddress.Equal(linkLocal(far)) || !a.Solicited() || len(a.Options) != 1 || vswitch.MAC(a.Options[0].Data) != far.MAC {
		t.Errorf("neighbour advertisement: %+v", a)
	}
}

// dhcp asks for an address as a client does.
func dhcp(t *testing.T, ask func(...dhcpv4.Modifier) (*dhcpv4.DHCPv4, error)) *dhcpv4.DHCPv4 {
	t.Helper()
	request, err := ask()
	if err != nil {
		t.Fatal(err)
	}
	client := web
	client.Addr = netip.IPv4Unspecified()
	p := answer(t, web, packet4(t, client, everybody, netip.MustParseAddr("255.255.255.255"), 68, 67, request.ToBytes()))
	reply, err := dhcpv4.FromBytes(p.TransportLayer().LayerPayload())
	if err != nil {
		t.Fatal(err)
	}
	return reply
}

func TestInspect_DHCPNamesOtherNameServers(t *testing.T) {
	other, client := netip.MustParseAddr("192.0.2.53"), web
	n := vswitch.Network{Name: "blue", VNI: blue, Subnet: netip.MustParsePrefix("10.20.0.0/24"), Service: service, Ports: []vswitch.Port{web}, Nameservers: []netip.Addr{other}}
	client.Addr = netip.IPv4Unspecified()
	request, _ := dhcpv4.NewDiscovery(web.MAC[:])
	sent := packet4(t, client, everybody, netip.MustParseAddr("255.255.255.255"), 68, 67, request.ToBytes())
	v := vswitch.NewInspector().Inspect(vswitch.NewTable(here, []vswitch.Network{n}), blue, web.MAC, sent)
	offer, err := dhcpv4.FromBytes(gopacket.NewPacket(v.Frame, layers.LayerTypeEthernet, gopacket.Default).TransportLayer().LayerPayload())
	if err != nil || len(offer.DNS()) != 1 || !offer.DNS()[0].Equal(other.AsSlice()) {
		t.Errorf("%v, %v", offer, err)
	}
}

func TestInspect_DHCPGivesTheAddressOfThePort(t *testing.T) {
	offer := dhcp(t, func(m ...dhcpv4.Modifier) (*dhcpv4.DHCPv4, error) { return dhcpv4.NewDiscovery(web.MAC[:], m...) })
	if offer.MessageType() != dhcpv4.MessageTypeOffer || !offer.YourIPAddr.Equal(web.Addr.AsSlice()) {
		t.Errorf("offer: %s", offer.Summary())
	}
	ack := dhcp(t, func(m ...dhcpv4.Modifier) (*dhcpv4.DHCPv4, error) { return dhcpv4.NewRequestFromOffer(offer, m...) })
	mtu := ack.Options.Get(dhcpv4.OptionInterfaceMTU)
	if ack.MessageType() != dhcpv4.MessageTypeAck || !bytes.Equal(mtu, []byte{1350 >> 8, 1350 & 0xff}) || ack.DomainName() != "blue.internal" || ack.DomainSearch().Labels[0] != "blue.internal" || !ack.DNS()[0].Equal(service.AsSlice()) {
		t.Errorf("acknowledgement: %s", ack.Summary())
	}
	offer.YourIPAddr = db.Addr.AsSlice()
	if nak := dhcp(t, func(m ...dhcpv4.Modifier) (*dhcpv4.DHCPv4, error) { return dhcpv4.NewRequestFromOffer(offer, m...) }); nak.MessageType() != dhcpv4.MessageTypeNak {
		t.Errorf("request for another port's address: %s", nak.Summary())
	}
}

func TestInspect_DNSKnowsThePorts(t *testing.T) {
	for _, c := range []struct {
		name  string
		kind  uint16
		rcode int
		want  string
	}{
		{"far.blue.internal.", dns.TypeA, dns.RcodeSuccess, "10.20.0.4"},
		{"FAR.blue.internal.", dns.TypeA, dns.RcodeSuccess, "10.20.0.4"},
		{"far.blue.internal.", dns.TypeAAAA, dns.RcodeSuccess, ""},
		{"4.0.20.10.in-addr.arpa.", dns.TypePTR, dns.RcodeSuccess, "far.blue.internal."},
		{"nobody.blue.internal.", dns.TypeA, dns.RcodeNameError, ""},
		{"evil.red.internal.", dns.TypeA, dns.RcodeRefused, ""},
		{"example.com.", dns.TypeA, dns.RcodeRefused, ""},
	} {
		ask, err := new(dns.Msg).SetQuestion(c.name, c.kind).Pack()
		if err != nil {
			t.Fatal(err)
		}
		p := answer(t, web, packet4(t, web, vswitch.MAC{2, 0, 0, blue, 0, 1}, service, 4000, 53, ask))
		reply := new(dns.Msg)
		if err := reply.Unpack(p.TransportLayer().LayerPayload()); err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, rr := range reply.Answer {
			got = dns.Field(rr, 1)
		}
		if reply.Rcode != c.rcode || got != c.want {
			t.Errorf("%s %s: %s %q, want %s %q", c.name, dns.TypeToString[c.kind], dns.RcodeToString[reply.Rcode], got, dns.RcodeToString[c.rcode], c.want)
		}
	}
}

func TestInspect_LargePacketsAreToldWhatFits(t *testing.T) {
	i, tab, sent := vswitch.NewInspector(), table(web, far), data(t, web, far, 1300)
	if v := i.Inspect(tab, blue, web.MAC, sent); v.Action != vswitch.Send {
		t.Fatalf("got %+v", v)
	}
	check := func(v vswitch.Verdict, mtu uint16) {
		t.Helper()
		p := gopacket.NewPacket(v.Frame, layers.LayerTypeEthernet, gopacket.Default)
		icmp, ok := p.Layer(layers.LayerTypeICMPv4).(*layers.ICMPv4)
		if !ok || icmp.TypeCode.Code() != layers.ICMPv4CodeFragmentationNeeded || icmp.Seq != mtu || !bytes.HasPrefix(icmp.Payload, sent[14:42]) {
			t.Errorf("got %v, want a hint at %d bytes", p, mtu)
		}
	}
	check(i.TooLarge(tab, blue, web.MAC, sent, 1200), 1200)
	sent = data(t, web, far, 1400)
	check(i.Inspect(tab, blue, web.MAC, sent), 1350)
}

// ping returns a ping with so many bytes of content, in fragments of at most mtu bytes.
func ping(t testing.TB, from vswitch.Port, to netip.Addr, kind uint8, contentBytes, mtu int) (frames [][]byte) {
	t.Helper()
	out := gopacket.NewSerializeBuffer()
	icmp := &layers.ICMPv4{TypeCode: layers.CreateICMPv4TypeCode(kind, 0), Id: 7, Seq: 9}
	if err := gopacket.SerializeLayers(out, gopacket.SerializeOptions{ComputeChecksums: true}, icmp, gopacket.Payload(bytes.Repeat([]byte("ab!"), contentBytes/3))); err != nil {
		t.Fatal(err)
	}
	rest, offset := out.Bytes(), 0
	for len(rest) > 0 {
		part := rest[:min(len(rest), (mtu-20)/8*8)]
		rest = rest[len(part):]
		ip := &layers.IPv4{Version: 4, TTL: 64, Id: 5, Protocol: layers.IPProtocolICMPv4, FragOffset: uint16(offset / 8), SrcIP: from.Addr.AsSlice(), DstIP: to.AsSlice()}
		if len(rest) > 0 {
			ip.Flags = layers.IPv4MoreFragments
		}
		frames = append(frames, frame(t, from.MAC, vswitch.MAC{2, 0, 0, blue, 0, 1}, layers.EthernetTypeIPv4, ip, gopacket.Payload(part)))
		offset += len(part)
	}
	return frames
}

func TestInspect_AnswersPingsOfAnyLength(t *testing.T) {
	for _, contentBytes := range []int{0, 3, 999, 3999} {
		sent := ping(t, web, service, layers.ICMPv4TypeEchoRequest, contentBytes, 1350)
		want := ping(t, web, service, layers.ICMPv4TypeEchoReply, contentBytes, 1350)
		for i := range sent {
			got := answer(t, web, sent[i]).Layer(layers.LayerTypeIPv4).(*layers.IPv4)
			wanted := gopacket.NewPacket(want[i], layers.LayerTypeEthernet, gopacket.Default).Layer(layers.LayerTypeIPv4).(*layers.IPv4)
			if !bytes.Equal(got.Payload, wanted.Payload) || got.FragOffset != wanted.FragOffset || got.Flags != wanted.Flags || got.Id != wanted.Id || !got.SrcIP.Equal(service.AsSlice()) {
				t.Errorf("fragment %d of %d bytes: got %+v, want %+v", i, contentBytes, got, wanted)
			}
		}
	}
}

func TestInspect_RefusesTCPToTheService(t *testing.T) {
	ip := &layers.IPv4{Version: 4, TTL: 64, Protocol: layers.IPProtocolTCP, SrcIP: web.Addr.AsSlice(), DstIP: service.AsSlice()}
	for what, c := range map[string]struct{ sent, want layers.TCP }{
		"a new connection": {layers.TCP{SYN: true, Seq: 100}, layers.TCP{RST: true, ACK: true, Ack: 101}},
		"an old one":       {layers.TCP{ACK: true, Seq: 100, Ack: 200}, layers.TCP{RST: true, Seq: 200}},
	} {
		c.sent.SrcPort, c.sent.DstPort = 4000, 53
		if err := c.sent.SetNetworkLayerForChecksum(ip); err != nil {
			t.Fatal(err)
		}
		got := answer(t, web, frame(t, web.MAC, vswitch.MAC{2, 0, 0, blue, 0, 1}, layers.EthernetTypeIPv4, ip, &c.sent)).Layer(layers.LayerTypeTCP).(*layers.TCP)
		if got.RST != c.want.RST || got.ACK != c.want.ACK || got.SYN || got.Seq != c.want.Seq || got.Ack != c.want.Ack || got.SrcPort != 53 || got.DstPort != 4000 {
			t.Errorf("%s: %+v", what, got)
		}
	}
}

func TestInspect_LargePingsAndIPv6AreToldWhatFits(t *testing.T) {
	i, tab := vswitch.NewInspector(), table(web, far)
	sent := ping(t, web, far.Addr, layers.ICMPv4TypeEchoRequest, 1500, 1600)[0]
	v := i.Inspect(tab, blue, web.MAC, sent)
	icmp, ok := gopacket.NewPacket(v.Frame, layers.LayerTypeEthernet, gopacket.Default).Layer(layers.LayerTypeICMPv4).(*layers.ICMPv4)
	if !ok || icmp.TypeCode.Code() != layers.ICMPv4CodeFragmentationNeeded || icmp.Seq != 1350 {
		t.Errorf("a ping: %+v", v)
	}
	refusal := ping(t, web, far.Addr, layers.ICMPv4TypeDestinationUnreachable, 1500, 1600)[0]
	if v := i.Inspect(tab, blue, web.MAC, refusal); v.Reason != vswitch.ReasonTooLarge {
		t.Errorf("an error about an error: %+v", v)
	}
	sent = packet6(t, web, far.MAC, linkLocal(web), linkLocal(far), layers.ICMPv6TypeEchoRequest, gopacket.Payload(make([]byte, 1280)))
	if v := i.Inspect(tab, blue, web.MAC, sent); v.Action != vswitch.Send {
		t.Fatalf("got %+v", v)
	}
	v = i.TooLarge(tab, blue, web.MAC, sent, 1300)
	p := gopacket.NewPacket(v.Frame, layers.LayerTypeEthernet, gopacket.Default)
	large, ok := p.Layer(layers.LayerTypeICMPv6).(*layers.ICMPv6)
	if !ok || large.TypeCode.Type() != layers.ICMPv6TypePacketTooBig || !bytes.HasPrefix(large.Payload, []byte{0, 0, 1300 >> 8, 1300 & 0xff}) || !bytes.HasPrefix(large.Payload[4:], sent[14:100]) || len(v.Frame) > 14+1280 {
		t.Errorf("IPv6: %v", p)
	}
}

func TestArrive_FollowsAPortOnce(t *testing.T) {
	sent := data(t, far, web, 10)
	elsewhere := web
	elsewhere.Host = there
	for _, c := range []struct {
		table     *vswitch.Table
		vni       uint32
		forwarded bool
		want      vswitch.Verdict
	}{
		{table(web, far), blue, false, vswitch.Verdict{Action: vswitch.Deliver, To: web.MAC}},
		{table(web, far), blue, true, vswitch.Verdict{Action: vswitch.Deliver, To: web.MAC}},
		{table(elsewhere, far), blue, false, vswitch.Verdict{Action: vswitch.Send, To: web.MAC, Host: there}},
		{table(elsewhere, far), blue, true, vswitch.Verdict{Reason: vswitch.ReasonMoved}},
		{table(web, far), red, false, vswitch.Verdict{Reason: vswitch.ReasonNoPort}},
		{table(web, far), 99, false, vswitch.Verdict{Reason: vswitch.ReasonNoNetwork}},
	} {
		if got := c.table.Arrive(c.vni, sent, c.forwarded); got.Action != c.want.Action || got.Reason != c.want.Reason || got.To != c.want.To || got.Host != c.want.Host {
			t.Errorf("network %d, forwarded %v: got %+v, want %+v", c.vni, c.forwarded, got, c.want)
		}
	}
}

func TestAnnouncements_AreOfMovedPorts(t *testing.T) {
	moved := web
	moved.Host = there
	nowhere := web
	nowhere.Host = ""
	if list := table(nowhere, db).Announcements(table(web, db)); len(list) > 0 {
		t.Errorf("a port that is nowhere is announced: %+v", list)
	}
	list := table(moved, db, far).Announcements(table(nowhere, db))
	if len(list) != 1 || list[0].Port != web.MAC || list[0].VNI != blue {
		t.Fatalf("got %+v, want one of %s", list, web.Name)
	}
	first := gopacket.NewPacket(list[0].Frames[0], layers.LayerTypeEthernet, gopacket.Default)
	if a, ok := first.Layer(layers.LayerTypeARP).(*layers.ARP); !ok || !bytes.Equal(a.SourceProtAddress, a.DstProtAddress) || !bytes.Equal(a.SourceHwAddress, web.MAC[:]) {
		t.Errorf("no gratuitous ARP: %v", first)
	}
	second := gopacket.NewPacket(list[0].Frames[1], layers.LayerTypeEthernet, gopacket.Default)
	if a, ok := second.Layer(layers.LayerTypeICMPv6NeighborAdvertisement).(*layers.ICMPv6NeighborAdvertisement); !ok || a.Solicited() || !a.Override() {
		t.Errorf("no unsolicited advertisement: %v", second)
	}
}

// FuzzInspect: whatever a VM sends, nothing with a false source passes.
func FuzzInspect(f *testing.F) {
	f.Add(data(f, web, far, 10))
	f.Add(question(f, web, layers.ARPRequest, web.Addr, db.Addr))
	f.Add(packet6(f, web, everybody, linkLocal(web), linkLocal(far), layers.ICMPv6TypeNeighborSolicitation, &layers.ICMPv6NeighborSolicitation{TargetAddress: linkLocal(far)}))
	if discover, err := dhcpv4.NewDiscovery(web.MAC[:]); err == nil {
		f.Add(packet4(f, web, everybody, netip.MustParseAddr("255.255.255.255"), 68, 67, discover.ToBytes()))
	}
	if ask, err := new(dns.Msg).SetQuestion("db.blue.internal.", dns.TypeA).Pack(); err == nil {
		f.Add(packet4(f, web, vswitch.MAC{2, 0, 0, blue, 0, 1}, service, 4000, 53, ask))
	}
	tab, i := table(web, db, far), vswitch.NewInspector()
	f.Fuzz(func(t *testing.T, b []byte) {
		v := i.Inspect(tab, blue, web.MAC, b)
		if v.Action != vswitch.Deliver && v.Action != vswitch.Send {
			return
		}
		if !bytes.Equal(b[6:12], web.MAC[:]) || !bytes.Equal(b[:6], v.To[:]) {
			t.Fatalf("% x passes: %+v", b, v)
		}
		switch {
		case b[12] == 0x08 && b[13] == 0x00 && bytes.Equal(b[26:30], web.Addr.AsSlice()):
		case b[12] == 0x86 && b[13] == 0xdd && bytes.Equal(b[22:38], linkLocal(web)):
		default:
			t.Fatalf("% x passes with a false source", b)
		}
	})
}

// FuzzContinues: the verdict about a frame that continues another one is that of Inspect.
func FuzzContinues(f *testing.F) {
	ip := &layers.IPv4{Version: 4, TTL: 64, Protocol: layers.IPProtocolTCP, SrcIP: web.Addr.AsSlice(), DstIP: far.Addr.AsSlice()}
	first := frame(f, web.MAC, far.MAC, layers.EthernetTypeIPv4, ip, gopacket.Payload(make([]byte, 100)))
	if !vswitch.Continues(first, first) {
		f.Fatal("a frame does not continue itself")
	}
	f.Add(first, uint8(0), uint8(0), uint16(len(first)))
	f.Add(first, uint8(17), uint8(1), uint16(21)) // as short as the changed length says
	tab, i := table(web, db, far), vswitch.NewInspector()
	f.Fuzz(func(t *testing.T, a []byte, at, value uint8, length uint16) {
		b := bytes.Clone(a[:min(int(length), len(a))])
		if int(at) < len(b) {
			b[at] = value
		}
		want := i.Inspect(tab, blue, web.MAC, a)
		if !vswitch.Continues(a, b) || want.Action == vswitch.Answer {
			return
		}
		if got := i.Inspect(tab, blue, web.MAC, b); !got.Same(want) {
			t.Errorf("% x continues % x: got %+v, want %+v", b, a, got, want)
		}
	})
}

func BenchmarkInspect(b *testing.B) {
	tab, i, sent := table(web, db, far), vswitch.NewInspector(), data(b, web, far, 1300)
	b.ReportAllocs()
	for b.Loop() {
		if v := i.Inspect(tab, blue, web.MAC, sent); v.Action != vswitch.Send {
			b.Fatal(v)
		}
	}
}
