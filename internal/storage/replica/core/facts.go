package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// Facts are the things that a host must remember about a volume across restarts. Package replica
// writes them to stable storage before it sends anything that depends on them.
type Facts struct {
	Format     int              `json:"format"` // version of this format; others are refused
	ID         scstore.VolumeID `json:"id"`
	Disk       meta.DiskID      `json:"disk"`                 // of the host that wrote them
	Generation uint64           `json:"generation"`           // increases each time they are written
	Recoveries uint64           `json:"recoveries,omitempty"` // of the cluster, when its state last had the volume
	Group      meta.GroupID     `json:"group"`
	SizeBytes  int64            `json:"size_bytes"`

	Base         scstore.VolumeID `json:"base"` // zero: none
	BasePosition scstore.Position `json:"base_position"`
	Creating     bool             `json:"creating,omitempty"` // this host creates it; the log may not have it yet
	Acquired     bool             `json:"acquired,omitempty"` // the copy was fetched on request, and goes when nothing needs it
	// OnePerSite says that the copy goes if another host keeps the one of this site. Earlier releases copied to
	// every host of a site, and their copies stay.
	OnePerSite bool `json:"one_per_site,omitempty"`

	Floor scstore.Fence    `json:"floor"` // data under this and lower fences are refused
	Fence scstore.Fence    `json:"fence"` // under which this host writes; 0: it does not write
	Head  scstore.Position `json:"head"`  // the last sealed one, or the start of Fence

	// As the owner, by the placement.
	Waits  bool `json:"waits,omitempty"`  // its flushes wait for the in-sync set
	Leased bool `json:"leased,omitempty"` // it answers only while it has a lease
	// Awaited are sites for which flushes wait although they are not in the in-sync set yet, because the volume is new.
	Awaited []meta.SiteID `json:"awaited,omitempty"`

	Pending []Point            `json:"pending,omitempty"` // sealed epochs that may not be in the history yet
	Holds   []scstore.Position `json:"holds,omitempty"`   // complete here, rising
	Partial scstore.Position   `json:"partial"`           // of a map with missing blocks; zero: no block is missing
	Jump    *JumpFacts         `json:"jump,omitempty"`    // the blocks above the newest mark; nil: an owner's writes, or none
	Tail    *Tail              `json:"tail,omitempty"`    // what a copy has from the owner's stream

	Draining *Draining  `json:"draining,omitempty"` // a hand-off from this host that is in doubt
	Left     []Leftover `json:"left,omitempty"`     // writes under fences that were lost to a promote
}

// Point is a sealed epoch.
type Point struct {
	Position scstore.Position `json:"position"`
	Parent   scstore.Position `json:"parent"`
	Digest   scstore.Digest   `json:"digest"`   // zero if it was not hashed
	Complete bool             `json:"complete"` // no block was missing here when it was sealed
}

// JumpFacts describes the blocks that a table's head has above its newest mark.
type JumpFacts struct {
	From scstore.Position `json:"from"`          // zero: the table's beginning
	To   scstore.Position `json:"to"`            // zero: they belong to no position, and have to be discarded
	Map  bool             `json:"map,omitempty"` // the mark of To will show remote blocks
}

// Draining is the mark of a hand-off in doubt: its RELEASE or its entry may have been sent.
type Draining struct {
	ID      meta.HandOffID     `json:"id"`
	To      meta.DiskID        `json:"to"`
	Volumes []scstore.VolumeID `json:"volumes"` // all volumes of the hand-off, rising
	Final   Point              `json:"final"`   // the last epoch of this volume
	Fence   scstore.Fence      `json:"fence"`   // of this host
}

// Leftover describes writes of an owner that lost its fence to a promote. The mark of Head keeps
// them until they are a branch.
type Leftover struct {
	Fence  scstore.Fence    `json:"fence"`
	Head   scstore.Position `json:"head"`
	Branch scstore.VolumeID `json:"branch"` // the branch's id
}

// IsComplete reports whether the position is complete here.
func (f *Facts) IsComplete(at scstore.Position) bool {
	_, found := slices.BinarySearchFunc(f.Holds, at, scstore.Position.Compare)
	return found
}

// AddComplete enters a position that is complete here.
func (f *Facts) AddComplete(at scstore.Position) {
	if i, found := slices.BinarySearchFunc(f.Holds, at, scstore.Position.Compare); !found {
		f.Holds = slices.Insert(f.Holds, i, at)
	}
}

// DropComplete takes a position out.
func (f *Facts) DropComplete(at scstore.Position) {
	if i, found := slices.BinarySearchFunc(f.Holds, at, scstore.Position.Compare); found {
		f.Holds = slices.Delete(f.Holds, i, i+1)
	}
}

// Newest returns the newest position of the history that is complete here, zero for none.
func (f *Facts) Newest(v *View) scstore.Position {
	for _, at := range slices.Backward(f.Holds) {
		if v.InHistory(at) {
			return at
		}
	}
	return scstore.Position{}
}

// NewestHeld returns the newest complete position, or zero. It may not be in the history yet.
func (f *Facts) NewestHeld() scstore.Position {
	if n := len(f.Holds); n > 0 {
		return f.Holds[n-1]
	}
	return scstore.Position{}
}

// ForgetCommitted drops the pending epochs that are in the history.
func (f *Facts) ForgetCommitted(v *View) {
	head := v.Record.Head
	f.Pending = slices.DeleteFunc(f.Pending, func(p Point) bool {
		return p.Position.Compare(head) <= 0 && head.Fence >= p.Position.Fence
	})
}

// CompletePending records that the pending epochs have all their blocks here.
func (f *Facts) CompletePending() {
	for i := range f.Pending {
		f.Pending[i].Complete = true
	}
}

// Commits returns the entries that commit the pending epochs: step W6. It leaves out the last epoch
// of a hand-off, which the hand-off's own entry commits.
func (f *Facts) Commits(id scstore.VolumeID) (ops []meta.Op) {
	for _, p := range f.Pending {
		if d := f.Draining; d != nil && d.Final.Position == p.Position {
			break
		}
		ops = append(ops, meta.CommitEpoch{ID: id, Fence: p.Position.Fence, Parent: p.Parent, Epoch: p.Position.Epoch, Digest: p.Digest})
	}
	return ops
}
