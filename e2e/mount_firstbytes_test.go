package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// sitesWithFailpoints starts three sites, and returns a function that arms a fail point of one.
func sitesWithFailpoints(t *testing.T) (s *e2e.Sites, arm func(site, point, what string) (hit string)) {
	t.Helper()
	binary, err := programWithFailpoints()
	check(t, err)
	points := t.TempDir()
	env := func(site string) []string { return []string{"SCSTORE_FAILPOINTS=" + filepath.Join(points, site)} }
	s = openSites(t, e2e.SitesOptions{Binary: binary, RTT: 4 * time.Millisecond, Env: env})
	return s, func(site, point, what string) string {
		check(t, os.MkdirAll(filepath.Join(points, site), 0o700))
		check(t, os.WriteFile(filepath.Join(points, site, point), []byte(what), 0o600))
		return filepath.Join(points, site, point+".hit")
	}
}

// awaitName waits until a name has reached the host of a program, or has gone there.
func (u fileUser) awaitName(name string, exists bool) {
	u.t.Helper()
	u.do("ok", fmt.Sprintf("while os.path.lexists(%q) != %d: __import__('time').sleep(0.02)", name, map[bool]int{true: 1}[exists]))
}

// Site b is restarted while only it has the first bytes of two files.
//
//test:slow
func TestMount_TheFirstBytesOfAFileObeyItsFence(t *testing.T) {
	t.Parallel()
	s, arm := sitesWithFailpoints(t)
	a, b := useFiles(t, mountAt(t, s, "a")), useFiles(t, mountAt(t, s, "b"))
	b.do("ok", `empty = os.open("empty", os.O_RDWR|os.O_CREAT); os.fsync(empty)`)
	held := arm("b", "files:settling", "hold")
	b.do("ok", `kept = os.open("kept", os.O_RDWR|os.O_CREAT); os.write(kept, b"first")`,
		`taken = os.open("taken", os.O_RDWR|os.O_CREAT); os.write(taken, b"the older bytes")`)
	a.awaitName("taken", true)
	testkit.Eventually(t, "the volumes are held back", func() bool { _, err := os.Stat(held); return err == nil })
	endHost(t, s.Host("b"), syscall.SIGUSR2)
	back := lose(t, s, "b", killed)
	wantOnlyNewFilesLost(t, s, "kept", "taken")
	a.do("EIO", `open("kept").read()`, `open("kept", "a").write("second")`, `open("taken", "w")`)
	a.do("ok", `f = open("empty", "r+b", 0); assert f.read() == b""; f.write(b"anybody's"); os.fsync(f)`)

	if _, err := s.Promote(t.Context(), "taken", "c"); err == nil || !strings.Contains(err.Error(), "--lose-everything") {
		t.Errorf("a promote that loses the first bytes without being asked to: %v", err)
	}
	promote(t, s, "taken", "c", "--lose-everything", "--dry-run")
	a.do("EIO", `open("taken")`)
	promote(t, s, "taken", "c", "--lose-everything")
	a.do("ok", `f = open("taken", "r+b", 0); assert f.read() == b""; f.write(b"newer"); os.fsync(f); f.close()`)
	check(t, os.Remove(held))
	back()
	b.do("EIO", `os.fsync(taken)`, `os.write(taken, b"more")`)
	b.do("ok", `os.write(kept, b" more"); os.close(kept)`)
	for _, u := range []fileUser{b, a} {
		u.do("ok", `assert open("taken").read() == "newer"`, `assert open("kept").read() == "first more"`)
	}
	waitVolume(t, s, "a", "taken", func(w api.Where) bool { return len(w.Branches) == 1 && w.Branches[0] == "taken@diverged-0" })
	testkit.Eventually(t, "an event names the branch", func() bool { return strings.Contains(at(t, s, "a", "events"), "taken@diverged-0") })
	lose(t, s, "b", killed)()
	at(t, s, "b", "status", "--wait")
	if got := at(t, s, "b", "volume", "export", "taken@diverged-0", "-"); got != "the older bytes" {
		t.Errorf("the branch has %q", got)
	}
	at(t, s, "a", "volume", "rm", "taken@diverged-0")
}

