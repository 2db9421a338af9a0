package e2e_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit/evidence"
)

// collectTimeout limits each command that collects evidence, because a host may hang.
const collectTimeout = 20 * time.Second

// collectors has the *collector of each running test.
var collectors sync.Map

// collector puts the hosts of a test into its evidence.
type collector struct {
	*evidence.Record
	t testing.TB

	mu      sync.Mutex
	servers map[string][]*e2e.Server // by folder, until they are collected
}

func collectorOf(t testing.TB) *collector {
	c, known := collectors.LoadOrStore(t, &collector{Record: evidence.Of(t), t: t, servers: map[string][]*e2e.Server{}})
	if !known {
		t.Cleanup(func() { collectors.Delete(t) })
	}
	return c.(*collector)
}

// observed returns the context with which a test starts hosts and runs programs.
func observed(t testing.TB) context.Context { return e2e.WithObserver(t.Context(), collectorOf(t)) }

// Started is that of e2e.Observer.
func (c *collector) Started(s *e2e.Server, dir string) io.Writer {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.servers[dir] = append(c.servers[dir], s)
	c.t.Cleanup(c.collect) // before the folder is removed
	return c.Log(filepath.Base(dir))
}

// collect keeps the support bundles and the folders of a test that has failed. Call it before the hosts are ended.
func (c *collector) collect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.Wanted() || len(c.servers) == 0 {
		return
	}
	c.Step("the test is over, and the evidence is collected")
	var running []*e2e.Server
	for dir, starts := range c.servers {
		for _, s := range starts {
			select {
			case <-s.Exited():
			default:
				running = append(running, s)
				_ = syscall.Kill(s.PID(), syscall.SIGCONT) // the test may have frozen it
				c.ask("--host", "unix:"+filepath.Join(dir, "api.sock"), "support", c.Path(fmt.Sprintf("%s.pid%d.zip", filepath.Base(dir), s.PID())))
			}
		}
	}
	// Frozen hosts leave folders as a kill does, and the test can still end them in its own way afterwards.
	for _, s := range running {
		_ = syscall.Kill(s.PID(), syscall.SIGSTOP) // it may have ended meanwhile
	}
	for dir := range c.servers {
		c.KeepFolder(filepath.Base(dir), dir)
	}
	for _, s := range running {
		_ = syscall.Kill(s.PID(), syscall.SIGCONT) // it may have ended meanwhile
	}
	c.servers = map[string][]*e2e.Server{}
}

func (c *collector) ask(args ...string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.t.Context()), collectTimeout)
	defer cancel()
	if _, err := e2e.Output(ctx, append([]string{program}, args...)...); err != nil {
		c.Step("the evidence is incomplete: %v", err)
	}
}

func TestEvidence_HasEachStartTheStepsTheFolderAndABundle(t *testing.T) {
	t.Parallel()
	var kept *evidence.Record
	t.Run("as if it failed", func(t *testing.T) {
		kept = evidence.Of(t)
		kept.Keep()
		dir := filepath.Join(t.TempDir(), "a1")
		first := serve(t, dir)
		run(t, first, "volume", "create", "db", "--size", "1M")
		check(t, first.Kill())
		serve(t, dir)
	})
	t.Cleanup(func() { check(t, os.RemoveAll(kept.Path(""))) })
	timeline, err := os.ReadFile(kept.Path("timeline.txt"))
	check(t, err)
	rest := string(timeline)
	for _, want := range []string{"level=DEBUG", "volume create db", `msg="volume created" volume=db`, "signal: killed", "scstore: ready"} {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("the timeline lacks %q at its place:\n%s", want, timeline)
		}
		rest = after
	}
	if bundles, _ := filepath.Glob(kept.Path("a1.*.zip")); len(bundles) != 1 {
		t.Errorf("the support bundles are %v", bundles)
	}
	if log := tool(t, program, "doctor", "--dir", kept.Path("a1.1.data"), "--cluster-log", "--volume", "db"); !strings.Contains(log, "gets the right to write db") {
		t.Errorf("the kept folder has this log:\n%s", log)
	}
}
