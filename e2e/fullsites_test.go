package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// threeOnLoopback starts hosts at the sites a, b and c; that at a has its folder in dir.
func threeOnLoopback(t *testing.T, dir string) *folderCluster {
	t.Helper()
	c := &folderCluster{hosts: map[string]*victim{}}
	t.Cleanup(func() {
		for _, v := range c.hosts {
			if v.server != nil {
				check(t, v.server.Kill())
			}
		}
	})
	for _, site := range []string{"a", "b", "c"} {
		v := &victim{dir: filepath.Join(t.TempDir(), site), args: []string{"--site", site, "--name", site + "1", "--listen", ownAddress()}}
		c.hosts[site] = v
		if site == "a" {
			v.dir = dir
			c.start(t, site)
			continue
		}
		c.start(t, site, "--join", strings.TrimSpace(run(t, c.hosts["a"].server, "host", "token", "--site", site)))
	}
	return c
}

// writesAgain waits until n chunks of a volume that was full can be written.
func (f *filled) writesAgain(what string, n int) {
	f.t.Helper()
	chunk := 0
	testkit.Eventually(f.t, "space after "+what, func() bool {
		for ; chunk < n; chunk++ {
			if f.write(chunk) != nil {
				f.version[chunk] = mixed
				return false
			}
		}
		return true
	})
}

// A guest fills the disk of one of three sites. What frees space is decided and frees it,
// without a restart and without space from outside.
//
//test:slow
func TestFull_AtOneOfThreeSites(t *testing.T) {
	t.Parallel()
	c := threeOnLoopback(t, filepath.Join(smallDisk(t, "768M"), "store"))
	a, b := c.hosts["a"].server, c.hosts["b"].server
	run(t, b, "volume", "create", "copy", "--size", "128M")
	other := &filled{t: t, c: dial(t, b.URL("copy")), version: make([]uint64, 128)}
	for chunk := range 120 {
		check(t, other.write(chunk))
	}
	check(t, other.c.Flush(t.Context()))
	run(t, b, "placement", "set", "copy", "--replicas", "a,b")
	testkit.Eventually(t, "a has the copy", func() bool {
		var info api.Volume
		check(t, json.Unmarshal([]byte(run(t, b, "--json", "volume", "info", "copy")), &info))
		return slices.ContainsFunc(info.Where.Copies, func(o api.CopyInfo) bool { return o.Site == "a" && o.Current })
	})

	run(t, a, "volume", "create", "disk", "--size", "1G")
	f := &filled{t: t, c: dial(t, a.URL("disk")), version: make([]uint64, 1024)}
	n := f.writeUntilFull(0)
	f.compare()
	run(t, a, "placement", "set", "copy", "--replicas", "b")
	f.writesAgain("placement set", 64)
	n += f.writeUntilFull(n + 1)
	for chunk := range n / 2 {
		check(t, f.c.Trim(t.Context(), int64(chunk)*chunkBytes, chunkBytes, 0))
		f.version[chunk] = 0
	}
	check(t, f.c.Flush(t.Context()))
	f.writesAgain("TRIM", n/4)
	f.compare()
	f.writeUntilFull(n / 4)
	run(t, a, "volume", "rm", "disk", "--force")
	run(t, a, "volume", "create", "next", "--size", "128M")
	g := &filled{t: t, c: dial(t, a.URL("next")), version: make([]uint64, 128)}
	g.writesAgain("volume rm", 128)
	g.compare()
	other.compare()
	for _, v := range c.hosts {
		check(t, v.server.Stop())
		v.server = nil
	}
}

// While one of three sites has no free byte, the others decide enough that its log must grow. It
// waits for space, and then has all decisions.
//
//test:slow
func TestFull_TheLogOfOneSiteWaits(t *testing.T) {
	disk := smallDisk(t, "640M")
	dir := filepath.Join(disk, "store")
	c := threeOnLoopback(t, dir)
	a, b := c.hosts["a"].server, c.hosts["b"].server
	run(t, a, "volume", "create", "disk", "--size", "64M")
	f := &filled{t: t, c: dial(t, a.URL("disk")), version: make([]uint64, 64)}
	for chunk := range f.version {
		check(t, f.write(chunk))
	}
	check(t, f.c.Flush(t.Context()))
	at := fusefstest.Folder(t, "")
	run(t, b, "mount", at)
	t.Cleanup(func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) }) // after a failure
	file := filepath.Join(at, "file")
	check(t, os.WriteFile(file, nil, 0o600))

	giveBack := takeAllSpace(t, dir, filepath.Join(disk, "other"))
	entries := uint64(0)
	testkit.Eventually(t, "a write of the log waits", func() bool {
		entries++
		check(t, syscall.Setxattr(file, "user.large", random(60*kib, entries), 0))
		return metric(t, dir, "scstore_consensus_writes_waiting") > 0
	})
	t.Logf("after %d entries of 60 KiB", entries)
	run(t, b, "volume", "create", "meanwhile", "--size", "1M")
	f.compare()
	giveBack()
	testkit.Eventually(t, "a has what was decided meanwhile", func() bool { return strings.Contains(run(t, a, "volume", "ls"), "meanwhile") })
	testkit.Eventually(t, "a decides again", func() bool {
		_, err := a.Run(t.Context(), "volume", "create", "later", "--size", "1M")
		return err == nil
	})
	check(t, f.write(0))
	check(t, f.c.Flush(t.Context()))
	f.compare()
	run(t, b, "umount", at)
	check(t, a.Stop())
	c.hosts["a"].server = nil
	f.c = dial(t, c.start(t, "a").URL("disk"))
	f.compare()
}

