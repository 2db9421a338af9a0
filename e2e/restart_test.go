package e2e_test

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// guestPatience is how long a guest's QEMU holds requests while the host is away, in seconds.
const guestPatience = 300

// guest is a QEMU that writes to an export until it is stopped or a request fails.
type guest struct {
	cmd    *exec.Cmd
	said   lockedText
	exited chan struct{}
}

// lockedText is the output of a process.
type lockedText struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// boot starts a guest. It must have seen no error when the test ends.
func boot(t testing.TB, socket, export string) *guest {
	t.Helper()
	path, err := exec.LookPath("qemu-img")
	if err != nil {
		t.Fatalf("qemu-img is needed by this test; scripts/install-tools installs it: %v", err)
	}
	disk := fmt.Sprintf("driver=nbd,server.type=unix,server.path=%s,export=%s,reconnect-delay=%d", socket, export, guestPatience)
	g := &guest{exited: make(chan struct{})}
	g.cmd = exec.Command(path, "bench", "-w", "-c", "2000000000", "-d", "16", "-s", "4096", "-S", "12288",
		"--flush-interval", "64", "--image-opts", disk)
	g.cmd.Stdout, g.cmd.Stderr = &g.said, &g.said
	check(t, e2e.StartChild(g.cmd))
	go func() {
		_ = g.cmd.Wait() // the exit status is in its state
		close(g.exited)
	}()
	t.Cleanup(func() { g.stop(t) })
	return g
}

// stop ends the guest, which must be alive and have seen no error.
func (g *guest) stop(t testing.TB) {
	t.Helper()
	select {
	case <-g.exited:
		status, ok := g.cmd.ProcessState.Sys().(syscall.WaitStatus)
		if !ok || !status.Signaled() { // else it was stopped before
			t.Errorf("a guest ended by itself: %s: %s", g.cmd.ProcessState, g.said.String())
		}
		return
	default:
	}
	check(t, g.cmd.Process.Kill())
	<-g.exited
	if said := g.said.String(); strings.Contains(strings.ToLower(said), "error") || strings.Contains(said, "Failed") {
		t.Errorf("a guest says: %s", said)
	}
}

// guests starts several guests, each on a volume of its own.
func guests(t testing.TB, s *e2e.Server, n int) {
	t.Helper()
	for i := range n {
		name := fmt.Sprint("guest", i)
		run(t, s, "volume", "create", name, "--size", "64M")
		boot(t, s.Socket(), name)
	}
}

// waitWriting waits until all guests write.
func waitWriting(t testing.TB, dir string, n int) {
	t.Helper()
	testkit.Eventually(t, "all guests are connected", func() bool {
		return metric(t, dir, "scstore_nbd_connections") >= float64(n)
	})
	const written = "scstore_nbd_written_bytes_total"
	before := metric(t, dir, written)
	testkit.Eventually(t, "guests write", func() bool { return metric(t, dir, written) > before+float64(n)*256*kib })
}

//test:slow
func TestRestart_GuestsThatReconnectSeeNoError(t *testing.T) {
	const writers = 4
	dir := t.TempDir()
	s := serve(t, dir)
	guests(t, s, writers)
	for round := range restarts {
		waitWriting(t, dir, writers)
		began := time.Now()
		check(t, s.Stop())
		stopped := time.Since(began)
		s = serve(t, dir)
		testkit.Eventually(t, "all guests are back", func() bool {
			return metric(t, dir, "scstore_nbd_connections") >= writers && metric(t, dir, "scstore_nbd_written_bytes_total") > 0
		})
		// The aim is 2 s: QEMU tries at once, after 1 s, and after 2 s more.
		t.Logf("restart %d: stopped after %s, ready after %s more, all guests back after %s", round, stopped.Round(time.Millisecond), s.ReadyAfter().Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
	}
	waitWriting(t, dir, writers)
}

// A removal closes the connections of this volume only. A client that reconnects finds no
// such export, and QEMU holds the requests for its reconnect delay.
func TestRestart_ForcedRemovalSendsNoError(t *testing.T) {
	dir := t.TempDir()
	s := serve(t, dir)
	guests(t, s, 2)
	waitWriting(t, dir, 2)
	run(t, s, "volume", "rm", "guest0", "--force")
	before := metric(t, dir, "scstore_nbd_written_bytes_total")
	testkit.Eventually(t, "the other guest writes on", func() bool {
		return metric(t, dir, "scstore_nbd_written_bytes_total") > before+mib
	})
	if out, err := toolError(t, "nbdinfo", "--size", s.URL("guest0")); err == nil {
		t.Errorf("the removed volume is still served: %s", out)
	}
	for _, e := range []string{"eio", "eperm", "eshutdown", "enospc", "einval"} {
		if n := errorsSent(t, dir, e); n != 0 {
			t.Errorf("%v requests were answered with %s", n, e)
		}
	}
}

// errorsSent is how often a host has answered with an error. A counter that is still
// at zero is not shown.
func errorsSent(t testing.TB, dir, name string) float64 {
	t.Helper()
	text := tool(t, "curl", "-sS", "--unix-socket", filepath.Join(dir, "api.sock"), "http://host/metrics")
	want := `scstore_nbd_errors_total{error="` + name + `"} `
	for line := range strings.Lines(text) {
		if after, ok := strings.CutPrefix(line, want); ok {
			var n float64
			_, err := fmt.Sscan(after, &n)
			check(t, err)
			return n
		}
	}
	return 0
}

// A guest whose volume moves to another site waits, and continues when it is back.
//
//test:slow
func TestSites_GuestsThatReconnectSeeNoErrorWhenOwnershipGoes(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	at(t, s, "a", "volume", "create", "disk", "--size", "64M")
	at(t, s, "a", "placement", "set", "disk", "--replicas", "b")
	boot(t, s.Host("a").Socket(), "disk")
	writes := func(what string) {
		t.Helper()
		const written = "scstore_nbd_written_bytes_total"
		before := metric(t, s.Folder("a"), written)
		testkit.Eventually(t, "the guest writes "+what, func() bool { return metric(t, s.Folder("a"), written) > before+mib })
	}
	writes("at first")

	// Moved away and back.
	move(t, s, "a", "disk", "b")
	move(t, s, "b", "disk", "a")
	writes("after the moves")

	// Given to b while a is cut off; a learns of it, and later gets it back.
	waitVolume(t, s, "a", "disk", func(w api.Where) bool {
		return w.Tether == nil && slices.ContainsFunc(w.Copies, func(c api.CopyInfo) bool { return c.Site == "b" && c.Position.Epoch > 0 })
	})
	check(t, s.Cut("a"))
	promote(t, s, "disk", "b")
	check(t, s.Heal("a"))
	waitVolume(t, s, "a", "disk", func(w api.Where) bool { return w.Owner == e2e.HostName("b") })
	move(t, s, "b", "disk", "a")
	writes("after the promote")
	for _, e := range []string{"eio", "eperm", "eshutdown"} {
		if n := errorsSent(t, s.Folder("a"), e); n != 0 {
			t.Errorf("%v requests were answered with %s", n, e)
		}
	}
}
