package vswitch

import (
	"encoding/binary"
	"net"
	"net/netip"
	"strings"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/miekg/dns"
)

const (
	dhcpServer layers.UDPPort = 67
	dhcpClient layers.UDPPort = 68
	dnsServer  layers.UDPPort = 53

	// leaseSeconds is how long a VM may use its address without asking again. It stays
	// the same as long as the port exists.
	leaseSeconds = 24 * 3600
	// answerTTL is how long a VM may remember the address of a name, in seconds.
	answerTTL = 60
	// maxAnswerBytes is the longest answer without extensions (RFC 1035).
	maxAnswerBytes = 512
	// Zone is the top domain of all networks, reserved for private use.
	Zone = "internal"
)

// domain returns the network's domain, without a dot at its end.
func (n *network) domain() string { return n.Name + "." + Zone }

// answerDHCP gives a port its address.
func (i *Inspector) answerDHCP(t *Table, n *network, p *Port) Verdict {
	request, err := dhcpv4.FromBytes(i.udp.Payload)
	if err != nil || request.OpCode != dhcpv4.OpcodeBootRequest {
		return drop(ReasonMalformed)
	}
	if request.ClientHWAddr.String() != net.HardwareAddr(p.MAC[:]).String() {
		return drop(ReasonSpoofed)
	}
	reply := n.lease(p, request, t.guestRoutes(n))
	if reply == nil {
		return drop(ReasonUnanswered)
	}
	to := p.Addr
	if request.IsBroadcast() || reply.MessageType() == dhcpv4.MessageTypeNak {
		to = netip.AddrFrom4([4]byte{255, 255, 255, 255})
	}
	return i.replyUDP(n, p, to, dhcpServer, dhcpClient, reply.ToBytes())
}

// lease returns the answer to a DHCP request, or nil.
func (n *network) lease(p *Port, request *dhcpv4.DHCPv4, routes dhcpv4.Routes) *dhcpv4.DHCPv4 {
	service, own := net.IP(n.Service.AsSlice()), net.IP(p.Addr.AsSlice())
	kind := dhcpv4.MessageTypeAck
	switch request.MessageType() {
	case dhcpv4.MessageTypeDiscover:
		kind = dhcpv4.MessageTypeOffer
	case dhcpv4.MessageTypeRequest:
		if server := request.ServerIdentifier(); server != nil && !server.Equal(service) {
			return nil // it has chosen another server
		}
		for _, wanted := range []net.IP{request.RequestedIPAddress(), request.ClientIPAddr} {
			if wanted != nil && !wanted.IsUnspecified() && !wanted.Equal(own) {
				kind = dhcpv4.MessageTypeNak
			}
		}
	case dhcpv4.MessageTypeInform:
	default:
		return nil
	}
	options := []dhcpv4.Modifier{dhcpv4.WithMessageType(kind), dhcpv4.WithOption(dhcpv4.OptServerIdentifier(service))}
	if kind != dhcpv4.MessageTypeNak {
		options = append(options,
			dhcpv4.WithNetmask(net.CIDRMask(n.Subnet.Bits(), 32)), dhcpv4.WithDNS(service),
			dhcpv4.WithOption(dhcpv4.OptDomainName(n.domain())), dhcpv4.WithDomainSearchList(n.domain()), dhcpv4.WithOption(dhcpv4.OptHostName(p.Name)),
			dhcpv4.WithGeneric(dhcpv4.OptionInterfaceMTU, binary.BigEndian.AppendUint16(nil, uint16(n.MTU))))
		if len(n.Nameservers) > 0 {
			var servers []net.IP
			for _, a := range n.Nameservers {
				servers = append(servers, a.AsSlice())
			}
			options = append(options, dhcpv4.WithDNS(servers...))
		}
		if n.Gateway {
			options = append(options, dhcpv4.WithOption(dhcpv4.OptNTPServers(service)))
		}
		if router := n.defaultRouter(); router.IsValid() {
			options = append(options, dhcpv4.WithRouter(router.AsSlice()))
		}
		if len(routes) > 0 {
			options = append(options, dhcpv4.WithOption(dhcpv4.OptClasslessStaticRoute(routes...)))
		}
		if request.MessageType() != dhcpv4.MessageTypeInform {
			options = append(options, dhcpv4.WithYourIP(own), dhcpv4.WithLeaseTime(leaseSeconds))
		}
	}
	reply, err := dhcpv4.NewReplyFromRequest(request, options...)
	if err != nil {
		return nil
	}
	return reply
}

