package core

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// PinLease is how long other hosts keep a position for one that has pinned it. That host renews the pin after a third.
const PinLease = 60 * time.Second

// NewPin returns the lease of a kind that a disk takes on a position.
func NewPin(disk meta.DiskID, id scstore.VolumeID, at scstore.Position, kind meta.PinKind) meta.PutPin {
	return meta.PutPin{ID: id, Pin: meta.Pin{ID: pinIDOf(disk, id, at, kind), Kind: kind, Position: at, Disk: disk, LeaseMs: PinLease.Milliseconds()}}
}

// pinIDOf returns the id of such a lease. It is the same after a restart, so the host finds its leases again.
func pinIDOf(disk meta.DiskID, id scstore.VolumeID, at scstore.Position, kind meta.PinKind) (pin meta.PinID) {
	h := sha256.New()
	h.Write([]byte{byte(kind)})
	h.Write(id[:])
	h.Write([]byte(disk))
	h.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(at.Fence)), uint64(at.Epoch)))
	copy(pin[:], h.Sum(nil))
	return pin
}

// Invitation returns the lease with which an owner asks another host to fetch a position before a move,
// although its site has its copy elsewhere.
func Invitation(id scstore.VolumeID, at scstore.Position, to meta.DiskID) meta.Pin {
	return meta.Pin{ID: pinIDOf(to, id, at, 0), Kind: meta.PinJump, Position: at, Disk: to, LeaseMs: PinLease.Milliseconds()}
}
