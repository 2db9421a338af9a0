package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/testkit"
)

// keeperOf returns the process id of the keeper that a host has started.
func keeperOf(t *testing.T, s *e2e.Server) (pid int) {
	t.Helper()
	testkit.Eventually(t, "the mount has a keeper", func() bool {
		out, _ := toolError(t, "pgrep", "--parent", strconv.Itoa(s.PID()), "mount-keeper")
		pid, _ = strconv.Atoi(strings.TrimSpace(out))
		return pid != 0
	})
	return pid
}

func awaitExit(t *testing.T, pid int) {
	t.Helper()
	testkit.Eventually(t, fmt.Sprint("process ", pid, " has ended"), func() bool {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		return err != nil || strings.Contains(string(status), "zombie") && strings.Contains(string(status), "Threads:\t1\n")
	})
}

// killWithKeeper kills both processes, so that the connection of the mount ends.
func killWithKeeper(t *testing.T, s *e2e.Server, at string) {
	t.Helper()
	keeper := keeperOf(t, s)
	check(t, s.Kill())
	killKeeper(t, keeper, at)
}

// killKeeper ends the connection of a mount whose host was killed.
func killKeeper(t *testing.T, keeper int, at string) {
	t.Helper()
	_ = syscall.Kill(keeper, syscall.SIGKILL) // on an older kernel it has ended by itself
	// A notification that waits would keep the keeper from dying. The mount is aborted, and stays because it is busy.
	const onlyPath = 0x200000 // O_PATH
	busy, err := syscall.Open(at, onlyPath|syscall.O_CLOEXEC, 0)
	check(t, err)
	_ = syscall.Unmount(at, syscall.MNT_FORCE)
	check(t, syscall.Close(busy))
	awaitExit(t, keeper)
}

func endHost(t *testing.T, s *e2e.Server, signal syscall.Signal) {
	t.Helper()
	check(t, syscall.Kill(s.PID(), signal))
	<-s.Exited()
	if signal != syscall.SIGKILL && s.ExitCode() != 0 {
		t.Fatalf("the host has not stopped cleanly: %s", s.Said())
	}
}

func isMountPoint(t *testing.T, dir string) bool {
	t.Helper()
	mounts, err := os.ReadFile("/proc/self/mounts")
	check(t, err)
	return strings.Contains(string(mounts), " "+dir+" ")
}

func bindMount(t *testing.T, from string) string {
	t.Helper()
	dir := fusefstest.Folder(t, "")
	check(t, syscall.Mount(from, dir, "", syscall.MS_BIND, ""))
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // the test may have done so
	return dir
}

// kernelResends reports whether a mount survives a crash on this machine.
func kernelResends(t *testing.T) bool {
	t.Helper()
	var major, minor int
	_, err := fmt.Sscanf(tool(t, "uname", "-r"), "%d.%d", &major, &minor)
	check(t, err)
	return major > 6 || major == 6 && minor >= 9
}

// restartSignals returns the ends of a host that its mount survives on this machine.
func restartSignals(t *testing.T) []syscall.Signal {
	if kernelResends(t) {
		return []syscall.Signal{syscall.SIGKILL, syscall.SIGUSR2}
	}
	return []syscall.Signal{syscall.SIGUSR2}
}

