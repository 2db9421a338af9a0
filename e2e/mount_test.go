package e2e_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/posixtest"

	"scstore"
	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// mounted starts a host that mounts the tree, and returns where.
func mounted(t *testing.T) (s *e2e.Server, dir, at string) {
	t.Helper()
	dir, at = t.TempDir(), fusefstest.Folder(t, "")
	s = serve(t, dir)
	run(t, s, "mount", at)
	t.Cleanup(func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) }) // a host that was killed left it
	return s, dir, at
}

// mountAt mounts the tree at a site, and returns where.
func mountAt(t *testing.T, s *e2e.Sites, site string) string {
	t.Helper()
	dir := fusefstest.Folder(t, "")
	at(t, s, site, "mount", dir)
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // a host that was killed left it
	return dir
}

// sub makes a folder that every user can reach.
func sub(t *testing.T, at, name string) string {
	t.Helper()
	dir := filepath.Join(at, name)
	check(t, os.Mkdir(dir, 0o755))
	return dir
}

//test:slow
func TestMount_IsAFilesystem(t *testing.T) {
	_, _, at := mounted(t)
	t.Run("scripts", func(t *testing.T) { fusefstest.Scripts(t, sub(t, at, "scripts")) })
	t.Run("random", func(t *testing.T) {
		dir := sub(t, at, "random")
		fusefstest.Random(t, dir, 1, 500)
		fusefstest.Contents(t, dir, 1, 5000)
	})
	dir := sub(t, at, "posix")
	for name, test := range posixtest.All {
		if name != "FcntlFlockLocksFile" { // see package fusefs
			t.Run(name, func(t *testing.T) { test(t, sub(t, dir, name)) })
		}
	}
}

// TestMount_FilesAreVolumes: what is made at one front end is there at the others.
func TestMount_FilesAreVolumes(t *testing.T) {
	s, _, at := mounted(t)
	content := bytes.Repeat([]byte("0123456789abcdef"), 100_000)
	file := filepath.Join(at, "made")
	check(t, os.WriteFile(file, content[:1_500_001], 0o600))
	run(t, s, "volume", "snapshot", "made@one")
	check(t, os.WriteFile(file, []byte("other"), 0o600))
	run(t, s, "volume", "create", "deep/clone", "--from", "made@one")
	got, err := os.ReadFile(filepath.Join(at, "deep", "clone"))
	check(t, err)
	if !bytes.Equal(got, content[:1_500_001]) {
		t.Errorf("the clone of the snapshot has %d bytes, or others than the file had", len(got))
	}
	out := filepath.Join(t.TempDir(), "out")
	run(t, s, "volume", "export", "made@one", out)
	if got, err = os.ReadFile(out); err != nil || !bytes.Equal(got, content[:1_500_001]) {
		t.Errorf("the export has %d bytes, or others than the file had: %v", len(got), err)
	}
	if size := strings.TrimSpace(tool(t, "nbdinfo", "--size", s.URL("deep/clone"))); size != "1503232" {
		t.Errorf("over NBD the clone has %s bytes, want 1500001 in whole blocks", size)
	}

	run(t, s, "volume", "create", "disk", "--size", "64M")
	disk := filepath.Join(at, "disk")
	if err := os.Truncate(disk, 5); !errors.Is(err, syscall.EPERM) {
		t.Errorf("truncate a disk: %v, want EPERM", err)
	}
	loop := t.TempDir()
	tool(t, "mkfs.ext4", "-q", disk)
	tool(t, "mount", "-o", "loop", disk, loop)
	err = os.WriteFile(filepath.Join(loop, "inside"), content, 0o600)
	tool(t, "umount", loop)
	check(t, err)
	tool(t, "e2fsck", "-fn", disk)
}

