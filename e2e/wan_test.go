package e2e_test

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// blockUDP makes the firewall of a site drop all UDP, or ends that.
func blockUDP(t *testing.T, s *e2e.Sites, site string, block bool) {
	t.Helper()
	rules := "delete table inet noudp"
	if block {
		rules = `add table inet noudp; add chain inet noudp in { type filter hook input priority 0; }; add rule inet noudp in meta l4proto udp drop;
add chain inet noudp out { type filter hook output priority 0; }; add rule inet noudp out meta l4proto udp drop`
	}
	if said, err := s.Command(t.Context(), site, "nft", rules).CombinedOutput(); err != nil {
		t.Fatalf("nft: %v: %s", err, said)
	}
}

// volumeOf makes a volume with the content of a raw file at site a.
func volumeOf(t *testing.T, s *e2e.Sites, file, name string) {
	t.Helper()
	info, err := os.Stat(file)
	check(t, err)
	at(t, s, "a", "volume", "create", name, "--size", strconv.FormatInt(info.Size(), 10))
	tool(t, "qemu-img", "convert", "-n", "--target-is-zero", "-f", "raw", "-O", "raw", file, s.Host("a").URL(name))
}

func awaitTransport(t *testing.T, s *e2e.Sites, from, to, want string) {
	t.Helper()
	testkit.Eventually(t, from+" reaches "+to+" by "+want, func() bool {
		hosts := decoded[struct{ Hosts []api.Peer }](t, at(t, s, from, "--json", "host", "ls")).Hosts
		return slices.ContainsFunc(hosts, func(h api.Peer) bool { return h.Name == to && h.Transport == want })
	})
}

//test:slow
func TestVM_MigratesWhileUDPIsBlocked(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 100e6)
	console, client, _ := startReachable(t, s)
	console.say("beat")
	before, moved := s.Bytes("a", "b"), make(chan error, 1)
	go func() {
		_, err := s.Run(t.Context(), "a", "vm", "migrate", "web1", "--to", "b")
		moved <- err
	}()
	testkit.Eventually(t, "the memory is on its way", func() bool { return s.Bytes("a", "b") > before+4*mib })
	blockUDP(t, s, "b", true)
	check(t, <-moved)
	consoleThere(t, s, "b", "web1").beats(func(int) bool { return true })
	awaitTransport(t, s, "c", "b1", "tcp")
	talk(t, client, 1)
	blockUDP(t, s, "b", false)
	awaitTransport(t, s, "c", "b1", "udp")
	talk(t, client, 2)
}

//test:slow
func TestSites_JoinAndCopyWhileUDPIsBlocked(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 100e6)
	file := filepath.Join(t.TempDir(), "disk.raw")
	check(t, os.WriteFile(file, random(48*mib, 1), 0o600))
	volumeOf(t, s, file, "disk")
	at(t, s, "a", "placement", "set", "disk", "--replicas", "a,b")
	testkit.Eventually(t, "the copy has begun", func() bool { return s.Bytes("a", "b") > 8*mib })
	blockUDP(t, s, "b", true)
	waitCurrent(t, s, "a", "disk", "b")
	tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", file, s.Host("b").URL("disk"))
	if got := metric(t, s.Folder("b"), "scstore_replica_jumps_failed_total"); got != 0 {
		t.Errorf("the copy was interrupted %v times", got)
	}

	token := strings.TrimSpace(at(t, s, "a", "host", "token", "--site", "b"))
	late, err := s.Serve(t.Context(), "b", t.TempDir(), "--name", "b2", "--listen", s.Addr("b", e2e.HostPort+1), "--join", token)
	check(t, err)
	defer func() { check(t, late.Kill()) }()
	run(t, late, "status", "--wait")
	run(t, late, "volume", "create", "new", "--size", "1M")
	awaitTransport(t, s, "a", "b2", "tcp")
}

// A tenant's transfer must not show what another tenant has.
//
//test:slow
func TestSites_ContentIsReusedWithinAProject(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{Binary: program, Names: []string{"a", "b"}})
	file, content := filepath.Join(t.TempDir(), "disk.raw"), random(4*mib, 1)
	at(t, s, "a", "project", "create", "shop")
	at(t, s, "a", "project", "create", "lab")
	for i, c := range []struct {
		name   string
		reused int64
	}{{"shop/one", 0}, {"shop/more/two", 4 * mib}, {"lab/one", 0}, {"one", 0}} {
		check(t, os.WriteFile(file, slices.Concat(content[i*4*kib:], content[:i*4*kib]), 0o600))
		volumeOf(t, s, file, c.name)
		at(t, s, "a", "placement", "set", c.name, "--replicas", "a,b")
		waitCurrent(t, s, "a", c.name, "b")
		var got *api.Received
		waitVolume(t, s, "a", c.name, func(w api.Where) bool {
			got = w.Copies[slices.IndexFunc(w.Copies, func(c api.CopyInfo) bool { return c.Site == "b" })].Received
			return got != nil
		})
		if got.SavedByDigest != c.reused {
			t.Errorf("%s: %+v, want %d bytes saved by digest", c.name, got, c.reused)
		}
		tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", file, s.Host("b").URL(c.name))
	}
	if said := at(t, s, "b", "volume", "info", "shop/more/two"); !strings.Contains(said, "4MiB by digest") {
		t.Errorf("volume info says:\n%s", said)
	}
}
