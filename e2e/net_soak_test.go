//go:build soak

package e2e_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/sim/wan"
)

// netTime is how long each figure of a network is measured, in seconds.
const netTime = "8"

// TestNet_Speed prints the speed between two VMs at two hosts that a cable connects, and
// that of the kernel's own VXLAN over the same cable, alone and through WireGuard. Everything shares this machine's cores.
func TestNet_Speed(t *testing.T) {
	left, right, a, b := cabled(t, "a", "a")
	web, db := netns(t, "web"), netns(t, "db")
	run(t, a, "net", "create", "blue", "--subnet", "10.20.0.0/24")
	run(t, a, "net", "attach", "blue", "web", "--netns", web)
	run(t, b, "net", "attach", "blue", "db", "--netns", db)
	t.Logf("| path | ping | TCP | UDP, offered 500 Mbit/s | CPU time of both hosts for each Gbit of TCP |")
	t.Logf("|---|---|---|---|---|")
	measureNet(t, "scstore net, encrypted", web, db, "10.20.0.3", a.PID(), b.PID())
	fastWeb, fastDB := netns(t, "fweb"), netns(t, "fdb")
	run(t, a, "net", "create", "green", "--subnet", "10.21.0.0/24", "--overlay", "kernel")
	run(t, a, "net", "attach", "green", "web", "--netns", fastWeb)
	run(t, b, "net", "attach", "green", "db", "--netns", fastDB)
	measureNet(t, "scstore net, --overlay kernel", fastWeb, fastDB, "10.21.0.3", a.PID(), b.PID())
	check(t, a.Stop()) // its VXLAN device has the port that the next one needs
	check(t, b.Stop())

	ends := [2]string{left, right}
	kernelVXLAN(t, ends, "30", "192.0.2.", 1450)
	measureNet(t, "VXLAN of the kernel, not encrypted", left, right, "10.30.0.2")
	pids := wireGuard(t, ends)
	kernelVXLAN(t, ends, "31", "10.40.0.", 1370)
	measureNet(t, "VXLAN of the kernel through wireguard-go", left, right, "10.31.0.2", pids...)
}

// kernelVXLAN connects two namespaces, whose addresses end with 1 and 2, by the network 10.ID.0.0/24.
func kernelVXLAN(t *testing.T, ends [2]string, id, below string, mtu int) {
	t.Helper()
	for i, ns := range ends {
		testkit.Eventually(t, "the UDP port is free", func() bool {
			_, err := toolError(t, "ip", "-n", ns, "link", "add", "vx"+id, "type", "vxlan", "id", id, "dstport", "4789", "local", fmt.Sprint(below, 1+i), "remote", fmt.Sprint(below, 2-i))
			return err == nil
		})
		tool(t, "ip", "-n", ns, "addr", "add", fmt.Sprintf("10.%s.0.%d/24", id, 1+i), "dev", "vx"+id)
		tool(t, "ip", "-n", ns, "link", "set", "vx"+id, "up", "mtu", fmt.Sprint(mtu))
	}
}

// wireGuard connects the ends of the cable by the network 10.40.0.0/24, and returns the two processes. It uses
// WireGuard's implementation in Go, which needs no module of the kernel.
func wireGuard(t *testing.T, ends [2]string) (pids []int) {
	t.Helper()
	keys := [2]string{filepath.Join(t.TempDir(), "key"), filepath.Join(t.TempDir(), "key")}
	for _, key := range keys {
		check(t, os.WriteFile(key, []byte(tool(t, "wg", "genkey")), 0o600))
	}
	for i, ns := range ends {
		device := fmt.Sprint("wg", os.Getpid(), "-", i) // its control socket is outside the namespace
		cmd := exec.Command("ip", "netns", "exec", ns, "wireguard-go", "--foreground", device)
		check(t, e2e.StartChild(cmd))
		t.Cleanup(func() { check(t, errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait())) })
		peer := strings.TrimSpace(tool(t, "sh", "-c", `wg pubkey <"$0"`, keys[1-i]))
		testkit.Eventually(t, "WireGuard has started", func() bool {
			_, err := within(t, ns, "wg", "set", device, "listen-port", "51820", "private-key", keys[i], "peer", peer, "allowed-ips", "10.40.0.0/24", "endpoint", fmt.Sprintf("192.0.2.%d:51820", 2-i))
			return err == nil
		})
		tool(t, "ip", "-n", ns, "addr", "add", fmt.Sprintf("10.40.0.%d/24", 1+i), "dev", device)
		tool(t, "ip", "-n", ns, "link", "set", device, "up")
		pids = append(pids, cmd.Process.Pid)
	}
	return pids
}