// TestMount_ComesBackWithTheHost: kill -9 of the host and the keeper, with a file open, loses nothing that was written.
func TestMount_ComesBackWithTheHost(t *testing.T) {
	s, dir, at := mounted(t)
	f, err := os.Create(filepath.Join(at, "f"))
	check(t, err)
	defer f.Close()
	want := 0
	for round := range 5 {
		for range 20 {
			n, err := f.Write(bytes.Repeat([]byte{byte(round)}, 5000))
			check(t, err)
			want += n
		}
		killWithKeeper(t, s, at)
		if _, err := f.Write([]byte("late")); err == nil {
			t.Fatal("a write succeeded without the host")
		}
		s = serve(t, dir)
		info, err := os.Stat(f.Name())
		check(t, err)
		if info.Size() != int64(want) {
			t.Fatalf("round %d: %d bytes after the restart, want %d", round, info.Size(), want)
		}
		if f.Close() == nil {
			t.Error("a written file was closed without an error, although its mount is gone")
		}
		f, err = os.OpenFile(f.Name(), os.O_WRONLY|os.O_APPEND, 0)
		check(t, err)
	}
	check(t, f.Close())
	got, err := os.ReadFile(f.Name())
	check(t, err)
	for i, b := range got {
		if int(b) != i/100_000 {
			t.Fatalf("byte %d is %d, want %d", i, b, i/100_000)
		}
	}
	run(t, s, "umount", at)
	if entries, err := os.ReadDir(at); err != nil || len(entries) > 0 {
		t.Errorf("after umount the folder has %v, %v", entries, err)
	}
}

// TestMount_CpIsAClone: a copy has no data of its own, however long the file is. cp needs
// several calls for more than 4 GiB.
func TestMount_CpIsAClone(t *testing.T) {
	s, _, at := mounted(t)
	const end = 5 << 30
	for _, name := range []string{"file", "disk"} {
		original, copied := filepath.Join(at, name), filepath.Join(sub(t, at, "for-"+name), "copy")
		if name == "disk" {
			run(t, s, "volume", "create", name, "--size", "5G")
		} else {
			check(t, os.WriteFile(original, nil, 0o600))
			check(t, os.Truncate(original, end))
		}
		f, err := os.OpenFile(original, os.O_RDWR, 0)
		check(t, err)
		defer f.Close()
		want := random(8<<20, 1)
		places := []int64{0, 4<<30 - 8192, end - int64(len(want))}
		for _, off := range places {
			_, err = f.WriteAt(want, off)
			check(t, err)
		}
		tool(t, "cp", original, copied)
		var v api.Volume
		check(t, json.Unmarshal([]byte(run(t, s, "volume", "info", "--json", "for-"+name+"/copy")), &v))
		if v.DataBytes == nil || *v.DataBytes > 3*scstore.BlockSize || v.Base != name {
			t.Errorf("the copy of a %s has the base %q and %v bytes of its own", name, v.Base, v.DataBytes)
		}

		// Each goes its own way, also after the other is gone.
		_, err = f.WriteAt([]byte("changed"), 4096)
		check(t, err)
		check(t, os.Remove(original))
		c, err := os.Open(copied)
		check(t, err)
		defer c.Close()
		for _, off := range places {
			got := make([]byte, len(want)+1)
			n, err := c.ReadAt(got, off)
			if off+int64(n) > end || !bytes.Equal(got[:len(want)], want) {
				t.Errorf("the copy of the %s differs at %d: %d bytes, %v", name, off, n, err)
			}
		}
	}
}