// answerDNS answers a question for a name in the network's domain, or for the name of an
// address. With a gateway the host answers all other questions. Without one they are refused, so that
// a VM asks its next server.
func (i *Inspector) answerDNS(t *Table, n *network, p *Port) Verdict {
	question := new(dns.Msg)
	if err := question.Unpack(i.udp.Payload); err != nil || question.Response || len(question.Question) != 1 {
		return drop(ReasonMalformed)
	}
	reply := new(dns.Msg).SetReply(question)
	reply.Authoritative, reply.RecursionAvailable = true, n.Gateway
	if n.resolve(t, reply, question.Question[0]); reply.Rcode == dns.RcodeRefused && n.Gateway {
		return i.ask(n, p)
	}
	packed, err := reply.Pack()
	if err != nil || len(packed) > maxAnswerBytes {
		return drop(ReasonMalformed)
	}
	return i.replyUDP(n, p, p.Addr, dnsServer, i.udp.SrcPort, packed)
}

// resolve adds the answer to a question.
func (n *network) resolve(t *Table, reply *dns.Msg, q dns.Question) {
	name := strings.ToLower(strings.TrimSuffix(q.Name, "."))
	header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET, Ttl: answerTTL}
	if label, inside := strings.CutSuffix(name, "."+n.domain()); inside {
		switch p := t.named(n, label); {
		case p == nil:
			reply.Rcode = dns.RcodeNameError
		case q.Qtype == dns.TypeA:
			reply.Answer = []dns.RR{&dns.A{Hdr: header, A: p.Addr.AsSlice()}}
		}
		return
	}
	if p := n.reverse(name); p != nil {
		if q.Qtype == dns.TypePTR {
			reply.Answer = []dns.RR{&dns.PTR{Hdr: header, Ptr: p.Name + "." + n.domain() + "."}}
		}
		return
	}
	if name != n.domain() {
		reply.Rcode, reply.Authoritative = dns.RcodeRefused, false
	}
}

// named returns the port with a name in a network, or else in one of its peers; or nil.
func (t *Table) named(n *network, name string) *Port {
	p := n.byName.get(name)
	for _, vni := range n.Peers {
		if peer := t.networks[vni]; p == nil && peer != nil {
			p = peer.byName.get(name)
		}
	}
	return p
}

// reverse returns the port whose address a name such as 2.0.20.10.in-addr.arpa stands for,
// or nil.
func (n *network) reverse(name string) *Port {
	digits, arpa := strings.CutSuffix(name, ".in-addr.arpa")
	a, err := netip.ParseAddr(digits)
	if !arpa || err != nil || !a.Is4() {
		return nil
	}
	b := a.As4()
	return n.byAddr.get(netip.AddrFrom4([4]byte{b[3], b[2], b[1], b[0]}))
}

// replyUDP sends a UDP packet from the service address to a port.
func (i *Inspector) replyUDP(n *network, p *Port, to netip.Addr, from, port layers.UDPPort, payload []byte) Verdict {
	ip := &layers.IPv4{Version: 4, TTL: 64, Protocol: layers.IPProtocolUDP, SrcIP: n.Service.AsSlice(), DstIP: to.AsSlice()}
	udp := &layers.UDP{SrcPort: from, DstPort: port}
	_ = udp.SetNetworkLayerForChecksum(ip) // fails only for layers that are no IP
	return i.reply(n.ServiceMAC, p.MAC, layers.EthernetTypeIPv4, ip, udp, gopacket.Payload(payload))
}
