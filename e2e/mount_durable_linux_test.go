package e2e_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
)

// durableWays returns the names of all ways to make a write durable.
func durableWays(t *testing.T) []string {
	t.Helper()
	return strings.Fields(tool(t, "python3", "-B", "testdata/durable.py"))
}

// useDurably is useFiles for a program that has imported testdata/durable.py.
func useDurably(t *testing.T, dir string) fileUser {
	t.Helper()
	modules, err := filepath.Abs("testdata")
	check(t, err)
	u := useFiles(t, dir)
	u.do("ok", fmt.Sprintf("sys.dont_write_bytecode = True; sys.path.append(%q); import durable", modules))
	return u
}

// writeDurably fills the first blocks of a file with one byte, one block after the other.
func (u fileUser) writeDurably(way, name string, blocks int, with byte) {
	u.t.Helper()
	u.do("ok", fmt.Sprintf("[durable.WAYS[%q](%q, i * 4096, bytes([%d]) * 4096) for i in range(%d)]", way, name, with, blocks))
}

// wantFilled checks that a file has what writeDurably has written.
func wantFilled(t *testing.T, path string, blocks int, with byte) {
	t.Helper()
	got := []byte(tool(t, "cat", path))
	if right := bytes.Count(got, []byte{with}); right != blocks*scstore.BlockSize || len(got) != right {
		t.Errorf("%s has %d of %d blocks, and %d bytes", filepath.Base(path), right/scstore.BlockSize, blocks, len(got))
	}
}

// startMirrored starts three sites. The flushes of every file wait for site b, however long that takes.
func startMirrored(t *testing.T) *e2e.Sites {
	t.Helper()
	s := startSites(t, 4*time.Millisecond, 0)
	at(t, s, "a", "placement", "set", "/", "--replicas", "a,b", "--mode", "sync", "--degrade-after", "never")
	return s
}

// Each way has a file of its own, so that none profits from the flushes of another. The copy would get the first writes in the
// background anyway, so a second one follows when it can't get any: that one must not succeed. It uses the descriptors
// of the first, because a new open may wait until the host is back, and then the write would rightly succeed.
func TestMount_DurableWritesSurviveTheLossOfTheirSite(t *testing.T) {
	t.Parallel()
	const blocks = 2
	s, ways := startMirrored(t), durableWays(t)
	if testing.Short() {
		ways = []string{"direct_O_DSYNC", "queued_direct_RWF_DSYNC", "copy_file_range"}
	}
	u := useDurably(t, mountAt(t, s, "a"))
	for _, way := range ways {
		u.do("ok", fmt.Sprintf(`open(%q, "w").close()`, way))
		u.writeDurably(way, way, blocks, 'a')
	}
	back := lose(t, s, "a", cutOff)
	u.do("ok", "children = {}; durable.reuses_descriptors = True")
	for _, way := range ways {
		u.do("ok", fmt.Sprintf(`children[%q] = durable.in_child(%[1]q, %[1]q, 0, b"b" * 4096)`, way))
	}
	b := mountAt(t, s, "b")
	for _, way := range ways {
		promote(t, s, way, "b")
		wantFilled(t, filepath.Join(b, way), blocks, 'a')
	}
	back()
	u.do("ok", `succeeded = [way for way, pid in children.items() if os.waitpid(pid, 0)[1] == 0]; assert not succeeded, succeeded`)
}

// The ledger of the mount has to tell the next process how a file was opened.
//
//test:slow
func TestMount_AFileStaysSynchronousThroughARestart(t *testing.T) {
	t.Parallel()
	s := startMirrored(t)
	u := useDurably(t, mountAt(t, s, "a"))
	u.do("ok", `import fcntl; new = b"n" * 4096; source = os.open("source", os.O_RDWR|os.O_CREAT); os.write(source, new); os.fsync(source)`)
	names := []string{"copied", "direct", "buffered"}
	for _, name := range names {
		u.do("ok", fmt.Sprintf(`f = open(%q, "wb", 0); f.write(b"old"); os.fsync(f); f.close()`, name))
	}
	u.do("ok", `copied = os.open("copied", os.O_RDWR|os.O_DSYNC); buffered = os.open("buffered", os.O_RDWR|os.O_DSYNC)`,
		`direct = os.open("direct", os.O_RDWR|os.O_DSYNC|os.O_DIRECT); fcntl.fcntl(direct, fcntl.F_SETFL, 0)`)
	endHost(t, s.Host("a"), syscall.SIGUSR2)
	lose(t, s, "a", killed)()
	for _, name := range names {
		waitCurrent(t, s, "a", name, "b")
	}
	u.do("ok", `os.copy_file_range(source, copied, 4096, 0, 0); os.write(direct, new); os.write(buffered, new)`)
	check(t, s.Cut("a"))
	b := mountAt(t, s, "b")
	for _, name := range names {
		promote(t, s, name, "b")
		wantFilled(t, filepath.Join(b, name), 1, 'n')
	}
}

// cutPower stops a file system of smallDisk at once. It loses all that was not synced, and fails until restorePower.
func cutPower(t testing.TB, disk string) {
	t.Helper()
	const shutdown, withoutFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	root, err := os.Open(disk)
	check(t, err)
	check(t, unix.IoctlSetPointerInt(int(root.Fd()), shutdown, withoutFlush))
	check(t, root.Close())
}

// restorePower mounts such a file system again, after its host has ended. A mount namespace that another test has created meanwhile
// has a copy of the mount, which would keep the stopped file system alive. Removing the mount point ends those copies.
func restorePower(t testing.TB, disk string) {
	t.Helper()
	tool(t, "sh", "-ec", `file=$(losetup -nO BACK-FILE "$(findmnt -no SOURCE "$0")")
umount "$0"; rmdir "$0"; mkdir "$0"; mount -o loop "$file" "$0"`, disk)
}

// All files share the log of the store, so each way needs a power loss of its own.
//
//test:slow
func TestMount_DurableWritesSurviveAPowerLoss(t *testing.T) {
	t.Parallel()
	const blocks = 3
	disk, at := smallDisk(t, "2G"), fusefstest.Folder(t, "")
	t.Cleanup(func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) }) // a host that was killed left it
	dir := filepath.Join(disk, "store")
	s, u := serve(t, dir, "--mount", at), useDurably(t, "/")
	run(t, s, "volume", "create", "disk", "--size", fmt.Sprint(blocks*scstore.BlockSize))
	for i, way := range durableWays(t) {
		for _, name := range []string{"disk", way} { // a volume, and a new file that has none yet
			path := filepath.Join(at, name)
			u.do("ok", fmt.Sprintf("open(%q, 'a').close()", path))
			u.writeDurably(way, path, blocks, byte(1+i))
			cutPower(t, disk)
			killWithKeeper(t, s, at)
			restorePower(t, disk)
			s = serve(t, dir, "--mount", at)
			if wantFilled(t, path, blocks, byte(1+i)); t.Failed() {
				t.Fatalf("%s is not durable", way)
			}
		}
	}
}
