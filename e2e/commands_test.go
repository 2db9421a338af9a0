package e2e_test

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Every command runs once without a majority and once during an election. It ends at
// its limit, with the documented exit code and the reason for its wait. The guest's
// connection keeps working.
//
//test:slow
func TestCommands_WithoutAMajorityAndDuringAnElection(t *testing.T) {
	t.Parallel()
	s := startSites(t, 0, 0)
	file := filepath.Join(t.TempDir(), "disk.raw")
	diskFile(t, file, mib)
	at(t, s, "a", "image", "import", file, "base")
	at(t, s, "a", "volume", "create", "disk", "--size", "4M")
	at(t, s, "a", "volume", "create", "other", "--size", "4M")
	guest := dial(t, s.Host("a").URL("disk"))
	block := make([]byte, 4096)
	goesOn := func() {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), sitesPatience)
		defer cancel()
		check(t, guest.WriteAt(ctx, block, 0, 0))
		check(t, guest.Flush(ctx))
		check(t, guest.ReadAt(ctx, block, 0))
	}
	goesOn()
	at(t, s, "a", "volume", "snapshot", "disk@s")
	decisions := [][]string{
		{"volume", "rollback", "disk@s", "--force"},
		{"volume", "snapshot", "disk@t"},
		{"volume", "rm", "disk@s"},
		{"volume", "rm", "disk", "--force"},
		{"volume", "create", "new", "--size", "1M"},
		{"volume", "create", "clone", "--from", "base"},
		{"volume", "clone", "disk@s", "cloned"},
		{"volume", "move", "other", "--to", "b"},
		{"volume", "promote", "other", "--to", "b"},
		{"image", "import", file, "second"},
		{"image", "rm", "base"},
		{"placement", "set", "disk", "--replicas", "b"},
		{"host", "token", "--site", "d"},
		{"host", "remove", "c1", "--force"},
	}
	questions := [][]string{
		{"status"}, {"site", "ls"}, {"host", "ls"}, {"volume", "ls"}, {"image", "ls"}, {"volume", "info", "disk"}, {"image", "info", "base"},
		{"placement", "get", "disk"}, {"nbd", "url", "disk"}, {"nbd", "ls"},
		{"volume", "export", "disk@s", filepath.Join(t.TempDir(), "out.raw")},
	}

	// An election: the leader of all groups may be any of the three.
	check(t, s.Kill("c"))
	at(t, s, "a", "image", "import", file, "during")
	goesOn()

	check(t, s.Kill("b"))
	goesOn()
	var wg sync.WaitGroup
	limited, cancel := context.WithTimeout(t.Context(), sitesPatience) // a command without an end fails
	defer cancel()
	for _, args := range decisions {
		wg.Go(func() {
			out, err := s.Run(limited, "a", append([]string{"--timeout", "4s"}, args...)...)
			if exitCode(err) != 17 || !strings.Contains(err.Error(), "waited 4s for a leader of group") || !strings.Contains(err.Error(), "scstore: waiting for a leader of group") {
				t.Errorf("%v without a majority: %s, %v", args, out, err)
			}
		})
	}
	goesOn()
	wg.Wait()
	goesOn()
	for _, args := range questions {
		wg.Go(func() {
			if out, err := s.Run(limited, "a", args...); err != nil {
				t.Errorf("%v without a majority: %s, %v", args, out, err)
			}
		})
	}
	wg.Wait()
	out, err := s.Run(t.Context(), "a", "doctor")
	if exitCode(err) != 20 || strings.Count(out, "no quorum since") != 1 {
		t.Errorf("doctor without a majority: %s, %v", out, err)
	}
	goesOn()
	check(t, guest.Close())
}
