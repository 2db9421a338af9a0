package e2e_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// addressBytes is the length of an address as greet sends it.
const addressBytes = 15

// greet serves port 7000 of a namespace: it sends the client's address, and then what it reads.
func greet(t *testing.T, ns string) {
	t.Helper()
	l := listenIn(t, ns, ":7000")
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				fmt.Fprintf(conn, "%-*s", addressBytes, netip.MustParseAddrPort(conn.RemoteAddr().String()).Addr())
				_, _ = io.Copy(conn, conn) // ends with the client
				_ = conn.Close()
			}()
		}
	}()
}

// seenAs connects to greet, which must see a certain address.
func seenAs(t *testing.T, ns, to, want string) net.Conn {
	t.Helper()
	conn, got := dialFrom(t, ns, to+":7000"), make([]byte, addressBytes)
	_, err := io.ReadFull(conn, got)
	if check(t, err); strings.TrimSpace(string(got)) != want {
		t.Errorf("%s sees %s, want %s", to, got, want)
	}
	return conn
}

// filtered wants that a connection to greet fails, and that a host counts its packets.
func filtered(t *testing.T, s *e2e.Server, ns, to string) {
	t.Helper()
	count := func() float64 {
		return metric(t, filepath.Dir(s.Socket()), `scstore_overlay_dropped_total{reason="filtered"}`)
	}
	before := count()
	testkit.Eventually(t, "packets for "+to+" are counted", func() bool {
		if out, err := within(t, ns, "socat", "-u", "TCP:"+to+":7000,connect-timeout=0.3,readbytes=1", "-"); err == nil {
			t.Fatalf("%s is reached: %s", to, out)
		}
		return count() > before
	})
}

// movePort brings the port web of the network blue to a host.
func movePort(t *testing.T, to *e2e.Server, ns string) {
	t.Helper()
	testkit.Eventually(t, "the port has moved", func() bool { // once the host before has removed its device
		_, err := to.Run(t.Context(), "net", "attach", "blue", "web", "--netns", ns, "--move")
		return err == nil
	})
}

// exchange sends a datagram until something comes back.
func exchange(t *testing.T, conn net.PacketConn, to string, question []byte) (answer []byte) {
	t.Helper()
	testkit.Eventually(t, to+" answers", func() bool {
		_, err := conn.WriteTo(question, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to)))
		check(t, err)
		check(t, conn.SetReadDeadline(time.Now().Add(time.Second)))
		b := make([]byte, 1<<16)
		n, _, err := conn.ReadFrom(b)
		answer = b[:n]
		return err == nil
	})
	return answer
}

//test:slow
func TestGateway_ConnectionsStayWithTheirHostAndReachNothingProtected(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{api.ExitKernel, api.ExitUser} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			w, web, other := newWorld(t, ""), netns(t, "web"), netns(t, "other")
			if kind == api.ExitUser { // the kernel cannot have a subnet twice
				tool(t, "ip", "-n", w.nsA, "addr", "add", "10.20.0.200/32", "dev", "lo")
			}
			run(t, w.b, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway")
			run(t, w.a, "net", "attach", "blue", "web", "--netns", web)
			neighbour := decoded[api.Port](t, run(t, w.a, "--json", "net", "attach", "default", "other", "--netns", other))
			if e := decoded[api.Network](t, run(t, w.a, "--json", "net", "info", "blue")).Exit; e == nil || e.Kind != kind {
				t.Fatalf("its way out: %+v", e)
			}
			for _, ns := range []string{w.ns, w.nsA, other} {
				greet(t, ns)
			}
			first := seenAs(t, web, farServer, hostA)
			seenAs(t, other, farServer, hostA)
			useDatagrams(t, w, web)
			for _, to := range []string{hostA, hostB, privateServer, neighbour.Address} {
				filtered(t, w.a, web, to)
			}

			movePort(t, w.b, web)
			talk(t, first, 1)
			second := seenAs(t, web, farServer, hostB)
			filtered(t, w.b, web, hostA)
			movePort(t, w.a, web)
			for round := range uint64(20) {
				talk(t, first, round)
				talk(t, second, round)
			}

			run(t, w.a, "net", "rule", "add", "web", "--out", "tcp/7000", "--to", "172.30.0.0/16")
			seenAs(t, web, privateServer, hostA)
			run(t, w.a, "net", "rule", "add", "web", "--out", "all", "--deny")
			filtered(t, w.a, web, farServer)
			check(t, w.a.Stop())
		})
	}
}

