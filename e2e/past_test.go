package e2e_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// strayedEndsBy is how soon a host with a different history has to end.
const strayedEndsBy = 20 * time.Second

// exitCorrupt is the exit code of a host that must not continue with its folder.
const exitCorrupt = 11

// writePattern fills the first MiB of a volume.
func writePattern(t testing.TB, s *e2e.Sites, site, volume, pattern string) {
	t.Helper()
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P "+pattern+" 0 1M", "-c", "flush", s.Host(site).URL(volume))
}

// readsPattern checks it.
func readsPattern(t testing.TB, s *e2e.Sites, site, volume, pattern string) {
	t.Helper()
	if out := tool(t, "qemu-io", "-r", "-f", "raw", "-c", "read -P "+pattern+" 0 1M", s.Host(site).URL(volume)); strings.Contains(out, "failed") {
		t.Errorf("%s at %s: %s", volume, site, out)
	}
}

// ends waits until a host has ended by itself, and forgets it.
func ends(t testing.TB, s *e2e.Sites, site string, by time.Duration) *e2e.Server {
	t.Helper()
	h := s.Host(site)
	select {
	case <-h.Exited():
	case <-time.After(by):
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		status, err := s.Run(ctx, site, "status")
		t.Fatalf("%s goes on: %v\n%s\n%s", site, err, status, h.Said())
	}
	check(t, s.Kill(site))
	return h
}

// endedCorrupt checks that a host ended with one line, a hint and the right exit code,
// and not with a stack.
func endedCorrupt(t testing.TB, code int, said string, want ...string) {
	t.Helper()
	if code != exitCorrupt || strings.Contains(said, "goroutine ") || strings.Count(said, "\nhint: ") != 1 || strings.Count(said, "\nscstore: error: ") > 1 {
		t.Errorf("it ended with exit code %d:\n%s", code, said)
	}
	for _, text := range want {
		if !strings.Contains(said, text) {
			t.Errorf("it did not say %q:\n%s", text, said)
		}
	}
}

// threeVote waits until all three hosts vote in every group: else two are no majority.
func threeVote(t testing.TB, s *e2e.Sites) {
	t.Helper()
	testkit.Eventually(t, "three hosts vote", func() bool {
		c, err := s.Cluster(t.Context(), "a")
		check(t, err)
		return !slices.ContainsFunc(c.Groups, func(g api.Group) bool { return len(g.Voters) != 3 })
	})
}

// setBack starts three hosts. Then a and b continue without c. b is restored from an older
// copy and continues with c. a is stopped, and is the only host that knows its last
// decisions with b.
func setBack(t *testing.T) *e2e.Sites {
	t.Helper()
	s := startSites(t, 20*time.Millisecond, 0)
	threeVote(t, s)
	for volume, owner := range map[string]string{"of-a": "a", "of-b": "b"} {
		at(t, s, owner, "volume", "create", volume, "--size", "4M")
		at(t, s, owner, "placement", "set", volume, "--replicas", "c")
		writePattern(t, s, owner, volume, "7")
		waitCurrent(t, s, owner, volume, "c")
	}
	check(t, s.Stop("c"))
	check(t, s.Stop("b"))
	older := filepath.Join(t.TempDir(), "older")
	copyTree(t, s.Folder("b"), older)
	check(t, s.Start(t.Context(), "b"))
	check(t, s.WaitReady(t.Context(), "b"))
	for _, name := range []string{"lost-1", "lost-2", "lost-3"} {
		at(t, s, "a", "volume", "create", name, "--size", "4M")
	}
	check(t, s.Stop("a"))
	check(t, s.Stop("b"))
	copyTree(t, older, s.Folder("b"))
	check(t, s.Start(t.Context(), "b"))
	check(t, s.Start(t.Context(), "c"))
	testkit.Eventually(t, "b and c can decide", func() bool {
		_, err := s.Run(t.Context(), "b", "volume", "create", "new", "--size", "4M")
		return err == nil || exitCode(err) == 4 // it is there: an earlier try was decided
	})
	return s
}

