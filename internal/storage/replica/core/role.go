package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// Role is a host's relation to a volume. The package comment has the transitions.
type Role uint8

// The roles.
const (
	Absent    Role = iota // the host has nothing of the volume
	Making                // it creates the volume, and the log may not have a record of it yet
	Copy                  // it follows the owner, with all data or with a map
	Target                // the owner hands the volume over to it
	Learner               // it owns the volume by the log, and fetches the map before it serves
	Owner                 // it writes the volume
	Source                // it writes the volume, and hands it over
	InDoubt               // RELEASE or the entry may have been sent: requests wait until the log has decided
	Fenced                // it wrote the volume, and refuses data until the log shows why its fence was revoked
	Branching             // it keeps its writes under a lost fence until they are a branch
	Doubtful              // its facts are not reliable
)

const roles = int(Doubtful) + 1

// String names the role.
func (r Role) String() string {
	return [roles]string{
		"absent", "making", "copy", "target", "learner", "owner", "source", "in doubt", "fenced", "branching", "doubtful",
	}[r]
}

// becomes holds the transitions of the package comment.
var becomes = [roles][]Role{
	Absent:    {Making, Copy, Target, Learner, Owner},
	Making:    {Absent, Copy, Owner},
	Copy:      {Absent, Target, Learner, Owner, Branching},
	Target:    {Absent, Copy, Learner, Owner},
	Learner:   {Absent, Copy, Target, Owner},
	Owner:     {Absent, Copy, Source, Fenced, Branching},
	Source:    {Absent, Copy, Owner, InDoubt, Fenced, Branching},
	InDoubt:   {Absent, Copy, Owner, Fenced, Branching},
	Fenced:    {Absent, Copy, Owner, Branching},
	Branching: {Absent, Copy},
	Doubtful:  {Absent, Copy, Branching},
}

// MayBecome reports whether a role may follow this one. Doubtful may follow every role.
func (r Role) MayBecome(next Role) bool {
	return next == r || next == Doubtful || slices.Contains(becomes[r], next)
}

// Free reports whether a host with this role may become the owner: it has no fence, and no writes
// of its own to keep.
func (r Role) Free() bool { return r < Owner }

// Doing describes a host's running work on a volume. Facts do not have it, and a restart ends it.
type Doing struct {
	Table    bool          // the volume's table is here
	Doubtful bool          // its facts are not reliable
	Source   bool          // a hand-off from this host is running
	Target   bool          // a hand-off to this host is running
	Landed   bool          // that hand-off has entered its last epoch in the map
	Learning scstore.Fence // under which this host will serve once it has the map; 0: no map is being fetched
}

// RoleOf returns a host's role.
func RoleOf(f *Facts, d Doing) Role {
	switch {
	case d.Doubtful:
		return Doubtful
	case f.Draining != nil:
		return InDoubt
	case d.Source:
		return Source
	case f.Fence != 0 && f.Fence <= f.Floor:
		return Fenced
	case f.Fence != 0:
		return Owner
	case len(f.Left) > 0:
		return Branching
	case d.Target:
		return Target
	case d.Learning != 0:
		return Learner
	case f.Creating:
		return Making
	case d.Table:
		return Copy
	}
	return Absent
}

// Step is a change of a host's role that the applied state requires.
type Step uint8

// The steps.
const (
	Stay      Step = iota // none: the role is right
	Refuse                // refuse data under View.Floor and lower fences, durably
	Surrender             // end the tenure, and keep its writes: a promote waits for them
	Yield                 // end the tenure, and discard writes that are not in the history
	Adopt                 // write under the tenure's fence, from its start on
	Learn                 // fetch the map of the tenure's start; then Adopt
	NameTail              // give the tail the position that a successor has made of it
	Bury                  // delete this host's copy of the removed volume
)

// Here describes a host's copy of a volume. Together with the View it is the input of every rule.
type Here struct {
	*Facts
	Doing
	Role    Role
	Marks   []scstore.Position // of the table, the oldest first
	Rolling bool               // an owner's rollback is running
	Asked   bool               // a caller waits for a complete copy, whatever the placement says
	Owes    bool               // a promote waits for this host's writes under a lost fence
	// Backfilled lists the positions in the volume's backfill, rising. They are complete, and not in Holds.
	Backfilled []scstore.Position
	Uses
}

