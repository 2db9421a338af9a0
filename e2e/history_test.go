package e2e_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// A guest overwrites many times what the disk can hold. Another one, and then an import, need the space of the trash.
//
//test:slow
func TestHistory_GivesWayBeforeAWriteFails(t *testing.T) {
	t.Parallel()
	const chunks = 100
	s := serve(t, filepath.Join(smallDisk(t, "512M"), "store"))
	written := func(name string, chunks, times int) {
		run(t, s, "volume", "create", name, "--size", fmt.Sprint(chunks, "M"))
		f := &filled{t: t, c: dial(t, s.URL(name)), version: make([]uint64, chunks)}
		for range times {
			f.writeAll()
			run(t, s, "history", "set", "kept/", "--keep", "1h") // it waits for a restore point
		}
		f.compare()
		check(t, f.c.Close())
	}
	written("kept/promised", 10, 1)
	want := run(t, s, "volume", "export", "kept/promised", "-")
	run(t, s, "volume", "rm", "kept/promised")
	written("kept/busy", chunks, 6)
	testkit.Eventually(t, "status names the short history", func() bool {
		return strings.Contains(run(t, s, "status"), "the history of kept/busy reaches back only")
	})
	run(t, s, "volume", "rm", "--purge", "kept/busy")
	for _, name := range []string{"first", "second"} {
		written(name, 2*chunks, 1)
		run(t, s, "volume", "rm", name)
	}
	file := filepath.Join(t.TempDir(), "image.raw")
	check(t, os.WriteFile(file, random(2*chunks*mib, 1), 0o600))
	run(t, s, "image", "import", file, "image")
	if run(t, s, "volume", "undelete", "kept/promised"); run(t, s, "volume", "export", "kept/promised", "-") != want {
		t.Error("the volume that a policy has promised has another content")
	}
}

func TestHistory_TheMountShowsAFileAsItWas(t *testing.T) {
	t.Parallel()
	dir, mnt, tree := t.TempDir(), t.TempDir(), t.TempDir()
	s := serve(t, dir, "--mount", mnt)
	run(t, s, "volume", "create", "disk", "--size", "8M")
	check(t, os.WriteFile(filepath.Join(tree, "letter"), []byte("dear"), 0o600))
	tool(t, "mke2fs", "-q", "-t", "ext4", "-d", tree, filepath.Join(mnt, "disk"))
	run(t, s, "history", "set", "disk", "--keep", "1h")
	var points []string
	testkit.Eventually(t, "the disk has a point", func() bool {
		points = strings.Fields(tool(t, "ls", filepath.Join(mnt, ".history")))
		return len(points) > 0
	})
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 0xee 0 8M", s.URL("disk"))
	check(t, s.Stop())
	s = serve(t, dir, "--mount", mnt)
	defer func() { check(t, s.Stop()) }()
	past := filepath.Join(mnt, ".history", points[0])
	if got := tool(t, "debugfs", "-R", "cat /letter", past); !strings.HasSuffix(got, "dear") {
		t.Errorf("the file has %q", got)
	}
	if _, err := toolError(t, "dd", "if=/dev/zero", "of="+past, "count=1", "conv=notrunc"); err == nil {
		t.Error("the past can be written")
	}
}