//test:slow
func TestSites_AHostWithAnotherPastEndsAndItsHintLosesNothing(t *testing.T) {
	t.Parallel()
	s := setBack(t)
	began := time.Now()
	if err := s.Start(t.Context(), "a"); err == nil {
		a := ends(t, s, "a", strayedEndsBy)
		endedCorrupt(t, a.ExitCode(), a.Said(), "different history")
	} else {
		endedCorrupt(t, exitCode(err), err.Error(), "different history")
	}
	if took := time.Since(began); took > strayedEndsBy {
		t.Errorf("a ended after %v, want %v", took, strayedEndsBy)
	}
	for _, site := range []string{"b", "c"} {
		if out := at(t, s, site, "status"); !strings.Contains(out, "a1") || !strings.Contains(out, "different history") {
			t.Errorf("status at %s does not say it:\n%s", site, out)
		}
		if out, err := s.Run(t.Context(), site, "doctor"); err == nil || !strings.Contains(out, "different history") {
			t.Errorf("doctor at %s does not say it: %v\n%s", site, err, out)
		}
	}
	at(t, s, "c", "volume", "create", "newer", "--size", "4M")

	// The hint, step by step.
	promote(t, s, "of-a", "c")
	at(t, s, "c", "host", "remove", "a1")
	check(t, os.Rename(s.Folder("a"), s.Folder("a")+".kept"))
	token := filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(token, []byte(at(t, s, "c", "host", "token", "--site", "a")), 0o600))
	check(t, s.Start(t.Context(), "a", "--join", "@"+token))
	check(t, s.WaitReady(t.Context(), "a"))
	readsPattern(t, s, "c", "of-a", "7")
	readsPattern(t, s, "b", "of-b", "7")
	at(t, s, "c", "placement", "set", "of-a", "--replicas", "a")
	waitCurrent(t, s, "c", "of-a", "a")
	readsPattern(t, s, "a", "of-a", "7")
	waitVolume(t, s, "a", "of-b", func(w api.Where) bool { return w.Owner == e2e.HostName("b") })
}

// TestSites_ACutLogEndsWithOneLine cuts the log of a host whose confirmations a leader
// counts on.
//
//test:slow
func TestSites_ACutLogEndsWithOneLine(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	threeVote(t, s)
	leader := ""
	testkit.Eventually(t, "the namespace has the leader that it prefers", func() bool {
		c, err := s.Cluster(t.Context(), "a")
		check(t, err)
		leader = c.Groups[0].Leader
		return leader != "" && leader == c.Groups[0].Preferred
	})
	at1, victim := "a", "b"
	if leader == e2e.HostName("b") {
		at1, victim = "b", "a"
	}
	check(t, s.Stop(victim))
	log := filepath.Join(s.Folder(victim), "raft")
	older := filepath.Join(t.TempDir(), "raft")
	copyTree(t, log, older)
	check(t, s.Start(t.Context(), victim))
	check(t, s.WaitReady(t.Context(), victim))
	for _, name := range []string{"v1", "v2", "v3"} {
		at(t, s, at1, "volume", "create", name, "--size", "4M")
	}
	testkit.Eventually(t, "the victim has confirmed it", func() bool {
		return strings.Contains(at(t, s, victim, "volume", "ls"), "v3")
	})
	check(t, s.Kill(victim)) // a clean stop would write down how far its log reached
	copyTree(t, older, log)
	if err := s.Start(t.Context(), victim); err == nil {
		h := ends(t, s, victim, sitesPatience)
		endedCorrupt(t, h.ExitCode(), h.Said(), "invalid commitTo index")
	} else {
		endedCorrupt(t, exitCode(err), err.Error(), "invalid commitTo index")
	}
	at(t, s, at1, "volume", "create", "after", "--size", "4M")
}
