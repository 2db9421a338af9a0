package volumes

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Discard is Remove, if the record is still the one that the proposer has seen. Two hosts that write one new file
// make two records with its id, and the one that counts can take the place of the other in a group. Errors: ErrBusy
// if the record has changed; those of Remove.
type Discard struct {
	ID          scstore.VolumeID
	Holder      scstore.DiskID
	Fence       scstore.Fence
	CreatedAtMs int64
}

// Kind returns the number of the operation in the log.
func (Discard) Kind() subject.OpKind { return 133 }

func (o Discard) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), subject.ValidateDisk(o.Holder), subject.ValidateTime(o.CreatedAtMs))
}

func (o Discard) apply(s *State) subject.Result {
	if v := s.records[o.ID]; v != nil && o != (Discard{v.ID, v.Holder, v.Fence, v.CreatedAtMs}) {
		return subject.Result{Code: subject.CodeStale, ID: o.ID}
	}
	return Remove{o.ID}.apply(s)
}

func (o Discard) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.WireDisk(c, &o.Holder)
	subject.Number(c, &o.Fence)
	subject.Number(c, &o.CreatedAtMs)
	return o
}
