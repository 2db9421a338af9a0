package volumes

import (
	"fmt"

	"scstore"
)

// Kind is the kind of a record.
type Kind uint8

// The kinds of records; stored, never renumber.
const (
	KindVolume Kind = 1 // writable, one history
	KindImage  Kind = 2 // immutable, frozen at its head
	KindBranch Kind = 3 // immutable: the writes of a fenced owner, on top of its base at the fork
)

// String returns "volume", "image" or "branch".
func (k Kind) String() string {
	switch k {
	case KindVolume:
		return "volume"
	case KindImage:
		return "image"
	case KindBranch:
		return "branch"
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// Life is the life cycle of a record.
type Life uint8

// The lives of a record; stored, never renumber.
const (
	Live      Life = 1 // in use
	Tombstone Life = 2 // removed; its data may still exist
	Trash     Life = 3 // a branch of a volume that was removed meanwhile: kept, but only listed in the trash
)

// Phase is the state of a volume's ownership.
type Phase uint8

// The phases of a volume; shown, not stored.
const (
	PhaseNormal   Phase = 1 // its holder writes, if it has one
	PhaseMoving   Phase = 2 // like normal, with an intended hand-off
	PhaseTethered Phase = 3 // handed over, but the new owner does not have all data yet
	PhaseRevoked  Phase = 4 // no owner until Promote
	PhaseFrozen   Phase = 5 // moving to another group: commits wait
)

// String returns the phase's name.
func (p Phase) String() string {
	switch p {
	case PhaseNormal:
		return "normal"
	case PhaseMoving:
		return "moving"
	case PhaseTethered:
		return "tethered"
	case PhaseRevoked:
		return "revoked"
	case PhaseFrozen:
		return "frozen"
	}
	return fmt.Sprintf("phase %d", uint8(p))
}

// Record is the replicated state of one volume, image or branch.
type Record struct {
	ID           scstore.VolumeID
	Kind         Kind
	Life         Life
	Phase        Phase
	InTrash      bool // see Removal; like Phase it is shown, not stored
	SizeBytes    int64
	Base         scstore.VolumeID // zero: none; for a branch its volume
	BasePosition scstore.Position // for a branch the fork; it stays after Flatten
	Fence        scstore.Fence    // the highest granted; 0 before the first
	Holder       scstore.DiskID   // the owner, who holds Fence; empty: none
	Head         scstore.Position // zero before the first commit
	Parent       scstore.Position // the previous head
	Digest       scstore.Digest   // of the head's manifest; of an image's content
	CreatedAtMs  int64            // milliseconds since 1970
	DeltaBytes   int64            // size of a branch's own data, as reported
}
