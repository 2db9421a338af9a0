package e2e_test

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// exitNotFound is the exit code for a name that does not exist.
const exitNotFound = 3

// TestKill_AClonesMakingThatWasCutOffLeavesNothing kills the host or interrupts the command
// at many moments while a clone is created. Afterwards the snapshot can be removed at once,
// and finally the volume. Nothing reappears after a restart.
//
//test:slow
func TestKill_AClonesMakingThatWasCutOffLeavesNothing(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "own")
	args := []string{"--site", "a", "--name", "a1", "--listen", ownAddress()}
	start := func() *e2e.Server {
		t.Helper()
		s, err := e2e.Serve(observed(t), program, dir, args...)
		check(t, err)
		run(t, s, "status", "--wait")
		return s
	}
	s := start()
	t.Cleanup(func() { check(t, s.Kill()) })
	run(t, s, "volume", "create", "disk", "--size", "4M")
	content(t, s, "disk", 1)
	made := 0
	for n := range 20 {
		run(t, s, "volume", "snapshot", "disk@s")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		cmd := exec.CommandContext(ctx, program, "--host", "unix:"+filepath.Join(dir, "api.sock"), "volume", "clone", "disk@s", "clone")
		check(t, e2e.StartChild(cmd))
		time.Sleep(time.Duration(4*n) * time.Millisecond) // any moment is right
		if n%2 == 0 {
			check(t, s.Kill())
		} else {
			_ = cmd.Process.Signal(syscall.SIGINT) // it may have ended
		}
		_ = cmd.Wait()
		cancel()
		if n%2 == 0 {
			s = start()
		}
		for removed := false; !removed; { // an interrupted command may have been decided just then
			_, err := s.Run(t.Context(), "volume", "rm", "clone")
			if err == nil {
				made++
			} else if exitCode(err) != exitNotFound {
				t.Fatal(err)
			}
			_, err = s.Run(t.Context(), "volume", "rm", "disk@s")
			if removed = err == nil; !removed && !strings.Contains(err.Error(), "remove them first: clone") {
				t.Fatal(err)
			}
		}
	}
	t.Logf("%d of 20 clones were made before they were cut off", made)
	run(t, s, "volume", "rm", "disk")
	gone := func(when string) {
		t.Helper()
		testkit.Eventually(t, "nothing is left "+when, func() bool {
			return strings.Contains(run(t, s, "--json", "status"), fmt.Sprintf("%q: 0", "volumes"))
		})
		if said := run(t, s, "doctor"); !testkit.NoFindings(said) {
			t.Errorf("%s doctor said %s", when, said)
		}
	}
	gone("before a restart")
	check(t, s.Stop())
	s = start()
	gone("after a restart")
}
