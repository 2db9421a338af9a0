package e2e_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"scstore/internal/testkit"
)

// modificationWatch follows the modification time of a file, as rsync does from one run to the next.
type modificationWatch struct {
	path string
	last time.Time
}

func watchModificationTime(t *testing.T, path string) *modificationWatch {
	t.Helper()
	w := &modificationWatch{path: path}
	w.advances(t, "its creation")
	return w
}

func (w *modificationWatch) advances(t *testing.T, after string) {
	t.Helper()
	testkit.Eventually(t, w.path+" has a later time after "+after, func() bool {
		info, err := os.Stat(w.path)
		if err != nil || !info.ModTime().After(w.last) {
			return false
		}
		w.last = info.ModTime()
		return true
	})
}

func TestMount_ShowsTheTimeOfChangesThatBypassIt(t *testing.T) {
	t.Parallel()
	s, dir, at := mounted(t)
	run(t, s, "volume", "create", "disk", "--size", "1M")
	check(t, os.WriteFile(filepath.Join(at, "file"), make([]byte, mib), 0o600))
	for _, name := range []string{"disk", "file"} {
		run(t, s, "volume", "snapshot", name+"@s")
		w := watchModificationTime(t, filepath.Join(at, name))
		for _, request := range []string{"write 0 4k", "write -f 0 4k", "write -z 0 4k", "discard 0 64k"} {
			tool(t, "qemu-io", "-f", "raw", "-d", "unmap", "-t", "writeback", "-c", request, s.URL(name))
			w.advances(t, request)
		}
		reader, err := os.Open(w.path)
		check(t, err)
		content(t, s, name, 1)
		w.advances(t, "a write while it is open")
		check(t, reader.Close())
		run(t, s, "volume", "rollback", name+"@s", "--force")
		w.advances(t, "a rollback")
	}

	content(t, s, "disk", 2)
	written := tool(t, "stat", "--cached=never", "-c", "%y", filepath.Join(at, "disk"))
	tool(t, "qemu-io", "-f", "raw", "-c", "read 0 4k", "-c", "flush", s.URL("disk"))
	check(t, s.Stop())
	serve(t, dir)
	if got := tool(t, "stat", "-c", "%y", filepath.Join(at, "disk")); got != written {
		t.Errorf("after a read and a restart the time is %s, want %s", got, written)
	}
}

func TestMount_ShowsTheTimeOfWritesOverNBDAtAnotherHost(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	there := mountAt(t, s, "b")
	at(t, s, "a", "volume", "create", "disk", "--size", "1M")
	w := watchModificationTime(t, filepath.Join(there, "disk"))
	for seed := range uint64(3) {
		content(t, s.Host("a"), "disk", seed)
		w.advances(t, "a write at its owner")
	}

	// The writer's time stays unknown here while it has the file open, but a reader has to notice that its view advances.
	writer, err := os.OpenFile(filepath.Join(mountAt(t, s, "a"), "disk"), os.O_WRONLY, 0)
	check(t, err)
	defer writer.Close()
	reader, err := os.Open(w.path)
	check(t, err)
	defer reader.Close()
	_, err = writer.WriteString("new")
	check(t, err)
	if got := tool(t, "head", "-c3", w.path); got != "new" {
		t.Fatalf("read %q", got)
	}
	tool(t, "head", "-c3", w.path)
	w.advances(t, "its bytes have changed under a reader")
}
