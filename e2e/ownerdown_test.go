package e2e_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/internal/testkit"
)

// A connection outlives a killed host, and a request that is sent into it has an unknown outcome.
//
//test:slow
func TestSites_AKilledOwnerRefusesCommandsButNoReads(t *testing.T) {
	t.Parallel()
	const exitUnreachable = 10
	s, dir := startSites(t, 2*time.Millisecond, 0), t.TempDir()
	content := diskFile(t, filepath.Join(dir, "in"), mib)
	at(t, s, "a", "volume", "create", "v", "--size", "1M")
	tool(t, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", filepath.Join(dir, "in"), s.Host("a").URL("v"))
	at(t, s, "a", "placement", "set", "v", "--replicas", "b")
	at(t, s, "c", "volume", "snapshot", "v@s")
	waitCurrent(t, s, "a", "v", "b")
	testkit.Eventually(t, "the cluster survives a loss", func() bool {
		c, err := s.Cluster(t.Context(), "c")
		return err == nil && len(c.Survives.NotHosts) == 0
	})
	check(t, s.Kill("a"))

	_, err := s.Run(t.Context(), "c", "volume", "rm", "v@s")
	if exitCode(err) != exitUnreachable || !strings.Contains(err.Error(), "scstore volume promote") {
		t.Errorf("got %v, want exit code %d and a way out", err, exitUnreachable)
	}
	for _, name := range []string{"v", "v@s"} {
		out := filepath.Join(dir, name)
		tool(t, "qemu-img", "convert", "-f", "raw", "-O", "raw", s.Host("c").URL(name), out)
		if got, err := os.ReadFile(out); !bytes.Equal(got, content) {
			t.Errorf("%s has other bytes at a host without a copy: %v", name, err)
		}
	}
}
