package e2e_test

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// testCluster is one or several hosts on one machine.
type testCluster struct {
	m       *machine
	names   []string // of the hosts; the first one founded the cluster
	program string   // as machine.install returned it
	hosts   map[string]*e2e.Server
	user    *user // that calls the commands; nil: the hosts' own program
}

// site returns the site of a host: a for a1.
func site(host string) string { return strings.TrimRight(host, "123456789") }

// found starts a cluster for the first time.
func found(t testing.TB, m *machine, program string, names ...string) *testCluster {
	t.Helper()
	c := &testCluster{m: m, names: names, program: program, hosts: map[string]*e2e.Server{}}
	t.Cleanup(func() { c.end(t) })
	for i, name := range names {
		args := []string{"--name", name}
		if len(names) > 1 {
			args = append(args, "--site", site(name), "--listen", fmt.Sprintf("127.0.0.1:%d", 17401+i))
		}
		if i > 0 {
			args = append(args, "--join", strings.TrimSpace(run(t, c.hosts[names[0]], "host", "token", "--site", site(name))))
		}
		check(t, c.start(t, name, args...))
		run(t, c.hosts[name], "status", "--wait")
	}
	return c
}

// start starts a host.
func (c *testCluster) start(t testing.TB, name string, args ...string) error {
	s, err := e2e.Serve(observed(t), c.program, c.folder(name), args...)
	if err == nil {
		c.hosts[name] = s
	}
	return err
}

// startAll starts all hosts at once: one alone has no majority.
func (c *testCluster) startAll(t testing.TB) {
	t.Helper()
	started := make([]*e2e.Server, len(c.names))
	var all errgroup.Group
	for i, name := range c.names {
		all.Go(func() (err error) {
			started[i], err = e2e.Serve(observed(t), c.program, c.folder(name))
			return err
		})
	}
	err := all.Wait()
	for i, s := range started {
		if s != nil {
			c.hosts[c.names[i]] = s
		}
	}
	check(t, err)
	for _, s := range started {
		run(t, s, "status", "--wait")
	}
}

// run runs a command at a host. It must succeed.
func (c *testCluster) run(t testing.TB, host string, args ...string) string {
	t.Helper()
	if c.user == nil {
		return run(t, c.hosts[host], args...)
	}
	out, err := c.user.run(t.Context(), host, args...)
	if err != nil { // the other commands can be tried all the same
		t.Error(err)
	}
	return out
}

func (c *testCluster) folder(name string) string { return filepath.Join(c.m.dir, name) }

// end kills what still runs, virtual machines included: they outlive their hosts.
func (c *testCluster) end(t testing.TB) {
	for _, s := range c.hosts {
		check(t, s.Kill())
	}
	const guests = `for p in /proc/[0-9]*; do case $(readlink "$p/cwd") in "$1"/*) kill -9 "${p#/proc/}";; esac; done`
	_, err := e2e.Output(context.Background(), append(c.m.enter, "sh", "-c", guests, "sh", c.m.dir)...) // the test's own context has ended
	check(t, err)
}

// paragraph returns a block of text that differs from all others.
func paragraph(tag string, block int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%s block %d. ", tag, block), 400)[:scstore.BlockSize]
}

// bootSector returns an image that a machine tries to boot.
func bootSector() []byte {
	image := make([]byte, 512*kib)
	for i := range 64 {
		copy(image[i*scstore.BlockSize:], paragraph("image", i))
	}
	copy(image, "\xeb\x3c\x90")
	copy(image[510:], "\x55\xaa")
	return image
}

// write writes every step-th block from first to end of a volume at a host, and flushes.
func (c *testCluster) write(t testing.TB, host, volume, tag string, first, end, step int) {
	t.Helper()
	client := dial(t, c.hosts[host].URL(volume))
	for block := first; block < end; block += step {
		check(t, client.WriteAt(t.Context(), paragraph(tag, block), int64(block)*scstore.BlockSize, 0))
	}
	check(t, client.Flush(t.Context()))
	check(t, client.Close())
}

