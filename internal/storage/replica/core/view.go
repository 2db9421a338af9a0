package core

import (
	"slices"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
)

// Self identifies the host that decides.
type Self struct {
	Disk meta.DiskID
	Site meta.SiteID
	Boot uint64 // number of this start
}

// IsCurrent reports whether a state is at least as new as the one on which this host acted before
// it started. The proof is a report of this start in the state. Until then the host applies old
// entries of its log again.
func (s Self) IsCurrent(st *meta.State) bool { return st.Reported(s.Disk)>>32 == s.Boot }

// View is one volume's part of a group's applied state. It is a value and shares nothing with the
// state, which changes meanwhile.
type View struct {
	Self
	ID        scstore.VolumeID
	Group     meta.GroupID
	Reported  uint64 // number of this disk's latest report that was applied
	Transient bool   // this disk may be gone soon (meta.MarkDisk)

	Known bool         // the group has a record of the volume
	Moved meta.GroupID // to which the record went; 0 unless it did
	Live  bool         // Known, and not removed

	Record      meta.Record
	Tenure      meta.Tenure
	Destination meta.DiskID      // of an announced move; empty without one
	Start       scstore.Position // of the tenure; zero if nothing was committed before
	History     []meta.Point     // rising; positions that a promote left out included
	Roots       []meta.Root      // rising
	Replicas    []meta.Replica   // by disk
	Grants      []meta.Grant     // rising
	Forks       []meta.Fork      // rising
	Pins        []meta.Pin
	Tethers     []scstore.Position
	Restoring   bool // the blocks of its tether are in a backup

	Placement  meta.Placement
	Choices    []meta.DiskID // for the complete copies at this site, the chosen ones first; none if it should have none
	SingleCopy bool          // the placement asks for no copy besides that of the owner
	InSync     []meta.SiteID

	ExtraKeepers int // So many of Choices keep a copy besides the first.
	// Resting is the number of copies at this site whose hosts are away, and still have time to return. Only the host can set it.
	Resting int
	// Unfilled has the choices for the local copies at the owner's site, if that is another site and none of them is in sync yet.
	Unfilled []meta.DiskID

	Protection meta.Protection
	Promises   bool               // the group has meta.LevelPromises
	Streams    bool               // the group has meta.LevelStreams
	Together   []scstore.VolumeID // the volumes of its VM, if they are sealed at common moments
	AtMoment   bool               // their heads are such a moment
	Uncredited bool               // a copy has that moment, and the log does not count it
	Session    uint64             // number of this disk's latest renewal
	BaseHere   bool               // the record of the volume's base is in the same group
	Clones     int
	Expendable bool // it is in the trash, and nothing promises it
	Releasable bool // the log would release this disk from a copy that no placement wants here
}

// ViewOf reads a volume in a state.
func ViewOf(st *meta.State, self Self, id scstore.VolumeID) View {
	v := View{Self: self, ID: id, Group: st.Group(), Reported: st.Reported(self.Disk), Transient: st.IsTransient(self.Disk)}
	if v.Record, v.Known = st.Get(id); !v.Known {
		v.Moved, _ = st.Forwarded(id)
		return v
	}
	v.Tenure, v.Live = st.Holder(id)
	if handoff.IsAnnounced(v.Tenure.Move) {
		moves := st.Moves()
		v.Destination = moves[slices.IndexFunc(moves, func(m meta.Move) bool { return m.ID == v.Tenure.Move })].To
	}
	v.History, v.Roots, v.Replicas, v.Grants = st.History(id), st.Roots(id), st.Replicas(id), st.Grants(id)
	v.Forks, v.Pins, v.Tethers, v.Clones = st.Forks(id), st.Pins(id), st.Tethers(id), st.Clones(id)
	v.Placement, v.InSync = st.PlacementOf(id)
	v.SingleCopy = v.Record.Kind == meta.KindVolume && st.TermsOf(id).Copies == 1
	v.Protection, v.Session = st.ProtectionOf(id), st.Session(self.Disk)
	v.Promises, v.Together = st.Level() >= meta.LevelPromises, st.SealedTogether(id)
	v.Streams = st.Level() >= meta.LevelStreams
	v.AtMoment = len(v.Together) > 0 && st.AtMoment(id)
	v.Uncredited = v.AtMoment && slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool { return uncredited(st, v.Together, r) })
	v.Start, v.Expendable, v.Restoring = v.StartOf(v.Tenure.Fence), st.Past().Expendable(id), st.Past().Restoring(id)
	_, v.BaseHere = st.Get(v.Record.Base)
	v.readChoices(st)
	return v
}

// readChoices finds out which hosts should have copies, as far as this one has to know.
func (v *View) readChoices(st *meta.State) {
	mode := v.Placement.ModeAt(v.Site)
	if mode != 0 && mode != meta.ModeLazy {
		v.Choices, v.ExtraKeepers = st.SiteChoices(v.ID, v.Site), st.CountKeepers(v.ID, v.Site)-1
	}
	if _, held := v.Mine(); !held || !v.Live || mode == meta.ModeLazy || v.isKeeper() {
		return
	}
	v.Releasable = st.MayRelease(v.ID, v.Disk)
	isLocalMember := func(r meta.Replica) bool { return r.Site == v.Placement.Home && r.Synced }
	if p := v.Placement; p.Local > 1 && p.Home != v.Site && !slices.ContainsFunc(v.Replicas, isLocalMember) {
		v.Unfilled = slices.DeleteFunc(st.SiteChoices(v.ID, p.Home), func(d meta.DiskID) bool { return d == v.Tenure.Holder })
	}
}

