package machines

import (
	"cmp"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// VMName is the name of a virtual machine in the namespace. Names of VMs and of files do not
// collide. The record is created before the name and removed before it, so a name without a
// record is the remainder of a removal.
type VMName struct {
	Name  string
	ID    VMID
	Group scstore.GroupID
}

// NameVM gives a VM its name. Repeating it has no effect. Errors: ErrExists, ErrNoSpace.
type NameVM struct{ VMName }

// UnnameVM removes the name of a VM. If the name does not exist or is another VM's, this is
// no error.
type UnnameVM struct {
	Name string
	ID   VMID
}

func (n VMName) validate() error {
	return subject.ValidateAll(subject.ValidateName(n.Name), validateVMID(n.ID), subject.ValidateVolumeGroup(n.Group))
}

func (o NameVM) validate() error { return o.VMName.validate() }

func (o UnnameVM) validate() error {
	return subject.ValidateAll(subject.ValidateName(o.Name), validateVMID(o.ID))
}

func (o NameVM) apply(s *State) subject.Result {
	known := s.vmNames[o.Name]
	switch {
	case known != nil && *known == o.VMName:
	case known != nil:
		return subject.Result{Code: subject.CodeNameTaken}
	case len(s.vmNames) >= MaxVMNames:
		return subject.Result{Code: subject.CodeLimit}
	default:
		name := o.VMName
		s.vmNames[o.Name] = &name
	}
	return subject.Result{Code: subject.CodeOK}
}

func (o UnnameVM) apply(s *State) subject.Result {
	if known := s.vmNames[o.Name]; known != nil && known.ID == o.ID {
		delete(s.vmNames, o.Name)
		s.unnamed(o.Name)
	}
	return subject.Result{Code: subject.CodeOK}
}

// VMName returns the name of a virtual machine with its id and group.
func (s *State) VMName(name string) (VMName, bool) {
	n := s.vmNames[name]
	if n == nil {
		return VMName{}, false
	}
	return *n, true
}

// VMNames returns the names of all virtual machines, in ascending order.
func (s *State) VMNames() []string { return subject.SortedBy(s.vmNames, cmp.Compare[string]) }