// wantOnlyNewFilesLost checks that the verdicts on site b and its failover name the same files. An empty file loses nothing.
func wantOnlyNewFilesLost(t *testing.T, s *e2e.Sites, want ...string) {
	t.Helper()
	var predicted, leftOut []string
	for _, v := range decoded[[]api.Verdict](t, at(t, s, "a", "--json", "status", "--if-lost", "b")) {
		if v.Loss == api.LossEverything {
			predicted = append(predicted, v.Name)
		}
	}
	report, err := s.Client("a").FailOver(t.Context(), api.SiteFailover{From: "b", DryRun: true}, nil)
	check(t, err)
	for _, item := range report.Items {
		if item.Error != nil {
			leftOut = append(leftOut, item.Name)
		}
	}
	if !slices.Equal(predicted, want) || !slices.Equal(leftOut, want) {
		t.Errorf("the verdicts lose %q and the failover leaves out %q, want %q", predicted, leftOut, want)
	}
}

// saveByRename is how programs replace a file. The arguments are the temporary name, the final one, the content, and whether to sync.
const saveByRename = `def save(temporary, name, content, sync): f = open(temporary, "wb", 0); f.write(content); ` +
	`sync and os.fsync(f); f.close(); os.rename(temporary, name)`

//test:slow
func TestMount_AFileThatIsReplacedStaysProtected(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	never := []string{"--replicas", "a,b", "--mode", "sync", "--degrade-after", "never"}
	at(t, s, "a", append([]string{"placement", "set", "sync/"}, never...)...)
	at(t, s, "a", "placement", "set", "async/", "--replicas", "a,b")
	u := useFiles(t, mountAt(t, s, "a"))
	u.do("ok", saveByRename, `save("t", "own", b"first", True)`)
	at(t, s, "a", append([]string{"placement", "set", "own"}, never...)...)
	saves := map[string]string{ // by the final name
		"sync/synced": `"sync/t1", %q, %s, True`, "sync/unsynced": `"sync/t2", %q, %s, False`, "sync/moved in": `"t3", %q, %s, True`,
		"own": `"t4", %q, %s, True`, "async/f": `"async/t5", %q, %s, False`,
	}
	for _, content := range []string{`b"first"`, `b"second"`} {
		for name, arguments := range saves {
			u.do("ok", fmt.Sprintf("save("+arguments+")", name, content))
		}
	}
	u.do("ok", `f = os.open(".", os.O_TMPFILE|os.O_RDWR); os.write(f, b"second"); os.fsync(f); `+
		`os.link("/proc/self/fd/%d" % f, "sync/linked", src_dir_fd=0, follow_symlinks=True)`)

	check(t, s.CutLink("a", "b"))
	delete(saves, "async/f")
	for name, arguments := range saves {
		save := fmt.Sprintf("save("+arguments+")", name, `b"third"`)
		u.do("ok", "if os.fork() == 0: os.closerange(0, 3); "+save+"; open('saved', 'w'); os._exit(0)")
	}
	u.do("ok", "os.wait()") // one that has not synced gives up its rename
	check(t, s.Cut("a"))
	b := useFiles(t, mountAt(t, s, "b"))
	b.do("ENOENT", `os.stat("saved")`)
	for _, name := range []string{"sync/synced", "sync/unsynced", "sync/moved in", "own", "async/f", "sync/linked"} {
		promote(t, s, name, "b")
		b.do("ok", fmt.Sprintf(`assert open(%q).read() == "second"`, name))
	}
}

