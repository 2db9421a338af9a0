package e2e_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/bench"
	"scstore/internal/testkit"
)

func TestKill_NoAcknowledgedWriteIsLost(t *testing.T) {
	t.Parallel()
	const seed, set = 11, 128 * mib
	rounds := testkit.Cases(3, killRounds)
	t.Logf("seed %d, %d rounds", seed, rounds)
	dir := t.TempDir()
	file := filepath.Join(t.TempDir(), "base.raw")
	diskFile(t, file, set)
	s := serve(t, dir)
	run(t, s, "volume", "create", "empty", "--size", "128M")
	journal, err := bench.NewJournal(seed, set/scstore.BlockSize)
	check(t, err)
	rng := rand.New(rand.NewPCG(seed, 1))
	var ready, made []time.Duration // since the start after a kill
	for round := range rounds {
		after := time.Duration(rng.Int64N(int64(900 * time.Millisecond)))
		flushes := journal.Flushes()
		killed := make(chan error, 1)
		go func() {
			for journal.Flushes() == flushes && t.Context().Err() == nil { // else there is nothing to lose
				time.Sleep(time.Millisecond)
			}
			time.Sleep(after)
			killed <- s.Kill()
		}()
		result, err := bench.Load(t.Context(), bench.LoadOptions{
			URL: s.URL("empty"), Connections: 1 + round%4, QueueDepth: 16, BlockBytes: 4 * kib << (round % 3), ReadPercent: 20, ZeroPercent: 10,
			FlushEvery: 50, Duration: time.Minute, Seed: rng.Uint64(), Journal: journal,
		})
		if journal.Flushes() == flushes || err == nil || errors.Is(err, scstore.ErrCorrupt) {
			t.Fatalf("round %d: load: %+v, %v", round, result, err)
		}
		check(t, <-killed)

		s = serve(t, dir)
		ready = append(ready, s.ReadyAfter())
		began := time.Now()
		run(t, s, "volume", "create", "new", "--size", "1M")
		made = append(made, s.ReadyAfter()+time.Since(began))
		run(t, s, "volume", "rm", "new")
		report, err := bench.Verify(t.Context(), bench.VerifyOptions{URL: s.URL("empty"), Journal: journal})
		check(t, err)
		if err := report.AfterKill(); err != nil {
			t.Fatalf("round %d, killed after %s: %v", round, after, err)
		}
		if report.Written == 0 {
			t.Errorf("round %d: nothing written", round)
		}
	}
	check(t, s.Stop())
	slices.Sort(ready)
	slices.Sort(made)
	t.Logf("ready after: median %s, worst %s; a volume made after: median %s, worst %s",
		ready[len(ready)/2], ready[len(ready)-1], made[len(made)/2], made[len(made)-1])
	if out, err := toolError(t, program, "doctor", "--dir", dir); err != nil {
		t.Errorf("doctor: %v\n%s", err, out)
	}
}

//test:slow
func TestKill_NothingIsLeftOfAnImportThatWasCutOff(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(t.TempDir(), "disk.raw")
	check(t, os.WriteFile(file, random(96*mib, 5), 0o600))
	for round := range 3 {
		s := serve(t, dir)
		before := metric(t, dir, "process_open_fds")
		cmd := exec.Command(program, "--host", "unix:"+filepath.Join(dir, "api.sock"), "image", "import", "-", "disk", "--size", "1G")
		content, err := cmd.StdinPipe() // it never ends
		check(t, err)
		check(t, e2e.StartChild(cmd))
		_, err = content.Write(random((8+16*round)*mib, 6)) // returns once the host has most of it
		check(t, err)
		check(t, s.Kill())
		if code := exitCode(cmd.Wait()); code != 9 && code != 10 {
			t.Errorf("round %d: import ended with code %d, want 9 or 10", round, code)
		}
		s = serve(t, dir)
		if list := run(t, s, "image", "ls"); strings.Contains(list, "disk") {
			t.Errorf("round %d: the image is there:\n%s", round, list)
		}
		if now := metric(t, dir, "process_open_fds"); now > before+50 {
			t.Errorf("round %d: %v open files, %v before", round, now, before)
		}
		check(t, s.Stop())
	}
	s := serve(t, dir)
	run(t, s, "image", "import", file, "disk")
	tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", file, s.URL("disk"))
}