func TestMount_ARestartIsOnlyAPause(t *testing.T) {
	s, dir, at := mounted(t)
	u, other := useFiles(t, bindMount(t, sub(t, at, "work"))), useFiles(t, at)
	u.do("ok", `import fcntl; f = os.open("f", os.O_RDWR|os.O_CREAT|os.O_APPEND); os.write(f, b"first"); fcntl.flock(f, fcntl.LOCK_EX)`)
	run(t, s, "volume", "snapshot", "work/f@one")
	u.do("ok", `page = mmap.mmap(f, 5); past = os.open(".snapshots/f@one", os.O_RDONLY); want = b"First"; unlinked = []`,
		`os.mkdir("gone"); gone = os.open("gone", os.O_RDONLY); os.rmdir("gone")`,
		`os.mkdir("d"); names = ["%0100d" % i for i in range(300)]; [open("d/" + n, "w").close() for n in names]`,
		`listing = os.scandir("d"); seen = [next(listing).name for _ in range(5)]; [os.unlink("d/" + n) for n in seen]`)
	u.do("ok", `dated = os.open("dated", os.O_RDWR|os.O_CREAT); os.pwrite(dated, b"this needs a volume", 5 << 20)`)
	for _, signal := range restartSignals(t) {
		u.do("ok", `page[0:1] = b"F"`, `g = os.open("g", os.O_RDWR|os.O_CREAT); os.write(g, b"kept"); os.unlink("g"); unlinked.append(g)`)
		u.do("ok", `os.write(dated, b"more"); os.utime(dated, (7, 7))`)
		endHost(t, s, signal)
		u.do("ok", `os.close(os.dup(g))`)
		u.begin(`os.write(f, b" more"); os.fsync(f); want += b" more"`)
		s = serve(t, dir)
		u.ends("the write that has waited", "ok")
		u.do("ok", `assert open("f", "rb").read() == want`, `assert all(os.pread(g, 9, 0) == b"kept" for g in unlinked)`,
			`assert os.pread(past, 9, 0) == b"first"`, `assert os.fstat(gone).st_nlink == 0`, `assert os.fstat(dated).st_mtime == 7`)
		other.do("EAGAIN", `import fcntl; fcntl.flock(open("work/f"), fcntl.LOCK_EX|fcntl.LOCK_NB)`)
	}
	u.do("ok", `assert seen + [e.name for e in listing] == names`)
	if _, err := s.Run(t.Context(), "volume", "rm", "work/f"); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("remove a file that is still open: %v", err)
	}
	if _, err := s.Run(t.Context(), "umount", at); err == nil {
		t.Error("a mount in use was unmounted")
	}
	if said, _ := s.Run(t.Context(), "doctor"); strings.Contains(said, "a restart and a crash") != kernelResends(t) {
		t.Errorf("doctor says:\n%s", said)
	}
}

func TestMount_LeavesNothingBehind(t *testing.T) {
	type host struct {
		*e2e.Server
		dir, at string
	}
	for name, end := range map[string]func(*testing.T, host){
		"a stop": func(t *testing.T, h host) {
			u := useFiles(t, h.at)
			u.do("ok", `f = os.open("f", os.O_RDWR|os.O_CREAT)`)
			check(t, h.Stop())
			u.do("ENOTCONN", `os.write(f, b"late")`)
			u.do("ok", fmt.Sprintf(`assert os.system("%s version >&2") == 0`, program))
		},
		"scstore umount after a bind mount": func(t *testing.T, h host) {
			bound := bindMount(t, h.at)
			if _, err := h.Run(t.Context(), "umount", h.at); err == nil || !strings.Contains(err.Error(), bound) || !isMountPoint(t, h.at) {
				t.Errorf("unmount with a bind mount: %v", err)
			}
			tool(t, "umount", bound)
			run(t, h.Server, "umount", h.at)
		},
		"umount": func(t *testing.T, h host) { tool(t, "umount", h.at) },
		"scstore umount after an abort": func(t *testing.T, h host) {
			u := useFiles(t, h.at)
			u.do("ok", "pass")
			_ = syscall.Unmount(h.at, syscall.MNT_FORCE) // it is busy
			if said, _ := h.Run(t.Context(), "doctor"); !strings.Contains(said, "aborted") {
				t.Errorf("doctor says:\n%s", said)
			}
			run(t, h.Server, "mount", h.at)
			tool(t, "touch", filepath.Join(h.at, "f"))
			run(t, h.Server, "umount", h.at)
		},
		"umount while the host is down": func(t *testing.T, h host) {
			endHost(t, h.Server, syscall.SIGUSR2)
			_, _ = toolError(t, "timeout", "0.2", "ls", h.at) // it waits, and can be ended
			tool(t, "umount", h.at)                           // this fails if it has waited until the keeper gave up
		},
		"scstore umount while the host is down": func(t *testing.T, h host) {
			endHost(t, h.Server, syscall.SIGUSR2)
			_, _ = toolError(t, "timeout", "0.2", "ls", h.at) // the keeper has noticed the stop when this ends
			if _, err := serve(t, t.TempDir()).Run(t.Context(), "mount", h.at); err == nil {
				t.Error("another store has taken the folder")
			}
			run(t, h.Server, "umount", h.at)
			serve(t, h.dir)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, dir, at := mounted(t)
			keeper := keeperOf(t, s)
			end(t, host{s, dir, at})
			awaitExit(t, keeper)
			if isMountPoint(t, at) {
				t.Error("the mount is still there")
			}
		})
	}
}

