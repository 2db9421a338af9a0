package e2e_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// factsFiles returns the files with the facts that the host of a folder has stored about
// its volumes.
func factsFiles(t testing.TB, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "replicas", "*.json"))
	check(t, err)
	return files
}

// damageFacts is all that is done to those files while their host is down. early is a copy
// of the folder from before, foreign that of another host.
var damageFacts = []struct {
	name string
	do   func(t testing.TB, dir, early, foreign string)
}{
	{"one byte is flipped", func(t testing.TB, dir, _, _ string) {
		for _, path := range factsFiles(t, dir) {
			b, err := os.ReadFile(path)
			check(t, err)
			b[len(b)/2] ^= 1
			check(t, os.WriteFile(path, b, 0o600))
		}
	}},
	{"they are moved away", func(t testing.TB, dir, _, _ string) {
		for _, path := range factsFiles(t, dir) {
			check(t, os.Rename(path, path+".bak"))
		}
	}},
	{"they are older", func(t testing.TB, dir, early, _ string) {
		for _, path := range factsFiles(t, early) {
			b, err := os.ReadFile(path)
			check(t, err)
			check(t, os.WriteFile(filepath.Join(dir, "replicas", filepath.Base(path)), b, 0o600))
		}
	}},
	{"they are another host's", func(t testing.TB, dir, _, foreign string) {
		check(t, os.RemoveAll(filepath.Join(dir, "replicas")))
		check(t, os.CopyFS(filepath.Join(dir, "replicas"), os.DirFS(filepath.Join(foreign, "replicas"))))
	}},
	{"the folder is missing", func(t testing.TB, dir, _, _ string) {
		check(t, os.RemoveAll(filepath.Join(dir, "replicas")))
	}},
}

// TestFacts_WhateverHappensToTheFilesNothingIsLost damages the facts of an owner, for a
// volume without copies and one with copies at two sites, and those of a copy, and restarts
// the hosts.
//
//test:slow
func TestFacts_WhateverHappensToTheFilesNothingIsLost(t *testing.T) {
	t.Parallel()
	s := startSites(t, 10*time.Millisecond, 0)
	solo, disk := &chain{blocks: 64}, &chain{blocks: 64}
	at(t, s, "a", "volume", "create", "solo", "--size", "256K")
	at(t, s, "a", "volume", "create", "disk", "--size", "256K")
	at(t, s, "a", "placement", "set", "disk", "--replicas", "b,c")
	write := func() {
		t.Helper()
		solo.writeAll(t, s.Host("a").URL("solo"), 5)
		disk.writeAll(t, s.Host("a").URL("disk"), 5)
	}
	write()
	golden := solo.acked
	at(t, s, "a", "volume", "snapshot", "solo@golden")
	at(t, s, "a", "volume", "snapshot", "disk@golden")
	waitCurrent(t, s, "a", "disk", "b", "c")
	early := map[string]string{}
	for _, site := range []string{"a", "b"} {
		early[site] = t.TempDir()
		check(t, os.CopyFS(filepath.Join(early[site], "replicas"), os.DirFS(filepath.Join(s.Folder(site), "replicas"))))
	}
	expect := func() {
		t.Helper()
		solo.expect(t, s.Host("a").URL("solo"), solo.acked, solo.acked)
		solo.expect(t, s.Host("a").URL("solo@golden"), golden, golden)
		disk.expect(t, s.Host("a").URL("disk"), disk.acked, disk.acked)
		for _, site := range []string{"b", "c"} {
			disk.expect(t, s.Host(site).URL("disk@golden"), golden, golden)
		}
	}
	for _, damage := range damageFacts {
		for _, site := range []string{"a", "b"} {
			write()
			check(t, s.Kill(site))
			if site == "b" {
				disk.writeAll(t, s.Host("a").URL("disk"), 5) // that it has to catch up with
			}
			damage.do(t, s.Folder(site), early[site], s.Folder("c"))
			stray := filepath.Join(s.Folder(site), "replicas", "mine.txt")
			check(t, os.MkdirAll(filepath.Dir(stray), 0o700))
			check(t, os.WriteFile(stray, []byte(damage.name), 0o600))
			check(t, s.Start(t.Context(), site))
			t.Logf("at %s: %s", site, damage.name)
			expect()
			write()
			waitCurrent(t, s, "a", "disk", "b", "c")
			expect()
			for _, copy := range []string{"b", "c"} {
				disk.expect(t, s.Host(copy).URL("disk"), disk.acked, disk.acked)
			}
			if b, err := os.ReadFile(stray); err != nil || !bytes.Equal(b, []byte(damage.name)) {
				t.Errorf("a file that scstore does not know: %q, %v", b, err)
			}
		}
	}
}
