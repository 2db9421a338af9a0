package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/nbd"
)

// upgradeBlocks is how many blocks of its volume a guest writes, again and again.
const upgradeBlocks = 256

// TestRelease_AClusterIsUpgradedHostByHost starts a cluster with the program of each release, and
// restarts one host after the other with this one. Guests write meanwhile, and every kind of
// command is given in each mixed state.
//
//test:slow
func TestRelease_AClusterIsUpgradedHostByHost(t *testing.T) {
	t.Parallel()
	manifests, err := filepath.Glob(filepath.Join(releaseData, "*", manifestName))
	check(t, err)
	for _, manifest := range manifests {
		commit := filepath.Base(filepath.Dir(manifest))
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t, "upgrade")
			c := found(t, m, m.install(t, releasedProgram(t, commit), "old"), "a1", "b1", "c1")
			c.program = m.install(t, program, "new")
			c.upgrade(t, commit)
		})
	}
}

// A room of three hosts with a distant site is upgraded from release 0.5 under its guests.
//
//test:slow
func TestRelease_LocalCopiesWaitForTheLastHost(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "room")
	c := found(t, m, m.install(t, releasedProgram(t, "46449f0"), "old"), "a1", "a2", "a3", "b1")
	c.program = m.install(t, program, "new")
	guests := []*steadyGuest{c.startGuest(t, "a1", "counted"), c.startGuest(t, "a1", "local")}
	run(t, c.hosts["a1"], "placement", "set", "counted", "--copies", "3", "--mode", "sync")
	run(t, c.hosts["a1"], "placement", "set", "local", "--replicas", "b")
	local := []string{"placement", "set", "local", "--local-copies", "3", "--replicas", "b"}
	for i, host := range c.names {
		_, err := c.hosts["a1"].Run(t.Context(), local...)
		if i > 0 && (err == nil || !strings.Contains(err.Error(), "runs an earlier release")) {
			t.Errorf("local copies before %s is upgraded: %v", host, err)
		}
		check(t, c.hosts[host].Stop())
		check(t, c.start(t, host))
		for _, other := range c.names {
			run(t, c.hosts[other], "status", "--wait")
		}
		for _, guest := range guests {
			guest.waitProgress(t)
		}
	}
	run(t, c.hosts["a1"], local...)
	for _, guest := range guests {
		testkit.Wait{Limit: sitesPatience + time.Minute}.Until(t, guest.volume+" has two copies in sync", func() bool {
			var p api.Placement
			check(t, json.Unmarshal([]byte(run(t, c.hosts["a1"], "--json", "placement", "get", guest.volume)), &p))
			return len(p.Protection.InSyncHosts) == 2 && guest.acked.Load() > 4*upgradeBlocks
		})
		guest.end(t)
		guest.verify(t)
	}
}