// TestMount_ShowsWhatIsStored: holes, zeros, and the blocks that a clone shares, take no space.
func TestMount_ShowsWhatIsStored(t *testing.T) {
	s, _, at := mounted(t)
	stored := func(name string) int64 {
		t.Helper()
		var st syscall.Stat_t
		check(t, syscall.Stat(filepath.Join(at, name), &st))
		return st.Blocks * 512
	}
	f, err := os.Create(filepath.Join(at, "sparse"))
	check(t, err)
	defer f.Close()
	check(t, f.Truncate(1<<30))
	_, err = f.WriteAt(append(bytes.Repeat([]byte{1}, 1<<20), make([]byte, 1<<20)...), 500<<20)
	check(t, err)
	tool(t, "cp", f.Name(), filepath.Join(at, "clone"))
	check(t, os.WriteFile(filepath.Join(at, "empty"), nil, 0o600))
	const trailer = scstore.BlockSize
	for name, want := range map[string]int64{"sparse": 1<<20 + trailer, "clone": trailer, "empty": 0} {
		if got := stored(name); got != want {
			t.Errorf("%s takes %d bytes, want %d", name, got, want)
		}
	}
	// The kernel releases a file some time after it was closed; here, not before the second descriptor is closed.
	reader, err := syscall.Open(f.Name(), syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	check(t, err)
	second, err := syscall.Dup(reader)
	check(t, err)
	syscall.CloseOnExec(second)
	defer syscall.Close(second)
	read := stored("sparse")
	check(t, syscall.Close(reader))
	if closed := stored("sparse"); read != 1<<30 || closed != 1<<20+trailer {
		t.Errorf("the sparse file takes %d bytes while it is read, and %d after that", read, closed)
	}
	archive := filepath.Join(t.TempDir(), "tar")
	tool(t, "tar", "-C", at, "-Scf", archive, "sparse")
	if info, err := os.Stat(archive); err != nil || info.Size() > 2<<20 {
		t.Errorf("the archive of a sparse file with 1 MiB of data has %d bytes, %v", info.Size(), err)
	}
	if list := run(t, s, "volume", "ls"); !strings.Contains(list, "empty") {
		t.Errorf("volume ls leaves out the empty file:\n%s", list)
	}
}

// TestMount_AnEmptyFileIsAVolumeForCommands: what volume ls lists can be described, renamed and removed without a mount, unless a
// host may have data for it.
//
//test:slow
func TestMount_AnEmptyFileIsAVolumeForCommands(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	dir := mountAt(t, s, "b")
	expectFiles := func(want ...string) {
		t.Helper()
		testkit.Eventually(t, fmt.Sprint("the folder has just ", want), func() bool {
			entries, err := os.ReadDir(filepath.Join(dir, "d"))
			check(t, err)
			return slices.EqualFunc(entries, want, func(e os.DirEntry, name string) bool { return e.Name() == name })
		})
	}
	expectRefusal := func(reason string, args ...string) {
		t.Helper()
		if _, err := s.Run(t.Context(), "a", args...); err == nil || !strings.Contains(err.Error(), reason) {
			t.Fatalf("%q: %v; want a refusal with %q", args, err, reason)
		}
	}
	sub(t, dir, "d")
	for _, name := range []string{"d/1", "d/2"} {
		check(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	at(t, s, "a", "volume", "info", "d/1")
	expectRefusal("first written", "volume", "snapshot", "d/1@s")
	at(t, s, "a", "volume", "mv", "d/1", "d/3")
	at(t, s, "a", "volume", "rm", "d/3", "--dry-run")
	expectFiles("2", "3")

	open, err := os.OpenFile(filepath.Join(dir, "d/3"), os.O_WRONLY, 0)
	check(t, err)
	expectRefusal("in use", "volume", "rm", "d/3", "--purge", "--force")
	check(t, open.Close())
	at(t, s, "a", "volume", "rm", "d/3")
	expectFiles("2")

	threeVote(t, s)
	check(t, s.Kill("c"))
	expectRefusal("c1 did not answer", "volume", "rm", "d/2")
	at(t, s, "a", "volume", "rm", "d/2", "--purge")
	expectFiles()
}

// TestMount_AFileGoesToWhoWritesIt: a host that opens a file for writing gets it, unless it is
// open at the host that has it.
//
//test:slow
func TestMount_AFileGoesToWhoWritesIt(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	dirs := map[string]string{}
	for _, site := range []string{"a", "b"} {
		dirs[site] = mountAt(t, s, site)
	}
	open := func(site string) (f *os.File, err error) {
		return os.OpenFile(filepath.Join(dirs[site], "f"), os.O_RDWR|os.O_APPEND, 0)
	}
	check(t, os.WriteFile(filepath.Join(dirs["a"], "f"), []byte("a"), 0o600))
	testkit.Eventually(t, "the other site sees the content", func() bool {
		info, err := os.Stat(filepath.Join(dirs["b"], "f"))
		return err == nil && info.Size() == 1
	})
	var want strings.Builder
	want.WriteString("a")
	for _, site := range []string{"b", "a", "b"} {
		f, err := open(site)
		check(t, err)
		_, err = f.WriteString(site)
		check(t, err)
		want.WriteString(site)
		other := map[string]string{"a": "b", "b": "a"}[site]
		if _, err := open(other); !errors.Is(err, syscall.EBUSY) {
			t.Errorf("open for writing at %s while it is open at %s: %v, want EBUSY", other, site, err)
		}
		testkit.Eventually(t, "host "+other+" says who has the file open", func() bool {
			return strings.Contains(s.Host(other).Said(), fmt.Sprintf("(pid %d) at host %s", os.Getpid(), e2e.HostName(site)))
		})
		got, err := os.ReadFile(f.Name())
		check(t, errors.Join(err, f.Close()))
		if string(got) != want.String() {
			t.Errorf("at %s the file has %q, want %q", site, got, want.String())
		}
	}
}

// TestMount_ShowsVolumesAsWell: properties as extended attributes, and snapshots as files.
func TestMount_ShowsVolumesAsWell(t *testing.T) {
	s, _, at := mounted(t)
	file := filepath.Join(sub(t, at, "d"), "f")
	check(t, os.WriteFile(file, []byte("before"), 0o644))
	run(t, s, "volume", "snapshot", "d/f@one")
	check(t, os.WriteFile(file, []byte("after it"), 0o644))
	past := filepath.Join(at, "d", ".snapshots")
	snapshot := filepath.Join(past, "f@one")
	if got, err := os.ReadFile(snapshot); string(got) != "before" || err != nil {
		t.Errorf("the snapshot has %q, %v", got, err)
	}
	tool(t, "cp", snapshot, filepath.Join(at, "restored"))
	if got := tool(t, "ls", past); strings.TrimSpace(got) != "f@one" {
		t.Errorf("the folder of snapshots has %q", got)
	}
	if got := tool(t, "ls", "-A", filepath.Join(at, "d")); strings.TrimSpace(got) != "f" {
		t.Errorf("the folder has %q, want only the file", got)
	}
	for what, err := range map[string]error{
		"write": os.WriteFile(snapshot, nil, 0o600), "remove": os.Remove(snapshot), "create": os.WriteFile(filepath.Join(past, "x"), nil, 0o600),
		"rename": os.Rename(snapshot, file), "chmod": os.Chmod(snapshot, 0o600),
	} {
		if !errors.Is(err, syscall.EROFS) {
			t.Errorf("%s a snapshot: %v, want EROFS", what, err)
		}
	}

	set := func(name, value string) error { return syscall.Setxattr(file, "user.scstore."+name, []byte(value), 0) }
	check(t, set("placement", "default"))
	for name, want := range map[string]string{"owner": "default/", "head": "1.", "placement": "default async", "residency": "owner, 0 bytes missing"} {
		value := make([]byte, 100)
		n, err := syscall.Getxattr(file, "user.scstore."+name, value)
		if err != nil || !strings.HasPrefix(string(value[:max(n, 0)]), want) {
			t.Errorf("%s is %q, %v; want %q", name, value[:max(n, 0)], err, want)
		}
	}
	if err := set("placement", "nowhere"); !errors.Is(err, syscall.ENOENT) {
		t.Errorf("place at an unknown site: %v, want ENOENT", err)
	}
	if err := set("owner", "default"); !errors.Is(err, syscall.EPERM) {
		t.Errorf("set the owner: %v, want EPERM", err)
	}
}

// TestMount_ByFstab: mount(8) and umount(8) work as for other filesystems.
func TestMount_ByFstab(t *testing.T) {
	dir, at := t.TempDir(), fusefstest.Folder(t, "")
	s := serve(t, dir)
	t.Cleanup(func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) })
	const helper = "/sbin/mount.fuse.scstore"
	folder, err := os.Open(filepath.Dir(helper))
	check(t, err)
	t.Cleanup(func() { check(t, folder.Close()) })
	check(t, syscall.Flock(int(folder.Fd()), syscall.LOCK_EX)) // others may run this test, too
	if err := os.Remove(helper); !errors.Is(err, os.ErrNotExist) {
		check(t, err) // a run that was killed left it
	}
	check(t, os.Symlink(program, helper))
	t.Cleanup(func() { check(t, os.Remove(helper)) })
	fstab := filepath.Join(t.TempDir(), "fstab")
	check(t, os.WriteFile(fstab, []byte(dir+" "+at+" fuse.scstore _netdev 0 0\n"), 0o600))
	for range 2 {
		tool(t, "mount", "-T", fstab, at)
		tool(t, "mount", "-T", fstab, "-a") // is mounted already
		f, err := os.Create(filepath.Join(at, "f"))
		check(t, err)
		_, err = s.Run(t.Context(), "umount", at)
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("(pid %d)", os.Getpid())) {
			t.Errorf("umount in use: %v, want this process in the error", err)
		}
		check(t, f.Close())
		tool(t, "mount", "-o", "remount,ro", at)
		if err := os.Mkdir(filepath.Join(at, "d"), 0o755); !errors.Is(err, syscall.EROFS) {
			t.Errorf("create a folder in a read-only mount: %v, want EROFS", err)
		}
		tool(t, "umount", at)
	}

	// All options are honoured, also after the next start, or refused.
	out, err := toolError(t, "mount", "-t", "fuse.scstore", "-o", "sync", dir, at)
	if err == nil || !strings.Contains(out+err.Error(), "sync") {
		t.Errorf("mount -o sync: %s, %v; want an error", out, err)
	}
	tool(t, "mount", "-t", "fuse.scstore", "-o", "ro,noexec", dir, at)
	for range 2 {
		if found := strings.TrimSpace(tool(t, "findmnt", "-n", "-o", "SOURCE,TARGET,VFS-OPTIONS", "-S", "scstore", "-T", at)); found != "scstore "+at+" ro,nosuid,nodev,noexec,relatime" {
			t.Errorf("mounted is %s", found)
		}
		if err := os.Mkdir(filepath.Join(at, "d"), 0o755); !errors.Is(err, syscall.EROFS) {
			t.Errorf("create a folder in a read-only mount: %v, want EROFS", err)
		}
		check(t, s.Kill())
		s = serve(t, dir)
	}
	// Others may have a mount with this source, so it ends only in a namespace of its own.
	tool(t, "unshare", "--mount", "sh", "-c", "findmnt scstore && umount scstore")
	tool(t, "umount", at)
}

