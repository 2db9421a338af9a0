package e2e_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/net/overlay"
	"scstore/net/vswitch"
	"scstore/net/vxlan"
)

// namespaces is how many namespaces netns has created.
var namespaces atomic.Uint32

// netns creates a network namespace that stands for a VM, and returns its name.
func netns(t *testing.T, machine string) string {
	t.Helper()
	name := fmt.Sprintf("scs-%d-%d-%s", os.Getpid(), namespaces.Add(1), machine)
	tool(t, "ip", "netns", "add", name)
	t.Cleanup(func() {
		_, err := e2e.Output(context.Background(), "ip", "netns", "del", name) // the test's own context has ended
		check(t, err)
	})
	tool(t, "ip", "-n", name, "link", "set", "lo", "up")
	return name
}

// within runs a program in a namespace.
func within(t *testing.T, ns string, argv ...string) (string, error) {
	t.Helper()
	return toolError(t, append([]string{"ip", "netns", "exec", ns}, argv...)...)
}

// attach attaches a port and returns it.
func attach(t *testing.T, s *e2e.Sites, site string, args ...string) (p api.Port) {
	t.Helper()
	check(t, json.Unmarshal([]byte(at(t, s, site, append([]string{"--json", "net", "attach"}, args...)...)), &p))
	return p
}

// echo serves connections at an address in a namespace until the test ends. It sends back
// what it reads.
func echo(t *testing.T, ns, address string) {
	t.Helper()
	l := listenIn(t, ns, address)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(conn, conn) // ends with the client
				_ = conn.Close()
			}()
		}
	}()
}

// dialFrom connects from a namespace.
func dialFrom(t *testing.T, ns, address string) net.Conn {
	t.Helper()
	n, err := overlay.OpenNamespace(ns)
	check(t, err)
	defer func() { check(t, n.Close()) }()
	var conn net.Conn
	testkit.Eventually(t, "something listens at "+address, func() bool {
		err = n.Do(func() (err error) {
			conn, err = (&net.Dialer{Timeout: sitesPatience}).DialContext(t.Context(), "tcp4", address)
			return err
		})
		return !errors.Is(err, syscall.ECONNREFUSED)
	})
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	check(t, conn.SetDeadline(time.Now().Add(2*sitesPatience)))
	return conn
}

// talk sends random bytes over a connection and wants them back.
func talk(t *testing.T, conn net.Conn, seed uint64) {
	t.Helper()
	want := random(64*kib, seed)
	_, err := conn.Write(want)
	check(t, err)
	got := make([]byte, len(want))
	_, err = io.ReadFull(conn, got)
	check(t, err)
	if !bytes.Equal(got, want) {
		t.Fatalf("round %d: other bytes came back", seed)
	}
}

