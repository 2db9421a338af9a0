package confine

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// landlockVersion asks the kernel, in another way than the package does; 0 if it has no Landlock.
func landlockVersion() int {
	const createRuleset, onlyVersion = 444, 1 // the same on all processors: landlock_create_ruleset(2)
	version, _, failed := syscall.Syscall(createRuleset, 0, 0, onlyVersion)
	if failed != 0 {
		return 0
	}
	return int(version)
}

// The tests run as root, who can give all protections that do not need Landlock.
func TestSupported_IsWhatRootAndTheKernelAllow(t *testing.T) {
	if got := Supported(); !got.Users || !got.Network || !got.Faults || got.Files != (landlockVersion() > 0) {
		t.Errorf("got %+v with version %d of Landlock", got, landlockVersion())
	}
}

func TestStart_AProgramGetsItsOwnUserAndNetwork(t *testing.T) {
	ours, err := os.Readlink("/proc/self/ns/net")
	must(t, err)
	var said bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "sh", "-c", "id -u; id -G; grep CapBnd /proc/self/status; readlink /proc/self/ns/net")
	cmd.Stdout, cmd.Stderr = &said, &said
	must(t, Start(cmd, Policy{User: 1879048199, Groups: []uint32{77}}))
	must(t, cmd.Wait())
	if got := said.String(); !strings.HasPrefix(got, "1879048199\n1879048199 77\nCapBnd:\t0000000000000000\nnet:") || strings.Contains(got, ours) {
		t.Errorf("got %q, and this process has %s", got, ours)
	}
}

// The program keeps this process's user, as on a host without root.
func TestStart_AProgramGetsOnlyWhatItsPolicyNames(t *testing.T) {
	own, other := t.TempDir(), t.TempDir()
	must(t, errors.Join(os.WriteFile(filepath.Join(own, "file"), nil, 0o600), os.WriteFile(filepath.Join(other, "key"), nil, 0o600)))
	l, err := net.Listen("unix", filepath.Join(own, "sock"))
	must(t, err)
	defer l.Close()
	t.Setenv("SECRET", "x")
	free := landlockVersion() == 0
	const connect = "socat -u /dev/null UNIX-CONNECT:sock"
	for _, c := range []struct {
		script  string
		policy  Policy
		allowed bool
	}{
		{`cat file && grep -q 'NoNewPrivs:.1' /proc/self/status && grep -q 'CapEff:.0*$' /proc/self/status && [ -z "$SECRET" ]`, Policy{Sockets: own}, true},
		{connect, Policy{Sockets: own}, true},
		{connect, Policy{Sockets: own, NoSockets: true}, false},
		{"echo >file", Policy{Write: []string{own}}, true},
		{"echo >file", Policy{Sockets: own}, free},
		{"ln -s / link", Policy{Sockets: own}, free},
		{"cat " + other + "/key", Policy{Sockets: own}, free},
	} {
		var said bytes.Buffer
		cmd := exec.CommandContext(t.Context(), "sh", "-c", c.script)
		cmd.Dir, cmd.Stderr = own, &said
		must(t, Start(cmd, c.policy))
		if err := cmd.Wait(); (err == nil) != c.allowed {
			t.Errorf("%s with %+v: %v: %s", c.script, c.policy, err, &said)
		}
	}
	must(t, os.WriteFile(filepath.Join(other, "key"), []byte("this process is as free as before"), 0o600))
}

func TestFolder_FollowsNoLink(t *testing.T) {
	f, other := Folder(t.TempDir()), Folder(t.TempDir())
	must(t, os.WriteFile(other.Path("key"), []byte("secret"), 0o600))
	var l net.Listener
	must(t, other.Bind("sock", func(path string) (err error) { l, err = net.Listen("unix", path); return err }))
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	defer l.Close()
	must(t, errors.Join(os.Symlink(other.Path("key"), f.Path("key")), os.Symlink(other.Path("sock"), f.Path("sock"))))
	if _, err := f.Open("key"); err == nil {
		t.Error("it opens a link")
	}
	if f.Dial("sock", func(string) error { return nil }) == nil || other.Dial("sock", func(string) error { return nil }) != nil {
		t.Error("it dials a link, or not a socket")
	}
	file, err := f.Create("key")
	must(t, err)
	must(t, file.Close())
	if kept, err := os.ReadFile(other.Path("key")); err != nil || string(kept) != "secret" {
		t.Errorf("it has written through a link: %q, %v", kept, err)
	}
}

// The test runs itself as the process that starts the helpers, and kills that. The helpers have its standard output, so
// the pipe ends only when they do.
func TestStartHelper_AProgramEndsWithItsParentAndNotBefore(t *testing.T) {
	if os.Getenv("SCSTORE_TEST_PARENT") != "" {
		for _, policy := range []*Policy{nil, {User: 1879048199}} {
			helper := exec.CommandContext(t.Context(), "sh", "-c", "sleep 0.2; echo runs; exec sleep 120")
			helper.Stdout = os.Stdout
			must(t, StartHelper(helper, policy))
		}
		time.Sleep(2 * time.Minute)
		return
	}
	output, input, err := os.Pipe()
	must(t, err)
	defer output.Close()
	parent := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	parent.Env = append(os.Environ(), "SCSTORE_TEST_PARENT=1")
	parent.Stdout = input
	must(t, errors.Join(parent.Start(), input.Close(), output.SetDeadline(time.Now().Add(time.Minute))))
	const want = "runs\nruns\n"
	if said, err := io.ReadAll(io.LimitReader(output, int64(len(want)))); string(said) != want {
		t.Fatalf("the helpers said %q: %v", said, err)
	}
	must(t, parent.Process.Kill())
	_ = parent.Wait() // it was killed
	if _, err := io.ReadAll(output); err != nil {
		t.Errorf("a helper outlives its parent: %v", err)
	}
}
