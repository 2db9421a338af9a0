package meta_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

func createNetwork(name, subnet string) meta.CreateNetwork {
	return meta.CreateNetwork{Name: name, Subnet: netip.MustParsePrefix(subnet), MTU: 1350, CreatedAtMs: 1_800_000_000_000}
}

// netCommands holds one command of each kind for networks.
func netCommands() map[string]meta.Op {
	return map[string]meta.Op{
		"create_network":  createNetwork("blue", "10.20.0.0/24"),
		"remove_network":  meta.RemoveNetwork{Name: "blue"},
		"attach_port":     meta.AttachPort{Network: "blue", Name: "web1", Addr: netip.MustParseAddr("10.20.0.7"), Place: device(diskA, "tenant"), Move: true},
		"detach_port":     meta.DetachPort{Network: "blue", Name: "web1"},
		"expose":          meta.Expose{Exposed: meta.Exposed{Listen: 8080, Network: "blue", Port: "web1", Target: 80}},
		"expose_with":     exposeWith(443, "192.0.2.0/24 2001:db8::/32"),
		"set_gateway":     meta.SetGateway{Network: "blue", On: true},
		"set_nameservers": meta.SetNameservers{Network: "blue", Servers: []netip.Addr{public}},
		"set_rule":        rule("web1", ""),
		"set_rule_join":   meta.SetRule{Network: "blue", Rule: meta.Rule{Port: "web1", Group: "web"}, Remove: true},
		"add_public":      meta.AddPublic{Addr: public, Host: diskA},
		"attach_public":   meta.AttachPublic{Addr: public, Network: "blue", Port: "web1"},
		"remove_public":   meta.RemovePublic{Addr: public},
		"unexpose":        meta.Unexpose{Listen: 8080},
	}
}

func device(host meta.DiskID, netns string) meta.Place {
	return meta.Place{Kind: meta.PortDevice, Host: host, Netns: netns}
}

// socket is the place of a VM with volume n.
func socket(n byte) meta.Place {
	return meta.Place{Kind: meta.PortSocket, Volume: volumeID(n), Group: 2}
}

// networksState is a namespace with two networks, one of which has three ports.
func networksState(t testing.TB) *meta.State {
	return made(t, namesState(t),
		createNetwork("blue", "10.20.0.0/24"), meta.CreateNetwork{Name: "red", Subnet: netip.MustParsePrefix("10.21.0.0/16"), MTU: 1350, Kernel: true},
		meta.AttachPort{Network: "blue", Name: "web1", Place: device(diskA, "")}, meta.AttachPort{Network: "blue", Name: "db", Place: device(diskB, "tenant")},
		meta.AttachPort{Network: "blue", Name: "vm", Place: socket(3)},
		meta.Expose{Listen: 8080, Network: "blue", Port: "web1", Target: 80, Proxy: true},
	)
}

func TestGolden_StateWithNetworks(t *testing.T) {
	s := networksState(t)
	good := s.AppendTo(nil)
	golden(t, "v2/state_networks", good)
	reopen(t, s)
	for cut := range good {
		if _, err := meta.ParseState(good[:cut]); !errors.Is(err, scstore.ErrCorrupt) {
			t.Fatalf("cut at %d: got %v, want ErrCorrupt", cut, err)
		}
	}
}

func TestNetworks_NamesAndSubnetsAreTakenOnce(t *testing.T) {
	s := networksState(t)
	apply(t, s, createNetwork("blue", "10.30.0.0/24"), meta.CodeNameTaken)
	apply(t, s, createNetwork("green", "10.20.0.128/25"), meta.CodeSubnetTaken)
	apply(t, s, createNetwork("green", "10.20.0.0/16"), meta.CodeSubnetTaken)
	apply(t, s, meta.RemoveNetwork{Name: "blue"}, meta.CodeHasPorts)
	apply(t, s, meta.RemoveNetwork{Name: "red"}, meta.CodeOK)
	apply(t, s, meta.RemoveNetwork{Name: "red"}, meta.CodeNoNetwork)
	apply(t, s, createNetwork("red", "10.21.0.0/16"), meta.CodeOK)
	if n, _ := s.Network("red"); n.VNI != 3 {
		t.Errorf("a new network has identifier %d, want one that no network had", n.VNI)
	}
}

