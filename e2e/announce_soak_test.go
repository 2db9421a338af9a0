//go:build soak

package e2e_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
	"scstore/nbd"
)

func TestAnnounce_SurvivesACrashBetweenTheMarksOfTwoVolumes(t *testing.T) {
	t.Parallel()
	binary, err := forced()
	check(t, err)
	points := t.TempDir()
	s := openSites(t, e2e.SitesOptions{Binary: binary, Dir: t.TempDir(), RTT: 4 * time.Millisecond, Env: func(string) []string { return []string{"SCSTORE_FAILPOINTS=" + points} }})
	at(t, s, "a", "volume", "create", "one", "--size", "16M")
	at(t, s, "a", "volume", "snapshot", "one@empty")
	at(t, s, "a", "volume", "create", "two", "--from", "one@empty") // a clone is in the group of its base
	writeSeeded(t, dial(t, s.Host("a").URL("one")), 1)
	writeSeeded(t, dial(t, s.Host("a").URL("two")), 2)
	at(t, s, "b", "volume", "move", "one", "two", "--to", "b", "--on-write")
	one, two, point := dial(t, s.Host("b").URL("one")), dial(t, s.Host("b").URL("two")), filepath.Join(points, "source:marking")
	check(t, os.WriteFile(point, []byte("hold"), 0o600))
	written := make(chan error, 1)
	go func() { written <- one.WriteAt(t.Context(), []byte("first"), 0, nbd.CmdFlagFUA) }()
	testkit.Eventually(t, "the source marks the volumes", func() bool { return isThere(point + ".hit") })
	time.Sleep(500 * time.Millisecond) // for the first mark; a slow machine only makes this test weaker
	check(t, s.Kill("a"))
	check(t, os.Remove(point+".hit"))
	check(t, s.Start(t.Context(), "a"))
	check(t, <-written)
	expectSeeded(t, one, 1)
	expectSeeded(t, two, 2)
	writeSeeded(t, two, 3)
}