// A host of each release joins beside the other one. The authority can be replaced once the last host is upgraded, and a recovery then
// continues with the new one.
//
//test:slow
func TestRelease_TheAuthorityIsReplacedAfterTheLastUpgrade(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "trust")
	old, current := m.install(t, releasedProgram(t, "46449f0"), "old"), m.install(t, program, "new")
	c := found(t, m, old, "a1", "b1", "c1")
	const address = "https://127.0.0.1:17443"
	restart := func(host, program string, flags ...string) {
		if s := c.hosts[host]; s != nil {
			check(t, s.Stop())
		}
		c.program = program
		check(t, c.start(t, host, flags...))
		run(t, c.hosts[host], "status", "--wait")
	}
	join := func(host, through, program string, port int) {
		token := strings.TrimSpace(run(t, c.hosts[through], "host", "token", "--site", site(host)))
		restart(host, program, "--name", host, "--listen", fmt.Sprint("127.0.0.1:", port), "--join", token)
	}
	certificate := filepath.Join(m.dir, "certificate")
	run(t, c.hosts["a1"], "user", "add", "bob", "--role", "reader", "--cluster", "--no-password")
	run(t, c.hosts["a1"], "nbd", "certificate", "bob", certificate)
	restart("a1", current, "--api", address)
	join("a2", "a1", old, 17411)
	join("b2", "b1", current, 17412)

	_, err := c.hosts["a1"].Run(t.Context(), "cluster", "replace-authority")
	if err == nil || !strings.Contains(err.Error(), "earlier release") {
		t.Errorf("a replacement beside earlier releases: %v", err)
	}
	if warnings := ask[api.HostRemoval](t, c.hosts["a1"], "host", "remove", "c1", "--dry-run").Warnings; len(warnings) != 1 ||
		!strings.HasSuffix(warnings[0], ": b1, a2") {
		t.Errorf("the removal of a voter does not name the hosts of the earlier release: %q", warnings)
	}
	for _, host := range []string{"a2", "b1", "c1"} {
		restart(host, current)
	}
	tool(t, current, "--host", address+"#"+certificate, "volume", "ls")
	run(t, c.hosts["b2"], "cluster", "replace-authority")
	if _, err := toolError(t, current, "--host", address+"#"+certificate, "volume", "ls"); err == nil {
		t.Error("a certificate of the former authority is accepted")
	}
	token := strings.TrimSpace(run(t, c.hosts["b2"], "host", "token", "--site", "b"))
	said, err := toolError(t, old, "serve", "--dir", c.folder("b3"), "--name", "b3", "--listen", "127.0.0.1:17413", "--join", token)
	hosts := run(t, c.hosts["b2"], "host", "ls")
	if !strings.Contains(fmt.Sprint(said, err), "upgrade this host") || strings.Contains(hosts, "b3") {
		t.Errorf("a host of the earlier release is not refused before it becomes a member: %s %v\n%s", said, err, hosts)
	}

	for host, s := range c.hosts {
		check(t, s.Stop())
		delete(c.hosts, host)
	}
	tool(t, current, "cluster", "recover", "--dir", c.folder("b1"), "--majority-is-lost")
	restart("b1", current)
	join("a2", "b1", current, 17411)
	run(t, c.hosts["a2"], "volume", "create", "after", "--size", "1M")
	run(t, c.hosts["a2"], "cluster", "replace-authority")
}

func (c *testCluster) upgrade(t *testing.T, release string) {
	image := filepath.Join(c.m.dir, "image")
	check(t, os.WriteFile(image, bootSector(), 0o600))
	run(t, c.hosts["a1"], "image", "import", image, "base")
	run(t, c.hosts["a1"], "net", "create", "blue", "--subnet", "10.20.0.0/24")
	run(t, c.hosts["a1"], "vm", "create", "guest", "--image", "base", "--memory", "32M", "--net", "blue")
	run(t, c.hosts["a1"], "vm", "start", "guest")
	var writers []*steadyGuest
	for _, host := range c.names {
		writers = append(writers, c.startGuest(t, host, "guest of "+host))
	}
	said := map[string]string{} // by each host before it was upgraded
	c.changeEverything(t, "old")
	for _, host := range c.names {
		for _, w := range writers {
			w.waitProgress(t)
		}
		check(t, c.hosts[host].Stop())
		said[host+" (old)"] = c.hosts[host].Said()
		check(t, c.start(t, host))
		for _, other := range c.names {
			run(t, c.hosts[other], "status", "--wait")
		}
		last := host == c.names[len(c.names)-1]
		if !last {
			c.changeEverything(t, host)
		}
		c.setLargeAttribute(t, last || release != "1f40248")
	}
	for _, w := range writers {
		w.waitProgress(t)
		w.end(t)
	}
	c.checkUpgraded(t, writers)
	run(t, c.hosts["a1"], "vm", "stop", "guest", "--force")
	for _, host := range c.names {
		check(t, c.hosts[host].Stop())
		said[host] = c.hosts[host].Said()
	}
	for host, text := range said {
		for line := range strings.Lines(text) {
			if strings.Contains(line, "differ") || strings.Contains(line, scstore.ErrVersion.Error()) {
				t.Errorf("%s said: %s", host, line)
			}
		}
	}
}

