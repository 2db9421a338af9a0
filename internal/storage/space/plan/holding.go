package plan

import "scstore"

// Kind says why a host keeps data, and so what is lost without them.
type Kind uint8

// The kinds. After Promised, they are in the order in which a host gives them up.
const (
	Promised     Kind = iota // live data, snapshots, bases of clones and placed copies, which are never given up
	Unneeded                 // overwritten or removed data; nothing is lost
	Cache                    // blocks of a lazy copy, which the next read fetches again
	Trash                    // a removed volume that no policy retains
	Spare                    // data that only shorten a later transfer
	Lagging                  // the position of a copy that is behind, which then has to compare the whole volume
	BackupBase               // the content of the last backup, without which the next one sends everything
	UndoPoint                // a restore point without a policy
	RestorePoint             // a restore point of a policy
	FloodPoint               // a restore point of a locked policy from the middle of heavy writing
	LockedPoint              // any other restore point of a locked policy
	NewestPoint              // the last restore point of a volume
)

// Irreplaceable reports whether no host can fetch or compute the data again.
func (k Kind) Irreplaceable() bool { return k == Trash || k >= UndoPoint }

// keeper returns the kind that stands for k in Version.Keepers.
func (k Kind) keeper() Kind {
	if k >= UndoPoint {
		return RestorePoint
	}
	return k
}

// Key identifies a holding.
type Key struct {
	Kind   Kind
	Volume scstore.VolumeID // for a VM, its first disk
	AtMs   int64            // the time of a restore point or of a removal
	Target string           // the target of a backup
}

// Ref is a position of a volume.
type Ref struct {
	Volume scstore.VolumeID
	At     scstore.Position
}

// Holding is something that a host can give up as a whole. It has no size of its own, because holdings share blocks:
// a block that a restore point and the last backup both show is free only without both. The sizes are in the tables.
type Holding struct {
	Key
	// Keeps lists the positions that it keeps. A position goes with the last of its keepers.
	Keeps []Ref
	// Deletes lists positions from which on all blocks go with it, whatever keeps them. The zero position stands for
	// the whole volume.
	Deletes []Ref
	// After lists holdings that have to go first, such as the clones of a base.
	After []Key
}

// Table is the stored data of a volume. A volume with a backfill has two.
type Table struct {
	Volume   scstore.VolumeID
	Versions []Version // the oldest first
	Parts    []Part
}

// Version is an earlier content of a table.
type Version struct {
	At      scstore.Position
	Keepers []Kind // at least one; RestorePoint stands for all kinds of restore points
}

// Part is the data that exactly Versions[From:To] show.
type Part struct {
	From, To int
	Live     bool // the present content shows them too
	Bytes    int64
}

// Inventory is what a host stores. It may leave out the tables that no holding refers to.
type Inventory struct {
	Holdings []Holding // within each kind, those that should go first come first
	Tables   []Table
}