// A real guest serves a port only if its disk has a file, its card has the usual address, and it is cut off from
// production.
//
//test:slow
func TestVM_IsDrilledAtTheOtherSiteAndUndeleted(t *testing.T) {
	t.Parallel()
	s, of := shellVM(t, "neighbour", "--memory", "256M")
	do, boot := of("c"), mustShell(t)
	do("net", "create", "blue", "--subnet", "10.20.0.0/24")
	do("vm", "set", "neighbour", "--net", "blue")
	boot[len(boot)-1] += " startup=/dev/vda"
	at(t, s, "a", append([]string{"vm", "create", "web", "--size", "16M", "--memory", "256M", "--net", "blue"}, boot...)...)
	do("placement", "set", "web", "--replicas", "b")
	guests := map[string]*vmConsole{}
	for i, name := range []string{"neighbour", "web"} {
		do("vm", "start", name)
		guests[name] = consoleThere(t, s, "a", name)
		guests[name].expect("@ready")
		guests[name].do(`ip link set eth0 up && ip addr add 10.20.0.%d/24 dev eth0`, 2+i)
	}
	guests["neighbour"].do(`(httpd -p 8080 &)`)
	const reaches = "nc -w 2 10.20.0.2 8080 </dev/null"
	guests["web"].do(`wait_for '%s' && mke2fs /dev/vda >/dev/null && mount -t ext4 /dev/vda /disk`, reaches)
	guests["web"].do(`echo "grep $(cat /sys/class/net/eth0/address) /sys/class/net/eth0/address && ip link set eth0 up && ip addr add 10.20.0.3/24 dev eth0 && ! %s && httpd -p 80" >/disk/startup`, reaches)

	// The guest has not flushed the file, so only a frozen file system has it.
	do("history", "set", "web", "--daily", "1")
	testkit.Eventually(t, "the schedule has taken a snapshot", func() bool { return len(vmInfo(t, do, "web").Snapshots) > 0 })
	if got := snapshotFile(t, s.Host("a"), "web@"+vmInfo(t, do, "web").Snapshots[0], 0, "startup"); !strings.Contains(got, "httpd") {
		t.Errorf("the scheduled snapshot has %q", got)
	}
	waitCurrent(t, s, "a", "web", "b")
	for _, flags := range [][]string{nil, {"--port", "80"}} {
		r := decoded[api.DrillReport](t, do(append([]string{"--json", "vm", "drill", "web", "--within", "2m"}, flags...)...))
		if v := r.Verdicts[0]; !strings.HasPrefix(v.Host, "b/") || v.BootMs == 0 || v.DataAgeMs == nil {
			t.Errorf("with %v: %+v", flags, v)
		}
	}
	if _, err := s.Run(t.Context(), "c", "vm", "drill", "web", "--port", "81", "--within", "12s"); exitCode(err) != 1 {
		t.Errorf("a port that nobody serves: %v", err)
	}
	interruptDrill(t, s)
	guests["web"].do(reaches)

	do("net", "rule", "add", "web", "--in", "tcp/22")
	before := do("net", "rule", "ls", "web") + fmt.Sprint(vmInfo(t, do, "web").Nets)
	do("vm", "rm", "--force", "web")
	do("vm", "undelete", "web")
	if after := do("net", "rule", "ls", "web") + fmt.Sprint(vmInfo(t, do, "web").Nets); after != before {
		t.Errorf("it has come back with %s, want %s", after, before)
	}
	do("vm", "start", "web")
	guest := consoleThere(t, s, "a", "web")
	guest.expect("@ready")
	guest.do(`wait_for '%s'`, reaches)
}

func mustShell(t *testing.T) []string {
	t.Helper()
	flags, err := shellFiles()
	check(t, err)
	return slices.Clone(flags)
}

// interruptDrill kills the host of a drill while its clone runs. After its start nothing may be left.
func interruptDrill(t *testing.T, s *e2e.Sites) {
	t.Helper()
	var drill sync.WaitGroup
	c := s.Host("c")
	drill.Go(func() { _, _ = c.Run(t.Context(), "vm", "drill", "web", "--port", "81") }) // it fails
	testkit.Eventually(t, "the clone runs", func() bool { return len(processes(t, s.Folder("b"))) > 0 })
	check(t, s.Kill("b"))
	check(t, s.Start(t.Context(), "b"))
	testkit.Eventually(t, "nothing of the drill is left", func() bool {
		lists := at(t, s, "a", "vm", "ls") + at(t, s, "a", "volume", "ls") + at(t, s, "a", "net", "ls") + at(t, s, "a", "trash", "ls")
		return len(processes(t, s.Folder("b"))) == 0 && !strings.Contains(lists, "drill")
	})
	drill.Wait()
}