func TestPorts_KeepTheirAddressWhenTheyMove(t *testing.T) {
	s := networksState(t)
	attach := meta.AttachPort{Network: "blue", Name: "web1", Place: device(diskB, "")}
	apply(t, s, attach, meta.CodePortElsewhere)
	before, _ := s.Network("blue")
	attach.Move = true
	apply(t, s, attach, meta.CodeOK)
	after, _ := s.Network("blue")
	was, is := before.Ports[2], after.Ports[2]
	if was.Host != diskA || is.Host != diskB || after.Addr(is) != before.Addr(was) || is.Name != "web1" {
		t.Errorf("moved from %+v to %+v", was, is)
	}
	if got, want := after.MAC(after.Addr(is)), [6]byte{2, 0, 0, 1, 0, 2}; got != want {
		t.Errorf("MAC % x, want % x", got, want)
	}
	attach.Addr = netip.MustParseAddr("10.20.0.9")
	apply(t, s, attach, meta.CodePortAddr)
	attach.Place.Host = diskX
	apply(t, s, attach, meta.CodeNoHost)
}

func TestExpose_ListensOnceAndKeepsThePort(t *testing.T) {
	s := networksState(t)
	web := meta.Exposed{Listen: 8080, Network: "blue", Port: "web1", Target: 80, Proxy: true}
	apply(t, s, meta.Expose{Exposed: web}, meta.CodeOK) // again
	other := web
	other.Port = "db"
	apply(t, s, meta.Expose{Exposed: other}, meta.CodeListenTaken)
	other.Listen, other.Port = 8081, "nobody"
	apply(t, s, meta.Expose{Exposed: other}, meta.CodeNoPort)
	other.Network = "green"
	apply(t, s, meta.Expose{Exposed: other}, meta.CodeNoNetwork)
	if got := s.ExposedPorts(); len(got) != 1 || got[0] != web {
		t.Errorf("exposed: %+v", got)
	}
	detach := meta.DetachPort{Network: "blue", Name: "web1"}
	apply(t, s, detach, meta.CodeExposed)
	apply(t, s, meta.Unexpose{Listen: 8080}, meta.CodeOK)
	apply(t, s, meta.Unexpose{Listen: 8080}, meta.CodeNotExposed)
	apply(t, s, detach, meta.CodeOK)
}

func TestPorts_OfMachinesNameADiskAndNoHost(t *testing.T) {
	s := networksState(t)
	attach := meta.AttachPort{Network: "blue", Name: "vm", Place: socket(3)}
	apply(t, s, attach, meta.CodeOK)
	attach.Place = device(diskA, "")
	apply(t, s, attach, meta.CodePortElsewhere)
	gateway := meta.AttachPort{Network: "red", Name: "gateway", Place: meta.Place{Kind: meta.PortGateway, Host: diskA}}
	apply(t, s, gateway, meta.CodeOK)
	apply(t, s, meta.Expose{Listen: 1, Network: "red", Port: "gateway", Target: 1}, meta.CodeNoPort)
	apply(t, s, meta.RemoveNetwork{Name: "red"}, meta.CodeOK) // it has no other port
	for _, place := range []meta.Place{{}, {Kind: meta.PortSocket}, {Kind: meta.PortSocket, Volume: volumeID(3), Group: 1}, {Kind: meta.PortSocket, Volume: volumeID(3), Group: 2, Host: diskA}, {Kind: meta.PortGateway, Host: diskA, Netns: "x"}, {Kind: 9, Host: diskA}} {
		attach.Place = place
		apply(t, s, attach, meta.CodeInvalid)
	}
}

func TestNetworks_BadInputSaysWhatIsWrong(t *testing.T) {
	for _, op := range []meta.Op{
		createNetwork("", "10.0.0.0/24"), createNetwork("Blue", "10.0.0.0/24"), createNetwork("a.b", "10.0.0.0/24"), createNetwork("-a", "10.0.0.0/24"),
		createNetwork("a", "10.0.0.1/24"), createNetwork("a", "10.0.0.0/30"), createNetwork("a", "10.0.0.0/8"), createNetwork("a", "fd00::/64"),
		createNetwork("a", "127.1.0.0/16"), createNetwork("a", "224.0.0.0/24"), createNetwork("a", "169.254.0.0/16"), createNetwork("a", "0.1.0.0/16"),
		meta.CreateNetwork{Name: "a"}, meta.AttachPort{Network: "a", Name: "b"}, meta.AttachPort{Network: "a", Name: "b", Place: device(diskA, "../x")},
		meta.AttachPort{Network: "a", Name: "b", Place: device(diskA, ""), Addr: netip.MustParseAddr("fd00::1")},
	} {
		if err := (meta.Command{Op: op}).Validate(); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%T%+v: got %v, want ErrInvalid", op, op, err)
		}
	}
}

// netTwin is a second implementation of networks, which searches instead of counting.
type netTwin map[string]*twinNetwork

type twinNetwork struct {
	subnet netip.Prefix
	ports  map[string]twinPort
}

type twinPort struct {
	addr netip.Addr
	host meta.DiskID
}

