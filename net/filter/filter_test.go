package filter_test

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/net/filter"
)

const (
	icmp, tcp, udp = 1, 6, 17
	syn, ack       = 0x02, 0x10

	own, neighbour, server = "10.20.0.2", "10.20.0.3", "203.0.113.1"
)

func policy(exit scstore.DiskID, rules ...filter.Rule) *filter.Policy {
	subnet := netip.MustParsePrefix("10.20.0.0/24")
	return &filter.Policy{Subnet: subnet, Rules: rules, Exit: exit, Protected: &filter.Protected{
		Networks: []netip.Prefix{subnet, netip.MustParsePrefix("10.21.0.0/24")},
		Hosts:    map[netip.Addr]bool{netip.MustParseAddr("192.0.2.1"): true, netip.MustParseAddr("192.0.2.2"): false},
	}}
}

func packet(protocol byte, from, to string, rest ...byte) []byte {
	return slices.Concat([]byte{0x45, 0, 0, 0, 0, 7, 0, 0, 64, protocol, 0, 0}, netip.MustParseAddr(from).AsSlice(), netip.MustParseAddr(to).AsSlice(), rest)
}

func segment(protocol byte, from string, fromPort uint16, to string, toPort uint16, flags byte) []byte {
	rest := make([]byte, 20)
	binary.BigEndian.PutUint16(rest, fromPort)
	binary.BigEndian.PutUint16(rest[2:], toPort)
	rest[13] = flags
	return packet(protocol, from, to, rest...)
}

func TestAllows_ProtectedAddressesNeedARuleThatOpensThem(t *testing.T) {
	const always, opened, never = 2, 1, 0
	for peer, want := range map[string]int{
		server: always, neighbour: always,
		"192.0.2.1": opened, "192.0.2.2": opened, "10.0.0.1": opened, "172.16.0.1": opened, "192.168.1.1": opened,
		"169.254.169.254": opened, "169.254.0.1": opened, "100.100.100.200": opened, "192.0.0.192": opened, "168.63.129.16": opened,
		"10.21.0.2": never, "127.0.0.1": never, "0.0.0.0": never, "224.0.0.1": never, "255.255.255.255": never,
	} {
		a := netip.MustParseAddr(peer)
		all, opens := filter.Rule{Out: true, Peer: netip.MustParsePrefix("0.0.0.0/0")}, filter.Rule{Out: true, Peer: netip.PrefixFrom(a, 32), Opens: true}
		got := []bool{policy("a").Allows(true, tcp, 80, a), policy("a", all).Allows(true, tcp, 80, a), policy("a", opens).Allows(true, tcp, 80, a)}
		if !slices.Equal(got, []bool{want == always, want == always, want != never}) {
			t.Errorf("%s without a rule, with one for all, with one that opens it: %v", peer, got)
		}
		if policy("", opens).Allows(true, tcp, 80, a) != (peer == neighbour) {
			t.Errorf("%s without a gateway", peer)
		}
	}
}

func TestAllows_TheNarrowestRuleDecidesInAnyOrder(t *testing.T) {
	all, one := netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix(neighbour+"/32")
	rules := []filter.Rule{
		{Deny: true, Peer: all},
		{Protocol: tcp, Low: 1, High: 1023, Peer: all},
		{Deny: true, Protocol: tcp, Low: 22, High: 22, Peer: all},
		{Protocol: tcp, Low: 22, High: 22, Peer: all},
		{Protocol: tcp, Low: 1, High: 65535, Peer: one},
	}
	for seed := range uint64(50) {
		rand.New(rand.NewPCG(seed, 0)).Shuffle(len(rules), func(i, j int) { rules[i], rules[j] = rules[j], rules[i] })
		p := policy("a", rules...)
		p.Public = true
		allows := func(protocol uint8, port uint16, peer string) bool {
			return p.Allows(false, protocol, port, netip.MustParseAddr(peer))
		}
		if !allows(tcp, 80, server) || allows(tcp, 22, server) || allows(tcp, 1024, server) || allows(udp, 80, neighbour) || !allows(tcp, 22, neighbour) {
			t.Fatalf("seed %d: %+v", seed, rules)
		}
	}
}

