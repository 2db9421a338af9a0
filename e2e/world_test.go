package e2e_test

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"scstore/e2e"
	"scstore/internal/testkit"
	"scstore/net/overlay"
)

// The addresses in a world, and the key of its name server.
const (
	hostA, hostB         = "192.0.2.1", "198.51.100.1"
	farServer, farClient = "203.0.113.1", "203.0.113.2"
	privateServer        = "172.30.0.1"
	keyName, keyMaterial = "scstore.", "c2VjcmV0IG9mIGEgdGVzdA=="
	nextKeyName          = "next."
)

// world is an internet of its own, with the name server of example.org, and the hosts of two sites.
type world struct {
	ns, nsA, nsB, dir string
	a, b              *e2e.Server

	mu         sync.Mutex
	names      map[string][]dns.RR
	revokedKey string
}

// newWorld starts one. The program of host b is started through a command, if that is not empty.
func newWorld(t *testing.T, throughB string) *world {
	t.Helper()
	w := newInternet(t)
	w.nsA, w.nsB = w.connect(t, "a", hostA), w.connect(t, "b", hostB)
	w.a = serveWithin(t, w.nsA+w.resolving(), filepath.Join(w.dir, "a"), "--site", "a", "--name", "a1", "--listen", hostA+":7400")
	token := filepath.Join(w.dir, "token")
	check(t, os.WriteFile(token, []byte(run(t, w.a, "host", "token", "--site", "b")), 0o600))
	w.b = serveWithin(t, w.nsB+w.resolving()+throughB, filepath.Join(w.dir, "b"), "--site", "b", "--name", "b1", "--listen", hostB+":7400", "--join", "@"+token)
	run(t, w.b, "status", "--wait")
	return w
}

// newInternet returns a world without sites.
func newInternet(t *testing.T) *world {
	t.Helper()
	w := &world{ns: netns(t, "world"), dir: t.TempDir(), names: map[string][]dns.RR{
		"www.example.org.": {&dns.A{Hdr: dns.RR_Header{Name: "www.example.org.", Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(farServer)}},
	}}
	tool(t, "ip", "netns", "exec", w.ns, "sh", "-ec", `echo 1 >/proc/sys/net/ipv4/ip_forward; for a; do ip addr add $a dev lo; done`, "sh", farServer, farClient, privateServer)
	w.serveNames(t)
	check(t, os.WriteFile(filepath.Join(w.dir, "resolv.conf"), []byte("nameserver "+farServer), 0o600))
	t.Cleanup(func() { check(t, e2e.KillMachines(w.dir)) })
	return w
}

// connect returns a new namespace for a site's host, which has an address and a cable to the internet.
func (w *world) connect(t *testing.T, site, address string) (ns string) {
	t.Helper()
	const cable = `ip -n $0 link add $1 up type veth peer name cable netns $2; ip -n $0 addr add ${3}0/24 dev $1
ip -n $2 addr add $3/24 dev cable; ip -n $2 link set cable up; ip -n $2 route add default via ${3}0`
	ns = netns(t, site)
	tool(t, "sh", "-ec", cable, w.ns, "to-"+site, ns, address)
	return ns
}

// resolving returns the words that run a program with the world's name server.
func (w *world) resolving() string {
	return fmt.Sprintf(` sh -c 'mount --bind %s /etc/resolv.conf && exec "$@"' sh `, filepath.Join(w.dir, "resolv.conf"))
}

// socketIn opens a socket in a namespace, until the test ends.
func socketIn[T io.Closer](t *testing.T, ns string, open func() (T, error)) (socket T) {
	t.Helper()
	n, err := overlay.OpenNamespace(ns)
	check(t, err)
	defer func() { check(t, n.Close()) }()
	check(t, n.Do(func() (err error) {
		socket, err = open()
		return err
	}))
	t.Cleanup(func() { _ = socket.Close() })
	return socket
}

func listenIn(t *testing.T, ns, address string) net.Listener {
	t.Helper()
	return socketIn(t, ns, func() (net.Listener, error) { return new(net.ListenConfig).Listen(t.Context(), "tcp4", address) })
}

func datagramsIn(t *testing.T, ns, address string) net.PacketConn {
	t.Helper()
	return socketIn(t, ns, func() (net.PacketConn, error) {
		return new(net.ListenConfig).ListenPacket(t.Context(), "udp4", address)
	})
}

func (w *world) serveNames(t *testing.T) {
	t.Helper()
	for _, s := range []*dns.Server{{Listener: listenIn(t, w.ns, farServer+":53")}, {PacketConn: datagramsIn(t, w.ns, farServer+":53")}} {
		s.Handler, s.TsigSecret = w, map[string]string{keyName: keyMaterial, nextKeyName: keyMaterial}
		s.MsgAcceptFunc = func(dns.Header) dns.MsgAcceptAction { return dns.MsgAccept }
		go func() { _ = s.ActivateAndServe() }() // it ends with its socket
	}
}

// ServeDNS answers questions, and takes updates with the key.
func (w *world) ServeDNS(to dns.ResponseWriter, m *dns.Msg) {
	w.mu.Lock()
	defer w.mu.Unlock()
	reply, signed := new(dns.Msg).SetReply(m), m.IsTsig() != nil && to.TsigStatus() == nil
	switch q := m.Question[0]; {
	case !signed && (m.IsTsig() != nil || m.Opcode == dns.OpcodeUpdate):
		reply.Rcode = dns.RcodeNotAuth
	case m.Opcode == dns.OpcodeUpdate && m.IsTsig().Hdr.Name == w.revokedKey:
		reply.Rcode = dns.RcodeNotAuth
	case m.Opcode == dns.OpcodeUpdate:
		for _, r := range m.Ns {
			if name := r.Header().Name; r.Header().Class == dns.ClassANY {
				delete(w.names, name)
			} else {
				w.names[name] = append(w.names[name], r)
			}
		}
	case q.Qtype == dns.TypeA:
		reply.Answer = w.names[q.Name]
	default:
		reply.Ns = []dns.RR{&dns.SOA{Hdr: dns.RR_Header{Name: "example.org.", Rrtype: dns.TypeSOA, Class: dns.ClassINET}, Ns: ".", Mbox: "."}}
	}
	if signed {
		reply.SetTsig(m.IsTsig().Hdr.Name, dns.HmacSHA256, 300, time.Now().Unix())
	}
	_ = to.WriteMsg(reply) // the client tells
}

// pointsAt waits until a name has these addresses.
func (w *world) pointsAt(t *testing.T, name string, want ...string) {
	t.Helper()
	testkit.Eventually(t, fmt.Sprint(name, " points at ", want), func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return slices.EqualFunc(w.names[name+"."], want, func(r dns.RR, a string) bool { return strings.HasSuffix(r.String(), "\t"+a) })
	})
}
