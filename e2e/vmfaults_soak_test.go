//go:build soak

package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// fullDisk is how much space is left on a disk without space for guests. The host continues.
const fullDisk = 56 * mib

// diskFull is a fault of the table alone.
var diskFull = vmFault{
	"disk of the new host full", func(f *vmFaults, _, to string) { takeSpace(f.t, f.otherFile(to), fullDisk) },
	func(f *vmFaults, _, to string) { check(f.t, os.Remove(f.otherFile(to))) },
}

// otherFile is a file on the disk of a site's host that is not the host's.
func (f *vmFaults) otherFile(site string) string { return filepath.Join(f.s.Folder(site), "other") }

// TestVM_FaultsAtEachStep has the steps of a migration fail at each end, and prints what became of
// the VM. See internal/compute/lifecycle/live.go for the steps. It moves between two sites with small disks.
func TestVM_FaultsAtEachStep(t *testing.T) {
	binary, err := forced()
	check(t, err)
	points, dir := t.TempDir(), t.TempDir()
	for _, site := range []string{"a", "b"} {
		check(t, os.Mkdir(filepath.Join(dir, site), 0o700))
		mountSmallDisk(t, "1G", filepath.Join(dir, site))
	}
	f := startVMFaults(t, openSites(t, e2e.SitesOptions{
		Binary: binary, Dir: dir, RTT: vmFaultsRTT,
		Env: func(site string) []string {
			check(t, os.MkdirAll(filepath.Join(points, site), 0o700))
			return []string{"SCSTORE_FAILPOINTS=" + filepath.Join(points, site)}
		},
	}))
	for _, row := range []struct {
		step, point string // target:…: at the new host
		faults      []vmFault
	}{
		{"step 1", "vm:intended", []vmFault{hostLeft, diskFull}},
		{"step 2", "vm:waits", []vmFault{qemuArrives, hostLeft, linkCut}},
		{"step 3", "vm:sent", []vmFault{qemuLeft, hostArrives, noMajority, diskFull}},
		{"step 5", "vm:held", []vmFault{qemuLeft, qemuArrives, hostLeft, hostArrives, linkCut, noMajority, diskFull}},
		{"step 6", "source:released", []vmFault{qemuLeft, qemuArrives, hostLeft, hostArrives, linkCut, noMajority}},
		{"step 7", "target:applied", []vmFault{qemuLeft, qemuArrives, hostLeft, hostArrives, linkCut, noMajority, diskFull}},
	} {
		t.Run(row.step, func(t *testing.T) {
			f.t = t
			for _, fault := range row.faults {
				met := ""
				t.Logf("| %s | %s | %s |", row.step, fault.name, f.suffer(fault, func(from, to string) {
					at := from
					if strings.HasPrefix(row.point, "target:") {
						at = to
					}
					file := filepath.Join(points, at, row.point)
					met = file + ".hit"
					check(t, os.WriteFile(file+".new", []byte("hold"), 0o600))
					check(t, os.Rename(file+".new", file))
					testkit.Eventually(t, "the move reaches "+row.point, func() bool { _, err := os.Stat(met); return err == nil })
				}, func(string) { check(t, os.Remove(met)) }))
			}
		})
	}
	t.Run("afterwards", func(t *testing.T) { // the guest runs at the new host, which fetches the rest of its disk
		f.t = t
		for _, fault := range []vmFault{linkCut, noMajority, diskFull, qemuLeft, qemuArrives, hostLeft, hostArrives} {
			t.Logf("| afterwards | %s | %s |", fault.name, f.suffer(fault, func(_, to string) {
				f.awaitGuest(to)
			}, func(string) {}))
		}
	})
}