// TestNet_SpeedOfALongPathThatLosesPackets compares two VMs at two sites with TCP between the sites.
func TestNet_SpeedOfALongPathThatLosesPackets(t *testing.T) {
	const rtt, loss, seconds = 100 * time.Millisecond, 0.001, 20 // much of that TCP needs to find its speed
	s := openSites(t, e2e.SitesOptions{Binary: program, RTT: rtt, Loss: loss})
	web, db := netns(t, "web"), netns(t, "db")
	at(t, s, "a", "net", "create", "blue", "--subnet", "10.20.0.0/24")
	attach(t, s, "a", "blue", "web", "--netns", web)
	to := attach(t, s, "b", "blue", "db", "--netns", db)
	n, err := wan.Open(t.Context(), wan.Options{Sites: []string{"a", "b"}, Link: wan.RTT(rtt).WithLoss(loss), Seed: 1})
	check(t, err)
	defer func() { check(t, n.Close()) }()
	peers := &peerSites{t: t, n: n}
	var f figures
	for range wanRounds {
		for _, congestion := range []string{"cubic", "bbr"} {
			f.add("scstore net, TCP "+congestion+", Mbit/s", iperf(t, web, db, to.Address, "-C", congestion, "-t", fmt.Sprint(seconds))/1e6)
			f.add("without it, TCP "+congestion+", Mbit/s", peers.iperf(congestion, seconds)/1e6)
		}
	}
	t.Logf("%v, %.1f %% of the packets are lost\n%s", rtt, loss*100, &f)
}

// manyPorts is how many ports one host gets.
const manyPorts = 1000

// TestNet_AThousandPorts prints how long it takes to attach them, and to open their devices
// again when the host is restarted.
func TestNet_AThousandPorts(t *testing.T) {
	dir, many, one := t.TempDir(), netns(t, "many"), netns(t, "one")
	s := serve(t, dir)
	run(t, s, "net", "create", "blue", "--subnet", "10.20.0.0/16")
	run(t, s, "net", "attach", "blue", "one", "--netns", one)
	client := api.NewClient(api.Addr{Network: "unix", Address: filepath.Join(dir, "api.sock")})
	defer client.Close()
	began := time.Now()
	last := api.Port{}
	for i := range manyPorts {
		var err error
		last, err = client.AttachPort(t.Context(), "blue", fmt.Sprint("port", i), api.AttachPort{Netns: many})
		check(t, err)
	}
	t.Logf("%d ports attached in %s", manyPorts, time.Since(began).Round(time.Millisecond))
	check(t, s.Stop())
	s = serve(t, dir)
	began = time.Now()
	testkit.Eventually(t, "all devices are there", func() bool {
		out, err := within(t, many, "ip", "-o", "link")
		return err == nil && strings.Count(out, "scs") == manyPorts
	})
	t.Logf("their devices are back %s after the host", time.Since(began).Round(time.Millisecond))
	// Only the first device has the route, so that port answers.
	if out, err := within(t, one, "busybox", "ping", "-c", "1", "-w", "60", "10.20.0.3"); err != nil {
		t.Errorf("ping: %v\n%s", err, out)
	}
	if last.Address != "10.20.3.234" {
		t.Errorf("the last port has the address %s", last.Address)
	}
	_, rss := processUsage(t, s.PID())
	t.Logf("resident memory: %d MiB", rss/mib)
}

// iperf runs iperf3 and returns the bits per second that arrived.
func iperf(t *testing.T, from, to, address string, args ...string) float64 {
	t.Helper()
	tool(t, "ip", "netns", "exec", to, "iperf3", "-s", "-1", "-D")
	out := ""
	for end := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) { // until the server listens
		var err error
		if out, err = within(t, from, append([]string{"iperf3", "-c", address, "-J", "-t", netTime}, args...)...); err == nil {
			break
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
	var report struct {
		End struct {
			Received struct {
				Rate float64 `json:"bits_per_second"`
			} `json:"sum_received"`
			Sum struct {
				Rate float64 `json:"bits_per_second"`
				Lost float64 `json:"lost_percent"`
			} `json:"sum"`
		} `json:"end"`
	}
	check(t, json.Unmarshal([]byte(out), &report))
	if report.End.Received.Rate > 0 {
		return report.End.Received.Rate
	}
	return report.End.Sum.Rate * (1 - report.End.Sum.Lost/100)
}

// measureNet prints the figures of one path. hosts are the processes that carry its packets.
func measureNet(t *testing.T, name, from, to, address string, hosts ...int) {
	t.Helper()
	used := func() (sum time.Duration) {
		for _, pid := range hosts {
			cpu, _ := processUsage(t, pid)
			sum += cpu
		}
		return sum
	}
	ping, err := within(t, from, "busybox", "ping", "-q", "-i", "0.05", "-c", "100", address)
	check(t, err)
	fields := strings.Split(strings.TrimSpace(ping), "/")
	before := used()
	tcp := iperf(t, from, to, address)
	cpu := used() - before
	seconds, err := time.ParseDuration(netTime + "s")
	check(t, err)
	cost := "in the kernel"
	if len(hosts) > 0 {
		cost = rounded(time.Duration(float64(cpu) / (tcp * seconds.Seconds() / 1e9))).String()
	}
	udp := iperf(t, from, to, address, "-u", "-b", "500M", "-l", "1300")
	t.Logf("| %s | %s ms | %.0f Mbit/s | %.0f Mbit/s | %s |", name, fields[len(fields)-2], tcp/1e6, udp/1e6, cost)
}