// The copy's site is down when a volume, a clone and a file are made.
//
//test:slow
func TestMount_NewVolumesWaitOrDegradeAsTheirPlacementSays(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	at(t, s, "a", "placement", "set", "never/", "--replicas", "b", "--mode", "sync", "--degrade-after", "never")
	at(t, s, "a", "placement", "set", "soon/", "--replicas", "b", "--mode", "sync", "--degrade-after", "1s")
	u := useDurably(t, mountAt(t, s, "a"))
	at(t, s, "a", "volume", "create", "base", "--size", "4K")
	u.writeDurably("buffered_fsync", "base", 1, 'b')
	at(t, s, "a", "volume", "snapshot", "base@s")
	back := lose(t, s, "b", killed)
	names := []string{"volume", "clone", "file"}
	for _, folder := range []string{"never/", "soon/"} {
		at(t, s, "a", "volume", "create", folder+"volume", "--size", "4K")
		at(t, s, "a", "volume", "clone", "base@s", folder+"clone")
		u.do("ok", fmt.Sprintf(`open(%q, "w").close()`, folder+"file"))
	}
	endHost(t, s.Host("a"), syscall.SIGUSR2)
	lose(t, s, "a", killed)()
	u.do("ok", "children = []")
	for _, name := range names {
		u.do("ok", fmt.Sprintf(`children.append(durable.in_child("buffered_fsync", %q, 0, b"n" * 4096))`, "never/"+name))
	}
	for _, name := range names {
		u.writeDurably("buffered_fsync", "soon/"+name, 1, 'n')
	}
	u.do("ok", `assert all(os.waitpid(child, os.WNOHANG)[0] == 0 for child in children)`)
	back()
	u.do("ok", `assert all(os.waitpid(child, 0)[1] == 0 for child in children)`)
	check(t, s.Cut("a"))
	b := mountAt(t, s, "b")
	for _, name := range names {
		promote(t, s, "never/"+name, "b")
		wantFilled(t, filepath.Join(b, "never", name), 1, 'n')
	}
}

// A second host of the owner's own site has the copy.
//
//test:slow
func TestMount_ANewFileWaitsForANeighbour(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{Binary: program, Names: []string{"a1", "a2", "b1"}, SiteOf: siteOf})
	at(t, s, "a1", "placement", "set", "/", "--replicas", "a", "--mode", "sync", "--degrade-after", "never")
	u := useDurably(t, mountAt(t, s, "a1"))
	u.do("ok", `[open(name, "w").close() for name in ("first", "second")]`)
	u.writeDurably("buffered_fsync", "first", 1, 'n')
	check(t, s.CutLink("a1", "a2"))
	u.do("ok", `child = durable.in_child("buffered_fsync", "second", 0, b"n" * 4096)`)
	testkit.Eventually(t, "the second file has its volume", func() bool {
		_, err := s.Volume(t.Context(), "b1", "second")
		return err == nil
	})
	back := lose(t, s, "a1", cutOff)
	at(t, s, "a2", "status", "--wait")
	at(t, s, "a2", "volume", "promote", "first", "--to", "a/a2")
	at(t, s, "a2", "volume", "promote", "second", "--to", "a/a2", "--lose-everything")
	dir := mountAt(t, s, "a2")
	wantFilled(t, filepath.Join(dir, "first"), 1, 'n')
	wantFilled(t, filepath.Join(dir, "second"), 0, 'n')
	back()
	u.do("ok", `assert os.waitpid(child, 0)[1] != 0`)
}

//test:slow
func TestMount_ServesNoOldBytes(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	at(t, s, "a", "placement", "set", "/", "--replicas", "a,b")
	a, b, c := useFiles(t, mountAt(t, s, "a")), useFiles(t, mountAt(t, s, "b")), useFiles(t, mountAt(t, s, "c"))
	a.do("ok", `f = open("f", "wb", 0); f.write(b"first"); os.fsync(f)`)
	waitCurrent(t, s, "a", "f", "b")
	back := lose(t, s, "a", cutOff)
	a.do("ok", `f.write(b" second"); f.close()`)
	b.do("EIO", `open("f")`)
	c.do("EIO", `open("f")`)
	if got := at(t, s, "b", "volume", "export", "f", "-"); got != "first" {
		t.Errorf("the export of the copy has %q", got)
	}
	promote(t, s, "f", "b")
	b.do("ok", `f = open("f", "ab", 0); f.write(b" at b"); f.close()`)
	a.do("EIO", `open("f")`)
	back()
	at(t, s, "a", "status", "--wait")
	for _, u := range []fileUser{a, c} {
		u.do("ok", `assert open("f").read() == "first at b"`)
	}
}

