package confine

import (
	"bytes"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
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
		{"echo >file", Policy{Sockets: own}, !Supported().Files},
		{"ln -s / link", Policy{Sockets: own}, !Supported().Files},
		{"cat " + other + "/key", Policy{Sockets: own}, !Supported().Files},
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