func TestMount_GetsAnotherKeeper(t *testing.T) {
	s, dir, at := mounted(t)
	u := useFiles(t, at)
	u.do("ok", `f = os.open("f", os.O_RDWR|os.O_CREAT); os.write(f, b"first")`)
	first := keeperOf(t, s)
	check(t, syscall.Kill(first, syscall.SIGKILL))
	testkit.Eventually(t, "there is another keeper", func() bool { return keeperOf(t, s) != first })
	second := keeperOf(t, s)
	endHost(t, s, syscall.SIGUSR2)

	upgraded := filepath.Join(t.TempDir(), "scstore")
	tool(t, "cp", program, upgraded)
	s = serveProgram(t, upgraded, dir)
	testkit.Eventually(t, "the keeper runs the new program", func() bool {
		runs, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", second))
		return runs == upgraded
	})
	endHost(t, s, syscall.SIGUSR2)
	serveProgram(t, upgraded, dir)
	u.do("ok", `os.write(f, b" more"); assert open("f").read() == "first more"`)
}

func serveProgram(t *testing.T, binary, dir string, args ...string) *e2e.Server {
	t.Helper()
	s, err := e2e.Serve(observed(t), binary, dir, args...)
	check(t, err)
	t.Cleanup(func() { check(t, s.Kill()) })
	return s
}

// mountedWithFailpoints returns a function that starts a host with a mount, and one that arms a fail point of it.
func mountedWithFailpoints(t *testing.T) (at string, start func() *e2e.Server, arm func(point, what string) (hit string)) {
	binary, err := programWithFailpoints()
	check(t, err)
	dir, points, at := t.TempDir(), t.TempDir(), fusefstest.Folder(t, "")
	t.Cleanup(func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) }) // a host that was killed left it
	t.Setenv("SCSTORE_FAILPOINTS", points)
	start = func() *e2e.Server { return serveProgram(t, binary, dir, "--mount", at) }
	return at, start, func(point, what string) string {
		check(t, os.WriteFile(filepath.Join(points, point), []byte(what), 0o600))
		return filepath.Join(points, point+".hit")
	}
}

// unrepeatable are calls whose second effect would be an error or wrong content, each with a check of the first.
var unrepeatable = [][2]string{
	{`f = os.open("a", os.O_RDWR|os.O_CREAT|os.O_EXCL|os.O_APPEND)`, `os.listdir() == ["a"]`},
	{`os.write(f, b"once")`, `open("a").read() == "once"`},
	{`os.link("a", "b")`, `os.stat("a").st_nlink == 2`},
	{`os.rename("b", "c")`, `sorted(os.listdir()) == ["a", "c"]`},
	{`os.mkdir("d")`, `os.path.isdir("d")`},
	{`assert ctypes.CDLL(None).renameat2(-100, b"c", -100, b"d", 2) == 0`, `[e.name for e in os.scandir() if e.is_dir()] == ["c"]`},
	{`os.symlink("a", "e")`, `os.readlink("e") == "a"`},
	{`os.setxattr("a", "user.x", b"1", os.XATTR_CREATE)`, `os.getxattr("a", "user.x") == b"1"`},
	{`os.removexattr("a", "user.x")`, `not os.listxattr("a")`},
	{`os.rmdir("c")`, `sorted(os.listdir()) == ["a", "d", "e"]`},
	{`os.unlink("d")`, `sorted(os.listdir()) == ["a", "e"]`},
}

//test:slow
func TestMount_ARepeatedRequestTakesEffectOnce(t *testing.T) {
	at, start, arm := mountedWithFailpoints(t)
	s := start()
	for _, point := range []string{"mount:intended", "mount:changed"} {
		u := useFiles(t, sub(t, at, point))
		u.do("ok", "import ctypes")
		for _, call := range unrepeatable {
			arm(point, "kill")
			u.begin(call[0])
			<-s.Exited()
			s = start()
			u.ends(call[0], "ok")
			u.do("ok", "assert "+call[1])
		}
	}
}

// holdAndRestart restarts the host in the middle of each unrepeatable call, which the ledger then has.
func holdAndRestart(t *testing.T, u fileUser, s *e2e.Server, start func() *e2e.Server, arm func(point, what string) string) *e2e.Server {
	t.Helper()
	u.do("ok", "import ctypes")
	for _, call := range unrepeatable {
		hit := arm("mount:changed", "hold")
		u.begin(call[0])
		testkit.Eventually(t, "the request is held", func() bool { _, err := os.Stat(hit); return err == nil })
		endHost(t, s, syscall.SIGUSR2)
		check(t, os.Remove(hit))
		s = start()
		u.ends(call[0], "ok")
		u.do("ok", "assert "+call[1])
	}
	return s
}

//test:slow
func TestMount_ARequestThatIsHandedOverTakesEffectOnce(t *testing.T) {
	at, start, arm := mountedWithFailpoints(t)
	s := start()
	holdAndRestart(t, useFiles(t, at), s, start, arm)
}