// Uses says what a host is doing with a volume's positions. Only Retain needs it.
type Uses struct {
	Anchor   scstore.Position   // on which the backfill is based, or zero
	Reading  []scstore.Position // are open for reading here
	Using    []scstore.Position // are being handed over, fetched or pushed, or such a transfer begins there
	Lent     []Loan             // were named to readers at other hosts, which may not have pinned them yet
	UnderWay []scstore.Position // are in reports of this disk that the log may still apply
	// Bases lists the positions of which clones on this host need all blocks, rising. BaseOfMaps says that a
	// lazy clone on this host is based on the volume.
	Bases      []scstore.Position
	BaseOfMaps bool
	InDrive    bool // a VM of this host has the image in its drive
	Mapping    bool // a map is being fetched, for a reader, a clone or a hand-off
	// LacksSpace says that the next position did not fit, and WaitsForSpace that another attempt is not due yet. Yields
	// is the old position without which it would fit.
	LacksSpace    bool
	WaitsForSpace bool
	Yields        scstore.Position
	Confirmed     Confirmed // what the copies of a sync placement have told their owner
	// Hears reports whether packets of another host arrive. If it is nil, those of all hosts do.
	Hears func(meta.DiskID) bool
}

// Loan is a position that an owner keeps for a reader at another host.
type Loan struct {
	At scstore.Position
	To meta.DiskID
}

// uses reports whether a transfer from or to this host needs a position.
func (h *Here) uses(at scstore.Position) bool {
	return slices.Contains(h.Using, at) || slices.ContainsFunc(h.Lent, func(l Loan) bool { return l.At == at })
}

func (h *Here) hears(disk meta.DiskID) bool { return h.Hears == nil || h.Hears(disk) }

// Marked reports whether the table shows a position, in whole or as a map.
func (h *Here) Marked(at scstore.Position) bool { return slices.Contains(h.Marks, at) }

// Next returns the next step. The host carries it out and calls Next again, until the step is Stay
// or Bury.
//
// After a start, a host applies its log again and passes through old states. Three rules keep it
// from acting on them. It never owns a volume under a fence at or below its floor. It begins no
// copy of a volume that it does not have until the state is current. And if its fence was revoked,
// it keeps its writes until the state shows a fork or a hand-off.
func Next(v *View, h *Here) Step {
	switch {
	case v.Live && h.Role == Doubtful:
		return Stay
	case h.Floor < v.Floor():
		return Refuse
	case !v.Live:
		if (h.Role == Owner || h.Role == Fenced) && v.Awaits(h.Fence) {
			return Surrender
		}
		return Bury
	case AdoptedTail(v, h) != scstore.Position{}:
		return NameTail
	}
	switch h.Role {
	case Owner, Fenced:
		switch {
		case h.Fence >= v.Tenure.Fence:
			return Stay
		case !h.renewed(v) && (v.Awaits(h.Fence) || meta.Reincarnated(h.Fence, v.Tenure.Fence)):
			return Surrender
		case !h.renewed(v):
			return Yield
		case h.Rolling: // a review follows when the rollback ends
			return Stay
		}
	case Absent, Making, Copy, Learner:
	case Target, Source, InDoubt, Branching, Doubtful: // the hand-off, or the branch, comes first
		return Stay
	}
	known := v.Current() || h.Table || h.ID == v.ID
	switch {
	case !v.Owns() || v.Tenure.Fence <= h.Floor || !known:
		return Stay
	case h.Table && (v.Start == scstore.Position{} || h.Marked(v.Start) || h.Fence != 0 && meta.Reincarnated(h.Fence, v.Tenure.Fence)):
		return Adopt
	case h.Learning == v.Tenure.Fence, v.Start == scstore.Position{} && h.Creating:
		return Stay
	}
	return Learn
}

// renewed reports whether this host was granted every fence since the one under which it writes. No
// other host wrote in between, so it keeps its writes.
func (h *Here) renewed(v *View) bool {
	if !v.Owns() || slices.ContainsFunc(v.Forks, func(f meta.Fork) bool { return f.Fence >= h.Fence }) {
		return false
	}
	n := scstore.Fence(0)
	for _, g := range v.Grants {
		if g.Fence > h.Fence && g.Holder == v.Disk {
			n++
		}
	}
	return n == v.Tenure.Fence-h.Fence || meta.Reincarnated(h.Fence, v.Tenure.Fence)
}
