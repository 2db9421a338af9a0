package e2e_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"scstore/internal/testkit"
	"scstore/nbd"
)

//test:slow
func TestSites_AReaderThatWasCutOffKeepsWhatWasRemoved(t *testing.T) {
	t.Parallel()
	s, image, content := announcedDisks(t, false), filepath.Join(t.TempDir(), "image"), random(8*mib, 1)
	check(t, os.WriteFile(image, content, 0o600))
	at(t, s, "a", "image", "import", image, "cd")
	at(t, s, "a", "placement", "set", "cd", "--replicas", "a,b")
	at(t, s, "a", "placement", "set", "one", "--replicas", "a,b")
	writer := dial(t, s.Host("a").URL("one"))
	writeSeeded(t, writer, 1)
	at(t, s, "a", "volume", "snapshot", "one@old")
	writeSeeded(t, writer, 2)
	waitCurrent(t, s, "a", "one", "b")
	var snapshot *nbd.Client
	testkit.Eventually(t, "site b has the snapshot", func() bool {
		snapshot, _ = nbd.Dial(t.Context(), s.Host("b").URL("one@old"), nbd.DialOptions{})
		return snapshot != nil
	})
	defer func() { check(t, snapshot.Close()) }()
	cd, got := dial(t, s.Host("b").URL("cd")), make([]byte, len(content))
	check(t, cd.ReadAt(t.Context(), got, 0))

	check(t, s.Cut("b"))
	at(t, s, "a", "image", "rm", "cd")
	at(t, s, "a", "volume", "rm", "one@old")
	check(t, s.Heal("b"))
	writeSeeded(t, writer, 3)
	waitCurrent(t, s, "a", "one", "b")
	at(t, s, "b", "gc")
	expectSeeded(t, snapshot, 1)
	got = make([]byte, len(content))
	if check(t, cd.ReadAt(t.Context(), got, 0)); !bytes.Equal(got, content) {
		t.Error("the image has other bytes")
	}
}

//test:slow
func TestMount_LeavesAFileSystemThatCoversIt(t *testing.T) {
	t.Parallel()
	s := startSites(t, time.Millisecond, 0)
	dir := mountAt(t, s, "a")
	tool(t, "mount", "-t", "tmpfs", "other", dir)
	check(t, os.WriteFile(filepath.Join(dir, "mine"), nil, 0o600))
	if _, err := s.Run(t.Context(), "a", "umount", dir); err == nil {
		t.Error("the command reports success")
	}
	check(t, os.Remove(filepath.Join(dir, "mine")))
	tool(t, "umount", dir)
	at(t, s, "a", "umount", dir)
}
