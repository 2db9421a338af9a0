package e2e_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/nbd"
)

// The ways in which a site is lost.
const (
	cutOff = "cut off"
	killed = "killed"
	frozen = "frozen"
)

// lose loses a site, and returns the function that brings it back.
func lose(t *testing.T, s *e2e.Sites, site, how string) (back func()) {
	t.Helper()
	switch pid := s.Host(site).PID(); how {
	case cutOff:
		check(t, s.Cut(site))
		return func() { check(t, s.Heal(site)) }
	case frozen:
		check(t, syscall.Kill(pid, syscall.SIGSTOP))
		return func() { check(t, syscall.Kill(pid, syscall.SIGCONT)) }
	}
	check(t, s.Kill(site))
	return func() { check(t, s.Start(t.Context(), site)) }
}

// guarded is a volume with automatic failover between sites a and b, and its client.
type guarded struct {
	chain
	name string
	sync bool

	mu      sync.Mutex
	flushed uint64
	sentAt  map[uint64]time.Time // of the acknowledged writes
}

// guard creates such a volume at site a.
func guard(t *testing.T, s *e2e.Sites, name string, flags ...string) *guarded {
	t.Helper()
	at(t, s, "a", "volume", "create", name, "--size", "16M")
	at(t, s, "a", append([]string{"placement", "set", name, "--replicas", "a,b", "--failover", "auto"}, flags...)...)
	return &guarded{blocks: 2048, name: name, sync: slices.Contains(flags, "sync")}
}

// waitGuarded waits until another host would take a volume over, with mode sync without a loss.
func waitGuarded(t *testing.T, s *e2e.Sites, site, name string, sync bool) api.Where {
	t.Helper()
	return waitVolume(t, s, site, name, func(w api.Where) bool {
		return w.Protection != nil && w.Protection.Manual == "" && (!sync || len(w.Protection.InSync) == 2)
	})
}

// load writes until the connection ends, with several flushes in flight. It returns after some flushes.
func (g *guarded) load(t *testing.T, url string) (ended func()) {
	t.Helper()
	to, done, begun := dial(t, url), make(chan struct{}), g.acked
	g.sentAt = map[uint64]time.Time{}
	go func() {
		defer close(done)
		var flushes errgroup.Group
		flushes.SetLimit(4)
		for sent := time.Now(); g.write(t.Context(), to) == nil; sent = time.Now() {
			g.sentAt[g.acked] = sent
			if time.Sleep(5 * time.Millisecond); g.acked%4 != 0 {
				continue
			}
			covered := g.acked
			flushes.Go(func() error {
				if to.Flush(t.Context()) == nil {
					g.mu.Lock()
					g.flushed = max(g.flushed, covered)
					g.mu.Unlock()
				}
				return nil
			})
		}
		_ = flushes.Wait() // they return no error
	}()
	testkit.Eventually(t, "the client of "+g.name+" flushes", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.flushed > begun+40
	})
	return func() { <-done }
}

// firstWrite returns when a host has acknowledged a write and a flush, beyond the chain.
func (g *guarded) firstWrite(t *testing.T, url string) (at time.Time) {
	t.Helper()
	testkit.Eventually(t, "another host writes "+g.name, func() bool {
		to, err := nbd.Dial(t.Context(), url, nbd.DialOptions{})
		if err != nil {
			return false
		}
		defer func() { _ = to.Close() }() // the flush has said it all
		err, at = to.WriteAt(t.Context(), []byte("here"), int64(g.blocks)*scstore.BlockSize, 0), time.Now()
		return err == nil && to.Flush(t.Context()) == nil
	})
	return at
}

