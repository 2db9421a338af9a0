package e2e_test

import (
	"errors"
	"fmt"
	"os/exec"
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

// waitLossless waits until the loss of a volume's owner would cost no flushed write.
func waitLossless(t *testing.T, s *e2e.Sites, owner, name string) {
	t.Helper()
	waitVolume(t, s, owner, name, func(w api.Where) bool { return w.Protection != nil && w.Protection.Lossless })
}

// The owner and its copy lose their power at the same moment, as in one rack. Either both return, or only the copy does.
//
//test:slow
func TestSync_SurvivesAPowerLossAtBothHosts(t *testing.T) {
	t.Parallel()
	dir, owner, other := t.TempDir(), "a", "b"
	for _, site := range []string{owner, other} {
		mountSmallDisk(t, "2G", sub(t, dir, site))
	}
	s, g := openSites(t, e2e.SitesOptions{Binary: program, Dir: dir}), &guarded{blocks: 2048, name: "disk"}
	at(t, s, owner, "volume", "create", g.name, "--size", "16M")
	at(t, s, owner, "placement", "set", g.name, "--replicas", "a,b", "--mode", "sync", "--degrade-after", "never")
	for round := range 6 {
		waitLossless(t, s, owner, g.name)
		ended := g.load(t, s.Host(owner).URL(g.name))
		time.Sleep(time.Duration(round) * 300 * time.Millisecond) // So the loss meets different moments between two commits.
		check(t, errors.Join(syscall.Kill(s.Host(owner).PID(), syscall.SIGSTOP), syscall.Kill(s.Host(other).PID(), syscall.SIGSTOP)))
		for _, site := range []string{owner, other} {
			cutPower(t, s.Folder(site))
			check(t, s.Kill(site))
			restorePower(t, s.Folder(site))
		}
		ended()
		check(t, s.Start(t.Context(), other))
		if round%2 == 1 {
			check(t, s.WaitReady(t.Context(), other))
			promote(t, s, g.name, other)
			owner, other = other, owner
			check(t, s.Start(t.Context(), other))
		} else {
			check(t, s.Start(t.Context(), owner))
		}
		check(t, s.WaitReady(t.Context(), owner))
		g.acked = g.expect(t, s.Host(owner).URL(g.name), g.flushed, g.acked+1)
		g.writeAll(t, s.Host(owner).URL(g.name), 1)
		g.flushed = g.acked
		testkit.Eventually(t, "the copy has what the owner has", func() bool {
			n, err := g.read(t.Context(), s.Host(other).URL(g.name))
			return err == nil && n == g.acked
		})
	}
}

// Two hosts share a room, and the majority of the voters is elsewhere.
//
//test:slow
func TestSync_GoesOnWithoutAQuorum(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{
		Binary: program, Names: []string{"a1", "b1", "c1", "a2"}, SiteOf: func(host string) string { return host[:1] },
	})
	g := &guarded{blocks: 2048, name: "disk"}
	at(t, s, "a1", "volume", "create", g.name, "--size", "16M")
	at(t, s, "a1", "placement", "set", g.name, "--replicas", "a", "--mode", "sync")
	waitVolume(t, s, "a1", g.name, func(w api.Where) bool { return w.IfLost != nil && w.IfLost.Host.Loss == api.LossUnflushed })
	g.writeAll(t, s.Host("a1").URL(g.name), 1)
	check(t, errors.Join(s.Kill("b1"), s.Kill("c1")))
	ended := g.load(t, s.Host("a1").URL(g.name))
	g.awaitFlushed(t, 4000) // That takes longer than any patience of the owner.
	check(t, s.Kill("a1"))
	ended()
	check(t, errors.Join(s.Start(t.Context(), "b1"), s.Start(t.Context(), "c1"), s.WaitReady(t.Context(), "a2")))
	expectExportWarning(t, s, "a2", g.name)
	at(t, s, "a2", "volume", "promote", g.name, "--to", "a/a2")
	g.expect(t, s.Host("a2").URL(g.name), g.flushed, g.acked+1)
}

// expectExportWarning exports a volume whose owner is lost. Until a promote, the copy shows only what was committed.
func expectExportWarning(t *testing.T, s *e2e.Sites, host, name string) {
	t.Helper()
	socket, file := "unix:"+filepath.Join(s.Folder(host), "api.sock"), filepath.Join(t.TempDir(), "disk.raw")
	said, err := exec.CommandContext(t.Context(), program, "--host", socket, "volume", "export", name, file).CombinedOutput()
	if err != nil || !strings.Contains(string(said), "warning: the export may lack the last writes") {
		t.Errorf("an export at a copy without an owner ended with %v, and said: %s", err, said)
	}
}

// awaitFlushed waits until the running load has flushed some more writes.
func (g *guarded) awaitFlushed(t *testing.T, writes uint64) {
	t.Helper()
	flushed := func() uint64 {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.flushed
	}
	before := flushed()
	testkit.Eventually(t, fmt.Sprint(writes, " more writes are flushed"), func() bool { return flushed() >= before+writes })
}

// The owner is lost while the releases are mixed, in both directions. Then the last host is upgraded while a client flushes.
//
//test:slow
func TestRelease_SyncFlushesChangeOverDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "flushes")
	old, upgraded := m.install(t, releasedProgram(t, "46449f0"), "old"), m.install(t, program, "new")
	c, g := found(t, m, old, "a1", "b1", "c1"), &guarded{blocks: 2048, name: "disk"}
	where := func(host string) *api.Where {
		return decoded[api.Volume](t, c.run(t, host, "--json", "volume", "info", g.name)).Where
	}
	load := func(owner string) (ended func()) {
		testkit.Eventually(t, "the copy is in sync", func() bool {
			p := where(owner).Protection
			return p.Lossless && slices.Equal(p.InSync, []string{"a", "b"})
		})
		return g.load(t, c.hosts[owner].URL(g.name))
	}
	loseOwner := func(owner, successor string, ended func(), returnsWith string) {
		check(t, c.hosts[owner].Kill())
		ended()
		c.run(t, successor, "volume", "promote", g.name, "--to", site(successor))
		g.acked = g.expect(t, c.hosts[successor].URL(g.name), g.flushed, g.acked+1)
		c.program = returnsWith
		check(t, c.start(t, owner))
		c.run(t, owner, "status", "--wait")
	}
	c.run(t, "a1", "volume", "create", g.name, "--size", "16M")
	c.run(t, "a1", "placement", "set", g.name, "--replicas", "a,b", "--mode", "sync", "--degrade-after", "1m")
	loseOwner("a1", "b1", load("a1"), upgraded)
	loseOwner("b1", "a1", load("b1"), old)
	loseOwner("a1", "b1", load("a1"), upgraded)
	loseOwner("b1", "a1", load("b1"), upgraded)

	ended := load("a1")
	check(t, c.hosts["c1"].Stop())
	check(t, c.start(t, "c1"))
	testkit.Eventually(t, "flushes need no epochs of their own", func() bool {
		before := where("a1").Head.Epoch
		g.awaitFlushed(t, 400) // These are a hundred flushes.
		return where("a1").Head.Epoch-before < 20
	})
	loseOwner("a1", "b1", ended, upgraded)
}