// Site b is killed in the middle of each call, and site a changes the same names before b returns.
//
//test:slow
func TestMount_ACallTakesEffectOnceBesideAnotherHost(t *testing.T) {
	t.Parallel()
	s, arm := sitesWithFailpoints(t)
	a, b := useFiles(t, mountAt(t, s, "a")), useFiles(t, mountAt(t, s, "b"))
	a.do("ok", `[open(name, "w").close() for name in ("f", "one", "two", "three")]`)
	b.awaitName("three", true)
	for _, c := range []struct{ point, call, seen, meanwhile, want, after string }{
		{"changed", `os.link("f", "l")`, `os.path.exists("l")`, `os.rename("l", "m")`, "ok", `not os.path.exists("l")`},
		{"changed", `os.mkdir("d")`, `os.path.exists("d")`, `os.rmdir("d")`, "ok", `not os.path.exists("d")`},
		{"changed", `os.mkdir("e")`, `os.path.exists("e")`, `os.rename("e", "g")`, "ok", `not os.path.exists("e")`},
		{"intended", `os.unlink("one")`, `True`, `os.unlink("one")`, "ENOENT", `True`},
		{"changed", `os.unlink("two")`, `not os.path.exists("two")`, `os.link("f", "two")`, "ok", `os.path.exists("two")`},
		{"changed", `os.rename("three", "x")`, `os.path.exists("x")`, `os.rename("x", "three")`, "ok", `"x" not in os.listdir()`},
		{"changed", `os.chmod("f", 0o600)`, `not os.stat("f")[0] & 0o77`, `os.chmod("f", 0o640)`, "ok", `os.stat("f").st_mode & 0o40`},
	} {
		arm("b", "mount:"+c.point, "kill")
		b.begin(c.call)
		<-s.Host("b").Exited()
		back := lose(t, s, "b", killed)
		a.do("ok", fmt.Sprintf("while not (%s): pass", c.seen), c.meanwhile)
		back()
		b.ends(c.call, c.want)
		b.do("ok", "assert "+c.after)
	}
}

//test:slow
func TestMount_NoOtherWayToANameWeakensAFile(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	never := []string{"--replicas", "b", "--mode", "sync", "--degrade-after", "never"}
	at(t, s, "a", append([]string{"placement", "set", "never/"}, never...)...)
	at(t, s, "a", "placement", "set", "backup/", "--copies", "1")
	u := useDurably(t, mountAt(t, s, "a"))
	u.do("ok", saveByRename, `os.mkdir("folder")`,
		`[save("t", name, b"first", True) for name in ("never/f", "never/killed", "own", "refused", "folder/f", "linked")]`)
	at(t, s, "a", append([]string{"placement", "set", "own"}, never...)...)
	u.do("ok", `os.link("never/f", "backup/f"); os.link("linked", "never/linked")`, `save("t", "own", b"", False)`)
	u.do("ok", `import time; time.sleep(3)`) // the background task would have weakened them by now

	back := lose(t, s, "b", killed)
	u.do("EIO", `os.rename("refused", "own")`)
	u.writeDurably("buffered_fsync", "refused", 1, 'n')
	names := []string{"never/f", "own", "never/folder/f", "linked"}
	u.do("ok", `os.rename("folder", "never/folder"); children = []`)
	for _, name := range names {
		u.do("ok", fmt.Sprintf(`children.append(durable.in_child("buffered_fsync", %q, 0, b"n" * 4096))`, name))
	}
	for _, way := range []string{"direct_O_DSYNC", "buffered_fsync"} { // a program that waits can be killed
		u.do("ok", fmt.Sprintf(`child = durable.in_child(%q, "never/killed", 0, b"n" * 4096)`, way),
			`time.sleep(1); os.kill(child, 9); os.waitpid(child, 0)`)
	}
	u.do("ok", `assert all(os.waitpid(child, os.WNOHANG)[0] == 0 for child in children)`)
	back()
	u.do("ok", `assert all(os.waitpid(child, 0)[1] == 0 for child in children)`)
	check(t, s.Cut("a"))
	b := mountAt(t, s, "b")
	for _, name := range names {
		promote(t, s, name, "b")
		wantFilled(t, filepath.Join(b, name), 1, 'n')
	}
}
