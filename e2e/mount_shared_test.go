package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// storeAndWrite stores through a mapping in one process, while another one writes other bytes of that page. It prints
// how many of the writes are gone.
const storeAndWrite = `import mmap, os, sys
name, n = sys.argv[1], 2000
with open(name, "wb") as f: f.write(bytes(4096))
mapped = os.open(name, os.O_RDWR)
page = mmap.mmap(mapped, 4096)
if os.fork() == 0:
    fd = os.open(name, os.O_WRONLY)
    for i in range(n): os.pwrite(fd, b"w", 2048 + i)
    os._exit(0)
while os.waitpid(-1, os.WNOHANG)[0] == 0:
    for i in range(200): page[i] = 1
page.flush(); os.fsync(mapped); page.close()
print(n - open(name, "rb").read().count(b"w"))`

func TestMount_AMappingUndoesNoWrite(t *testing.T) {
	t.Parallel()
	_, _, at := mounted(t)
	if lost := tool(t, "python3", "-c", storeAndWrite, filepath.Join(at, "f")); lost != "0\n" {
		t.Errorf("writes that are gone: %s", lost)
	}
}

func TestMount_AWriterSeesWhatNBDWrites(t *testing.T) {
	t.Parallel()
	s, _, at := mounted(t)
	run(t, s, "volume", "create", "disk", "--size", "4M")
	f, err := os.OpenFile(filepath.Join(at, "disk"), os.O_RDWR, 0)
	check(t, err)
	defer f.Close()
	for seed := range uint64(3) {
		want, got := content(t, s, "disk", seed), make([]byte, mib)
		testkit.Eventually(t, "the open file has the new content", func() bool {
			_, err := f.ReadAt(got, 0)
			return err == nil && bytes.Equal(got, want)
		})
	}
}

func TestMount_TarReadsACloneWithoutOwnBlocks(t *testing.T) {
	t.Parallel()
	s, _, at := mounted(t)
	run(t, s, "volume", "create", "disk", "--size", "1M")
	want := content(t, s, "disk", 1)
	run(t, s, "volume", "snapshot", "disk@s")
	run(t, s, "volume", "clone", "disk@s", "clone")
	if got := tool(t, "sh", "-c", `tar -C "$0" -Scf - clone | tar -xOf -`, at); got != string(want) {
		t.Error("tar --sparse has stored other bytes")
	}
}

