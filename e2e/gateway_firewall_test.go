package e2e_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

const publicAddress = "192.0.2.7"

// publicWorld has the port web at host a, with a public address at which greet answers.
type publicWorld struct {
	*world
	t   *testing.T
	web string
}

func newPublicWorld(t *testing.T, before func(*publicWorld)) *publicWorld {
	t.Helper()
	w := &publicWorld{newWorld(t, ""), t, netns(t, "web")}
	before(w)
	tool(t, "ip", "-n", w.nsA, "addr", "add", publicAddress+"/24", "dev", "cable")
	for _, command := range []string{
		"net create blue --subnet 10.20.0.0/24 --gateway", "net attach blue web --netns " + w.web,
		"net address add " + publicAddress, "net address attach " + publicAddress + " web", "net rule add web --in tcp/7000",
	} {
		run(t, w.a, strings.Fields(command)...)
	}
	greet(t, w.ns)
	greet(t, w.web)
	return w
}

// atHost runs a script in the network of host a. ufw gets settings of its own.
func (w *publicWorld) atHost(script string) string {
	const own = `mkdir -p $0/etc; [ -d $0/etc/ufw ] || cp -a /etc/ufw /etc/default $0/etc; mount --bind $0/etc/ufw /etc/ufw; mount --bind $0/etc/default /etc/default; mount -t tmpfs run /run; `
	return tool(w.t, "ip", "netns", "exec", w.nsA, "sh", "-ec", own+script, w.dir)
}

// answer returns the first bytes that a server sends to a namespace; empty if it is not reached.
func (w *publicWorld) answer(ns, to string) string {
	out, _ := within(w.t, ns, "socat", "-u", fmt.Sprintf("TCP:%s:7000,connect-timeout=0.3,readbytes=%d", to, addressBytes), "-") // as documented
	return strings.TrimSpace(out)
}

// awaitBothWays waits until the port reaches the outside, and is reached from there.
func (w *publicWorld) awaitBothWays() {
	w.t.Helper()
	testkit.Eventually(w.t, "connections pass both ways", func() bool {
		return w.answer(w.web, farServer) == publicAddress && w.answer(w.ns, publicAddress) == hostA+"0"
	})
}

// remedy returns the command that doctor names for the firewall, or "".
func (w *publicWorld) remedy() string {
	for _, f := range decoded[api.Report](w.t, run(w.t, w.a, "--json", "doctor")).Findings {
		if _, command, _ := strings.Cut(f.Hint, ": "); f.Subject == "firewall" {
			return command
		}
	}
	return ""
}

//test:slow
func TestGateway_WorksBesideOtherFirewallsOrNamesTheRemedy(t *testing.T) {
	t.Parallel()
	const ownTable = `nft 'add table inet own; add chain inet own forward { type filter hook forward priority 0; policy %s; }; add rule inet own forward ct state established,related accept%s'`
	for _, c := range []struct {
		name, script string
		remedy       bool
	}{
		{"iptables", "iptables-nft -P FORWARD DROP", false},
		{"iptables_reject", "iptables-nft -A FORWARD -j REJECT", false},
		{"legacy", "iptables-legacy -P FORWARD DROP", false},
		{"legacy_reject", "iptables-legacy -N last; iptables-legacy -A last -j REJECT; iptables-legacy -A FORWARD -j last", false},
		{"ufw", "sed -i s/IPV6=yes/IPV6=no/ /etc/default/ufw; ufw logging off; ufw allow 7400/udp; ufw --force enable", false},
		{"nftables_drop", fmt.Sprintf(ownTable, "drop", ""), true},
		{"nftables_reject", fmt.Sprintf(ownTable, "accept", "; add rule inet own forward reject"), true},
	} {
		for _, when := range []string{"before", "after"} {
			t.Run(c.name+"_"+when, func(t *testing.T) {
				t.Parallel()
				w := newPublicWorld(t, func(w *publicWorld) {
					if when == "before" {
						w.atHost(c.script)
					}
				})
				if when == "after" {
					w.awaitBothWays()
					w.atHost(c.script)
				}
				if remedy := w.remedy(); (remedy != "") != c.remedy {
					t.Fatalf("doctor names %q", remedy)
				} else if c.remedy {
					if greet(t, w.nsA); w.answer(w.ns, publicAddress) != "" {
						t.Error("the host itself answers at the public address")
					}
					w.atHost(remedy)
				}
				if w.awaitBothWays(); w.remedy() != "" {
					t.Errorf("doctor still names %q", w.remedy())
				}
				run(t, w.a, "net", "address", "detach", publicAddress)
				run(t, w.a, "net", "set", "blue", "--gateway=false")
				if rules := w.atHost("iptables-nft -S 2>/dev/null; iptables-legacy -S"); strings.Contains(rules, "scstore") {
					t.Errorf("rules are left:\n%s", rules)
				}
			})
		}
	}
}

