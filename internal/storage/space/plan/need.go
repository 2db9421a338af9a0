package plan

import (
	"slices"

	"scstore"
)

// Purpose says who needs space. That decides what may be given up.
type Purpose uint8

// The purposes.
const (
	ForTidiness   Purpose = iota // guests have written much since overwritten data were last freed
	ForHeadroom                  // less than the headroom is free
	ForCommand                   // a move, a flatten, a rollback, a restore or an import
	ForScarcity                  // less than half of the headroom is free
	ForCopy                      // a copy that a placement promises
	ForWrite                     // a write of a guest that the store has refused
	ForCollection                // scstore gc, which gives up all that it may, however little that frees
	ForAttempt                   // work that may still fail: the map of another host's volume, or an import from a stream
)

// MayTake reports whether holdings of a kind may be given up for the purpose.
func (p Purpose) MayTake(k Kind) bool {
	switch {
	case k == Promised:
		return false
	case p == ForCollection:
		return k == Unneeded || k == Trash || k == UndoPoint
	case p == ForAttempt:
		return k <= Spare && !k.Irreplaceable()
	case k == Lagging:
		return p == ForWrite
	}
	last := [...]Kind{ForTidiness: Unneeded, ForHeadroom: Cache, ForCommand: Spare, ForScarcity: FloodPoint, ForCopy: NewestPoint, ForWrite: NewestPoint}
	return k <= last[p]
}

// Need is a shortage of space.
type Need struct {
	Purpose Purpose
	// Bytes is how much should be freed.
	Bytes int64
	// LeastBytes is how much the host must be able to free, or else nothing goes. It exceeds Bytes for work that knows
	// only an upper bound of its size, and takes its space bit by bit.
	LeastBytes int64
	// Uses lists the volumes that the work is about. Their blocks are not deleted for it.
	Uses []scstore.VolumeID
}

// Allows reports whether a holding may be given up for the need.
func (n Need) Allows(h Holding) bool {
	used := func(r Ref) bool { return slices.Contains(n.Uses, r.Volume) }
	return n.Purpose.MayTake(h.Kind) && !slices.ContainsFunc(h.Deletes, used)
}
