package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
)

const hidesFiles = "mount-hides-files"

func problemsOf(t *testing.T, s *e2e.Server) string {
	t.Helper()
	said, _ := s.Run(t.Context(), "--json", "status") // a problem may give an exit code
	return said
}

// A program tries to make a file as fast as it can, from the failure of the mount until the host is back.
//
//test:slow
func TestMount_TakesNoWritesWhileItsHostStaysAway(t *testing.T) {
	t.Parallel()
	s, dir, at := mounted(t)
	keeper := keeperOf(t, s)
	endHost(t, s, syscall.SIGUSR2)
	if said, err := toolError(t, "touch", filepath.Join(at, "f")); err == nil {
		t.Errorf("a file was made without a host: %s", said)
	}
	awaitExit(t, keeper)
	u := useFiles(t, "/")
	u.do("ENOTCONN", fmt.Sprintf(`name = %q; open(name, "w")`, filepath.Join(at, "f")))
	u.begin(`exec("while True:\n try: open(name, 'w').write('late'); break\n except OSError: pass")`)
	s = serve(t, dir)
	u.ends("the program that has tried again", "ok")
	if got := run(t, s, "volume", "export", "f", "-"); got != "late" || strings.Contains(problemsOf(t, s), hidesFiles) {
		t.Errorf("the store has %q, and its status is %s", got, problemsOf(t, s))
	}
	run(t, s, "umount", at)
	if isMountPoint(t, at) {
		t.Error("the failed mount is still there")
	}
}

func TestMount_ReportsTheFilesThatItHides(t *testing.T) {
	s, dir, at := mounted(t)
	check(t, s.Stop())
	check(t, os.WriteFile(filepath.Join(at, "stray"), nil, 0o600))
	s = serve(t, dir)
	endHost(t, s, syscall.SIGUSR2)
	s = serve(t, dir)
	if said := problemsOf(t, s); !strings.Contains(said, hidesFiles) || !strings.Contains(said, "stray") {
		t.Errorf("status says %s", said)
	}
	run(t, s, "umount", at)
	check(t, os.Remove(filepath.Join(at, "stray")))
	run(t, s, "mount", at)
	if said := problemsOf(t, s); strings.Contains(said, hidesFiles) {
		t.Errorf("status still says %s", said)
	}
}

func TestMount_OutlastsAMistypedStart(t *testing.T) {
	s, dir, at := mounted(t)
	u := useFiles(t, at)
	u.do("ok", `f = os.open("f", os.O_RDWR|os.O_CREAT); os.write(f, b"first")`)
	endHost(t, s, syscall.SIGUSR2)
	u.begin(`os.write(f, b" more")`)
	for _, other := range []string{at + "x", t.TempDir()} {
		said, err := toolError(t, program, "serve", "--dir", dir, "--mount", other)
		if err == nil || !strings.Contains(said+err.Error(), at) {
			t.Errorf("a start with %s: %s, %v", other, said, err)
		}
	}
	link := filepath.Join(t.TempDir(), "link")
	check(t, os.Symlink(at, link))
	s = serve(t, dir, "--mount", link)
	u.ends("the write that has waited", "ok")
	endHost(t, s, syscall.SIGUSR2)
	check(t, os.Remove(filepath.Join(dir, "mount"))) // as if the folder had come from a flag that is forgotten now
	serve(t, dir)
	u.do("ok", `assert open("f").read() == "first more"`)
}

func TestMount_IsNothingThatItsHostDependsOn(t *testing.T) {
	s, dir, at := mounted(t)
	wantRefusal := func(said string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(said+err.Error(), "depend") {
			t.Errorf("got %s, %v; want a refusal with the reason", said, err)
		}
	}
	inside, links := sub(t, at, "inside"), t.TempDir()
	check(t, os.Symlink(inside, filepath.Join(links, "link")))
	key := filepath.Join(t.TempDir(), "key")
	for _, location := range []string{at + "/new", inside, links + "/link/new", bindMount(t, inside)} {
		wantRefusal(s.Run(t.Context(), "backup", "target", "add", "t", location, "--key-file", key))
	}
	if got := tool(t, "find", at, "-mindepth", "1"); got != inside+"\n" {
		t.Errorf("the refusals have left %s", got)
	}

	// A target can also get there later.
	check(t, os.Symlink(t.TempDir(), filepath.Join(links, "target")))
	run(t, s, "backup", "target", "add", "t", links+"/target", "--key-file", key)
	run(t, s, "volume", "create", "disk", "--size", "1M")
	run(t, s, "backup", "set", "disk", "--to", "t", "--keep", "30d")
	tool(t, "sh", "-ec", `cp -a "$0/." "$1" && ln -sfn "$1" "$0"`, links+"/target", inside)
	wantRefusal(s.Run(t.Context(), "backup", "now"))

	endHost(t, s, syscall.SIGUSR2)
	wantRefusal(toolError(t, "env", "TMPDIR="+links+"/link", program, "serve", "--dir", dir))
	wantRefusal(toolError(t, "env", "TMPDIR="+inside, program, "serve", "--dir", dir, "--check"))
	wantRefusal(toolError(t, program, "serve", "--dir", at+"/store", "--mount", at))
	serve(t, dir)

	empty := fusefstest.Folder(t, "")
	other := serve(t, filepath.Join(empty, "store"))
	wantRefusal(other.Run(t.Context(), "mount", empty))
	wantRefusal(other.Run(t.Context(), "mount", bindMount(t, empty)+"/store/segments"))
	target := fusefstest.Folder(t, "")
	run(t, other, "backup", "target", "add", "t", target, "--key-file", key)
	wantRefusal(other.Run(t.Context(), "mount", target))
	logs := fusefstest.Folder(t, "")
	_, err := toolError(t, "sh", "-c", `"$0" serve --dir "$1" --mount "$2" 2>"$2/log"`, program, t.TempDir(), logs)
	wantRefusal(tool(t, "cat", logs+"/log"), err)
}
