// Package vmm has the rules for virtual machines, and the interface of a hypervisor. It has no
// I/O, goroutines or clock. Package lifecycle carries the rules out, and package qemu implements the
// interface.
//
// A virtual machine runs at the host that owns its disks. Its record in the replicated state
// (meta.VM) has the wanted state, running or stopped, and the number of its latest run. A run is
// one process, from start to end. Next compares the record with the process on this host, and
// returns one step. The host carries it out and calls Next again, until there is nothing to do.
//
// Invariants:
//
//	I1 A host starts a process only while it owns all disks of the VM, and only for a run
//	   that no host has reported yet.
//	I2 A process of another run is killed. So is a process at a host that does not own the disks.
//	I3 The end of a run is reported to the log before the remains of its process are removed.
//	I4 A migration pauses the guest at both hosts until the log has decided the hand-off of the
//	   disks. Then the guest continues at the host that owns them, and the other process is killed.
//
// A process may still run for a moment after another host has become the owner. That does no harm:
// the fence of the disks refuses its writes.
package vmm
