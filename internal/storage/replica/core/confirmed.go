package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// Confirmed has the positions that each disk has told the owner it has on stable storage, in ascending order: the newest
// committed one, and those after it. Under overlapping flushes the very newest may always be ahead of the log.
type Confirmed map[meta.DiskID][]scstore.Position

// Add records the answer of a disk, and forgets the answers that a newer committed one has replaced. head is the newest
// committed position. So a disk has at most one answer more than the owner has uncommitted epochs.
func (told Confirmed) Add(disk meta.DiskID, at, head scstore.Position) {
	list := told[disk]
	if i, known := slices.BinarySearchFunc(list, at, scstore.Position.Compare); !known {
		list = slices.Insert(list, i, at)
	}
	for len(list) > 1 && list[1].Compare(head) <= 0 {
		list = list[1:]
	}
	told[disk] = list
}

// Newest returns the newest position that a disk has confirmed, committed or not; zero if there is none.
func (told Confirmed) Newest(disk meta.DiskID) scstore.Position {
	if list := told[disk]; len(list) > 0 {
		return list[len(list)-1]
	}
	return scstore.Position{}
}

// Has returns the newest complete position of a disk, by the log or by its own word.
func (told Confirmed) Has(r meta.Replica) scstore.Position {
	if at := told.Newest(r.Disk); at.Compare(r.Complete) > 0 {
		return at
	}
	return r.Complete
}

// Confirmed returns the newest complete position of a disk, by the log or by its own word; zero if it has none.
func (v *View) Confirmed(disk meta.DiskID, told Confirmed) scstore.Position {
	for _, r := range v.Replicas {
		if r.Disk == disk {
			return told.Has(r)
		}
	}
	return scstore.Position{}
}