// Keepers returns the hosts that should have the complete copies of this site.
func (v *View) Keepers() []meta.DiskID { return v.Choices[:min(len(v.Choices), 1+v.ExtraKeepers)] }

// isKeeper reports whether this host is one of those. A host that may be gone soon is one only if its site has no better one.
func (v *View) isKeeper() bool {
	rank := slices.Index(v.Keepers(), v.Disk)
	return rank == 0 || rank > 0 && !v.Transient
}

// Current is Self.IsCurrent for the state of this view.
func (v *View) Current() bool { return v.Reported>>32 == v.Boot }

// Expected reports whether a move to this host is announced.
func (v *View) Expected() bool { return v.Destination != "" && v.Destination == v.Disk }

// Displaces reports whether a guest at this host, which last opened the volume under a fence, may find other content than
// it has written: another host has had the volume since, or a promote has left writes out.
func (v *View) Displaces(since scstore.Fence) bool {
	if !v.Owns() && !v.Expected() || v.PromotedSince(since) {
		return true
	}
	for _, g := range v.Grants {
		if g.Fence == since+1 && g.Holder == v.Disk {
			since++
		}
	}
	return since < v.Tenure.Fence
}

// PromotedSince reports whether a promote has revoked a fence or a later one.
func (v *View) PromotedSince(since scstore.Fence) bool {
	return slices.ContainsFunc(v.Forks, func(f meta.Fork) bool { return f.Fence >= since })
}

// uncredited reports whether a copy follows all volumes of a VM and has their heads, but no moment. The log works out the
// moments of copies only when a volume changes, so that is how it leaves them if the one disk that they lacked is detached.
func uncredited(st *meta.State, together []scstore.VolumeID, at meta.Replica) bool {
	return at.Kept == scstore.Position{} && !slices.ContainsFunc(together, func(id scstore.VolumeID) bool {
		record, _ := st.Get(id)
		placement, _ := st.PlacementOf(id)
		hasHead := func(r meta.Replica) bool { return r.Disk == at.Disk && r.Complete == record.Head }
		return at.Disk == record.Holder || placement.ModeAt(at.Site) != meta.ModeAsync || !slices.ContainsFunc(st.Replicas(id), hasHead)
	})
}

// MomentDue reports whether the owner has to record a moment even if nothing is written: a volume of the VM was sealed
// alone, or the VM has got another volume or placement.
func (v *View) MomentDue() bool {
	return len(v.Together) > 0 && (!v.AtMoment || v.Uncredited) && v.Owns()
}

// StartOf returns the position at which a fence begins, zero for a volume of which nothing was
// committed.
func (v *View) StartOf(f scstore.Fence) scstore.Position {
	for _, g := range v.Grants {
		if g.Fence == f {
			return g.Start
		}
	}
	return scstore.Position{}
}

// Mine returns the log's record of this disk's copy.
func (v *View) Mine() (mine meta.Replica, held bool) {
	i := slices.IndexFunc(v.Replicas, func(m meta.Replica) bool { return m.Disk == v.Disk })
	if i < 0 {
		return meta.Replica{}, false
	}
	return v.Replicas[i], true
}

// InHistory reports whether a position is part of the history: committed, and not left out by a
// promote.
func (v *View) InHistory(at scstore.Position) bool {
	p, known := v.Point(at)
	return known && p.Line == 0
}

// Point returns the log's record of a committed position, also of one that a promote left out.
func (v *View) Point(at scstore.Position) (meta.Point, bool) {
	i, found := slices.BinarySearchFunc(v.History, at, func(p meta.Point, at scstore.Position) int { return p.Position.Compare(at) })
	if !found {
		return meta.Point{}, false
	}
	return v.History[i], true
}

// IsRoot reports whether a root keeps a position.
func (v *View) IsRoot(at scstore.Position) bool {
	_, found := slices.BinarySearchFunc(v.Roots, at, func(r meta.Root, at scstore.Position) int { return r.Position.Compare(at) })
	return found
}

// Floor returns the highest fence under which this host has to refuse data: the one before the
// current tenure, or the last one of a removed volume.
func (v *View) Floor() scstore.Fence {
	switch {
	case !v.Live:
		return v.Record.Fence
	case v.Tenure.Fence > 0:
		return v.Tenure.Fence - 1
	}
	return 0
}

// Awaits reports whether a promote waits for this host's writes under fence f or a later one.
func (v *View) Awaits(f scstore.Fence) bool {
	return slices.ContainsFunc(v.Forks, func(o meta.Fork) bool { return o.Waiting && o.Owner == v.Disk && o.Fence >= f })
}

// Owns reports whether the log gives this host the right to write the volume.
func (v *View) Owns() bool {
	return v.Live && v.Tenure.Holder == v.Disk && v.Tenure.Phase != meta.PhaseRevoked
}

// CompleteHolders returns the disks that have a position completely.
func (v *View) CompleteHolders(at scstore.Position) (list []meta.DiskID) {
	for _, m := range v.Replicas {
		if slices.Contains(m.Holds, at) {
			list = append(list, m.Disk)
		}
	}
	return list
}

// Common returns the position that this host and another one most likely both have: the older one of their newest.
// A host keeps what the log says that others show.
func (v *View) Common(other meta.DiskID) (at scstore.Position) {
	for _, m := range v.Replicas {
		if (m.Disk == other || m.Disk == v.Disk) && (at == (scstore.Position{}) || m.Complete.Compare(at) < 0) {
			at = m.Complete
		}
	}
	return at
}
