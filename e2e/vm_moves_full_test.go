package e2e_test

import (
	"path/filepath"
	"strings"
	"testing"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// A guest that is paused because the disk of its host is full moves to another site, and continues there.
//
//test:slow
func TestVM_LeavesAFullDisk(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, "640M")
	c := threeOnLoopback(t, filepath.Join(disk, "store"))
	a, b := c.hosts["a"], c.hosts["b"]
	do := func(args ...string) string { t.Helper(); return run(t, a.server, args...) }
	t.Cleanup(func() { check(t, e2e.KillMachines(b.dir)) })
	createVM(t, a.dir, do, "web1", "--size", "200M")
	do("vm", "start", "web1")
	console := attachConsole(t, a.dir, "web1")
	console.expect("@start 1")
	takeSpace(t, filepath.Join(disk, "other"), 180*mib) // less than the guest will write
	console.say("fill")
	testkit.Eventually(t, "the guest waits", func() bool { return strings.Contains(vmInfo(t, do, "web1").Detail, "space") })
	do("vm", "migrate", "web1", "--to", "b")
	attachConsole(t, b.dir, "web1").expect("@heard fill")
	if vm := vmInfo(t, do, "web1"); vm.Host != "b/b1" || vm.Restarts != 0 {
		t.Errorf("after the move: %+v", vm)
	}
	do("vm", "rm", "--force", "web1")
}
