package e2e_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

// obeying runs each line as Python, and answers with "ok" or the name of the errno.
const obeying = `import errno, mmap, os, sys
os.chdir(sys.argv[1])
for line in sys.stdin:
    try: exec(line); print("ok", flush=True)
    except OSError as e: print(errno.errorcode[e.errno], flush=True)
    except Exception as e: print(repr(e), flush=True)`

// fileUser is a program that keeps files of a mount open. The test must not: each of its children would close them,
// and wait for a host that is frozen.
type fileUser struct {
	t       *testing.T
	in      io.Writer
	answers chan string
}

func useFiles(t *testing.T, dir string) fileUser {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "python3", "-c", obeying, dir)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	check(t, err)
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	u := fileUser{t, in, make(chan string, 1)}
	go func() {
		defer close(u.answers)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			u.answers <- lines.Text()
		}
	}()
	t.Cleanup(func() { _ = cmd.Wait() }) // it was killed
	return u
}

func (u fileUser) begin(line string) {
	u.t.Helper()
	_, err := fmt.Fprintln(u.in, line)
	check(u.t, err)
}

func (u fileUser) ends(line, want string) {
	u.t.Helper()
	testkit.Eventually(u.t, line+" returns", func() bool { return len(u.answers) > 0 })
	if got := <-u.answers; got != want {
		u.t.Errorf("%s: %s, want %s", line, got, want)
	}
}

func (u fileUser) do(want string, lines ...string) {
	u.t.Helper()
	for _, line := range lines {
		u.begin(line)
		u.ends(line, want)
	}
}

//test:slow
func TestMount_AFencedWriterStaysFenced(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ mode, how string }{{"sync", frozen}, {"sync", cutOff}, {"async", cutOff}} {
		t.Run(c.mode+" "+c.how, func(t *testing.T) {
			t.Parallel()
			fenceWriter(t, c.mode, c.how)
		})
	}
}

// fenceWriter lets site b take a file over that programs at site a have open.
func fenceWriter(t *testing.T, mode, how string) {
	t.Helper()
	sync := mode == "sync"
	limit := map[bool]string{true: "--degrade-after", false: "--max-loss"}[sync]
	s := startSites(t, 4*time.Millisecond, 0)
	a, b := mountAt(t, s, "a"), mountAt(t, s, "b")
	has := func(dir, want string) {
		t.Helper()
		if got := tool(t, "cat", filepath.Join(dir, "f")); got != want {
			t.Errorf("the file has %q, want %q", got, want)
		}
	}
	owned := func(site, host string) {
		t.Helper()
		waitVolume(t, s, site, "f", func(w api.Where) bool { return w.Owner == host })
	}
	old, waiting := useFiles(t, a), useFiles(t, a)
	old.do("ok", `f = os.open("f", os.O_RDWR|os.O_CREAT); os.write(f, b"first "); os.fsync(f)`, `open("other", "w").write("other")`)
	at(t, s, "a", "placement", "set", "f", "--replicas", "a,b", "--mode", mode, "--failover", "auto", "--lease", "8s", limit, "5m")
	waitGuarded(t, s, "a", "f", sync)
	old.do("ok", `log = os.open("f", os.O_WRONLY|os.O_APPEND); reader = os.open("f", os.O_RDONLY); page = mmap.mmap(f, 6)`)
	waiting.do("ok", `f = os.open("f", os.O_WRONLY)`)

	old.do("ok", `os.write(f, b"synced"); os.fsync(f)`)
	if !sync { // else b has bytes and length by now
		waitCurrent(t, s, "a", "f", "b")
	}
	back := lose(t, s, "a", cutOff)
	old.do("ok", `os.write(f, b" lost"); page[0:1] = b"X"`)
	thaw := func() {}
	if how == frozen {
		thaw = lose(t, s, "a", frozen)
	}
	if !sync { // its fsync waits only for the lease
		owned("b", "b1")
	}
	waiting.begin(`os.fsync(f)`)
	owned("b", "b1")
	has(b, "first synced")
	tool(t, "sh", "-ec", `printf " at b" >>"$0"; sync "$0"`, filepath.Join(b, "f"))
	if len(waiting.answers) > 0 {
		t.Error("an fsync has returned without the other site, and without a lease")
	}
	back()
	thaw()
	waiting.ends("the fsync that waited", "EIO")
	changes := []string{
		`os.fsync(f)`, `os.fsync(f)`, `os.fdatasync(reader)`, `os.pwrite(f, b"old", 0)`, `os.write(log, b"old")`, `os.ftruncate(f, 1)`, `os.posix_fallocate(f, 0, 99)`,
		`os.copy_file_range(os.open("other", os.O_RDONLY), f, 5, 0, 0)`, `os.close(os.dup(f))`,
	}
	old.do("EIO", changes...)
	testkit.Eventually(t, "the former owner reads from the new one", func() bool { return tool(t, "cat", filepath.Join(a, "f")) == "first synced at b" })
	old.do("ok", `assert os.pread(reader, 99, 0) == b"first synced at b"`)
	old.do("EIO", changes...)
	has(b, "first synced at b")
	if v, err := s.Volume(t.Context(), "b", "f"); err != nil || v.Where.Owner != "b1" {
		t.Fatalf("the old program has taken the volume back: %+v, %v", v.Where, err)
	}

	fresh := useFiles(t, a)
	fresh.do("ok", `f = os.open("f", os.O_RDWR|os.O_APPEND); os.write(f, b" again"); os.fsync(f)`, `page = mmap.mmap(f, 6); page[0]`)
	owned("a", "a1")
	old.do("EIO", `page[0:1] = b"X"; page.flush()`) // which the kernel sends through the newest mapping
	old.do("EIO", changes...)
	has(a, "first synced at b again")
	if said := s.Host("a").Said(); !strings.Contains(said, "open the file again") {
		t.Error("the host does not say why it refuses")
	}
}

