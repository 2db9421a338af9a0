package machines

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// maxSerials is enough for the disks of a VM before and after a change.
const maxSerials = 2 * MaxVMDisks

// Layout says how a guest sees its disks, where that differs from the default.
type Layout struct {
	SeedCD      bool               // the seed is a CD, and so takes no name of a disk
	UUIDSerials []scstore.VolumeID // disks whose serial number has the dashes of a UUID; they need not be attached
}

// Equal reports whether two layouts are the same.
func (l Layout) Equal(m Layout) bool {
	return l.SeedCD == m.SeedCD && slices.Equal(l.UUIDSerials, m.UUIDSerials)
}

// SetVMLayout replaces the layout of a VM. Errors: ErrNotFound.
type SetVMLayout struct {
	ID     VMID
	Layout Layout
}

// Kind returns the number of the operation in the log.
func (SetVMLayout) Kind() subject.OpKind { return 135 }

func (o SetVMLayout) validate() error {
	if n := len(o.Layout.UUIDSerials); n > maxSerials {
		return fmt.Errorf("%d serial numbers, at most %d: %w", n, maxSerials, scstore.ErrInvalid)
	}
	return validateVMID(o.ID)
}

func (o SetVMLayout) apply(s *State) subject.Result {
	v := s.vms[o.ID]
	if v == nil {
		return subject.Result{Code: subject.CodeNoVM}
	}
	v.Layout = Layout{o.Layout.SeedCD, slices.Clone(o.Layout.UUIDSerials)}
	return subject.Result{Code: subject.CodeOK}
}

func (l *Layout) wire(c *subject.Codec) {
	c.Flag(&l.SeedCD)
	subject.List(c, &l.UUIDSerials, maxSerials, func(c *subject.Codec, id *scstore.VolumeID) { c.Fixed(id[:]) })
}

func (o SetVMLayout) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	o.Layout.wire(c)
	return o
}