// fill gives the cluster everything that a store can have, all of it made at the first host.
func (c *testCluster) fill(t testing.TB) {
	t.Helper()
	host := c.names[0]
	do := func(line string) { t.Helper(); c.run(t, host, strings.Split(line, "|")...) }

	file := filepath.Join(c.m.dir, "file")
	check(t, os.WriteFile(file, bootSector(), 0o600))
	do("image|import|" + file + "|images/base")

	do("volume|create|prod/db|--size|8M")
	c.write(t, host, "prod/db", "first", 0, 400, 7)
	do("volume|snapshot|prod/db@monday")
	c.write(t, host, "prod/db", "second", 0, 400, 11)
	client := dial(t, c.hosts[host].URL("prod/db"))
	check(t, client.Trim(t.Context(), 50*scstore.BlockSize, 20*scstore.BlockSize, 0))
	check(t, client.Flush(t.Context()))
	check(t, client.Close())
	do("volume|snapshot|prod/db@tuesday")
	c.write(t, host, "prod/db", "third", 5, 300, 13)
	do("volume|create|prod/web|--from|images/base")
	c.write(t, host, "prod/web", "web", 2, 40, 3)
	do("volume|snapshot|prod/web@s")
	do("volume|clone|prod/web@s|test/clone")
	c.write(t, host, "test/clone", "clone", 1, 30, 5)
	do("volume|snapshot|test/clone@c")
	do("volume|clone|test/clone@c|test/clone of a clone")
	c.write(t, host, "test/clone of a clone", "third generation", 9, 11, 1)
	do("volume|create|back|--size|4M")
	c.write(t, host, "back", "kept", 0, 20, 1)
	do("volume|snapshot|back@good")
	c.write(t, host, "back", "undone", 10, 40, 1)
	do("volume|rollback|back@good")
	do("volume|create|grown|--size|4M")
	c.write(t, host, "grown", "small", 1000, 1024, 1)
	do("volume|resize|grown|--size|12M")
	c.write(t, host, "grown", "large", 3000, 3010, 1)
	do("volume|create|empty ü|--size|1T")
	do("volume|create|old name|--size|1M")
	c.write(t, host, "old name", "renamed", 0, 1, 1)
	do("volume|mv|old name|new/name")
	do("volume|create|gone|--size|1M")
	c.write(t, host, "gone", "gone", 0, 100, 1)
	do("volume|rm|gone")

	do("net|create|blue|--subnet|10.20.0.0/24")
	do("net|create|green|--subnet|10.21.0.0/24|--mtu|1300")
	do("net|attach|blue|web1")
	do("net|attach|blue|db|--disk|prod/db|--ip|10.20.0.77")
	do("net|expose|blue/web1:80|--port|18080")
	check(t, os.WriteFile(file, []byte("#cloud-config\n"), 0o600))
	do("vm|create|vm1|--image|images/base|--size|4M|--memory|128M|--net|green|--user-data|" + file)
	do("vm|create|vm2|--volume|prod/web|--cpus|2|--restart|on-failure")
	if len(c.names) > 1 {
		do("host|token|--site|later|--valid|720h")
	}
	do("mount|" + releaseMount)
	c.makeFiles(t)
}