// TestKernelMount_Debian12 has a real kernel of this kind, in which no request can be held at a chosen point.
//
//test:slow
func TestMount_WithAKernelThatCannotResend(t *testing.T) {
	at, start, arm := mountedWithFailpoints(t)
	arm("kernel-cannot-resend", "plant")
	s := start()
	u := useFiles(t, at)
	s = holdAndRestart(t, u, s, start, arm)
	arm("mount:intended", "kill")
	u.do("ECONNABORTED", `os.write(f, b" lost")`)
	<-s.Exited()
	start()
	useFiles(t, at).do("ok", `assert open("a").read() == "once"`)
}

//test:slow
func TestMount_AFileThatChangedMeanwhileGivesErrors(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	a, b := mountAt(t, s, "a"), mountAt(t, s, "b")
	old, there := useFiles(t, a), useFiles(t, b)
	for _, name := range []string{"taken", "removed", "kept"} {
		old.do("ok", fmt.Sprintf(`%s = f = os.open(%[1]q, os.O_RDWR|os.O_CREAT); os.write(f, b"first"); os.fsync(f)`, name))
		at(t, s, "a", "placement", "set", name, "--replicas", "a,b")
		waitCurrent(t, s, "a", name, "b")
	}
	for _, name := range []string{"rolled", "same"} {
		there.do("ok", fmt.Sprintf(`f = open(%q, "wb", 0); f.write(b"older"); os.fsync(f)`, name))
		at(t, s, "b", "volume", "snapshot", name+"@older")
		there.do("ok", `f.seek(0); f.write(b"first"); os.fsync(f); f.close()`)
		old.do("ok", fmt.Sprintf(`%s = f = os.open(%[1]q, os.O_RDONLY); assert os.pread(f, 9, 0) == b"first"`, name))
	}
	old.do("ok", `reader = os.open("taken", os.O_RDONLY); os.write(taken, b" lost")`)

	back := lose(t, s, "a", "killed")
	promote(t, s, "taken", "b")
	there.do("ok", `f = open("taken", "wb", 0); f.write(b"other"); os.fsync(f); f.close()`)
	promote(t, s, "removed", "b")
	at(t, s, "b", "volume", "rm", "removed", "--force")
	at(t, s, "b", "volume", "rollback", "rolled@older", "--force")
	old.begin(`os.fsync(taken)`)
	back()
	old.ends("the fsync that has waited", "EIO")
	fresh := useFiles(t, a)
	for range 2 {
		old.do("EIO", `os.write(taken, b"old")`, `os.pread(reader, 9, 0)`, `os.pread(rolled, 9, 0)`, `os.write(removed, b"old")`)
		old.do("ok", `os.pwrite(kept, b"F", 0); os.fsync(kept)`, `assert os.pread(same, 9, 0) == b"first"`)
		fresh.do("ok", `f = os.open("taken", os.O_RDWR); assert os.pread(f, 9, 0) == b"other"`)
		old.do("EIO", `os.pread(taken, 9, 0)`)
		there.do("EBUSY", `os.open("kept", os.O_RDWR)`)
		back = lose(t, s, "a", "killed")
		old.do("EIO", `os.close(os.dup(taken))`)
		back()
		fresh.do("ok", `os.pwrite(f, b"other", 0); os.fsync(f)`)
	}
}

//test:slow
func TestMount_AThrottledFileDelaysNoOther(t *testing.T) {
	t.Run("many requests", func(t *testing.T) { besideThrottled(t, "--rw=randrw --io_size=4m", 900) })
	t.Run("many bytes", func(t *testing.T) { besideThrottled(t, "--rw=write --bs=1m --io_size=700m", 600) })
}

// besideThrottled uses a file while another one has more requests queued than it could finish within the test's patience.
func besideThrottled(t *testing.T, load string, queued float64) {
	s, _, at := mounted(t)
	run(t, s, "volume", "create", "slow", "--size", "1G")
	run(t, s, "volume", "create", "fast", "--size", "64M")
	run(t, s, "limit", "set", "slow", "--iops", "1")
	const job = `subprocess.%s("fio --name=j --filename=%s --ioengine=libaio --direct=1 --iodepth=1024 --output=log %s".split())`
	u := useFiles(t, at)
	store := filepath.Dir(s.Socket())
	idle := metric(t, store, "go_goroutines")
	u.do("ok", "import subprocess", "slow = "+fmt.Sprintf(job, "Popen", "slow", load))
	testkit.Eventually(t, "the requests wait", func() bool { return metric(t, store, "go_goroutines") > idle+queued })
	u.do("ok", fmt.Sprintf(job, "check_call", "fast", "--rw=randrw --io_size=4m"), "assert slow.poll() is None")
	endHost(t, s, syscall.SIGUSR2)
	run(t, serve(t, store), "limit", "set", "slow", "--iops", "100000")
	u.do("ok", "assert slow.wait() == 0")
}

