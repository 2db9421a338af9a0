package e2e_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// oddNames are names of volumes that shells, URLs, and QEMU's options could take apart,
// and names that are nearly alike.
var oddNames = []string{
	"a/b", "a-b", "a.b", "a b", "a  b", "a+b", "50%", "50%20", "x,y", "it's", `say "hi"`, "$HOME", "`id`", "a;b&c", "(x)", "*", "q?x=1#f", "~root", "b\\c",
	"büro/größe", "日本", strings.Repeat("long", 30) + "1", strings.Repeat("long", 30) + "2", "{a,b}", "=x", "!1", "|",
}

// sh runs a line as a shell does where it is pasted.
func sh(t testing.TB, stdin, line string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", line)
	cmd.Stdin = strings.NewReader(stdin)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := e2e.StartChild(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	return out.String(), err
}

// paste runs the printed URLs and options of each volume with the tools for which they are
// meant.
func paste(t *testing.T, s *e2e.Server) {
	t.Helper()
	var lines []string
	for _, name := range oddNames {
		run(t, s, "volume", "create", "--size", "4M", "--", name)
		url := strings.TrimSpace(run(t, s, "nbd", "url", "--", name))
		if out, err := sh(t, "", "nbdinfo --size "+url); err != nil || strings.TrimSpace(out) != "4194304" {
			t.Errorf("nbdinfo --size %s: %v: %s", url, err, out)
		}
		if out, err := sh(t, "", "qemu-img info --output=json "+url); err != nil || !strings.Contains(out, `"virtual-size": 4194304`) {
			t.Errorf("qemu-img info %s: %v: %s", url, err, out)
		}
		lines = append(lines, strings.TrimSpace(run(t, s, "nbd", "url", "--qemu", "--", name)))
	}
	// All of them in one VM: their nodes have names of their own.
	const vm = "qemu-system-x86_64 -nodefaults -display none -machine q35 -accel tcg -m 64 -S -monitor stdio "
	out, err := sh(t, "info block\nquit\n", vm+strings.Join(lines, " "))
	if err != nil {
		t.Fatalf("qemu with all disks: %v: %s", err, out)
	}
	if n := strings.Count(out, "virtio-backend"); n != len(oddNames) {
		t.Errorf("qemu has %d disks, want %d:\n%s", n, len(oddNames), out)
	}
}

//test:slow
func TestPaste_OddNamesInAFolderWithSpaces(t *testing.T) {
	t.Parallel()
	paste(t, serve(t, filepath.Join(t.TempDir(), "my disks, 100% a+b's")))
}

// startAt is serve with more flags.
func startAt(t testing.TB, dir string, flags ...string) *e2e.Server {
	t.Helper()
	s, err := e2e.Serve(observed(t), program, dir, flags...)
	check(t, err)
	t.Cleanup(func() { check(t, s.Kill()) })
	return s
}

// hintOf runs a command that is refused, and returns the command that its hint names.
func hintOf(t testing.TB, s *e2e.Server, args ...string) string {
	t.Helper()
	_, err := s.Run(t.Context(), args...)
	if err == nil {
		t.Fatalf("%v was not refused", args)
	}
	m := regexp.MustCompile(`(?m)^hint: .*(scstore .*)$`).FindStringSubmatch(err.Error())
	if m == nil {
		t.Fatalf("%v: no hint with a command: %v", args, err)
	}
	return m[1]
}

// Commands in hints work as printed, whatever the name of the volume.
//
//test:slow
func TestPaste_CommandsOfHints(t *testing.T) {
	t.Parallel()
	s := serve(t, filepath.Join(t.TempDir(), "own"))
	environ := fmt.Sprintf("PATH=%s:$PATH SCSTORE_API=unix:%s\nexport PATH SCSTORE_API\n", filepath.Dir(program), filepath.Join(filepath.Dir(s.Socket()), "api.sock"))
	pasted := func(args ...string) string {
		t.Helper()
		line := hintOf(t, s, args...)
		out, err := sh(t, "", environ+line)
		if err != nil {
			t.Errorf("%s: %v: %s", line, err, out)
		}
		return out
	}
	for _, name := range append([]string{"-x", "--json"}, oddNames...) {
		run(t, s, "volume", "create", "--size", "4M", "--", name)
		if out := pasted("volume", "info", "--", name+"@one"); !strings.Contains(out, name) {
			t.Errorf("info of %s shows %s", name, out)
		}
		pasted("volume", "clone", "--", name, "other") // it makes NAME@NAME
		run(t, s, "volume", "info", "--", name+"@NAME")
		pasted("volume", "snapshot", "--", name+"@NAME") // it removes it
		pasted("volume", "create", "--size", "4M", "--", name)
		if _, err := s.Run(t.Context(), "volume", "info", "--", name); exitCode(err) != 3 {
			t.Errorf("%s is there still: %v", name, err)
		}
	}
	check(t, os.Chmod(s.Socket(), 0o666))
	said := run(t, s, "doctor")
	m := regexp.MustCompile(`hint: .*(chmod .*)`).FindStringSubmatch(said)
	if m == nil {
		t.Fatalf("doctor said %s", said)
	}
	if out, err := sh(t, "", m[1]); err != nil {
		t.Errorf("%s: %v: %s", m[1], err, out)
	}
	if said := run(t, s, "doctor"); !testkit.NoFindings(said) {
		t.Errorf("after %s doctor said %s", m[1], said)
	}
}

func TestPaste_AddressesOfListenersOnAllOfThem(t *testing.T) {
	for _, address := range []string{":0", "0.0.0.0:0", "127.0.0.1:0", "[::]:0"} {
		t.Run(address, func(t *testing.T) {
			s := startAt(t, t.TempDir(), "--nbd", address, "--insecure")
			run(t, s, "volume", "create", "a b", "--size", "4M")
			url := strings.TrimSpace(run(t, s, "nbd", "url", "a b"))
			if out, err := sh(t, "", "nbdinfo --size "+url); err != nil || strings.TrimSpace(out) != "4194304" {
				t.Errorf("nbdinfo --size %s: %v: %s", url, err, out)
			}
			line := strings.TrimSpace(run(t, s, "nbd", "url", "--qemu", "a b"))
			const vm = "qemu-system-x86_64 -nodefaults -display none -machine q35 -accel tcg -m 64 -S -monitor stdio "
			if out, err := sh(t, "info block\nquit\n", vm+line); err != nil || !strings.Contains(out, "virtio-backend") {
				t.Errorf("qemu %s: %v: %s", line, err, out)
			}
		})
	}
}

func TestPaste_AClientThatNamesNoExport(t *testing.T) {
	s := startAt(t, t.TempDir(), "--nbd-default", "disk")
	run(t, s, "volume", "create", "disk", "--size", "8M")
	if size := strings.TrimSpace(tool(t, "nbdinfo", "--size", s.URL(""))); size != "8388608" {
		t.Errorf("the default export has %s bytes", size)
	}
	other := serve(t, t.TempDir())
	if out, err := toolError(t, "nbdinfo", "--size", other.URL("")); err == nil {
		t.Errorf("a host without a default export has one of %s bytes", out)
	}
}

func TestSockets_ModeAndGroup(t *testing.T) {
	dir := t.TempDir()
	s := startAt(t, dir, "--socket-mode", "0660", "--socket-group", "daemon")
	for range 2 {
		for _, name := range []string{"api.sock", "nbd.sock"} {
			if got := strings.TrimSpace(tool(t, "stat", "-c", "%a %G", filepath.Join(dir, name))); got != "660 daemon" {
				t.Errorf("%s is %s, want 660 daemon", name, got)
			}
		}
		if said := run(t, s, "doctor"); !testkit.NoFindings(said) {
			t.Errorf("doctor said of sockets that are as they were asked for: %s", said)
		}
		check(t, s.Stop())
		s = startAt(t, dir, "--socket-mode", "660", "--socket-group", "daemon")
	}
	for _, bad := range [][]string{{"--socket-mode", "0999"}, {"--socket-mode", "rw"}, {"--socket-mode", "0060"}, {"--socket-group", "no-such-group"}} {
		if out, err := toolError(t, append([]string{program, "serve", "--dir", t.TempDir()}, bad...)...); err == nil {
			t.Errorf("serve %v went on: %s", bad, out)
		}
	}
}

// activated starts a host as systemd does: with sockets that it listens on already.
func activated(t testing.TB, names string, files []*os.File, args ...string) *exec.Cmd {
	t.Helper()
	line := fmt.Sprintf("export LISTEN_PID=$$ LISTEN_FDS=%d LISTEN_FDNAMES=%s; exec \"$@\"", len(files), names)
	cmd := exec.Command("bash", append([]string{"-c", line, "bash", program, "serve"}, args...)...)
	cmd.ExtraFiles = files
	var said lockedText
	cmd.Stderr = &said
	check(t, e2e.StartChild(cmd))
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // killed
		if t.Failed() {
			t.Log(said.String())
		}
	})
	return cmd
}