//test:slow
func TestMount_AWriterOutlastsAMoveAndNoPromote(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	a := mountAt(t, s, "a")
	u := useFiles(t, a)
	u.do("ok", `f = os.open("f", os.O_RDWR|os.O_CREAT); os.write(f, b"first"); os.fsync(f)`)
	at(t, s, "a", "placement", "set", "f", "--replicas", "a,b")
	u.do("ok", `os.write(f, b" moved")`)
	move(t, s, "a", "f", "b")
	u.do("ok", `os.fsync(f)`, `os.write(f, b" back"); os.fsync(f)`, `os.close(os.dup(f))`)
	waitCurrent(t, s, "a", "f", "b")

	back := lose(t, s, "a", cutOff)
	u.do("ok", `os.write(f, b" lost")`)
	promote(t, s, "f", "b")
	back()
	waitVolume(t, s, "a", "f", func(w api.Where) bool { return len(w.Branches) > 0 })
	u.do("EIO", `os.fsync(f)`, `os.write(f, b" old")`, `os.close(f)`)
	if got := tool(t, "cat", filepath.Join(a, "f")); got != "first moved back" {
		t.Errorf("the file has %q", got)
	}
}

//test:slow
func TestMount_AFileThatWasBeingWrittenIsListedWithItsLengthAfterAPromote(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 1e9)
	here, there, want := mountAt(t, s, "a"), mountAt(t, s, "b"), random(300_001, 1)
	check(t, os.WriteFile(filepath.Join(here, "log"), want[:10], 0o600))
	at(t, s, "a", "placement", "set", "log", "--replicas", "a,b", "--mode", "sync", "--degrade-after", "never")
	waitVolume(t, s, "a", "log", inSyncAtTwoSites)
	f, err := os.OpenFile(filepath.Join(here, "log"), os.O_WRONLY|os.O_APPEND, 0)
	check(t, err)
	defer f.Close()
	_, err = f.Write(want[10:])
	check(t, err)
	check(t, f.Sync())
	killWithKeeper(t, s.Host("a"), here)
	testkit.Wait{Limit: time.Minute}.Until(t, "the file is promoted", func() bool {
		_, err := s.Host("c").Run(t.Context(), "volume", "promote", "log", "--to", "b")
		return err == nil
	})
	for _, dir := range []string{mountAt(t, s, "c"), there} {
		testkit.Eventually(t, "the file is listed with its length", func() bool {
			info, err := os.Stat(filepath.Join(dir, "log"))
			return err == nil && info.Size() == int64(len(want))
		})
	}
}