// makeFiles makes files of every kind below files/ of the mount.
func (c *testCluster) makeFiles(t testing.TB) {
	t.Helper()
	large := []byte("tail")
	for i := range 1100 {
		large = append(paragraph("file", i), large...)
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, f := range []struct {
		tar.Header
		content []byte
	}{
		{Typeflag: tar.TypeDir, Name: "sub/deep", Mode: 0o755},
		{tar.Header{Name: "text", Mode: 0o640, PAXRecords: map[string]string{"SCHILY.xattr.user.colour": "blue"}}, []byte("a small file\n")},
		{tar.Header{Name: "sub/large", Mode: 0o644}, large},
		{Name: "empty", Mode: 0o644},
		{Typeflag: tar.TypeSymlink, Name: "link", Linkname: "sub/large"},
		{Typeflag: tar.TypeLink, Name: "sub/hard", Linkname: "text"},
	} {
		f.Size = int64(len(f.content))
		check(t, w.WriteHeader(&f.Header))
		_, err := w.Write(f.content)
		check(t, err)
	}
	check(t, w.Close())
	file := filepath.Join(c.m.dir, "file")
	check(t, os.WriteFile(file, archive.Bytes(), 0o600))
	const more = `mkdir "$1/files"; cd "$1/files"
tar --xattrs --xattrs-include='user.*' -xf "$2"
truncate -s 3M sparse; echo end >>sparse
cp sub/large sub/deep/copy
sync -f .`
	c.m.run(t, "sh", "-ec", more, "sh", releaseMount, file)
}

// place gives the volumes of fill copies at other sites, and makes others there. It needs three
// hosts.
func (c *testCluster) place(t testing.TB) {
	t.Helper()
	c.run(t, "a1", "placement", "set", "prod/db", "--replicas", "a,b,c")
	c.run(t, "a1", "placement", "set", "prod/web", "--replicas", "a,b")
	c.run(t, "a1", "placement", "set", "back", "--replicas", "a,c", "--mode", "lazy")
	c.run(t, "a1", "placement", "set", "test/clone", "--replicas", "b")
	c.run(t, "b1", "volume", "create", "at b", "--size", "2M")
	c.write(t, "b1", "at b", "b", 0, 50, 1)
	c.run(t, "b1", "placement", "set", "at b", "--replicas", "b,c")
	c.run(t, "a1", "volume", "move", "grown", "--to", "c")
	c.write(t, "c1", "grown", "at c", 7, 8, 1)
}

// split makes two volumes with a branch: b1 writes while nobody can commit, and ends; c1 takes
// over. One of the volumes is removed then, so that its branch is in the trash.
func (c *testCluster) split(t testing.TB) {
	t.Helper()
	names := []string{"split", "trashed"}
	for _, name := range names {
		run(t, c.hosts["b1"], "volume", "create", name, "--size", "2M")
		run(t, c.hosts["b1"], "placement", "set", name, "--replicas", "b,c")
		c.write(t, "b1", name, "both", 0, 30, 1)
		c.waitCopy(t, name, "c1")
	}
	for _, name := range []string{"a1", "c1"} {
		check(t, syscall.Kill(c.hosts[name].PID(), syscall.SIGSTOP))
	}
	for _, name := range names {
		c.write(t, "b1", name, "only at b", 20, 60, 1)
	}
	check(t, c.hosts["b1"].Kill())
	for _, name := range []string{"a1", "c1"} {
		check(t, syscall.Kill(c.hosts[name].PID(), syscall.SIGCONT))
	}
	for _, name := range names {
		testkit.Eventually(t, "c takes over "+name, func() bool {
			_, err := c.hosts["c1"].Run(t.Context(), "volume", "promote", name, "--to", "c")
			return err == nil
		})
	}
	c.write(t, "c1", "split", "only at c", 0, 5, 1)
	run(t, c.hosts["c1"], "volume", "rm", "trashed")
	check(t, c.start(t, "b1"))
	testkit.Eventually(t, "the branches are listed", func() bool {
		v := ask[api.Volume](t, c.hosts["a1"], "volume", "info", "split")
		return v.Where != nil && len(v.Where.Branches) > 0 && len(ask[api.List](t, c.hosts["a1"], "volume", "ls", "--trash").Volumes) > 0
	})
}

// waitCopy waits until a host's copy of a volume is current.
func (c *testCluster) waitCopy(t testing.TB, volume, host string) {
	t.Helper()
	testkit.Eventually(t, fmt.Sprintf("%s has a current copy of %s", host, volume), func() bool {
		v := ask[api.Volume](t, c.hosts[host], "volume", "info", volume)
		if v.Where == nil || v.Where.OnlyBytes > 0 {
			return false
		}
		for _, copied := range v.Where.Copies {
			if copied.Host == host && copied.Current {
				return true
			}
		}
		return false
	})
}