//test:slow
func TestMount_NoFsyncSucceedsAcrossAnErrorOfTheDisk(t *testing.T) {
	s, dir, at := mounted(t)
	run(t, s, "volume", "create", "mine", "--size", "1M")
	run(t, s, "volume", "create", "other", "--size", "1M")
	u := useFiles(t, at)
	u.do("ok", `f = os.open("mine", os.O_RDWR); os.write(f, b"not synced")`)
	tool(t, "chattr", "-R", "+i", filepath.Join(dir, "segments"))
	_, err := toolError(t, "qemu-io", "-f", "raw", "-c", "write 0 4k", s.URL("other"))
	tool(t, "chattr", "-R", "-i", filepath.Join(dir, "segments"))
	if err == nil {
		t.Fatal("the disk has not failed")
	}
	check(t, s.Kill())
	serve(t, dir)
	u.do("EIO", `os.fsync(f)`, `os.write(f, b"more")`, `os.close(f)`)
	u.do("ok", `f = os.open("mine", os.O_RDWR); os.write(f, b"again"); os.fsync(f)`)
}

//test:slow
func TestMount_EndsIfItsStoreWasPutBack(t *testing.T) {
	s, dir, at := mounted(t)
	run(t, s, "volume", "create", "f", "--size", "1M")
	endHost(t, s, syscall.SIGUSR2)
	older := t.TempDir()
	tool(t, "rsync", "-aS", dir+"/", older)
	s = serve(t, dir)
	u := useFiles(t, at)
	u.do("ok", `f = os.open("f", os.O_RDWR); os.write(f, b"newer"); os.fsync(f)`)
	endHost(t, s, syscall.SIGUSR2)
	tool(t, "rsync", "-aSI", "--delete", older+"/", dir)
	serve(t, dir)
	u.do("ENOTCONN", `os.fsync(f)`)
	tool(t, "cmp", "--bytes=5", "/dev/zero", filepath.Join(at, "f"))
}

// The write fails as a whole, because it ends after the disk.
func TestMount_ForgetsTheBytesOfARefusedWrite(t *testing.T) {
	s, _, at := mounted(t)
	run(t, s, "volume", "create", "f", "--size", "1M")
	u := useFiles(t, at)
	u.do("ok", `f = os.open("f", os.O_RDWR); last = (1 << 20) - 4096; page = mmap.mmap(f, 0); page[last]`)
	u.do("EFBIG", `os.pwrite(f, b"Z" * 8192, last)`)
	u.do("ok", `while page[last]: os.sched_yield()`)
}

//test:slow
func TestMount_DoctorTellsIfAStartCannotRestoreIt(t *testing.T) {
	s, dir, at := mounted(t)
	check(t, s.Stop())
	check(t, os.Remove(at))
	if said, _ := serve(t, dir).Run(t.Context(), "doctor"); !strings.Contains(said, "no such directory") {
		t.Errorf("doctor says:\n%s", said)
	}
}

// The user gets a device node of its own, because that of this machine may be for root only.
//
//test:slow
func TestMount_OfAnotherUserThanRootGoesOn(t *testing.T) {
	const asUser = `start() {
	: >log; ./scstore serve --dir store --mount at 2>log 3>&- & until grep -q ready log; do kill -0 $!; sleep 0.1; done
}
start; exec 3>>at/f; echo first >&3
kill -USR2 $!; wait $!; start; echo second >&3; cat at/f
kill $!; wait $!; ls -A at`
	const prepare = `cd "$0"; mkdir at dev; cp "$1" scstore; chown -R nobody .
mount -t tmpfs dev dev; mknod -m 666 dev/fuse c 10 229; mount --bind dev/fuse /dev/fuse
setpriv --reuid nobody --regid nogroup --clear-groups sh -ec "$2"`
	got := tool(t, "unshare", "--mount-proc", "--pid", "--kill-child", "sh", "-ec", prepare, fusefstest.Folder(t, ""), program, asUser)
	if got != "first\nsecond\n" {
		t.Errorf("the file and then the folder have %q", got)
	}
}
