package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

// A guest whose writes find no space is paused, and continues by itself when there is space.
//
//test:slow
func TestVM_WaitsForSpace(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, "640M")
	dir, other := filepath.Join(disk, "store"), filepath.Join(disk, "other")
	s := serve(t, dir)
	do := func(args ...string) string { t.Helper(); return run(t, s, args...) }
	createVM(t, dir, do, "web1", "--size", "200M")
	do("vm", "start", "web1")
	console := attachConsole(t, dir, "web1")
	console.expect("@start 1")
	takeSpace(t, other, 180*mib) // less than the guest will write
	console.say("fill")
	testkit.Eventually(t, "the guest waits", func() bool { return strings.Contains(vmInfo(t, do, "web1").Detail, "space") })
	check(t, os.Remove(other))
	console.expect("@heard fill")
	if vm := vmInfo(t, do, "web1"); vm.State != api.VMRunning || vm.Detail != "" || vm.Restarts != 0 {
		t.Errorf("after there was space again: %+v", vm)
	}
	if events := do("events", "--subject", "web1"); strings.Count(events, "has space for its writes") != 1 {
		t.Errorf("want one event about the pause:\n%s", events)
	}
	do("vm", "rm", "--force", "web1")
	check(t, s.Stop())
}
