package vswitch_test

import (
	"net/netip"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/insomniacslk/dhcp/dhcpv4"

	"scstore/net/vswitch"
)

var (
	routerMAC = vswitch.MAC{2, 0, 0, blue, 0, 1}
	virtual   = netip.MustParseAddr("10.20.0.100")
)

// routed has blue as a peer of red. db and far share an address, and web may send from any.
func routed(change func(*vswitch.Network)) *vswitch.Table {
	ports := []vswitch.Port{web, db, far}
	ports[0].Sources = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
	ports[1].Sources, ports[2].Sources = []netip.Prefix{netip.PrefixFrom(virtual, 32)}, []netip.Prefix{netip.PrefixFrom(virtual, 32)}
	n := vswitch.Network{
		Name: "blue", VNI: blue, Subnet: netip.MustParsePrefix("10.20.0.0/24"), MTU: 1350, Service: service, ServiceMAC: routerMAC, Ports: ports, Gateway: true,
		Peers: []uint32{red}, Routes: []vswitch.Route{{To: netip.MustParsePrefix("10.244.0.0/16"), Via: db.Addr}},
	}
	change(&n)
	return vswitch.NewTable(here, []vswitch.Network{n, {Name: "red", VNI: red, Subnet: netip.MustParsePrefix("10.21.0.0/24"), MTU: 1350, Ports: []vswitch.Port{evil}}})
}

func TestRouting_Verdicts(t *testing.T) {
	as := func(p vswitch.Port, a netip.Addr) vswitch.Port { p.Addr = a; return p }
	to := func(from vswitch.Port, a string) []byte {
		return packet4(t, from, routerMAC, netip.MustParseAddr(a), 1, 2, nil)
	}
	spoofed := vswitch.Verdict{Reason: vswitch.ReasonSpoofed}
	for name, c := range map[string]struct {
		frame  []byte
		want   vswitch.Verdict
		copies int
	}{
		"to a peer":                    {frame: to(web, "10.21.0.2"), want: vswitch.Verdict{Action: vswitch.Deliver, To: evil.MAC, VNI: red}},
		"to nobody in a peer":          {frame: to(web, "10.21.0.9"), want: vswitch.Verdict{Reason: vswitch.ReasonNoPort}},
		"by a route":                   {frame: to(web, "10.244.1.1"), want: vswitch.Verdict{Action: vswitch.Deliver, To: db.MAC, VNI: blue}},
		"no route leads back":          {frame: to(db, "10.244.1.1"), want: vswitch.Verdict{Action: vswitch.Leave}},
		"outside from a shared source": {frame: to(as(db, virtual), "192.0.2.1"), want: spoofed},
		"from a shared source":         {frame: data(t, as(db, virtual), web, 1), want: vswitch.Verdict{Action: vswitch.Deliver, To: web.MAC}},
		"from another source":          {frame: data(t, as(db, virtual.Next()), web, 1), want: spoofed},
		"as another port":              {frame: data(t, as(web, far.Addr), db, 1), want: spoofed},
		"as the service":               {frame: data(t, as(web, service), db, 1), want: spoofed},
		"ARP as another port":          {frame: question(t, web, layers.ARPRequest, far.Addr, far.Addr), want: spoofed},
		"who has a shared address":     {frame: question(t, web, layers.ARPRequest, web.Addr, virtual), want: vswitch.Verdict{Action: vswitch.Copy}, copies: 2},
		"I have a shared address":      {frame: question(t, db, layers.ARPRequest, virtual, virtual), want: vswitch.Verdict{Action: vswitch.Copy}, copies: 2},
		"VRRP":                         {frame: packet4(t, db, vswitch.MAC{1, 0, 0x5e, 5: 18}, netip.MustParseAddr("224.0.0.18"), 1, 2, nil), want: vswitch.Verdict{Action: vswitch.Copy}, copies: 2},
	} {
		got, copies := vswitch.NewInspector().Inspect(routed(func(*vswitch.Network) {}), blue, vswitch.MAC(c.frame[6:]), c.frame), 0
		if got.Targets != nil {
			copies = len(*got.Targets)
		}
		if got.Action != c.want.Action || got.Reason != c.want.Reason || got.To != c.want.To || got.VNI != c.want.VNI || copies != c.copies {
			t.Errorf("%s: %+v with %d copies", name, got, copies)
		}
	}
}

func TestRouting_DHCPNamesRoutes(t *testing.T) {
	client, last := web, netip.MustParseAddr("10.20.0.254")
	client.Addr = netip.IPv4Unspecified()
	request, _ := dhcpv4.NewDiscovery(web.MAC[:])
	for want, change := range map[string]func(*vswitch.Network){
		"":                                    func(n *vswitch.Network) { n.Router, n.Interface = last, last },
		"route to 10.21.0.0/24 via 10.20.0.1": func(n *vswitch.Network) { n.Gateway = false },
		"route to 10.244.0.0/16 via 10.20.0.3; route to 0.0.0.0/0 via 10.20.0.1":  func(n *vswitch.Network) { n.GuestRoutes = n.Routes },
		"route to 10.21.0.0/24 via 10.20.0.1; route to 0.0.0.0/0 via 10.20.0.254": func(n *vswitch.Network) { n.Router = last },
	} {
		v := vswitch.NewInspector().Inspect(routed(change), blue, web.MAC, packet4(t, client, everybody, netip.MustParseAddr("255.255.255.255"), 68, 67, request.ToBytes()))
		offer, err := dhcpv4.FromBytes(gopacket.NewPacket(v.Frame, layers.LayerTypeEthernet, gopacket.Default).TransportLayer().LayerPayload())
		if err != nil || dhcpv4.Routes(offer.ClasslessStaticRoute()).String() != want {
			t.Errorf("%v, %v; want %s", offer.ClasslessStaticRoute(), err, want)
		}
	}
}