// judge compares what the new owner has with what the client was told, and with the report.
func (g *guarded) judge(t *testing.T, s *e2e.Sites, from, to string, firstWrite time.Time) {
	t.Helper()
	w := waitVolume(t, s, to, g.name, func(w api.Where) bool {
		report := w.Protection.Takeover
		return report != nil && report.LostBytes != nil && (*report.LostBytes == 0 || len(w.Branches) > 0)
	})
	report, least := w.Protection.Takeover, uint64(0)
	if report.Lossless != g.sync || !strings.HasPrefix(report.From, from+"/") {
		t.Errorf("%s: the report is %+v", g.name, report)
	}
	if last := g.sentAt[g.acked]; !last.Before(firstWrite) {
		t.Errorf("%s: two hosts have acknowledged: %s a write that was sent %v after the first at %s", g.name, from, last.Sub(firstWrite), to)
	}
	if g.sync {
		least = g.flushed
	}
	kept := g.expect(t, s.Host(to).URL(g.name), least, g.acked+1)
	written := kept
	for _, branch := range w.Branches {
		waitVolume(t, s, from, g.name, func(w api.Where) bool { return len(w.Branches) > 0 })
		written = g.expect(t, s.Host(from).URL(branch), g.acked, g.acked+1)
		at(t, s, from, "volume", "rm", branch)
	}
	if lost := int64(min(written-kept, uint64(g.blocks))) * scstore.BlockSize; written < g.acked || *report.LostBytes != lost {
		t.Errorf("%s: write %d is kept, %d in the branch, %d acknowledged; the report has %d bytes, want %d", g.name, kept, written, g.acked, *report.LostBytes, lost)
	}
	if first, known := g.sentAt[kept+1]; known && !g.sync && g.sentAt[g.acked].Sub(first) > time.Duration(report.LostSeconds)*time.Second {
		t.Errorf("%s: the writes of %v are lost, the report has %d s", g.name, g.sentAt[g.acked].Sub(first), report.LostSeconds)
	}
	g.acked, g.flushed = kept, kept
}

// loseOwner loses the site that writes some volumes, under load. It returns the other site, and the time until
// that has written the first volume. meanwhile runs right after the loss.
func loseOwner(t *testing.T, s *e2e.Sites, from, how string, meanwhile func(), volumes ...*guarded) (to string, took time.Duration) {
	t.Helper()
	to = map[string]string{"a": "b", "b": "a"}[from]
	var ended []func()
	for _, g := range volumes {
		ended = append(ended, g.load(t, s.Host(from).URL(g.name)))
		w := waitGuarded(t, s, from, g.name, g.sync)
		waitVolume(t, s, to, g.name, func(now api.Where) bool {
			return slices.ContainsFunc(now.Copies, func(c api.CopyInfo) bool { return c.Site == to && c.Position.Compare(w.Head) > 0 })
		})
	}
	lostAt, back := time.Now(), lose(t, s, from, how)
	meanwhile()
	var first []time.Time
	for _, g := range volumes {
		first = append(first, g.firstWrite(t, s.Host(to).URL(g.name)))
	}
	back()
	for i, g := range volumes {
		ended[i]()
		g.judge(t, s, from, to, first[i])
	}
	return to, first[0].Sub(lostAt)
}

//test:slow
func TestFailover_ALostSiteLosesNoFlushOrWhatIsReported(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	volumes := []*guarded{
		guard(t, s, "sync", "--mode", "sync", "--lease", "8s", "--degrade-after", "1m"), guard(t, s, "async", "--lease", "8s", "--max-loss", "1m"),
	}
	owner := "a"
	for _, how := range []string{cutOff, frozen} { // TestFailover_AMachineBootsAtAnotherSite kills one
		owner, _ = loseOwner(t, s, owner, how, func() {}, volumes...)
	}
	for command, want := range map[string]string{"volume info sync": "no flushed write was lost", "volume info async": "lost: ", "events": "volume sync was taken over by b/b1"} {
		if out := at(t, s, "c", strings.Fields(command)...); !strings.Contains(out, want) {
			t.Errorf("%s lacks %q:\n%s", command, want, out)
		}
	}
}

// A move to a site that is in sync goes on under flushes, and a lost copy only delays them.
//
//test:slow
func TestSync_MovesDegradesAndReturnsUnderLoad(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	g := guard(t, s, "disk", "--mode", "sync", "--degrade-after", "2s")
	waitGuarded(t, s, "a", "disk", true)
	ended := g.load(t, s.Host("a").URL("disk"))
	move(t, s, "a", "disk", "b")
	ended()
	g.acked = g.expect(t, s.Host("b").URL("disk"), g.acked, g.acked+1)
	back := lose(t, s, "a", cutOff)
	ended = g.load(t, s.Host("b").URL("disk"))
	if w := waitVolume(t, s, "b", "disk", func(api.Where) bool { return true }); w.Protection.Lossless || w.Protection.Manual == "" {
		t.Errorf("flushes go on without site a, and a loss is said to cost nothing: %+v", w.Protection)
	}
	back()
	waitGuarded(t, s, "b", "disk", true)
	check(t, s.Kill("b"))
	ended()
	promote(t, s, "disk", "a")
	g.expect(t, s.Host("a").URL("disk"), g.flushed, g.acked+1)
}

