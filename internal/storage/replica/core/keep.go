package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// staleEpochs is how far a copy that is not fetching has to be behind until it is taken for stuck.
const staleEpochs = 16

// reasons returns all reasons for which the host has positions, or should have them.
func (r *Retention) reasons(v *View, h *Here) []Keep {
	list := keepList{keeps: make([]Keep, 0, 2*len(v.Roots)+8), whole: !r.OnDemand, here: h}
	list.addOwn(v, r)
	for _, root := range v.Roots {
		list.addRoot(v, root)
	}
	for _, other := range v.Replicas {
		if other.Disk != v.Disk && other.Disk != v.Tenure.Holder {
			list.addFollower(v, other)
		}
	}
	for _, f := range v.Forks {
		if f.Waiting {
			list.add(PriorityPromised, ReasonBranch, "", f.Position)
		}
	}
	list.add(PriorityInUse, ReasonReader, "", h.Reading...)
	list.add(PriorityInUse, ReasonTransfer, "", h.Using...)
	if h.Anchor != (scstore.Position{}) {
		list.keeps = append(list.keeps, Keep{At: h.Anchor, Whole: h.Has(h.Anchor), Priority: PriorityInUse, Reason: ReasonTransfer, Anchors: true})
	}
	for _, loan := range h.Lent {
		if list.absent(v, loan.To) {
			list.add(PrioritySpare, ReasonAbsentHost, loan.To, loan.At)
		} else {
			list.add(PriorityInUse, ReasonTransfer, loan.To, loan.At)
		}
	}
	if j := h.Jump; j != nil {
		list.add(PriorityInUse, ReasonTransfer, "", j.From, j.To)
	}
	if t := h.Tail; t != nil {
		list.add(PriorityPromised, ReasonPlacement, "", t.Base)
	}
	mine, _ := v.Mine()
	list.add(PriorityPromised, ReasonMoment, "", mine.Kept)
	list.add(PriorityInUse, ReasonReported, "", slices.Concat(mine.Holds, h.UnderWay, []scstore.Position{mine.Partial})...)
	return list.keeps
}

// keepList collects the reasons of one volume.
type keepList struct {
	keeps []Keep
	whole bool // the host should have all blocks of what it keeps
	here  *Here
}

func (l *keepList) add(p Priority, why Reason, disk meta.DiskID, positions ...scstore.Position) {
	for _, at := range positions {
		if at != (scstore.Position{}) {
			l.keeps = append(l.keeps, Keep{At: at, Whole: l.whole || l.here.Has(at), Priority: p, Reason: why, Disk: disk})
		}
	}
}

// addOwn adds the positions that this host writes, shows or fetches next.
func (l *keepList) addOwn(v *View, r *Retention) {
	h := l.here
	for _, p := range h.Pending {
		l.add(PriorityGuest, ReasonOwner, "", p.Position)
	}
	if d := h.Draining; d != nil {
		l.add(PriorityGuest, ReasonHandOff, "", d.Final.Position)
	}
	for _, left := range h.Left {
		l.add(PriorityGuest, ReasonBranch, "", left.Head)
	}
	l.add(PriorityGuest, ReasonClone, "", h.Bases...)

	shown := []scstore.Position{h.Newest(v), h.Partial, r.Next}
	if h.Fence != 0 {
		shown = append(shown, h.Head)
	}
	if h.Marked(v.Record.Head) || h.InBackfill(v.Record.Head) {
		shown = append(shown, v.Record.Head)
	}
	for _, at := range shown {
		switch {
		case h.Fence != 0:
			l.add(PriorityGuest, ReasonOwner, "", at)
		case h.Target || h.Learning != 0:
			l.add(PriorityGuest, ReasonHandOff, "", at)
		case requested(v, h):
			l.add(PriorityPromised, ReasonRequest, "", at)
		case PlacedWhole(v, h):
			l.add(PriorityPromised, ReasonPlacement, "", at)
		case len(h.Bases) > 0:
			l.add(PriorityGuest, ReasonClone, "", at)
		case r.OnDemand && !h.Has(at):
			l.add(PriorityCache, ReasonCache, "", at)
		default:
			l.add(PrioritySpare, ReasonUnplacedCopy, "", at)
		}
	}
}

// addRoot adds a position that the log keeps. The head is among the host's own positions.
func (l *keepList) addRoot(v *View, root meta.Root) {
	disk := root.Disk
	if disk == v.Disk {
		disk = ""
	}
	priority, why := PriorityInUse, ReasonTransfer
	switch root.Kind {
	case meta.RootHead:
		return
	case meta.RootSnapshot:
		priority, why = PriorityPromised, ReasonSnapshot
	case meta.RootPoint, meta.RootMilestone:
		if priority, why = PriorityPromised, ReasonHistory; !l.whole && !l.here.Has(root.Position) { // a lazy copy has no history
			return
		}
	case meta.RootBackup:
		if priority, why = PriorityPromised, ReasonBackup; !l.whole && !l.here.Has(root.Position) {
			return
		}
	case meta.RootClone:
		priority, why = PriorityPromised, ReasonClone
	case meta.RootTether:
		priority, why = PriorityPromised, ReasonHandOff
	case meta.RootFork:
		priority, why = PriorityPromised, ReasonBranch
	case meta.RootMoment:
		why = ReasonMoment
	case meta.RootMap:
		if why = ReasonReader; disk == "" { // this host's own map is among its own positions, too
			return
		}
	case meta.RootRead:
		why = ReasonReader
	case meta.RootJump:
	}
	if priority == PriorityInUse && l.absent(v, disk) {
		priority, why = PrioritySpare, ReasonAbsentHost
	}
	l.add(priority, why, disk, root.Position)
}

// addFollower adds the positions at which the next transfer to another copy begins. Without them this host
// can't say what has changed, and the two have to compare the whole volume.
func (l *keepList) addFollower(v *View, other meta.Replica) {
	priority, why, at := PrioritySpare, ReasonFollower, NewestOf(other)
	fetching := slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.Disk == other.Disk })
	switch {
	case l.absent(v, other.Disk):
		why = ReasonAbsentHost
	case other.Synced, fetching, other.Disk == v.Destination, v.Follows(other.Site) && at.Epoch+staleEpochs > v.Record.Head.Epoch:
		priority = PriorityInUse
	}
	l.add(priority, why, other.Disk, at, l.here.Confirmed.Newest(other.Disk))
}

// absent reports whether another host does not answer, and neither writes the volume nor is waited for by its flushes.
func (l *keepList) absent(v *View, disk meta.DiskID) bool {
	return disk != "" && disk != v.Tenure.Holder && !v.synced(disk) && !l.here.hears(disk)
}