func TestSockets_OpenedBySystemd(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(t.TempDir(), "door")
	file := listenFile(t, path)
	check(t, os.Chmod(path, 0o666))
	for round := range 2 {
		// Clients may come before the host does: they wait.
		early := make(chan error, 1)
		go func() {
			_, err := e2e.Output(t.Context(), "nbdinfo", "--list", "nbd+unix:///?socket="+path)
			early <- err
		}()
		cmd := activated(t, "nbd", []*os.File{file}, "--dir", dir)
		check(t, <-early)
		api := func(args ...string) string {
			return tool(t, append([]string{program, "--host", "unix:" + filepath.Join(dir, "api.sock")}, args...)...)
		}
		if round == 0 {
			api("volume", "create", "disk", "--size", "4M")
		}
		var list struct{ Address string }
		check(t, json.Unmarshal([]byte(api("--json", "nbd", "ls")), &list))
		if list.Address != "unix:"+path {
			t.Errorf("the address is %q, want that of systemd's socket, %q", list.Address, path)
		}
		if size := strings.TrimSpace(tool(t, "nbdinfo", "--size", strings.TrimSpace(api("nbd", "url", "disk")))); size != "4194304" {
			t.Errorf("the disk has %s bytes", size)
		}
		check(t, cmd.Process.Signal(syscall.SIGTERM))
		if err := cmd.Wait(); err != nil {
			t.Errorf("stop: %v", err)
		}
		// The socket is systemd's: it stays, with its mode.
		if got := strings.TrimSpace(tool(t, "stat", "-c", "%a", path)); got != "666" {
			t.Errorf("the socket has mode %s after a stop", got)
		}
	}
	for _, bad := range []struct{ names, flag string }{{"other", ""}, {"nbd:nbd", ""}, {"nbd", "--nbd=unix:" + filepath.Join(t.TempDir(), "x")}} {
		files := []*os.File{file, file}[:1+strings.Count(bad.names, ":")]
		args := []string{"--dir", t.TempDir()}
		if bad.flag != "" {
			args = append(args, bad.flag)
		}
		if err := activated(t, bad.names, files, args...).Wait(); exitCode(err) != 5 {
			t.Errorf("sockets %q with %q: %v, want exit code 5", bad.names, bad.flag, err)
		}
	}
}

// listenFile opens a socket as systemd does.
func listenFile(t testing.TB, path string) *os.File {
	t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path})
	check(t, err)
	l.SetUnlinkOnClose(false)
	file, err := l.File()
	check(t, err)
	check(t, l.Close())
	t.Cleanup(func() { _ = file.Close() })
	return file
}
