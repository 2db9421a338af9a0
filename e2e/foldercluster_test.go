package e2e_test

import (
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// folderCluster are three hosts on loopback: a1 writes, b1 has a copy, c1 votes.
type folderCluster struct {
	hosts map[string]*victim
	data  []byte // of the volume
}

// addresses is how many addresses ownAddress has returned.
var addresses atomic.Uint32

// ownAddress returns an address on loopback that no other test uses, nor any run beside this
// one. A port that was free a moment ago may be somebody's when the host listens.
func ownAddress() string {
	pid := os.Getpid()
	ip := netip.AddrFrom4([4]byte{127, byte(pid >> 8), byte(pid), byte(2 + addresses.Add(1)%250)})
	return netip.AddrPortFrom(ip, e2e.HostPort).String()
}

func (c *folderCluster) start(t testing.TB, site string, more ...string) *e2e.Server {
	t.Helper()
	v := c.hosts[site]
	s, err := e2e.Serve(observed(t), program, v.dir, append(slices.Clone(v.args), more...)...)
	check(t, err)
	v.server = s
	run(t, s, "status", "--wait")
	return s
}

func (c *folderCluster) stop(t testing.TB, site string) {
	t.Helper()
	check(t, c.hosts[site].server.Stop())
	c.hosts[site].server = nil
}

// current waits until b has the same data as a.
func (c *folderCluster) current(t testing.TB, s *e2e.Server) {
	t.Helper()
	testkit.Eventually(t, "the copy is current", func() bool {
		text, err := s.Run(t.Context(), "--json", "volume", "info", "disk")
		if err != nil {
			return false
		}
		var info api.Volume
		check(t, json.Unmarshal([]byte(text), &info))
		return info.Where != nil && info.Where.OnlyBytes == 0 && slices.ContainsFunc(info.Where.Copies, func(o api.CopyInfo) bool { return o.Site == "b" && o.Current })
	})
}

// TestFolder_Owner damages each file in the folder of the host that writes a volume, while the other
// hosts continue.
//
//test:slow
func TestFolder_Owner(t *testing.T) {
	t.Parallel()
	startFolderCluster(t).damage(t, "a", roleOwner)
}

// TestFolder_Copy does the same to the host with a copy.
//
//test:slow
func TestFolder_Copy(t *testing.T) {
	t.Parallel()
	c := startFolderCluster(t)
	c.damage(t, "b", roleCopy)
	c.joinAgain(t)
	c.loseFolder(t)
}

// startFolderCluster starts the hosts. The volume has changed since the older folders.
func startFolderCluster(t *testing.T) *folderCluster {
	t.Helper()
	base := t.TempDir()
	c := &folderCluster{hosts: map[string]*victim{}}
	for _, site := range []string{"a", "b", "c"} {
		v := &victim{dir: filepath.Join(base, site), older: filepath.Join(base, site+"-older")}
		v.args = []string{"--site", site, "--name", site + "1", "--listen", ownAddress()}
		c.hosts[site] = v
		var join []string
		if site != "a" {
			token := strings.TrimSpace(run(t, c.hosts["a"].server, "host", "token", "--site", site))
			join, v.token = []string{"--join", token}, token
		}
		c.start(t, site, join...)
	}
	t.Cleanup(func() {
		for _, v := range c.hosts {
			if v.server != nil {
				check(t, v.server.Kill())
			}
		}
	})
	a := c.hosts["a"]
	run(t, a.server, "volume", "create", "disk", "--size", "4M")
	run(t, a.server, "placement", "set", "disk", "--replicas", "b")
	content(t, a.server, "disk", 1)
	c.current(t, a.server)
	for _, site := range []string{"a", "b"} {
		c.stop(t, site)
		copyTree(t, c.hosts[site].dir, c.hosts[site].older)
		c.start(t, site)
	}
	c.data = content(t, a.server, "disk", 2)
	c.current(t, a.server)
	return c
}

// verify checks that nothing is lost.
func (c *folderCluster) verify(t testing.TB, _ *e2e.Server) {
	t.Helper()
	owner := c.hosts["a"].server
	holds(t, owner, "disk", c.data)
	c.current(t, owner)
}

// damage damages each file of a host.
func (c *folderCluster) damage(t *testing.T, site, role string) {
	t.Helper()
	v := c.hosts[site]
	v.role, v.verify, v.other = role, c.verify, c.hosts["c"].dir
	c.stop(t, site)
	v.tryAll(t, clusterRows(dataSegment(t, v.dir, c.data)))
	c.start(t, site)
}

// joinAgain takes the keys of a host away and follows the other half of the hint: a new
// token lets the host in again, with all that it has.
func (c *folderCluster) joinAgain(t *testing.T) {
	t.Helper()
	c.stop(t, "b")
	b := c.hosts["b"]
	keys := filepath.Join(b.dir, "keys")
	check(t, os.Rename(keys, keys+".away"))
	token := strings.TrimSpace(run(t, c.hosts["a"].server, "host", "token", "--site", "b"))
	c.start(t, "b", "--join", token)
	c.verify(t, b.server)
}

// loseFolder starts a host whose folder is lost, with the token that it joined with: it
// does not begin a cluster of its own.
func (c *folderCluster) loseFolder(t *testing.T) {
	t.Helper()
	c.stop(t, "c")
	v := c.hosts["c"]
	check(t, os.Rename(v.dir, v.dir+".away"))
	s, err := e2e.Serve(observed(t), program, v.dir, append(slices.Clone(v.args), "--join", v.token)...)
	if err == nil {
		check(t, s.Kill())
		t.Fatal("it was let in with a token that was used")
	}
	if code := exitCode(err); code != 5 || !strings.Contains(err.Error(), "\nhint: ") {
		t.Errorf("a lost folder: got exit code %d, want 5 and a hint: %v", code, err)
	}
}
