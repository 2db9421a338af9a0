package vmm_test

import (
	"testing"

	"scstore/consensus/meta"
	"scstore/vmm"
)

func TestWayOf_AGuestIsNeverShutDownUnasked(t *testing.T) {
	running, starting, stopped := meta.VMReport{Run: 2, State: meta.VMRunning}, meta.VMReport{Run: 1, State: meta.VMFailed}, meta.VMReport{Run: 2, State: meta.VMStopped}
	for _, c := range []struct {
		what   string
		wanted meta.RunState
		report meta.VMReport
		moving bool
		live   vmm.Way
		cold   vmm.Way
	}{
		{"running", meta.VMRunning, running, false, vmm.Live, vmm.Cold},
		{"starting", meta.VMRunning, starting, false, vmm.Wait, vmm.Cold},
		{"starting again", meta.VMRunning, meta.VMReport{Run: 1, State: meta.VMRunning}, false, vmm.Wait, vmm.Cold},
		{"stopped", meta.VMStopped, stopped, false, vmm.Cold, vmm.Cold},
		{"never started", meta.VMStopped, meta.VMReport{}, false, vmm.Cold, vmm.Cold},
		{"stopping", meta.VMStopped, running, false, vmm.Wait, vmm.Wait},
		{"migrating", meta.VMMigrating, running, false, vmm.Wait, vmm.Wait},
		{"moving", meta.VMMoving, running, false, vmm.Wait, vmm.Wait},
		{"its disks move", meta.VMRunning, running, true, vmm.Wait, vmm.Wait},
	} {
		vm := &meta.PlacedVM{Wanted: c.wanted, Run: 2, Report: c.report, Moving: c.moving}
		if live, cold := vmm.WayOf(vm, false), vmm.WayOf(vm, true); live != c.live || cold != c.cold {
			t.Errorf("%s: got %d, and %d with a shutdown; want %d and %d", c.what, live, cold, c.live, c.cold)
		}
	}
}
