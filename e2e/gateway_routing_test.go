package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

// pings waits until a namespace gets an answer.
func pings(t *testing.T, ns, to string) {
	t.Helper()
	testkit.Eventually(t, to+" answers a ping", func() bool {
		_, err := within(t, ns, "busybox", "ping", "-c1", "-W1", to)
		return err == nil
	})
}

//test:slow
func TestGateway_IsolatedNetworksHaveTheSameSubnetAndStayApart(t *testing.T) {
	t.Parallel()
	w, ports := newWorld(t, ""), []string{netns(t, "ours"), netns(t, "theirs")}
	greet(t, w.ns)
	for i, ns := range ports {
		name, public := fmt.Sprint("net", i), fmt.Sprint("192.0.2.", 7+i)
		run(t, w.a, "net", "create", name, "--subnet", "10.20.0.0/24", "--gateway", "--isolated")
		run(t, w.a, "net", "attach", name, "web", "--netns", ns)
		if e := decoded[api.Network](t, run(t, w.a, "--json", "net", "info", name)).Exit; e == nil || e.Kind != api.ExitKernel {
			t.Fatalf("the way out of %s: %+v", name, e)
		}
		seenAs(t, ns, farServer, hostA)
		pings(t, ns, farServer)
		tool(t, "ip", "-n", w.nsA, "addr", "add", public+"/24", "dev", "cable")
		run(t, w.a, "net", "address", "add", public)
		run(t, w.a, "net", "address", "attach", public, name+"/web")
		run(t, w.a, "net", "rule", "add", name+"/web", "--in", "tcp/7000")
		seenAs(t, ns, farServer, public)
	}
	useDatagrams(t, w, ports[0])
	// An error about a datagram has to be renamed inside, too.
	if out, _ := within(t, ports[1], "sh", "-c", "echo x | socat -t 5 - UDP:"+farServer+":9 2>&1"); !strings.Contains(out, "refused") {
		t.Errorf("a datagram to a closed port: %q", out)
	}
	greet(t, ports[1])
	talk(t, seenAs(t, w.ns, "192.0.2.8", hostA+"0"), 1)
	if out, err := within(t, w.ns, "socat", "-u", "TCP:192.0.2.7:7000,readbytes=1", "-"); err == nil {
		t.Errorf("our address leads to their server: %s", out)
	}
	filtered(t, w.a, ports[0], "250.1.0.2")
}

//test:slow
func TestGateway_PeersRoutesAndAVirtualAddress(t *testing.T) {
	t.Parallel()
	const virtual, pod = "10.20.0.100", "10.244.1.5"
	w, first, second, client, neighbour := newWorld(t, ""), netns(t, "first"), netns(t, "second"), netns(t, "client"), netns(t, "neighbour")
	run(t, w.a, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--gateway", "--isolated")
	run(t, w.a, "net", "create", "green", "--subnet", "10.21.0.0/24", "--gateway", "--isolated")
	devices := map[string]string{
		first:  decoded[api.Port](t, run(t, w.a, "--json", "net", "attach", "blue", "first", "--netns", first)).Device,
		second: decoded[api.Port](t, run(t, w.b, "--json", "net", "attach", "blue", "second", "--netns", second)).Device,
	}
	run(t, w.a, "net", "attach", "blue", "neighbour", "--netns", neighbour)
	run(t, w.b, "net", "attach", "green", "client", "--netns", client)
	greet(t, first)
	greet(t, second)

	run(t, w.b, "net", "set", "green", "--peers", "blue", "--routes", "10.244.0.0/16=10.20.0.2")
	filtered(t, w.b, client, "10.20.0.2") // blue has not agreed
	run(t, w.a, "net", "set", "blue", "--peers", "green")
	talk(t, seenAs(t, client, "10.20.0.2", "10.21.0.2"), 1)
	pings(t, client, "10.20.0.1")

	for _, name := range []string{"first", "second"} {
		run(t, w.a, "net", "rule", "add", name, "--in", "all", "--deny")
		run(t, w.a, "net", "rule", "add", name, "--in", "tcp/7000")
		run(t, w.a, "net", "rule", "add", name, "--source", virtual)
	}
	run(t, w.a, "net", "rule", "add", "first", "--in", "icmp/8")
	pings(t, client, "10.20.0.2")
	if out, err := within(t, neighbour, "busybox", "ping", "-c1", "-W1", "10.20.0.3"); err == nil {
		t.Errorf("no rule allows a ping: %s", out)
	}
	for _, holder := range []string{first, second, first} { // as keepalived does it
		tool(t, "ip", "-n", holder, "addr", "add", virtual+"/32", "dev", devices[holder])
		_, _ = within(t, holder, "busybox", "arping", "-U", "-c2", "-I", devices[holder], virtual) // nobody answers
		talk(t, seenAs(t, neighbour, virtual, "10.20.0.4"), 2)
		talk(t, seenAs(t, client, virtual, "10.21.0.2"), 3)
		tool(t, "ip", "-n", holder, "addr", "del", virtual+"/32", "dev", devices[holder])
	}

	tool(t, "ip", "-n", first, "addr", "add", pod+"/32", "dev", devices[first])
	if out, err := within(t, client, "socat", "-u", "TCP:"+pod+":7000,connect-timeout=1,readbytes=1", "-"); err == nil {
		t.Errorf("a port sends from an address that is not its own: %s", out)
	}
	run(t, w.a, "net", "rule", "add", "first", "--source", "10.244.0.0/16")
	talk(t, seenAs(t, client, pod, "10.21.0.2"), 4)
}