// Without a copy to wait for, these clients rewrite a few blocks faster than the stream could follow. The copy keeps up with the epochs,
// which have each block once, and has to get from there into the stream.
//
//test:slow
func TestSync_ACopyReturnsWhileAGuestWritesAsFastAsItCan(t *testing.T) {
	s := startSites(t, 20*time.Millisecond, 100e6)
	at(t, s, "a", "volume", "create", "disk", "--size", "4M")
	at(t, s, "a", "placement", "set", "disk", "--replicas", "b", "--mode", "sync", "--degrade-after", "4s")
	waitLossless(t, s, "a", "disk")
	to, stop, written := dial(t, s.Host("a").URL("disk")), make(chan struct{}), make(chan []byte)
	go func() {
		var data []byte
		defer func() { written <- data }()
		for n := uint64(0); ; n++ {
			data = random(mib, n)
			if err := errors.Join(to.WriteAt(t.Context(), data, 0, 0), to.Flush(t.Context())); err != nil {
				t.Error(err)
				return
			}
			select {
			case <-stop:
				return
			default:
			}
		}
	}()
	last := sync.OnceValue(func() []byte { close(stop); return <-written })
	defer last()
	back := lose(t, s, "b", cutOff)
	waitVolume(t, s, "a", "disk", func(w api.Where) bool { return !w.Protection.Lossless })
	back()
	waitLossless(t, s, "a", "disk")
	want, got := last(), make([]byte, mib)
	check(t, s.Kill("a"))
	promote(t, s, "disk", "b")
	check(t, dial(t, s.Host("b").URL("disk")).ReadAt(t.Context(), got, 0))
	if !bytes.Equal(got, want) {
		t.Error("the copy that has returned lacks the last flush")
	}
}

// loseMachine loses site a, where a VM serves a client at site c. It returns the time until that is served again.
func loseMachine(t *testing.T, s *e2e.Sites, how, lease string) time.Duration {
	t.Helper()
	do := func(args ...string) string { t.Helper(); return at(t, s, "c", args...) }
	console, client, dialAgain := startReachable(t, s, "--restart", "anywhere")
	talk(t, client, 1)
	do("placement", "set", "web1", "--replicas", "a,b", "--mode", "sync", "--failover", "auto", "--lease", lease, "--degrade-after", "1m")
	waitGuarded(t, s, "a", "web1", true)
	old := processes(t, s.Folder("a"))
	lostAt, back := time.Now(), lose(t, s, "a", how)
	if how == cutOff {
		console.say("beat")
		testkit.Eventually(t, "the guest without a lease is paused", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), sitesPatience)
			defer cancel()
			out, _ := s.Run(ctx, "a", "vm", "ls")
			return strings.Contains(out, string(api.VMPaused))
		})
	}
	consoleThere(t, s, "b", "web1").expect("@start 2") // before it has a process there
	talk(t, dialAgain(), 2)
	took := time.Since(lostAt)
	back()
	testkit.Eventually(t, fmt.Sprint("the old guest ", old, " ends"), func() bool { return len(processes(t, s.Folder("a"))) == 0 })
	var h api.VMHistory
	testkit.Eventually(t, "the history has the whole takeover", func() bool {
		return json.Unmarshal([]byte(do("--json", "vm", "info", "web1", "--history")), &h) == nil && h.Takeover != nil && h.Takeover.AnswersAt != nil
	})
	k := h.Takeover
	if !k.Lossless || !slices.IsSortedFunc([]time.Time{k.LastAnswerAt, k.LeaseOverAt, k.TakenAt, *k.BootedAt, *k.AnswersAt}, time.Time.Compare) {
		t.Errorf("the takeover: %+v", k)
	}
	t.Log(do("vm", "info", "web1", "--history"))
	return took
}

//test:slow
func TestFailover_AMachineBootsAtAnotherSite(t *testing.T) {
	t.Parallel()
	loseMachine(t, startSites(t, 20*time.Millisecond, 0), killed, "8s")
}
