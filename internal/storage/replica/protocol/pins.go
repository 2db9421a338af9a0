package protocol

import (
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// A pin is an entry of the log that makes the other hosts keep a position for this one (P5). It ends by itself unless it is renewed, so a
// lost host does not fill the disks of the others.

const (
	// pinRenewal is the time after which a pin is renewed.
	pinRenewal = core.PinLease / 3
	// longRead is the age from which a read has a pin. A shorter one relies on the owner's loan, and needs no entry of the log.
	longRead = 2 * time.Second
)

func hasPins(v *core.View, disk meta.DiskID) bool {
	return slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.Disk == disk })
}

// jumpPins returns the pins that this host has for jumps.
func jumpPins(v *core.View) (list []meta.Pin) {
	for _, pin := range v.Pins {
		if pin.Kind == meta.PinJump && pin.Disk == v.Disk {
			list = append(list, pin)
		}
	}
	return list
}

func (c *Copy) pinSent(pin Pin) {
	if pin.Kind == meta.PinRead {
		c.readPins[pin.At] = c.now
		return
	}
	c.jumpPin = timedPosition{pin.At, c.now}
}

// pinJump reports whether the other hosts keep the target of a jump. If they do not, it proposes a pin.
func (c *Copy) pinJump(s *CopyState, to scstore.Position) (kept bool) {
	v := s.View
	if v.Stays(to) {
		return true
	}
	if !v.Placement.Waits() || to != v.Record.Head {
		c.emit(Pin{Kind: meta.PinJump, At: to})
		return false
	}
	// Flushes may wait for this jump, and they move the head on. So the pin is for whichever position is the head when the log applies it,
	// and only an earlier proposal for the same start holds it back.
	pin := meta.PinHead{PutPin: core.NewPin(v.Disk, v.ID, to, meta.PinJump)}
	c.emit(Propose{Key: c.options.key("pin", s.Here.NewestHeld()), Group: v.Group, Op: pin, Urgent: true})
	return false
}

// renewJumpPin renews the pin on the target of the running jump. A pin from before this start is renewed at once. A jump to a restore point
// begins without a pin, and takes one if it lasts so long that the point may be thinned out.
func (c *Copy) renewJumpPin(v *core.View, to scstore.Position) {
	pinned := slices.ContainsFunc(jumpPins(v), func(p meta.Pin) bool { return p.Position == to })
	due := c.jumpPin.at != to || c.now-c.jumpPin.since >= pinRenewal
	isPoint := slices.ContainsFunc(v.Roots, func(r meta.Root) bool { return r.Kind.IsPoint() && r.Position == to })
	if pinned && due || isPoint && !v.Stays(to) {
		c.emit(Pin{Kind: meta.PinJump, At: to})
	}
}

// endJumpPins ends the pins that the retention does not need: those of this host's finished jumps, and those of absent hosts. This host's
// own stay while it is changing its table.
func (c *Copy) endJumpPins(s *CopyState) {
	v := s.View
	for _, id := range c.retention.Unpin {
		own := slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.ID == id && p.Disk == v.Disk })
		if !own || !s.Changing {
			c.emit(Unpin{Kind: meta.PinJump, ID: id})
		}
	}
}

// incompleteReads returns the positions that are read here, and of which other hosts have to supply blocks.
func incompleteReads(s *CopyState) (list []scstore.Position) {
	for _, read := range s.Reads {
		if !s.Here.Has(read.At) && !slices.Contains(list, read.At) {
			list = append(list, read.At)
		}
	}
	return list
}

// keepReadPins pins the positions with missing blocks that have been read here for a while, renews these pins, and ends those whose
// readers have gone. The log keeps the newest map of a lazy copy anyway.
func (c *Copy) keepReadPins(s *CopyState) {
	v, h := s.View, &s.Here
	needed := incompleteReads(s)
	if s.Backfilling {
		needed = append(needed, s.BackfillFrom)
	}
	if c.options.Planted.is(BugUnpinsEarly) {
		needed = slices.DeleteFunc(needed, func(at scstore.Position) bool { return at != v.Record.Head })
	}
	for _, pin := range v.Pins {
		switch {
		case pin.Kind != meta.PinRead || pin.Disk != v.Disk:
		case slices.Contains(needed, pin.Position):
			c.pinRead(pin.Position)
		default:
			delete(c.readPins, pin.Position)
			c.emit(Unpin{Kind: meta.PinRead, ID: pin.ID})
		}
	}
	if s.Borrows {
		c.emit(RenewLoans{})
	}
	for _, read := range s.Reads {
		if !h.Has(read.At) && c.now-read.Since > longRead && (!c.retention.Follows || read.At != h.NewestMap(v)) {
			c.pinRead(read.At)
		}
	}
}

// pinAllReads reports whether the log will go on keeping every position that is read here and has missing blocks, once the copy's map has
// moved on. It proposes pins for them. A position that the log has dropped already cannot get one, and does not count.
func (c *Copy) pinAllReads(s *CopyState) (kept bool) {
	v := s.View
	kept = true
	for _, at := range incompleteReads(s) {
		if !v.IsRoot(at) {
			continue
		}
		kept = kept && slices.ContainsFunc(v.Roots, func(r meta.Root) bool {
			ownPin := r.Kind == meta.RootRead && r.Disk == v.Disk
			return r.Position == at && (ownPin || r.Kind == meta.RootSnapshot || r.Kind == meta.RootClone)
		})
		c.pinRead(at)
	}
	return kept
}

// pinRead pins a position that is read here, unless the pin was proposed a short while ago.
func (c *Copy) pinRead(at scstore.Position) {
	if sent, ok := c.readPins[at]; ok && c.now-sent < pinRenewal {
		return
	}
	if pin := (Pin{Kind: meta.PinRead, At: at}); !slices.ContainsFunc(c.actions, func(a Action) bool { return a == Action(pin) }) {
		c.emit(pin)
	}
}

// Proposal returns the proposal that takes or renews the pin for a disk.
func (a Pin) Proposal(g meta.GroupID, id scstore.VolumeID, disk meta.DiskID) Propose {
	key := fmt.Sprint("pin ", id)
	if a.Kind == meta.PinRead {
		key = fmt.Sprint("read ", id, " ", a.At)
	}
	return Propose{Key: key, Group: g, Op: core.NewPin(disk, id, a.At, a.Kind)}
}

// Proposal returns the proposal that ends the pin.
func (a Unpin) Proposal(g meta.GroupID, id scstore.VolumeID) Propose {
	return Propose{Key: fmt.Sprint("unpin ", id, " ", a.ID), Group: g, Op: meta.DropPin{ID: id, Pin: a.ID}}
}