// useDatagrams asks for a name and for the time, and sends a datagram to the outside that needs fragments.
func useDatagrams(t *testing.T, w *world, ns string) {
	t.Helper()
	if out, err := within(t, ns, "busybox", "nslookup", "-type=a", "www.example.org", "10.20.0.1"); err != nil || !strings.Contains(out, farServer) {
		t.Errorf("DNS: %v\n%s", err, out)
	}
	const since1900, client = 2_208_988_800, 0x23
	before := uint32(time.Now().Unix() + since1900)
	if told := exchange(t, datagramsIn(t, ns, ":0"), "10.20.0.1:123", []byte{client, 47: 0}); binary.BigEndian.Uint32(told[40:])-before > 3600 {
		t.Errorf("NTP: %x", told)
	}
	server, sent := datagramsIn(t, w.ns, farServer+":7000"), random(4000, 1)
	go func() {
		b := make([]byte, 1<<16)
		for n, from, err := server.ReadFrom(b); err == nil; n, from, err = server.ReadFrom(b) {
			_, _ = server.WriteTo(b[:n], from) // the client tells
		}
	}()
	if got := exchange(t, datagramsIn(t, ns, ":0"), farServer+":7000", sent); !bytes.Equal(got, sent) {
		t.Errorf("a datagram comes back with %d other bytes", len(got))
	}
}