// dialExposed connects from a site to an exposed port, as soon as the host there listens.
func dialExposed(t *testing.T, s *e2e.Sites, site, address string) net.Conn {
	t.Helper()
	for end := time.Now().Add(sitesPatience); ; time.Sleep(10 * time.Millisecond) {
		conn, err := s.Dial(t.Context(), site, "tcp", address)
		if err == nil {
			t.Cleanup(func() { _ = conn.Close() })
			check(t, conn.SetDeadline(time.Now().Add(2*sitesPatience)))
			return conn
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

// bootFromNet boots a VM without a disk, whose firmware asks for an address, and waits
// until it has this one.
func bootFromNet(t *testing.T, options, address string) {
	t.Helper()
	said, err := os.Create(filepath.Join(t.TempDir(), "serial"))
	check(t, err)
	defer func() { check(t, said.Close()) }()
	cmd := exec.Command("sh", "-c", "exec qemu-system-x86_64 -accel tcg -M pc,graphics=off -m 64 -nodefaults -display none -serial stdio -boot n "+options)
	cmd.Stdout, cmd.Stderr = said, said
	check(t, e2e.StartChild(cmd))
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // killed
	}()
	for end := time.Now().Add(sitesPatience); ; time.Sleep(50 * time.Millisecond) {
		text, err := os.ReadFile(said.Name())
		check(t, err)
		if strings.Contains(string(text), address+"/") {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("the VM did not get the address %s:\n%s", address, text)
		}
	}
}

// TestNet_AVirtualMachinesPortIsWhereItsDiskIs boots real machines, which get their address by
// DHCP over the socket.
//
//test:slow
func TestNet_AVirtualMachinesPortIsWhereItsDiskIs(t *testing.T) {
	t.Parallel()
	s := startSites(t, 0, 0)
	at(t, s, "a", "net", "create", "blue", "--subnet", "10.20.0.0/24")
	at(t, s, "a", "volume", "create", "vm", "--size", "1M")
	p := attach(t, s, "a", "blue", "vm", "--disk", "vm")
	bootFromNet(t, at(t, s, "a", "net", "qemu", "blue", "vm"), p.Address)
	move(t, s, "a", "vm", "b")
	bootFromNet(t, at(t, s, "b", "net", "qemu", "blue", "vm"), p.Address)
	var n api.Network
	check(t, json.Unmarshal([]byte(at(t, s, "b", "--json", "net", "info", "blue")), &n))
	if len(n.Ports) != 1 || n.Ports[0].Site != "b" || n.Ports[0].Address != p.Address || n.Ports[0].MAC != p.MAC {
		t.Errorf("after the move of the disk: %+v, want the port at b", n.Ports)
	}
}

// serveWithin starts a host in a namespace.
func serveWithin(t *testing.T, ns, dir string, args ...string) *e2e.Server {
	t.Helper()
	return serveProgramWithin(t, program, ns, dir, args...)
}

// serveProgramWithin is serveWithin for any release.
func serveProgramWithin(t *testing.T, program, ns, dir string, args ...string) *e2e.Server {
	t.Helper()
	script := filepath.Join(t.TempDir(), "scstore")
	const wrapping = "#!/bin/sh\nfor a; do [ \"$a\" != serve ] || exec ip netns exec %s %s \"$@\"; done\nexec %s \"$@\"\n"
	check(t, testkit.WriteProgram(script, fmt.Appendf(nil, wrapping, ns, program, program)))
	s, err := e2e.Serve(observed(t), script, dir, args...)
	check(t, err)
	t.Cleanup(func() { check(t, s.Kill()) })
	t.Cleanup(collectorOf(t).collect)
	return s
}

// cabled starts two hosts in namespaces that a cable connects.
func cabled(t *testing.T, siteA, siteB string) (left, right string, a, b *e2e.Server) {
	t.Helper()
	left, right = netns(t, "left"), netns(t, "right")
	tool(t, "ip", "-n", left, "link", "add", "cable", "type", "veth", "peer", "name", "cable", "netns", right)
	for ns, address := range map[string]string{left: "192.0.2.1", right: "192.0.2.2"} {
		tool(t, "ip", "-n", ns, "addr", "add", address+"/24", "dev", "cable")
		tool(t, "ip", "-n", ns, "link", "set", "cable", "up")
	}
	a = serveWithin(t, left, t.TempDir(), "--site", siteA, "--listen", "192.0.2.1:7400")
	token := filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(token, []byte(run(t, a, "host", "token", "--site", siteB)), 0o600))
	b = serveWithin(t, right, t.TempDir(), "--site", siteB, "--listen", "192.0.2.2:7400", "--join", "@"+token)
	run(t, b, "status", "--wait")
	return left, right, a, b
}

//test:slow
func TestNet_InsideASiteTheKernelCarriesTheFrames(t *testing.T) {
	t.Parallel()
	left, _, a, b := cabled(t, "a", "a")
	web, db := netns(t, "kweb"), netns(t, "kdb")
	run(t, a, "net", "create", "blue", "--subnet", "10.20.0.0/24", "--overlay", "kernel")
	run(t, a, "net", "attach", "blue", "web", "--netns", web)
	run(t, b, "net", "attach", "blue", "db", "--netns", db)
	echo(t, db, ":7000")
	conn := dialFrom(t, web, "10.20.0.3:7000")
	carried := func() (bytes uint64) { // by the host itself
		var flows struct{ Flows []api.Flow }
		check(t, json.Unmarshal([]byte(run(t, a, "--json", "net", "flows")), &flows))
		for _, f := range flows.Flows {
			bytes += f.SentBytes + f.ReceivedBytes
		}
		return bytes
	}
	byKernel := func() { // at once, or after the host has told it where the port is
		t.Helper()
		testkit.Eventually(t, "the kernel carries the frames", func() bool {
			before := carried()
			talk(t, conn, before)
			return carried()-before < 16*kib
		})
	}
	byKernel()
	for _, host := range []*e2e.Server{a, b} { // db moves to the other host and back
		testkit.Eventually(t, "db has moved", func() bool { // once the host before has removed its device
			_, err := host.Run(t.Context(), "net", "attach", "blue", "db", "--netns", db, "--move")
			return err == nil
		})
		byKernel()
	}
	check(t, a.Stop())
	a = serveWithin(t, left, filepath.Dir(a.Socket()))
	talk(t, conn, 20) // the connection goes on
	check(t, a.Stop())
	check(t, b.Stop())
}

// netGuestInit is the init of a guest that gets its address by DHCP, prints it, and shuts down
// when its power button is pressed.
const netGuestInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
exec </dev/ttyS0 >/dev/ttyS0 2>&1
for module in /modules/*; do insmod "$module"; done
cat >/lease <<'END'
#!/bin/sh
[ "$1" != bound ] || { ip addr add $ip/$mask dev $interface; echo "@address $ip"; }
END
chmod +x /lease
ip link set eth0 up
until udhcpc -i eth0 -f -n -q -s /lease; do :; done
for button in /dev/input/event*; do
	(dd if=$button bs=24 count=1 >/dev/null 2>&1 && poweroff -f) &
done
while :; do sleep 1000; done
`

// TestNet_AVirtualMachineKeepsItsAddressWhenItMigrates pings a VM before and after.
//
//test:slow
func TestNet_AVirtualMachineKeepsItsAddressWhenItMigrates(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	kernel, err := e2e.FetchKernel(t.Context(), kernelCache)
	check(t, err)
	initramfs := filepath.Join(t.TempDir(), "initramfs")
	check(t, kernel.MakeInitramfs(t.Context(), initramfs, netGuestInit, "virtio_pci", "virtio_net", "evdev", "button"))
	t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(s.Folder("a")))) })
	client := netns(t, "client")
	at(t, s, "a", "net", "create", "blue", "--subnet", "10.20.0.0/24")
	attach(t, s, "c", "blue", "client", "--netns", client)
	at(t, s, "a", "vm", "create", "prod/Web_1", "--net", "blue", "--size", "1M", "--memory", "256M", "--kernel", kernel.Path, "--initrd", initramfs, "--append", "console=ttyS0 quiet panic=-1")
	for _, site := range []string{"a", "b"} {
		if site == "a" {
			at(t, s, "a", "vm", "start", "prod/Web_1")
		} else {
			at(t, s, "a", "vm", "migrate", "prod/Web_1", "--to", site, "--cold")
		}
		attachConsole(t, s.Folder(site), "prod/Web_1").expect("@address 10.20.0.3")
		if out, err := within(t, client, "busybox", "ping", "-c", "3", "-w", "60", "10.20.0.3"); err != nil {
			t.Errorf("at %s: %v\n%s", site, err, out)
		}
	}
	if out, err := within(t, client, "busybox", "nslookup", "web-1.blue.internal", "10.20.0.1"); err != nil {
		t.Errorf("its name: %v\n%s", err, out)
	}
	at(t, s, "b", "vm", "rm", "prod/Web_1", "--force")
	if ports := at(t, s, "b", "net", "info", "blue"); strings.Contains(ports, "web-1") {
		t.Errorf("the port of a removed VM:\n%s", ports)
	}
}

// TestNet_TheKernelUnderstandsOurVXLAN: a VM behind a VXLAN device of the kernel gets its
// answers from this process.
func TestNet_TheKernelUnderstandsOurVXLAN(t *testing.T) {
	t.Parallel()
	kernel, own := netns(t, "kernel"), netns(t, "own")
	tool(t, "ip", "-n", kernel, "link", "add", "cable", "type", "veth", "peer", "name", "cable", "netns", own)
	tool(t, "ip", "-n", kernel, "link", "add", "vx", "type", "vxlan", "id", "7", "dstport", "4789", "local", "192.0.2.1", "remote", "192.0.2.2")
	for ns, address := range map[string]string{kernel: "192.0.2.1/24", own: "192.0.2.2/24"} {
		tool(t, "ip", "-n", ns, "addr", "add", address, "dev", "cable")
		tool(t, "ip", "-n", ns, "link", "set", "cable", "up")
	}
	machine := vswitch.Port{Name: "vm", MAC: vswitch.MAC{2, 5: 2}, Addr: netip.MustParseAddr("10.20.0.2"), Host: "kernel"}
	tool(t, "ip", "-n", kernel, "link", "set", "vx", "address", "02:00:00:00:00:02", "up")
	tool(t, "ip", "-n", kernel, "addr", "add", "10.20.0.2/24", "dev", "vx")

	n, err := overlay.OpenNamespace(own)
	check(t, err)
	defer func() { check(t, n.Close()) }()
	var conn net.PacketConn
	check(t, n.Do(func() (err error) {
		conn, err = new(net.ListenConfig).ListenPacket(t.Context(), "udp4", ":4789")
		return err
	}))
	defer func() { check(t, conn.Close()) }()
	go func() {
		table := vswitch.NewTable("own", []vswitch.Network{{
			Name: "blue", VNI: 7, Subnet: netip.MustParsePrefix("10.20.0.0/24"), MTU: 1450, Service: netip.MustParseAddr("10.20.0.1"), ServiceMAC: vswitch.MAC{2, 5: 1}, Ports: []vswitch.Port{machine},
		}})
		inspector, packet := vswitch.NewInspector(), make([]byte, 2000)
		for {
			size, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			vni, frame, err := vxlan.Decode(packet[:size])
			if err != nil {
				continue
			}
			if v := inspector.Inspect(table, vni, machine.MAC, frame); v.Action == vswitch.Answer {
				if header, err := vxlan.Header(vni); err == nil {
					_, _ = conn.WriteTo(append(header, v.Frame...), &net.UDPAddr{IP: from.(*net.UDPAddr).IP, Port: 4789}) // the ping tells
				}
			}
		}
	}()
	if out, err := within(t, kernel, "busybox", "ping", "-c", "3", "-w", "60", "10.20.0.1"); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

//test:slow
func TestNet_APortKeepsItsAddressAndConnectionsWhenItMoves(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	web, db, evil := netns(t, "web"), netns(t, "db"), netns(t, "evil")
	at(t, s, "a", "net", "create", "blue", "--subnet", "10.20.0.0/24")
	at(t, s, "b", "net", "create", "red", "--subnet", "10.21.0.0/24")
	client, server := attach(t, s, "a", "blue", "web1", "--netns", web), attach(t, s, "b", "blue", "db", "--netns", db)

	for _, address := range []string{server.Address, "10.20.0.1"} {
		if out, err := within(t, web, "busybox", "ping", "-c", "3", "-w", "60", address); err != nil {
			t.Errorf("ping %s: %v\n%s", address, err, out)
		}
	}
	if out, err := within(t, web, "busybox", "udhcpc", "-i", client.Device, "-n", "-q", "-f", "-s", "/bin/true"); err != nil {
		t.Errorf("DHCP: %v\n%s", err, out)
	}
	if out, err := within(t, web, "busybox", "nslookup", "db.blue.internal", "10.20.0.1"); err != nil || !strings.Contains(out, server.Address) {
		t.Errorf("DNS: %v\n%s", err, out)
	}

	echo(t, db, ":7000")
	conn := dialFrom(t, web, server.Address+":7000")
	for round := range uint64(20) {
		talk(t, conn, round)
	}
	at(t, s, "c", "net", "expose", "db:7000", "--port", "9000")
	public := dialExposed(t, s, "b", s.Addr("a", 9000)) // a relays it
	moved := make(chan api.Port)
	go func() {
		defer close(moved)
		for t.Context().Err() == nil { // the old host removes its device from the shared namespace first
			text, err := s.Run(t.Context(), "c", "--json", "net", "attach", "blue", "db", "--netns", db, "--move")
			var p api.Port
			if err == nil && json.Unmarshal([]byte(text), &p) == nil {
				moved <- p
				return
			}
		}
	}()
	round := uint64(20)
	for p := (api.Port{}); p.Name == ""; round++ {
		talk(t, conn, round)
		talk(t, public, round)
		select {
		case p = <-moved:
			if p.Site != "c" || p.Address != server.Address || p.MAC != server.MAC {
				t.Errorf("the port was %+v, and is %+v", server, p)
			}
		default:
		}
	}
	for range 20 {
		talk(t, conn, round)
		talk(t, public, round)
		round++
	}
	at(t, s, "b", "net", "unexpose", "9000")

	// Another tenant reaches nobody, with its own or with a false address.
	thief := attach(t, s, "a", "red", "evil", "--netns", evil)
	tool(t, "ip", "-n", evil, "route", "add", "10.20.0.0/24", "dev", thief.Device)
	tool(t, "ip", "-n", evil, "neigh", "add", server.Address, "lladdr", server.MAC, "dev", thief.Device)
	tool(t, "ip", "-n", evil, "addr", "add", client.Address+"/32", "dev", thief.Device)
	for _, from := range []string{thief.Address, client.Address} {
		if out, err := within(t, evil, "busybox", "ping", "-c", "1", "-w", "1", "-I", from, server.Address); err == nil {
			t.Errorf("a ping from %s in another network was answered:\n%s", from, out)
		}
	}
	flows := at(t, s, "a", "net", "flows")
	for _, site := range []string{" b ", " c "} {
		if !strings.Contains(flows, site) {
			t.Errorf("no flow with site%sin\n%s", site, flows)
		}
	}
	at(t, s, "b", "net", "detach", "blue", "db")
	at(t, s, "b", "net", "detach", "blue", "web1")
	at(t, s, "b", "net", "detach", "red", "evil")
	at(t, s, "c", "net", "rm", "blue")
}

// TestNet_GoesOnWhenThePathsCarryLess: nobody tells the hosts, as behind many firewalls. Connections between
// them and inside the network are in use at that moment.
//
//test:slow
func TestNet_GoesOnWhenThePathsCarryLess(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	web, db := netns(t, "web"), netns(t, "db")
	at(t, s, "a", "net", "create", "blue", "--subnet", "10.20.0.0/24")
	attach(t, s, "a", "blue", "web", "--netns", web)
	server := attach(t, s, "b", "blue", "db", "--netns", db)
	echo(t, db, ":7000")
	conn := dialFrom(t, web, server.Address+":7000")
	at(t, s, "a", "volume", "create", "disk", "--size", "256M")
	at(t, s, "a", "placement", "set", "disk", "--replicas", "a,b,c")
	f := &filled{t: t, c: dial(t, s.Host("a").URL("disk")), version: make([]uint64, 256)}
	write := func(from, to int) {
		for chunk := from; chunk < to; chunk++ {
			check(t, f.write(chunk))
			talk(t, conn, uint64(chunk))
		}
		waitCurrent(t, s, "a", "disk", "b", "c")
	}
	write(0, 64)
	check(t, s.SetMTU(1300))
	write(64, 128)
	for _, site := range s.Names() {
		at(t, s, site, "volume", "create", "from-"+site, "--size", "1M")
	}
}

//test:slow
func TestNet_NamespacesOfContainersAndBadInput(t *testing.T) {
	t.Parallel()
	s := startSites(t, 0, 0)
	refused := func(want string, args ...string) {
		t.Helper()
		if out, err := s.Run(t.Context(), "a", append([]string{"net"}, args...)...); err == nil || !strings.Contains(fmt.Sprint(out, err), want) {
			t.Errorf("net %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
	host := netip.MustParseAddrPort(s.Addr("b", 1)).Addr()
	refused("of host", "create", "own", "--subnet", netip.PrefixFrom(host, 24).Masked().String())

	// A port in the namespace of a process. One in a namespace that is made anew gets there.
	container, again := netns(t, "container"), netns(t, "again")
	at(t, s, "a", "net", "create", "blue", "--subnet", "10.20.0.0/29")
	process := exec.Command("ip", "netns", "exec", container, "sleep", "600")
	check(t, e2e.StartChild(process))
	defer func() {
		_ = process.Process.Kill()
		_ = process.Wait() // killed
	}()
	id := fmt.Sprint(process.Process.Pid)
	for end := time.Now().Add(sitesPatience); ; time.Sleep(10 * time.Millisecond) { // until it has entered the namespace
		if name, err := os.ReadFile("/proc/" + id + "/comm"); err == nil && string(name) == "sleep\n" || time.Now().After(end) {
			break
		}
	}
	p := attach(t, s, "a", "blue", "web1", "--netns", id)
	if p.Netns != "/proc/"+id+"/ns/net" {
		t.Errorf("the port is in namespace %q", p.Netns)
	}
	for _, bytes := range []string{"56", "4000"} {
		if out, err := within(t, container, "busybox", "ping", "-c", "1", "-w", "20", "-s", bytes, "10.20.0.1"); err != nil {
			t.Errorf("ping of %s bytes: %v\n%s", bytes, err, out)
		}
	}
	if out, err := within(t, container, "busybox", "nc", "-w", "5", "10.20.0.1", "53"); err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("TCP to the service: %v\n%s", err, out)
	}
	attach(t, s, "a", "blue", "web2", "--netns", again)
	tool(t, "ip", "netns", "del", again)
	tool(t, "ip", "netns", "add", again)
	for end := time.Now().Add(sitesPatience); ; time.Sleep(50 * time.Millisecond) {
		out, err := within(t, again, "busybox", "ping", "-c", "1", "-w", "1", p.Address)
		if err == nil {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("the port is not in the new namespace: %v\n%s", err, out)
		}
	}

	// Three hosts need an address each to relay from, and two are left.
	attach(t, s, "a", "blue", "web3", "--netns", again)
	refused("no free address", "expose", "web1:80", "--port", "9100")
	if out := at(t, s, "a", "net", "ls"); strings.Contains(out, "9100") {
		t.Errorf("a refused port is exposed:\n%s", out)
	}
}
