package volumes

import (
	"cmp"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/internal/base/invariant"
)

// PutPin keeps a position alive for the pin's lease, or renews a pin with the same id,
// kind, position and disk. Something else must keep the position alive already. Receivers
// of one volume share the position of a jump by pinning the same one. Repeatable.
// Pin.Renewal must be zero. Errors: ErrNotFound, ErrInvalid (nothing keeps the position),
// ErrBusy (no disk has the complete position, see Snapshot), ErrExists (the id belongs to
// another pin), ErrNoSpace.
type PutPin struct {
	ID  scstore.VolumeID
	Pin Pin
}

// PinHead is PutPin for the position that is the head when it is applied. With a flush for each epoch, the head
// that the proposer knows is old by then. If a pin has the id, nothing changes.
type PinHead struct{ PutPin }

// DropPin ends a pin. If the pin does not exist, this is no error. Errors: ErrNotFound (the
// volume).
type DropPin struct {
	ID  scstore.VolumeID
	Pin subject.PinID
}

func (o PutPin) validate() error {
	if o.Pin.ID == (subject.PinID{}) || o.Pin.Kind != PinRead && o.Pin.Kind != PinJump {
		return fmt.Errorf("pin of kind %d: %w", o.Pin.Kind, scstore.ErrInvalid)
	}
	if o.Pin.Renewal != 0 {
		return fmt.Errorf("pin with a renewal: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(o.ID), validatePosition(o.Pin.Position), subject.ValidateDisk(o.Pin.Disk), subject.ValidateLease(o.Pin.LeaseMs))
}

func (o DropPin) validate() error { return subject.ValidateID(o.ID) }

func (o PutPin) apply(s *State) subject.Result {
	v, refused := s.usable(o.ID)
	if v == nil {
		return refused
	}
	pin := o.Pin
	pin.Renewal = s.group.Applied
	known, i := subject.Find(v.pins, pin.ID, comparePin)
	if known != nil {
		if known.Kind != pin.Kind || known.Position != pin.Position || known.Disk != pin.Disk {
			return v.refuse(subject.CodeIDTaken)
		}
		*known = pin
		return subject.Result{Code: subject.CodeOK, ID: o.ID, Position: o.Pin.Position}
	}
	switch {
	case s.removed(o.Pin.Disk):
		return v.refuse(subject.CodeDiskRemoved)
	case !v.isRoot(o.Pin.Position):
		return v.refuse(subject.CodeNotKept)
	case !v.completeAnywhere(o.Pin.Position):
		return v.refuse(subject.CodeIncomplete)
	case len(v.pins) >= MaxPins || s.full():
		return v.refuse(subject.CodeLimit)
	}
	if !invariant.Plants || s.group.Planted != subject.BugDroppedPin {
		v.pins = slices.Insert(v.pins, i, pin)
	}
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Position: o.Pin.Position}
}

func (o PinHead) apply(s *State) subject.Result {
	if v := s.records[o.ID]; v != nil {
		if known, _ := subject.Find(v.pins, o.Pin.ID, comparePin); known != nil {
			return subject.Result{Code: subject.CodeOK, ID: o.ID, Position: known.Position}
		}
		o.Pin.Position = v.Head
	}
	return o.PutPin.apply(s)
}

func (o PinHead) wire(c *subject.Codec) subject.Op {
	o.PutPin, _ = o.PutPin.wire(c).(PutPin)
	return o
}

func (o DropPin) apply(s *State) subject.Result {
	v, refused := s.settled(o.ID)
	if v == nil {
		return refused
	}
	if p, i := subject.Find(v.pins, o.Pin, comparePin); p != nil {
		v.pins = slices.Delete(v.pins, i, i+1)
		s.changed(v)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// Pins returns a volume's pins by id.
func (s *State) Pins(id scstore.VolumeID) []Pin {
	if v := s.records[id]; v != nil {
		return slices.Clone(v.pins)
	}
	return nil
}

func (o PutPin) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	o.Pin.wire(c)
	return o
}

func (p *Pin) wire(c *subject.Codec) {
	c.Fixed(p.ID[:])
	subject.Octet(c, &p.Kind)
	c.Position(&p.Position)
	subject.WireDisk(c, &p.Disk)
	subject.Number(c, &p.LeaseMs)
	subject.Number(c, &p.Renewal)
}

func (o DropPin) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	c.Fixed(o.Pin[:])
	return o
}

func compareRoots(a, b Root) int {
	return cmp.Or(a.Position.Compare(b.Position), cmp.Compare(a.Kind, b.Kind))
}