// changeEverything gives commands of every kind, to each host and about the others. when names
// the state of the cluster.
func (c *testCluster) changeEverything(t testing.TB, when string) {
	t.Helper()
	for i, host := range c.names {
		s, next := c.hosts[host], c.names[(i+1)%len(c.names)]
		name := when + "/" + host
		run(t, s, "volume", "create", name, "--size", "1M")
		c.write(t, host, name, name, 0, 9, 1)
		run(t, s, "volume", "snapshot", name+"@s")
		run(t, s, "volume", "clone", name+"@s", name+" clone")
		run(t, s, "volume", "snapshot", "guest of "+next+"@"+when+" "+host)
		run(t, s, "placement", "set", name, "--replicas", site(next))
		run(t, s, "volume", "move", name, "--to", site(next))
		c.write(t, next, name, name, 9, 20, 1)
		run(t, s, "volume", "mv", name, name+" moved")
		run(t, s, "volume", "create", "passing", "--size", "1M")
		run(t, s, "volume", "rm", "passing")

		port := when + "-" + host
		run(t, s, "net", "attach", "blue", port)
		run(t, s, "net", "expose", "blue/"+port+":80", "--port", "18080")
		run(t, s, "vm", "create", port+"-vm", "--image", "base", "--memory", "32M", "--net", "blue")
		run(t, s, "host", "token", "--site", port)
		for _, refused := range [][]string{
			{"net", "detach", "blue", port}, {"volume", "create", name + " moved", "--size", "1M"}, {"volume", "rm", name + " moved@s"}, {"volume", "rm", name + " moved"},
			{"net", "create", "blue", "--subnet", "10.20.0.0/24"}, {"site", "rm", site(host)}, {"vm", "create", "guest", "--image", "base"},
		} {
			if out, err := s.Run(t.Context(), refused...); err == nil {
				t.Errorf("%v was not refused: %s", refused, out)
			}
		}
		run(t, s, "net", "unexpose", "18080")
		if when != "old" {
			run(t, s, "vm", "migrate", "guest", "--to", site(next))
		}
	}
}

// setLargeAttribute sets an extended attribute that release 1f40248 refuses. It fits once every host
// is upgraded.
func (c *testCluster) setLargeAttribute(t testing.TB, fits bool) {
	t.Helper()
	run(t, c.hosts["a1"], "mount", releaseMount)
	const set = `cd "$1"; touch f; setfattr -n user.x -v "$(head -c 65536 /dev/zero | tr '\0' x)" f 2>&1 && getfattr --only-values -n user.x f | wc -c; true`
	want := "65536"
	if !fits {
		want = "No space left on device"
	}
	if got := c.m.run(t, "sh", "-c", set, "sh", releaseMount); !strings.Contains(got, want) {
		t.Errorf("set 64 KiB: got %q, want %q", got, want)
	}
	run(t, c.hosts["a1"], "umount", releaseMount)
}

