package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/internal/testkit"
)

// The steps are those of docs/backup.md.
//
//test:slow
func TestBackup_AWholeClusterComesBack(t *testing.T) {
	t.Parallel()
	s, archives := startSites(t, 10*time.Millisecond, 0), t.TempDir()
	everywhere := func(f func(site string)) {
		for _, site := range s.Names() {
			f(site)
		}
	}
	start := func() {
		everywhere(func(site string) { check(t, s.Start(t.Context(), site)) })
		everywhere(func(site string) { check(t, s.WaitReady(t.Context(), site)) })
	}
	disk := func(site, name, command string) {
		tool(t, "qemu-io", "-f", "raw", "-c", command, s.Host(site).URL(name))
	}
	names := func() string {
		return at(t, s, "c", "vm", "ls") + at(t, s, "c", "user", "ls") + at(t, s, "c", "net", "ls")
	}
	at(t, s, "a", "volume", "create", "one", "--size", "8M")
	at(t, s, "b", "volume", "create", "two", "--size", "8M")
	at(t, s, "a", "placement", "set", "one", "--replicas", "b")
	disk("a", "one", "write -P 1 0 4M")
	disk("b", "two", "write -P 2 0 4M")
	at(t, s, "b", "vm", "create", "web1", "--volume", "two")
	at(t, s, "c", "user", "add", "ann", "--no-password")
	at(t, s, "c", "net", "create", "blue", "--subnet", "10.9.0.0/24")
	testkit.Eventually(t, "c lists the VM", func() bool { return strings.Contains(names(), "web1") }) // lists do not wait for the log
	saved := names()

	everywhere(func(site string) { check(t, s.Stop(site)) })
	archive := newProcedure(t, archives).quoted("Archive whole hosts", "tar ")
	everywhere(func(site string) {
		places := strings.NewReplacer("/var/lib/scstore", s.Folder(site), "/backup/HOST.tar", filepath.Join(archives, site))
		tool(t, strings.Fields(places.Replace(archive))...)
	})
	start()
	disk("a", "one", "write -P 3 0 8M")
	move(t, s, "a", "one", "c")
	at(t, s, "b", "vm", "rm", "web1")
	everywhere(func(site string) {
		check(t, s.Kill(site))
		check(t, os.RemoveAll(s.Folder(site)))
		check(t, os.Mkdir(s.Folder(site), 0o700))
		tool(t, "tar", "-C", s.Folder(site), "-xf", filepath.Join(archives, site))
	})
	start()

	if now := names(); now != saved {
		t.Errorf("restored:\n%s\nsaved:\n%s", now, saved)
	}
	disk("b", "two", "read -P 2 0 4M")
	move(t, s, "a", "one", "b")
	disk("b", "one", "read -P 1 0 4M")
	disk("b", "one", "read -P 0 4M 4M")
	everywhere(func(site string) { at(t, s, site, "doctor") })
}