//test:slow
func TestHistory_UnderALockAFloodLeavesTheCleanPoints(t *testing.T) {
	t.Parallel()
	s, clean := serve(t, filepath.Join(smallDisk(t, "400M"), "store")), map[string]string{}
	keep := func() { run(t, s, "history", "set", "/", "--keep", "1h", "--lock", "1h") } // it waits for a restore point
	for _, v := range []struct {
		name          string
		chunks, times int
	}{{"quiet", 1, 1}, {"flooded", 30, 10}} {
		run(t, s, "volume", "create", v.name, "--size", fmt.Sprint(v.chunks, "M"))
		f := &filled{t: t, c: dial(t, s.URL(v.name)), version: make([]uint64, v.chunks)}
		f.writeAll()
		keep()
		tool(t, "qemu-io", "-f", "raw", "-c", "write -P 1 0 4k", s.URL(v.name))
		content := run(t, s, "volume", "export", v.name, "-")
		testkit.Eventually(t, "a point has the clean content", func() bool { return run(t, s, "volume", "export", v.name, "-", "--at", "now") == content })
		points := ask[api.History](t, s, "history", "ls", v.name).Points
		clean[v.name+"@"+points[len(points)-1].Name] = content
		for range v.times {
			f.writeAll()
			keep()
		}
	}
	testkit.Eventually(t, "points have given way", func() bool { return strings.Contains(run(t, s, "status"), "for lack of space") })
	for point, want := range clean {
		if run(t, s, "volume", "export", point, "-") != want {
			t.Errorf("%s has another content", point)
		}
	}
}

// The second disk does not fit twice, because a volume that is in use has the space. Once that is in the trash, it fits.
//
//test:slow
func TestHistory_AVMDoesNotStartOnHalfARollback(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(smallDisk(t, "512M"), "store")
	s, _ := serveWithoutReservedRollbacks(t, dir)
	sizes := map[string]int{"small": 1, "large": 60, "other": 85}
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	fill := func(verb, name string, value int) {
		tool(t, "qemu-io", "-f", "raw", "-c", fmt.Sprintf("%s -P %d 0 %dM", verb, value, sizes[name]), s.URL(name))
	}
	for name, size := range sizes {
		run(t, s, "volume", "create", name, "--size", fmt.Sprint(size, "M"))
		fill("write", name, 1)
	}
	run(t, s, "vm", "create", "m", "--volume", "small", "--volume", "large", "--memory", "32M")
	run(t, s, "vm", "snapshot", "m@s")
	fill("write", "small", 2)
	fill("write", "large", 2)
	fails(t, s, 1, []string{"only 1 of 2 disks", "undo it with"}, "vm", "rollback", "m@s")
	check(t, s.Kill())
	s = serve(t, dir)
	fails(t, s, 8, []string{"different points in time", "vm rollback m@s"}, "vm", "start", "m")
	run(t, s, "volume", "rm", "other")
	run(t, s, "vm", "rollback", "m@s")
	fill("read", "small", 1)
	fill("read", "large", 1)
	run(t, s, "vm", "start", "m")
	run(t, s, "vm", "stop", "--force", "m")
}

// The volume of a new file exists for a moment before it has the file's length and first bytes.
func TestHistory_ANewFileHasOnlyPointsThatItHasBeen(t *testing.T) {
	t.Parallel()
	s, _, at := mounted(t)
	run(t, s, "history", "set", filepath.Base(sub(t, at, "d"))+"/", "--keep", "1h")
	want := random(2*mib, 1)
	names := testkit.Cases(12, 40)
	for n := range names {
		check(t, os.WriteFile(fmt.Sprint(at, "/d/", n), want, 0o600))
	}
	for n := range names {
		var points []string
		testkit.Eventually(t, "the file has a point", func() bool {
			points, _ = filepath.Glob(fmt.Sprint(at, "/d/.history/", n, "@*")) // the pattern is valid
			return len(points) > 0
		})
		info, err := os.Stat(points[0])
		check(t, err)
		if info.Size() > int64(len(want)) {
			t.Fatalf("%s has %d bytes", points[0], info.Size())
		}
		if got, err := os.ReadFile(points[0]); err != nil || !bytes.HasPrefix(want, got) {
			t.Errorf("%s has other bytes than the file ever had: %v", points[0], err)
		}
	}
}