func (w netTwin) apply(op meta.Op) meta.Code {
	switch o := op.(type) {
	case meta.CreateNetwork:
		if w[o.Name] != nil {
			return meta.CodeNameTaken
		}
		for _, n := range w {
			if n.subnet.Contains(o.Subnet.Addr()) || o.Subnet.Contains(n.subnet.Addr()) {
				return meta.CodeSubnetTaken
			}
		}
		w[o.Name] = &twinNetwork{o.Subnet, map[string]twinPort{}}
	case meta.RemoveNetwork:
		if w[o.Name] == nil {
			return meta.CodeNoNetwork
		}
		if len(w[o.Name].ports) > 0 {
			return meta.CodeHasPorts
		}
		delete(w, o.Name)
	case meta.AttachPort:
		if w[o.Network] == nil {
			return meta.CodeNoNetwork
		}
		return w[o.Network].attach(o)
	case meta.DetachPort:
		if w[o.Network] == nil {
			return meta.CodeNoNetwork
		}
		if _, known := w[o.Network].ports[o.Name]; !known {
			return meta.CodeNoPort
		}
		delete(w[o.Network].ports, o.Name)
	}
	return meta.CodeOK
}

func (n *twinNetwork) attach(o meta.AttachPort) meta.Code {
	p, known := n.ports[o.Name]
	switch {
	case known && p.host != o.Place.Host && !o.Move:
		return meta.CodePortElsewhere
	case known && o.Addr.IsValid() && o.Addr != p.addr:
		return meta.CodePortAddr
	case known:
		n.ports[o.Name] = twinPort{p.addr, o.Place.Host}
		return meta.CodeOK
	}
	taken := map[netip.Addr]bool{}
	for _, p := range n.ports {
		taken[p.addr] = true
	}
	code := meta.CodeSubnetFull
	if o.Addr.IsValid() {
		code = meta.CodeNotInSubnet
	}
	// The first address names the network, the second one is its service, the last one is
	// for broadcasts.
	for a := n.subnet.Addr().Next().Next(); n.subnet.Contains(a.Next()); a = a.Next() {
		switch {
		case o.Addr.IsValid() && o.Addr != a:
		case !taken[a]:
			n.ports[o.Name] = twinPort{a, o.Place.Host}
			return meta.CodeOK
		case o.Addr.IsValid():
			return meta.CodeAddrTaken
		}
	}
	return code
}

// same compares the model with the state.
func (w netTwin) same(s *meta.State) error {
	if len(s.Networks()) != len(w) {
		return fmt.Errorf("%d networks, want %d", len(s.Networks()), len(w))
	}
	for _, n := range s.Networks() {
		want := w[n.Name]
		if want == nil || n.Subnet != want.subnet || len(n.Ports) != len(want.ports) {
			return fmt.Errorf("network %+v, want %+v", n, want)
		}
		for _, p := range n.Ports {
			if got := (twinPort{n.Addr(p), p.Host}); got != want.ports[p.Name] {
				return fmt.Errorf("port %s is %+v, want %+v", p.Name, got, want.ports[p.Name])
			}
		}
	}
	return nil
}

// TestNetworks_AgreeWithAModel runs random operations in small subnets, so that all
// refusals occur.
func TestNetworks_AgreeWithAModel(t *testing.T) {
	seen := map[meta.Code]int{}
	for seed := range uint64(20) {
		pick := rand.New(rand.NewPCG(seed, 3)).IntN
		s, w := networksHosts(t), netTwin{}
		for range 400 {
			network, port := string(rune('a'+pick(3))), string(rune('p'+pick(7)))
			subnet := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(pick(3) * 8)}), 29)
			attach := meta.AttachPort{Network: network, Name: port, Place: device([]meta.DiskID{diskA, diskB}[pick(2)], ""), Move: pick(2) == 0}
			if pick(4) == 0 {
				attach.Addr = netip.AddrFrom4([4]byte{10, 0, 0, byte(pick(24))})
			}
			op := []meta.Op{
				meta.CreateNetwork{Name: network, Subnet: subnet, MTU: 1350}, meta.RemoveNetwork{Name: network},
				meta.DetachPort{Network: network, Name: port}, attach, attach, attach,
			}[pick(6)]
			want := w.apply(op)
			seen[want]++
			apply(t, s, op, want)
			if err := w.same(s); err != nil {
				t.Fatalf("seed %d, after %T%+v: %v", seed, op, op, err)
			}
		}
		reopen(t, s)
	}
	for code := meta.CodeNoNetwork; code <= meta.CodeNotInSubnet; code++ {
		if seen[code] == 0 {
			t.Errorf("no operation was refused with %q", code)
		}
	}
}

// networksHosts is a namespace with two hosts and no network.
func networksHosts(t testing.TB) *meta.State {
	return made(t, meta.NewGroup(meta.GroupNamespace), meta.SetSite{Name: siteA}, addHost(diskA, "alpha", siteA),
		addHost(diskB, "beta", siteA))
}
