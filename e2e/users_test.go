package e2e_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/api/job"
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

//test:slow
func TestVM_IsNotStoppedForARollbackWhoseDataCannotArrive(t *testing.T) {
	t.Parallel()
	s, file := startSites(t, 4*time.Millisecond, 2_000_000), filepath.Join(t.TempDir(), "disk")
	atB := func(args ...string) string { return at(t, s, "b", args...) }
	check(t, os.WriteFile(file, append(make([]byte, mib), random(63*mib, 1)...), 0o600)) // the link needs minutes for it
	volumeOf(t, s, file, "disk")
	at(t, s, "a", "vm", "create", "web", "--volume", "disk", "--memory", "32M")
	at(t, s, "a", "vm", "snapshot", "web@clean")
	tool(t, "qemu-io", "-f", "raw", "-c", "write 8M 1M", s.Host("a").URL("disk"))
	at(t, s, "a", "vm", "migrate", "web", "--to", "b")
	atB("vm", "start", "web")

	check(t, s.Cut("a"))
	_, err := s.Run(t.Context(), "b", "vm", "rollback", "web@clean", "--restart")
	if !strings.Contains(fmt.Sprint(err), "at another host only") {
		t.Fatalf("a rollback without its data: %v", err)
	}
	if state := vmInfo(t, atB, "web").State; state != api.VMRunning {
		t.Fatalf("the VM is %s after a refusal", state)
	}
	check(t, s.Heal("a"))
	check(t, s.SetLink("a", "b", 4*time.Millisecond, 1e9))
	atB("vm", "rollback", "web@clean", "--restart")
	atB("vm", "stop", "web", "--force")
	tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", file, s.Host("b").URL("disk"))
}

//test:slow
func TestSites_AHostStopsWhileAReadWaitsForAnotherSite(t *testing.T) {
	t.Parallel()
	s := cloneOfAFarImage(t)
	reader := dial(t, s.Host("b").URL("clone"))
	heal := cutBetweenAAndB(t, s)
	got := make([]byte, 8*mib)
	impatient, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := reader.ReadAt(impatient, got, 8*mib); err == nil {
		t.Fatal("the read has not waited")
	}
	check(t, s.Stop("b"))
	heal()
	check(t, s.Start(t.Context(), "b"))
	check(t, dial(t, s.Host("b").URL("clone")).ReadAt(t.Context(), got, 8*mib))
	if !bytes.Equal(got, random(8*mib, 1)) {
		t.Error("the clone has other bytes after the restart")
	}
}

//test:slow
func TestSites_ARollbackNamesAUserThatCameWhileItsDataArrived(t *testing.T) {
	t.Parallel()
	s, file := startSites(t, 4*time.Millisecond, 2_000_000), filepath.Join(t.TempDir(), "disk")
	check(t, os.WriteFile(file, random(64*mib, 1), 0o600)) // the link needs minutes for it
	volumeOf(t, s, file, "disk")
	at(t, s, "a", "volume", "snapshot", "disk@clean")
	tool(t, "qemu-io", "-f", "raw", "-c", "write 8M 1M", s.Host("a").URL("disk"))
	at(t, s, "a", "volume", "move", "disk", "--to", "b")

	var answer string
	done := make(chan error, 1)
	go func() {
		var err error
		answer, err = s.Run(t.Context(), "b", "--json", "volume", "rollback", "disk@clean", "--force")
		done <- err
	}()
	testkit.Eventually(t, "the rollback waits for its data", func() bool {
		jobs := decoded[struct{ Jobs []job.Info }](t, at(t, s, "b", "--json", "job", "ls")).Jobs
		return slices.ContainsFunc(jobs, func(j job.Info) bool { return j.Kind == "rollback" && j.TotalBytes > 0 })
	})
	latecomer := dial(t, s.Host("b").URL("disk"))
	check(t, s.SetLink("a", "b", 4*time.Millisecond, 1e9))
	check(t, <-done)
	if named := decoded[api.Rollback](t, answer).Interrupted; !strings.Contains(named, fmt.Sprint("pid ", os.Getpid())) {
		t.Errorf("the rollback names %q", named)
	}
	if err := latecomer.ReadAt(t.Context(), make([]byte, 4096), 8*mib); err == nil {
		t.Error("the client still reads after the rollback")
	}
	tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", file, s.Host("b").URL("disk"))
}
