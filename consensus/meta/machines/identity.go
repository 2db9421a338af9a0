package machines

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Identity has what tells a guest whether it is still the same system.
type Identity struct {
	// Generation grows when its disks may have gone back in time: with a rollback, and with a promote.
	Generation uint64
	Serials    []Serial // they need not be attached
}

// Serial says that a disk has the serial number of another volume, of which it is a clone.
type Serial struct{ Disk, Of scstore.VolumeID }

// SerialOf returns the volume whose id is the serial number of a disk.
func (i Identity) SerialOf(disk scstore.VolumeID) scstore.VolumeID {
	if at := slices.IndexFunc(i.Serials, func(s Serial) bool { return s.Disk == disk }); at >= 0 {
		return i.Serials[at].Of
	}
	return disk
}

// SetVMIdentity replaces the identity of a VM. Its generation never falls. Errors: ErrNotFound.
type SetVMIdentity struct {
	ID       VMID
	Identity Identity
}

// Kind returns the number of the operation in the log.
func (SetVMIdentity) Kind() subject.OpKind { return 139 }

func (o SetVMIdentity) validate() error {
	if n := len(o.Identity.Serials); n > MaxVMDisks || o.Identity.Generation >= subject.MaxCounter {
		return fmt.Errorf("%d serial numbers, at most %d, in generation %d: %w", n, MaxVMDisks, o.Identity.Generation, scstore.ErrInvalid)
	}
	return validateVMID(o.ID)
}

func (o SetVMIdentity) apply(s *State) subject.Result {
	v := s.vms[o.ID]
	if v == nil {
		return subject.Result{Code: subject.CodeNoVM}
	}
	v.Identity = Identity{max(v.Identity.Generation, o.Identity.Generation), slices.Clone(o.Identity.Serials)}
	return subject.Result{Code: subject.CodeOK}
}

func (i *Identity) wire(c *subject.Codec) {
	subject.Number(c, &i.Generation)
	subject.List(c, &i.Serials, MaxVMDisks, func(c *subject.Codec, s *Serial) {
		c.Fixed(s.Disk[:])
		c.Fixed(s.Of[:])
	})
}

func (o SetVMIdentity) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	o.Identity.wire(c)
	return o
}
