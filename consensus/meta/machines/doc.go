// Package machines is the subject of the replicated state (package meta) that has the virtual
// machines. A VM is in the group of its volumes, and its name in the namespace group.
//
// Invariants, numbered across the subjects:
//
//	I14 a volume is a disk of at most one VM, and is not removed while it is one
package machines
