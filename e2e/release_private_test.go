package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore/internal/testkit"
)

// Release 0.6 has given every user of a mount its disks and images. An upgraded host hides them at once, also without a quorum.
// The stored modes change when the last host is upgraded, and again only after a downgrade.
//
//test:slow
func TestRelease_DisksOfTheSixthBecomePrivateOnce(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "private")
	old, current := m.install(t, releasedProgram(t, sixthRelease), "old"), m.install(t, program, "new")
	c := found(t, m, old, "a1", "b1")
	do := func(host string, lines ...string) {
		t.Helper()
		for _, line := range lines {
			run(t, c.hosts[host], strings.Fields(line)...)
		}
	}
	inMount := func(script string) string { return m.run(t, "sh", "-ec", "cd "+releaseMount+"; "+script) }
	wantModes := func(when string, want map[string]string) {
		t.Helper()
		for name, mode := range want {
			if got := strings.TrimSpace(inMount("stat -c %a " + name)); got != mode {
				t.Errorf("%s: %s has mode %s, want %s", when, name, got, mode)
			}
		}
	}
	restart := func(host, program string) {
		t.Helper()
		check(t, c.hosts[host].Stop())
		c.program = program
		check(t, c.start(t, host))
	}
	image := filepath.Join(m.dir, "image")
	check(t, os.WriteFile(image, talkingSector(secret), 0o600))
	do("a1", "image import "+image+" image", "volume create disk --from image", "volume snapshot disk@one",
		"volume create shared --from image", "volume create removed --from image", "volume rm removed",
		fmt.Sprintf("backup target add nas %[1]s/target --key-file %[1]s/key", m.dir), "backup now disk --to nas", "mount "+releaseMount)
	inMount("chmod 660 shared; echo text >file; chmod 644 file; echo text >fixed; chmod 444 fixed; sync file fixed")
	wantModes("in release 0.6", map[string]string{"disk": "644", "image": "444"})
	want := map[string]string{"disk": "600", "image": "600", ".snapshots/disk@one": "600", "shared": "660", "file": "644", "fixed": "444"}

	check(t, c.hosts["b1"].Stop())
	restart("a1", current)
	wantModes("while the other host is down", want)

	c.program = old
	check(t, c.start(t, "b1"))
	do("b1", "status --wait", "volume create late --from image")
	do("a1", "status --wait", "volume info late", "volume undelete removed", "backup restore disk --from nas --as restored")
	want["late"], want["removed"], want["restored"] = "600", "600", "600"
	wantModes("beside a host of release 0.6", want)
	fails(t, c.hosts["a1"], 8, []string{"earlier release"}, "user", "add", "prometheus", "--role", "monitor", "--no-password")

	restart("b1", current)
	testkit.Eventually(t, "a chosen mode counts", func() bool { return inMount("chmod 644 disk; stat -c %a disk") == "644\n" })
	want["disk"], want[".snapshots/disk@one"] = "644", "644"
	restart("a1", current)
	do("a1", "status --wait")
	wantModes("after the upgrade", want)

	restart("b1", old)
	do("b1", "status --wait", "volume create downgraded --from image")
	restart("b1", current)
	do("a1", "status --wait", "volume info downgraded", "user add prometheus --role monitor --no-password")
	testkit.Eventually(t, "the disk of the downgraded host is private", func() bool { return inMount("stat -c %a downgraded") == "600\n" })
	for _, name := range []string{"disk", "late", "removed", "restored"} {
		if run(t, c.hosts["a1"], "volume", "export", name, "-") != string(talkingSector(secret)) {
			t.Errorf("%s has other bytes", name)
		}
	}
	do("a1", "umount "+releaseMount)
}
