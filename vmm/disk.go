package vmm

import "scstore/consensus/meta"

// UsesDisks reports whether a VM uses its disks, or may begin to, as far as the log knows. Its
// process may still be there for a moment after that.
func UsesDisks(vm *meta.PlacedVM) bool {
	return vm.Wanted != meta.VMStopped || vm.Report.State == meta.VMRunning
}