func appendTo(name, text string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

func TestMount_OneFileAtTwoHosts(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	a, b := mountAt(t, s, "a"), mountAt(t, s, "b")
	becomes := func(t *testing.T, name string, want ...string) {
		t.Helper()
		for _, dir := range []string{a, b} {
			var got []byte
			testkit.Wait{Explain: func() { t.Logf("it has %q", got) }}.Until(t, name+" has all lines", func() bool {
				got, _ = os.ReadFile(filepath.Join(dir, name))
				return slices.Contains(want, string(got))
			})
		}
	}
	t.Run("opened while it was empty", func(t *testing.T) {
		early, err := os.OpenFile(b+"/log", os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
		check(t, err)
		defer early.Close()
		check(t, appendTo(a+"/log", "a\n"))
		got := make([]byte, 2)
		testkit.Eventually(t, "the line is read", func() bool { n, _ := early.ReadAt(got, 0); return n == 2 })
		if string(got) != "a\n" {
			t.Errorf("read %q", got)
		}
		_, err = early.WriteString("b\n")
		check(t, errors.Join(err, early.Close()))
		becomes(t, "log", "a\nb\n")
	})
	t.Run("appended to after the other", func(t *testing.T) {
		if got := tool(t, "sh", "-ec", `exec 4>>$1/both; echo a >>$0/both; sync $0/both; echo b >&4; sync $1/both; cat $1/both`, a, b); got != "a\nb\n" {
			t.Errorf("it has %q", got)
		}
	})
	t.Run("created at once", func(t *testing.T) {
		for i := range testkit.Cases(5, 60) {
			var both errgroup.Group
			for dir, line := range map[string]string{a: "a\n", b: "b\n"} {
				both.Go(func() (err error) {
					for err = syscall.EBUSY; errors.Is(err, syscall.EBUSY); { // while the other one has it open
						err = appendTo(fmt.Sprint(dir, "/", i), line)
					}
					return err
				})
			}
			check(t, both.Wait())
			becomes(t, fmt.Sprint(i), "a\nb\n", "b\na\n")
		}
	})
	t.Run("replaced by rename", func(t *testing.T) {
		check(t, appendTo(a+"/config", "old\n"))
		becomes(t, "config", "old\n")
		replaced := make(chan error, 1)
		go func() {
			_, err := e2e.Output(t.Context(), "sh", "-ec", `cd $0; for i in $(seq $1); do echo new >next; mv next config; done`, a, fmt.Sprint(testkit.Cases(20, 200)))
			replaced <- err
		}()
		for len(replaced) == 0 && !t.Failed() {
			if got, err := os.ReadFile(b + "/config"); err != nil || string(got) != "old\n" && string(got) != "new\n" {
				t.Errorf("read %q, %v", got, err)
			}
		}
		check(t, <-replaced)
	})
}

func TestMount_ComesBackBesideAVM(t *testing.T) {
	t.Parallel()
	s, dir, at := mounted(t)
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	run(t, s, "volume", "create", "disk", "--size", "1M")
	run(t, s, "vm", "create", "m", "--volume", "disk", "--memory", "32M")
	run(t, s, "vm", "start", "m")
	open, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", processes(t, dir)[0]))
	check(t, err)
	for _, fd := range open {
		to, _ := os.Readlink(fd)
		if filepath.IsAbs(to) && !strings.HasPrefix(to, dir+"/vms/") && !strings.HasPrefix(to, "/memfd:") && !slices.Contains([]string{"/dev/null", "/dev/urandom", "/dev/kvm"}, to) {
			t.Fatalf("QEMU has %s open", to)
		}
	}
	check(t, s.Kill())
	serve(t, dir)
	tool(t, "stat", at+"/disk")
}

// TestMount_ReplacesOneThatAVMKeepsOpen: VMs that release 0.2 has started still have the device of its mount.
//
//test:slow
func TestMount_ReplacesOneThatAVMKeepsOpen(t *testing.T) {
	t.Parallel()
	at := t.TempDir()
	device, err := syscall.Open("/dev/fuse", syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	check(t, err)
	defer syscall.Close(device)
	check(t, syscall.Mount("scstore", at, "fuse.scstore", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", device)))
	t.Cleanup(func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) }) // unless the host has done it
	serve(t, t.TempDir(), "--mount", at)
	check(t, os.WriteFile(at+"/f", nil, 0o600))
}

// Site b has no copy. It reads the snapshots in the wrong order, beside a program that has the file itself open.
func TestMount_ReadsSnapshotsAtAnyHost(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	writer, reader := useFiles(t, mountAt(t, s, "a")), useFiles(t, mountAt(t, s, "b"))
	const versions = `version = lambda n: bytes([n]) * (n * 1_500_000)`
	writer.do("ok", versions, `f = os.open("f", os.O_RDWR|os.O_CREAT)`)
	for _, n := range []string{"1", "2"} {
		writer.do("ok", "os.pwrite(f, version("+n+"), 0); os.fsync(f)")
		at(t, s, "a", "volume", "snapshot", "f@"+n)
	}
	writer.do("ok", `os.pwrite(f, version(3), 0); os.fsync(f)`)
	at(t, s, "b", "volume", "info", "f@2") // b knows of it when this returns
	reader.do("ok", versions, `live = open("f", "rb", 0); second = open(".snapshots/f@2", "rb", 0)`,
		`changed = os.fstat(live.fileno()).st_ctime_ns`,
		`assert open(".snapshots/f@1", "rb").read() == version(1)`, `assert live.read() == version(3)`)
	writer.do("ok", `os.pwrite(f, version(4), 0)`)
	reader.do("ok", `assert open("f", "rb").read() == version(4)`, `assert os.fstat(live.fileno()).st_ctime_ns > changed`,
		`assert second.read() == version(2)`)
}

//test:slow
func TestMount_AForcedRemovalEndsTheReadersOfASnapshot(t *testing.T) {
	t.Parallel()
	s := startSites(t, 2*time.Millisecond, 0)
	writer, reader := useFiles(t, mountAt(t, s, "a")), useFiles(t, mountAt(t, s, "b"))
	writer.do("ok", `f = os.open("f", os.O_RDWR|os.O_CREAT)`, `os.pwrite(f, b"x" * 8_000_000, 0); os.fsync(f)`)
	at(t, s, "a", "volume", "snapshot", "f@1")
	at(t, s, "b", "volume", "info", "f@1") // b knows of it when this returns
	reader.do("ok", `old = os.open(".snapshots/f@1", os.O_RDONLY)`, `assert os.pread(old, 1, 0) == b"x"`)
	at(t, s, "a", "volume", "rm", "f@1", "--force")
	reader.do("EIO", `os.pread(old, 1, 7_000_000)`) // far behind what the kernel has read ahead
}