// TestMount_CountsWhatIsUsed: what the file system below reserves for root is free here, too.
func TestMount_CountsWhatIsUsed(t *testing.T) {
	_, dir, at := mounted(t)
	used := func(dir string) int64 {
		var st syscall.Statfs_t
		check(t, syscall.Statfs(dir, &st))
		return int64(st.Blocks-st.Bfree) * st.Frsize
	}
	const others = 512 << 20 // bytes that other programs may write or free meanwhile
	if here, below := used(at), used(dir); here > below+others {
		t.Errorf("%d bytes are used, %d in the file system below", here, below)
	}
}

// Reading the holes would take longer than any test may run.
func TestMount_CpSkipsTheHolesOfASnapshot(t *testing.T) {
	t.Parallel()
	s, _, at := mounted(t)
	const script = `cd "$0"; truncate -s 8T f; printf data | dd of=f bs=1M seek=9000 conv=notrunc,fsync status=none`
	tool(t, "sh", "-ec", script, at)
	run(t, s, "volume", "snapshot", "f@s")
	copied := filepath.Join(fusefstest.Folder(t, "/dev/shm"), "f")
	tool(t, "timeout", "120", "cp", "--sparse=always", filepath.Join(at, ".snapshots/f@s"), copied)
	if got := tool(t, "dd", "if="+copied, "iflag=skip_bytes", "skip=9000M", "bs=4", "count=1", "status=none"); got != "data" {
		t.Errorf("the copy has %q", got)
	}
}