//test:slow
func TestGateway_APublicAddressAndRulesMoveWithThePort(t *testing.T) {
	t.Parallel()
	const public = "192.0.2.7"
	w, web, db := newWorld(t, ""), netns(t, "web"), netns(t, "db")
	tool(t, "ip", "-n", w.nsA, "addr", "add", public+"/24", "dev", "cable")
	run(t, w.a, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway")
	run(t, w.a, "net", "attach", "blue", "web", "--netns", web)
	run(t, w.b, "net", "attach", "blue", "db", "--netns", db)
	run(t, w.b, "net", "address", "add", public, "--host", "a1")
	run(t, w.a, "net", "address", "attach", public, "web")
	for _, ns := range []string{w.ns, web, db} {
		greet(t, ns)
	}
	filtered(t, w.a, w.ns, public)
	run(t, w.a, "net", "rule", "add", "--group", "servers", "--in", "tcp/7000", "--from", "192.0.2.0/24")
	run(t, w.a, "net", "rule", "add", "web", "--group", "servers")
	in, out := seenAs(t, w.ns, public, hostA+"0"), seenAs(t, web, farServer, public)

	movePort(t, w.b, web)
	talk(t, in, 1)
	talk(t, out, 2)
	talk(t, seenAs(t, w.ns, public, hostA+"0"), 3)
	seenAs(t, web, farServer, public)
	run(t, w.b, "net", "rule", "rm", "web", "--group", "servers")
	filtered(t, w.b, w.ns, public)

	run(t, w.b, "net", "rule", "add", "db", "--in", "all", "--deny")
	filtered(t, w.b, web, "10.20.0.3")
	talk(t, seenAs(t, db, "10.20.0.2", "10.20.0.3"), 4)
	run(t, w.b, "net", "rule", "add", "db", "--in", "tcp/7000", "--from", "10.20.0.2")
	talk(t, seenAs(t, web, "10.20.0.3", "10.20.0.2"), 5)
	run(t, w.b, "net", "address", "detach", public)
	seenAs(t, web, farServer, hostB)
}

//test:slow
func TestGateway_ADrainNamesAPublicAddress(t *testing.T) {
	t.Parallel()
	const public = "198.51.100.7"
	w, web := newWorld(t, ""), netns(t, "web")
	tool(t, "ip", "-n", w.nsB, "addr", "add", public+"/24", "dev", "cable")
	run(t, w.a, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway")
	run(t, w.a, "net", "attach", "blue", "web", "--netns", web)
	run(t, w.a, "net", "address", "add", public, "--host", "b1")
	run(t, w.a, "net", "address", "attach", public, "web")
	greet(t, w.ns)
	seenAs(t, web, farServer, public)

	fails(t, w.a, 8, []string{"public address " + public, "net address detach"}, "host", "drain", "b1", "--dry-run")
	fails(t, w.a, 8, []string{"public address " + public, "net address detach"}, "host", "drain", "b1")
	check(t, w.b.Stop())
	fails(t, w.a, 8, []string{"public address " + public}, "host", "remove", "b1")
	run(t, w.a, "host", "remove", "b1", "--force")
	testkit.Eventually(t, "the port has a way out", func() bool {
		_, err := within(t, web, "socat", "-u", "TCP:"+farServer+":7000,connect-timeout=0.3,readbytes=1", "-")
		return err == nil
	})
	seenAs(t, web, farServer, hostA)
}

//test:slow
func TestGateway_ADrainWaitsForNATConnections(t *testing.T) {
	t.Parallel()
	w, web := newWorld(t, ""), netns(t, "web")
	run(t, w.a, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway")
	run(t, w.b, "net", "attach", "blue", "web", "--netns", web)
	greet(t, w.ns)
	conn := seenAs(t, web, farServer, hostB)
	movePort(t, w.a, web)
	talk(t, conn, 1)
	fails(t, w.a, 8, []string{"NAT connections of port"}, "host", "drain", "b1", "--by", "2s")
	talk(t, conn, 2)
	check(t, conn.Close())
	run(t, w.a, "host", "drain", "b1")
}

func TestGateway_AnExposedPortHasANameAndChosenClients(t *testing.T) {
	t.Parallel()
	w, web := newWorld(t, ""), netns(t, "web")
	run(t, w.a, "net", "create", "blue", "--subnet", "10.20.0.0/24")
	run(t, w.a, "net", "attach", "blue", "web", "--netns", web)
	echo(t, web, ":7000")
	key := filepath.Join(w.dir, "key")
	expose := []string{"net", "expose", "web:7000", "--port", "9000", "--from", farServer, "--name", "web.example.org", "--dns-server", farServer, "--dns-key", key}
	check(t, os.WriteFile(key, []byte("hmac-sha256:"+keyName+":d3Jvbmc="), 0o600))
	fails(t, w.a, 5, []string{"does not accept the key"}, expose...)
	check(t, os.WriteFile(key, []byte("hmac-sha256:"+keyName+":"+keyMaterial), 0o600))
	if said := run(t, w.a, "--json", "net", "ls"); strings.Contains(said, "9000") {
		t.Errorf("a refused port is exposed: %s", said)
	}
	if said := run(t, w.a, append(expose, "--json")...) + run(t, w.a, "--json", "net", "ls") + run(t, w.a, "--json", "events"); strings.Contains(said, keyMaterial) {
		t.Errorf("the key is shown: %s", said)
	}
	w.pointsAt(t, "web.example.org", hostA)
	for from, want := range map[string]bool{farServer: true, farClient: false} {
		said, _ := within(t, w.ns, "sh", "-c", "echo hello | socat -t 60 - TCP:"+hostA+":9000,bind="+from) // a refused client may get a reset
		if strings.Contains(said, "hello") != want {
			t.Errorf("a client at %s gets %q", from, said)
		}
	}
	removal := run(t, w.a, "--json", "host", "remove", "b1", "--dry-run")
	if !strings.Contains(removal, "the key that updates the DNS name web.example.org") || strings.Contains(removal, keyMaterial) {
		t.Errorf("the removal of a host does not name the key, or shows it: %s", removal)
	}
	check(t, os.WriteFile(key, []byte("hmac-sha256:"+nextKeyName+":"+keyMaterial), 0o600))
	run(t, w.a, expose...)
	w.mu.Lock()
	w.revokedKey = keyName
	w.mu.Unlock()
	movePort(t, w.b, web)
	w.pointsAt(t, "web.example.org", hostB)
	run(t, w.b, "net", "unexpose", "9000")
	w.pointsAt(t, "web.example.org")
}

func TestGateway_ForwardsNothingElse(t *testing.T) {
	t.Parallel()
	const private = "172.31.0.2"
	w, web, lan := newWorld(t, ""), netns(t, "web"), netns(t, "lan")
	tool(t, "sh", "-ec", `ip -n $0 link add lan up type veth peer name cable netns $1; ip -n $0 addr add 172.31.0.1/24 dev lan
ip -n $1 addr add $3/24 dev cable; ip -n $1 link set cable up; ip -n $1 route add default via 172.31.0.1
ip -n $2 route add $3 via $4; ip netns exec $0 sh -c 'echo 0 >/proc/sys/net/ipv4/ip_forward'`, w.nsA, lan, w.ns, private, hostA)
	greet(t, w.ns)
	greet(t, lan)
	atHost := func(script string) string { return tool(t, "ip", "netns", "exec", w.nsA, "sh", "-ec", script) }
	reached := func() bool {
		_, err := within(t, w.ns, "socat", "-u", "TCP:"+private+":7000,connect-timeout=0.5,readbytes=1", "-")
		return err == nil
	}
	const settings = `cd /proc/sys/net/ipv4/conf; grep . all/forwarding all/accept_redirects cable/forwarding lan/forwarding`
	before := atHost(settings)
	run(t, w.a, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway")
	run(t, w.a, "net", "attach", "blue", "web", "--netns", web)
	for _, when := range []string{"at first", "after kill -9"} {
		if seenAs(t, web, farServer, hostA); reached() {
			t.Fatalf("%s a neighbour reaches the private network", when)
		}
		check(t, w.a.Kill())
		w.a = serveWithin(t, w.nsA, filepath.Join(w.dir, "a"))
		run(t, w.a, "net", "attach", "blue", "web", "--netns", web)
	}
	run(t, w.a, "net", "set", "blue", "--gateway=false")
	if after := atHost(settings); after != before {
		t.Errorf("the settings were\n%s\nand are\n%s", before, after)
	}
	run(t, w.a, "net", "set", "blue", "--gateway")
	atHost("echo 1 >/proc/sys/net/ipv4/ip_forward")
	testkit.Eventually(t, "a host that its admin has made a router is one", reached)
}

func TestGateway_WorksWhereTheKernelsSettingsAreReadOnly(t *testing.T) {
	t.Parallel()
	const container = `sh -ec 'echo 0 >/proc/sys/net/ipv4/ip_forward; mount --bind -o ro /proc/sys /proc/sys; exec "$@"' sh`
	w, web := newWorld(t, container), netns(t, "web")
	greet(t, w.ns)
	run(t, w.b, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway")
	run(t, w.b, "net", "attach", "blue", "web", "--netns", web)
	if e := decoded[api.Network](t, run(t, w.b, "--json", "net", "info", "blue")).Exit; e == nil || e.Kind != api.ExitUser {
		t.Fatalf("the NAT: %+v", e)
	}
	seenAs(t, web, farServer, hostB)
}

func TestGateway_RulesJudgeTheClientOfARelay(t *testing.T) {
	t.Parallel()
	w, web := newWorld(t, ""), netns(t, "web")
	run(t, w.a, "net", "create", "blue", "--subnet", "10.20.0.0/24")
	run(t, w.a, "net", "attach", "blue", "web", "--netns", web)
	echo(t, web, ":7000")
	run(t, w.a, "net", "expose", "web:7000", "--port", "9000")
	open := dialFrom(t, w.ns, hostA+":9000")
	talk(t, open, 1)
	admits := func(want string) {
		t.Helper()
		for _, from := range []string{farServer, farClient} {
			said, _ := within(t, w.ns, "sh", "-c", "echo hello | socat -t 60 - TCP:"+hostA+":9000,bind="+from) // a refused client may get a reset
			if strings.Contains(said, "hello") != (from == want) {
				t.Fatalf("a client at %s gets %q", from, said)
			}
		}
	}
	run(t, w.a, "net", "rule", "add", "web", "--in", "all", "--from", "10.20.0.0/24")
	run(t, w.a, "net", "rule", "add", "web", "--in", "all", "--deny")
	admits("")
	if _, err := open.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a connection outlasts the rule against it: %v", err)
	}
	run(t, w.a, "net", "rule", "rm", "web", "--in", "all", "--from", "10.20.0.0/24")
	run(t, w.a, "net", "rule", "add", "web", "--in", "tcp/7000", "--from", farServer)
	admits(farServer)
}

func TestGateway_ANameThatMeansTwoPortsIsRefused(t *testing.T) {
	t.Parallel()
	s := serveWithin(t, netns(t, "host"), t.TempDir())
	for i, vm := range [][2]string{{"prod/web", "blue"}, {"test/web", "prod"}} {
		run(t, s, "net", "create", vm[1], "--subnet", fmt.Sprintf("10.2%d.0.0/24", i))
		run(t, s, "volume", "create", vm[0], "--size", "1M")
		run(t, s, "vm", "create", vm[0], "--volume", vm[0], "--memory", "32M", "--net", vm[1])
	}
	fails(t, s, 5, []string{"an unrelated port"}, "net", "expose", "prod/web:22", "--port", "9000")
	fails(t, s, 5, []string{"an unrelated port"}, "net", "rule", "add", "prod/web", "--in", "tcp/22")
	if x := ask[api.Exposed](t, s, "net", "expose", "test/web:22", "--port", "9000"); x.Network != "prod" {
		t.Errorf("exposed %+v", x)
	}
}
