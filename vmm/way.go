package vmm

import "scstore/consensus/meta"

// Way is how a VM can move to another host.
type Way uint8

// The ways.
const (
	Wait Way = iota // not now: it is starting, stopping or moving
	Live            // while its guest runs
	Cold            // it has no guest, or its guest is shut down and boots at the other host
)

// WayOf returns how a VM can move now. cold asks for a shutdown.
func WayOf(vm *meta.PlacedVM, cold bool) Way {
	runs := vm.Report.State == meta.VMRunning
	switch {
	case vm.Moving, vm.Wanted == meta.VMMoving, vm.Wanted == meta.VMMigrating:
		return Wait
	case vm.Wanted == meta.VMStopped && !runs:
		return Cold
	case vm.Wanted == meta.VMStopped:
		return Wait
	case cold:
		return Cold
	case runs && vm.Report.Run == vm.Run:
		return Live
	}
	return Wait
}