// checkUpgraded compares what the hosts have with what was made and written.
func (c *testCluster) checkUpgraded(t testing.TB, writers []*steadyGuest) {
	t.Helper()
	for _, when := range []string{"old", "a1", "b1"} {
		for i, host := range c.names {
			name, next := when+"/"+host, c.names[(i+1)%len(c.names)]
			var want strings.Builder
			for block := range 20 {
				want.WriteString(string(paragraph(name, block)))
			}
			for volume, size := range map[string]int{name + " moved": 20, name + " moved@s": 9, name + " clone": 9} {
				at := host
				if size == 20 {
					at = next
				}
				if out := run(t, c.hosts[at], "volume", "export", volume, "-"); out[:size*scstore.BlockSize] != want.String()[:size*scstore.BlockSize] || strings.Trim(out[size*scstore.BlockSize:], "\x00") != "" {
					t.Errorf("%s has other data at %s", volume, at)
				}
			}
		}
	}
	for _, w := range writers {
		w.verify(t)
	}
	list := run(t, c.hosts["a1"], "volume", "ls")
	for _, host := range c.names {
		if out, err := c.hosts[host].Run(t.Context(), "doctor"); err != nil {
			t.Errorf("doctor at %s: %v\n%s", host, err, out)
		}
		var vm api.VM
		check(t, json.Unmarshal([]byte(run(t, c.hosts[host], "--json", "vm", "info", "guest")), &vm))
		if vm.State != api.VMRunning || vm.Restarts > 0 {
			t.Errorf("the machine is %s at %s after %d restarts: %s", vm.State, vm.Host, vm.Restarts, vm.Detail)
		}
		if other := run(t, c.hosts[host], "volume", "ls"); strings.Count(other, "\n") != strings.Count(list, "\n") {
			t.Errorf("%s lists\n%s\nand a1\n%s", host, other, list)
		}
	}
}

// steadyGuest is a guest that writes one block after the other. While its host is away it waits.
type steadyGuest struct {
	c            *testCluster
	host, volume string
	url          string
	acked        atomic.Int64 // writes
	stop         context.CancelFunc
	ended        chan error
}

func (c *testCluster) startGuest(t testing.TB, host, volume string) *steadyGuest {
	t.Helper()
	run(t, c.hosts[host], "volume", "create", volume, "--size", "1M")
	ctx, stop := context.WithCancel(t.Context())
	w := &steadyGuest{c: c, host: host, volume: volume, url: c.hosts[host].URL(volume), stop: stop, ended: make(chan error, 1)}
	go func() { w.ended <- w.write(ctx) }()
	return w
}

// write writes until the context ends. Errors: anything but a closed connection, or a host that is
// away for too long.
func (w *steadyGuest) write(ctx context.Context) error {
	for {
		client, err := nbd.Dial(ctx, w.url, nbd.DialOptions{})
		for err == nil {
			next := w.acked.Load()
			err = client.WriteAt(context.WithoutCancel(ctx), paragraph(w.volume, int(next)), next%upgradeBlocks*scstore.BlockSize, 0)
			if err == nil {
				w.acked.Add(1)
				select {
				case <-ctx.Done():
					return errors.Join(client.Flush(context.WithoutCancel(ctx)), client.Close())
				case <-time.After(time.Millisecond): // the machine is for the others, too
				}
			}
		}
		if client != nil {
			if client.Err() == nil {
				return errors.Join(fmt.Errorf("a write was refused: %w", err), client.Close())
			}
			_ = client.Close() // it is broken
		}
		if ctx.Err() != nil {
			return fmt.Errorf("the last write: %w", err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// waitProgress waits for some more writes.
func (w *steadyGuest) waitProgress(t testing.TB) {
	t.Helper()
	before := w.acked.Load()
	testkit.Eventually(t, w.volume+" writes", func() bool { return w.acked.Load() > before+10 })
}

func (w *steadyGuest) end(t testing.TB) {
	t.Helper()
	w.stop()
	check(t, <-w.ended)
}

// verify checks that each block has what was written last.
func (w *steadyGuest) verify(t testing.TB) {
	t.Helper()
	got, acked := run(t, w.c.hosts[w.host], "volume", "export", w.volume, "-"), int(w.acked.Load())
	for n := max(0, acked-upgradeBlocks); n < acked; n++ {
		at := n % upgradeBlocks * scstore.BlockSize
		if want := string(paragraph(w.volume, n)); got[at:at+scstore.BlockSize] != want {
			t.Fatalf("%s: write %d of %d is lost: the block has %.40q", w.volume, n, acked, got[at:])
		}
	}
	if acked < 4*upgradeBlocks {
		t.Errorf("%s wrote only %d times", w.volume, acked)
	}
}