// volumeAt returns what a host says about a volume.
func volumeAt(t *testing.T, s *e2e.Server, name string) (info api.Volume) {
	t.Helper()
	check(t, json.Unmarshal([]byte(run(t, s, "--json", "volume", "info", name)), &info))
	return info
}

// writeAll writes each chunk once, and flushes.
func (f *filled) writeAll() {
	f.t.Helper()
	for chunk := range f.version {
		if err := f.write(chunk); err != nil {
			f.t.Fatalf("write chunk %d: %v", chunk, err)
		}
	}
	check(f.t, f.c.Flush(f.t.Context()))
}

// awaitCopy waits until the host of a site has all of a volume, or its map, as the owner has written it.
func awaitCopy(t *testing.T, owner *e2e.Server, name, site string) {
	t.Helper()
	testkit.Eventually(t, site+" has the newest position", func() bool {
		run(t, owner, "volume", "snapshot", name+"@seen")
		run(t, owner, "volume", "rm", name+"@seen")
		w := volumeAt(t, owner, name).Where
		return slices.ContainsFunc(w.Copies, func(o api.CopyInfo) bool { return o.Site == site && (o.Position == w.Head || o.Partial == w.Head) })
	})
}

//test:slow
func TestFull_ACopyThatIsSwitchedOffLeavesTheOwnerItsSpace(t *testing.T) {
	for _, mode := range []string{"async", "lazy", "sync"} {
		t.Run(mode, func(t *testing.T) {
			c := threeOnLoopback(t, filepath.Join(smallDisk(t, "1G"), "store"))
			a := c.hosts["a"].server
			run(t, a, "volume", "create", "disk", "--size", "480M")
			run(t, a, "placement", "set", "disk", "--replicas", "a,b", "--mode", mode)
			f := &filled{t: t, c: dial(t, a.URL("disk")), version: make([]uint64, 480)}
			f.writeAll()
			awaitCopy(t, a, "disk", "b")
			check(t, c.hosts["b"].server.Kill())
			if c.hosts["b"].server = nil; mode == "lazy" { // otherwise the disk is full before the host is missed
				check(t, f.write(0))
				testkit.Eventually(t, "df says for whom data are held", func() bool { return strings.Contains(run(t, a, "df", "disk", "--here"), "absent-host:b1") })
			}
			f.writeAll()
			f.writeAll()
			c.start(t, "b")
			awaitCopy(t, a, "disk", "b")
			f.c = dial(t, c.hosts["b"].server.URL("disk"))
			f.compare()
		})
	}
}

//test:slow
func TestFull_ALazyCopyReadsMoreThanItsDiskBesideAGuest(t *testing.T) {
	const diskMiB = 512
	c := threeOnLoopback(t, filepath.Join(smallDisk(t, fmt.Sprint(diskMiB, "M")), "store"))
	a, b := c.hosts["a"].server, c.hosts["b"].server
	const chunks = 3 * diskMiB
	run(t, b, "volume", "create", "large", "--size", fmt.Sprint(chunks, "M"))
	large := &filled{t: t, c: dial(t, b.URL("large")), version: make([]uint64, chunks)}
	large.writeAll()
	run(t, b, "placement", "set", "large", "--replicas", "a,b", "--mode", "lazy")
	awaitCopy(t, b, "large", "a")
	large.c = dial(t, a.URL("large"))

	run(t, a, "volume", "create", "local", "--size", "200M")
	local := &filled{t: t, c: dial(t, a.URL("local")), version: make([]uint64, 200)}
	ctx, stop := context.WithCancel(t.Context())
	var guest sync.WaitGroup
	defer guest.Wait()
	defer stop()
	guest.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			if err := local.write(n * 7 % 200); err != nil {
				t.Errorf("write %d of the local guest: %v", n, err)
				return
			}
		}
	})
	began := time.Now()
	large.compare()
	stop()
	guest.Wait()
	local.compare()
	t.Logf("%d MiB were read in %s, while the guest wrote %d MiB", chunks, time.Since(began).Round(time.Second), local.next)
}