// The unit's capabilities are enough for iptables-legacy. Without CAP_NET_RAW the guests still get out, and doctor says why.
//
//test:slow
func TestGateway_BesideIptablesLegacyWithFewCapabilities(t *testing.T) {
	t.Parallel()
	unit, err := os.ReadFile("../scripts/package/scstore.service")
	check(t, err)
	var ofUnit strings.Builder
	ofUnit.WriteString("-all")
	for _, line := range regexp.MustCompile(`(?m)^CapabilityBoundingSet=.*`).FindAllString(string(unit), -1) {
		for _, name := range strings.Split(line, "CAP_")[1:] {
			ofUnit.WriteString(",+" + strings.ToLower(strings.TrimSpace(name)))
		}
	}
	for capabilities, enough := range map[string]bool{ofUnit.String(): true, "-net_raw": false} {
		w, web := newInternet(t), netns(t, fmt.Sprint("web", enough))
		ns := w.connect(t, "a", hostA)
		tool(t, "ip", "netns", "exec", ns, "iptables-legacy", "-P", "FORWARD", "DROP")
		s := serveWithin(t, ns+" setpriv --inh-caps=-all --bounding-set="+capabilities, filepath.Join(w.dir, "a"))
		run(t, s, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway")
		run(t, s, "net", "attach", "blue", "web", "--netns", web)
		exit := decoded[api.Network](t, run(t, s, "--json", "net", "info", "blue")).Exit
		if said := run(t, s, "doctor"); strings.Contains(said, "CAP_NET_RAW") == enough || exit == nil || (exit.Kind == api.ExitKernel) != enough {
			t.Fatalf("with %s, the way out is %+v, and doctor says: %s", capabilities, exit, said)
		}
		greet(t, w.ns)
		talk(t, seenAs(t, web, farServer, hostA), 1)
	}
}

// The recipe of docs/networks.md: the provider translates a public address to a second, private one of the host.
//
//test:slow
func TestGateway_AnAddressBehindTheNATOfACloud(t *testing.T) {
	t.Parallel()
	const private, public = "172.31.0.7", "203.0.113.7"
	w, web := newWorld(t, ""), netns(t, "web")
	tool(t, "ip", "-n", w.nsA, "addr", "add", private+"/32", "dev", "cable")
	tool(t, "ip", "netns", "exec", w.ns, "sh", "-ec", `ip route add $0 via $2; ip route add $1 via $2; nft "add table ip cloud
add chain ip cloud to { type nat hook output priority -100; }; add rule ip cloud to ip daddr $1 dnat to $0
add chain ip cloud from { type nat hook input priority 100; }; add rule ip cloud from ip saddr $0 snat to $1"`, private, public, hostA)
	for _, command := range []string{
		"net create blue --subnet 10.20.0.0/24 --gateway", "net attach blue web --netns " + web,
		"net address add " + private, "net address attach " + private + " web", "net rule add web --in tcp/7000",
	} {
		run(t, w.a, strings.Fields(command)...)
	}
	greet(t, w.ns)
	greet(t, web)
	talk(t, seenAs(t, web, farServer, public), 1)
	testkit.Eventually(t, "the port answers at the public address", func() bool { return (&publicWorld{t: t}).answer(w.ns, public) != "" })
}

//test:slow
func TestGateway_ConnectionsOutlastARestartAndAddressesAReload(t *testing.T) {
	t.Parallel()
	w := newPublicWorld(t, func(*publicWorld) {})
	fails(t, w.a, 5, []string{hostA}, "net", "address", "add", hostA)
	in, out := seenAs(t, w.ns, publicAddress, hostA+"0"), seenAs(t, w.web, farServer, publicAddress)
	check(t, w.a.Stop())
	for _, conn := range []net.Conn{in, out} { // so that the outside sends while the host is down
		fmt.Fprint(conn, "x")
	}
	w.a = serveWithin(t, w.nsA, filepath.Join(w.dir, "a"))
	for i, conn := range []net.Conn{in, out} {
		_, err := conn.Read(make([]byte, 1))
		check(t, err)
		talk(t, conn, uint64(i))
	}

	w.atHost("nft list ruleset >$0/saved")
	db := netns(t, "db")
	echo(t, db, ":7001")
	run(t, w.a, "net", "attach", "blue", "db", "--netns", db)
	run(t, w.a, "net", "rule", "add", "db", "--in", "tcp/7001")
	run(t, w.a, "net", "address", "detach", publicAddress)
	run(t, w.a, "net", "address", "attach", publicAddress, "db")
	w.atHost("(echo flush ruleset; cat $0/saved) | nft -f -")
	testkit.Eventually(t, "the address leads to its new port", func() bool {
		_, err := within(t, w.ns, "socat", "-u", "/dev/null", "TCP:"+publicAddress+":7001,connect-timeout=0.3")
		return err == nil
	})
}

//test:slow
func TestGateway_GuestsReachThePublicAddresses(t *testing.T) {
	t.Parallel()
	w := newPublicWorld(t, func(*publicWorld) {})
	greet(t, w.nsA)
	seenAs(t, w.web, publicAddress, publicAddress)
	seenAs(t, w.nsA, publicAddress, hostA)
	for i, c := range []struct{ network, site, seen string }{{"blue", "a", publicAddress}, {"default", "a", publicAddress}, {"blue", "b", hostB}, {"default", "b", hostB}} {
		name, host := fmt.Sprint("client", i), w.a
		if c.site == "b" {
			host = w.b
		}
		ns := netns(t, name)
		run(t, host, "net", "attach", c.network, name, "--netns", ns)
		t.Logf("from network %s at site %s", c.network, c.site)
		talk(t, seenAs(t, ns, publicAddress, c.seen), 1)
		if i == 0 {
			defer func() { // without a port the address is the host's
				run(t, w.a, "net", "address", "detach", publicAddress)
				filtered(t, w.a, ns, publicAddress)
			}()
		}
	}
}

func TestGateway_FinishedDatagramsBlockNothingInUserSpace(t *testing.T) {
	t.Parallel()
	w, web := newWorld(t, ""), netns(t, "web")
	tool(t, "ip", "-n", w.nsA, "addr", "add", "10.20.0.200/32", "dev", "lo")
	run(t, w.a, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway")
	run(t, w.a, "net", "attach", "blue", "web", "--netns", web)
	greet(t, w.ns)
	server := datagramsIn(t, w.ns, farServer+":7000")
	go func() {
		b := make([]byte, 16)
		for n, from, err := server.ReadFrom(b); err == nil; n, from, err = server.ReadFrom(b) {
			_, _ = server.WriteTo(b[:n], from) // the client asks again
		}
	}()
	for port := range uint16(2200) {
		client := datagramsIn(t, web, netip.AddrPortFrom(netip.IPv4Unspecified(), 10000+port).String())
		exchange(t, client, farServer+":7000", []byte("ping"))
		check(t, client.Close())
	}
	talk(t, seenAs(t, web, farServer, hostA), 1)
}