func TestTracker_AConnectionKeepsItsHostWhenThePortMoves(t *testing.T) {
	var a, b filter.Tracker
	atA, atB := policy("a"), policy("b")
	first, next, answer := segment(tcp, own, 1000, server, 80, syn), segment(tcp, own, 1000, server, 80, ack), segment(tcp, server, 80, own, 1000, syn|ack)
	if via, ok := a.Sends(atA, first, 0); !ok || via != "a" || !a.Receives(atA, answer, "a", 0) {
		t.Fatalf("it begins at %q: %t", via, ok)
	}
	b.Await(time.Hour + time.Second)
	if via, ok := b.Sends(atB, next, time.Hour); ok {
		t.Errorf("before the connections have come, it leaves at %q", via)
	}
	b.Import(a.Export(time.Minute), time.Hour)
	old, _ := b.Sends(atB, next, time.Hour)
	if fresh, _ := b.Sends(atB, segment(tcp, own, 1001, server, 80, syn), time.Hour); old != "a" || fresh != "b" {
		t.Errorf("the old connection leaves at %q, a new one at %q", old, fresh)
	}
	denied := policy("b", filter.Rule{Out: true, Deny: true, Peer: netip.MustParsePrefix(server + "/32")})
	if _, ok := b.Sends(denied, next, time.Hour); ok || b.Receives(denied, answer, "a", time.Hour) {
		t.Error("it goes on against a new rule")
	}
}

func TestTracker_AClosedPortGetsOnlyWhatBelongsToItsConnections(t *testing.T) {
	var tr filter.Tracker
	p := policy("a", filter.Rule{Deny: true, Peer: netip.MustParsePrefix("0.0.0.0/0")})
	question, answer := segment(udp, own, 1000, neighbour, 53, 0), segment(udp, neighbour, 53, own, 1000, 0)
	refusal := packet(icmp, neighbour, own, append([]byte{3, 3, 0, 0, 0, 0, 0, 0}, question[:28]...)...)
	begun, rest := slices.Clone(answer), packet(udp, neighbour, own)
	begun[6], rest[7] = 0x20, 100
	expect := func(want bool, now time.Duration) {
		t.Helper()
		for i, b := range [][]byte{answer, refusal, begun, rest} {
			if tr.Receives(p, b, "", now) != want {
				t.Errorf("packet %d after %s: want %t", i, now, want)
			}
		}
		if tr.Receives(p, segment(tcp, neighbour, 53, own, 1000, syn), "", now) || tr.Receives(p, segment(tcp, server, 53, own, 22, syn), "a", now) {
			t.Errorf("a connection begins after %s", now)
		}
	}
	expect(false, 0)
	tr.Sends(p, question, 0)
	expect(true, time.Second)
	expect(false, time.Hour)
}

func TestTracker_AtItsLimitOnlyAnsweredConnectionsStay(t *testing.T) {
	var tr filter.Tracker
	p := policy("a")
	begins := func(port int) bool {
		_, ok := tr.Sends(p, segment(udp, own, uint16(port), server, 53, 0), 0)
		return ok
	}
	for port := range 2 * filter.MaxFlows {
		if !begins(port) {
			t.Fatalf("connection %d is refused, although none was answered", port)
		}
	}
	list := tr.Export(0)
	for _, f := range list {
		tr.Receives(p, segment(udp, server, 53, own, f.Port, 0), "a", 0)
	}
	if len(list) != filter.MaxFlows || begins(1<<16-1) {
		t.Errorf("%d connections, or room for more", len(list))
	}
}

// Whatever a port sends and gets, nothing leaves for a protected address.
func FuzzTracker(f *testing.F) {
	f.Add(segment(tcp, "192.0.2.1", 80, own, 1000, ack), segment(tcp, own, 1000, "192.0.2.1", 80, ack))
	f.Add(segment(udp, server, 53, own, 1000, 0), packet(icmp, own, "10.0.0.1", append([]byte{3, 3, 0, 0, 0, 0, 0, 0}, segment(udp, server, 53, own, 1000, 0)...)...))
	f.Fuzz(func(t *testing.T, in, out []byte) {
		var tr filter.Tracker
		p := policy("a")
		tr.Receives(p, in, "a", 0)
		tr.Sends(p, in, 0)
		if via, ok := tr.Sends(p, out, 0); ok && via != "" && !p.Allows(true, tcp, 1, netip.AddrFrom4([4]byte(out[16:]))) {
			t.Errorf("%x leaves after %x", out, in)
		}
	})
}
