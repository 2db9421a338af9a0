// Package verdict answers one question: what happens to a volume or a VM if some hosts are lost now? A takeover acts on
// the answer of Judge, and every command, metric and page only shows it. So none of them can promise what a takeover
// would not do.
//
// The package is a core: it has no I/O and no clock. It trusts only what the log has recorded, because nothing else is
// left after a loss. A host that does not answer counts as lost, and what is not known counts as not safe.
package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
)

// Outcome is what becomes of a subject.
type Outcome uint8

// The outcomes, from the best to the worst.
const (
	Continues  Outcome = iota + 1 // at its owner
	TakenOver                     // by the successor, without anybody's help
	Promote                       // a person has to give it to the successor
	Waits                         // its owner is there, but cannot go on without a lost host
	NoMajority                    // a copy is left, but the cluster cannot decide anything
	NoCopy                        // it is gone until its owner returns
)

// Loss is what a subject loses.
type Loss uint8

// The losses, from the least to the most.
const (
	Nothing    Loss = iota + 1
	Unflushed       // only writes that no flush has covered, as with a loss of power
	Bounded         // the writes of at most Verdict.WithinMs
	Recent          // the writes that no copy has yet, however many they are
	Everything      // no copy is left
)

// Verdict is the answer for one subject.
type Verdict struct {
	Outcome   Outcome
	Successor meta.DiskID // with TakenOver, Promote and NoMajority; empty if the rules allow no host that has a copy
	Loss      Loss
	WithinMs  int64
	Why       string // it is not taken over, or it waits

	Torn      bool       // the disks of its VM would be from different moments
	Boots     bool       // its VM starts by itself at the successor
	Hindrance string     // why its VM could not start there at all
	Unasked   bool       // the hardware of the successor is not known yet
	Snapshots []LostSnap // of which no host would have all
}

// LostSnap names a snapshot.
type LostSnap struct {
	Volume scstore.VolumeID
	Name   string
}

// trial is one call of Judge.
type trial struct {
	*Subject
	World
	lost []meta.DiskID
}

// Judge says what happens to a subject if some hosts are lost, besides those that do not answer already.
func Judge(s *Subject, w World, lost []meta.DiskID) Verdict {
	t := trial{s, w, lost}
	var v Verdict
	if s.count(t.stays) == len(s.Volumes) {
		v = t.withOwner()
	} else {
		v = t.withoutOwner()
	}
	for _, volume := range s.Volumes {
		for _, snap := range volume.Snapshots {
			if !slices.ContainsFunc(snap.Holders, t.left) {
				v.Snapshots = append(v.Snapshots, LostSnap{volume.ID, snap.Name})
			}
		}
	}
	return v
}

// left reports whether a host is still there.
func (t trial) left(d meta.DiskID) bool { return t.Hosts[d].Answers && !slices.Contains(t.lost, d) }

// stays reports whether a volume keeps its owner.
func (t trial) stays(v Volume) bool { return !v.Revoked && t.left(v.Owner) }

func (t trial) majority() bool {
	return !slices.ContainsFunc(t.Voters, func(voters []meta.DiskID) bool {
		return 2*len(slices.DeleteFunc(slices.Clone(voters), func(d meta.DiskID) bool { return !t.left(d) })) <= len(voters)
	})
}

func (t trial) withOwner() Verdict {
	for _, v := range t.Volumes {
		if why := t.whyWaits(v); why != "" {
			return Verdict{Outcome: Waits, Loss: Nothing, Why: why}
		}
	}
	return Verdict{Outcome: Continues, Loss: Nothing}
}

// whyWaits returns why the owner of a volume cannot go on; empty if it can.
func (t trial) whyWaits(v Volume) string {
	if slices.ContainsFunc(v.Borrowed, func(at []meta.DiskID) bool { return !slices.ContainsFunc(at, t.left) }) {
		return fmt.Sprintf("host %s has not fetched all of it yet, and reads of the rest fail", t.name(v.Owner))
	}
	if v.Placement.Protects() && !t.majority() && !t.flushesAlone(v) {
		return "its placement needs a quorum"
	}
	silent := func(site meta.SiteID) bool {
		return site != t.Hosts[v.Owner].Site && !slices.ContainsFunc(t.At(site), t.left)
	}
	if v.Protection.DegradeMs == 0 && (slices.ContainsFunc(v.InSync, silent) || t.needsLostMember(v)) {
		return "flushes wait for its copy, and the placement never goes on without it"
	}
	return ""
}

// needsLostMember reports whether a placement that never degrades waits for a member of the in-sync set that is gone.
func (t trial) needsLostMember(v Volume) bool {
	var staying []meta.SiteID
	for _, r := range v.Replicas {
		if r.Synced && t.left(r.Disk) {
			staying = append(staying, r.Site)
		}
	}
	return slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool {
		return r.Synced && !t.left(r.Disk) && !v.Placement.MayGoOnWithout(r.Site, t.Hosts[v.Owner].Site, staying)
	})
}

// flushesAlone reports whether the flushes of a volume need no entry of the log: it has no lease, and each member of its in-sync set is a
// host that is left.
func (t trial) flushesAlone(v Volume) bool {
	hasMember := func(site meta.SiteID) bool {
		return slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool { return r.Site == site && (r.Synced || r.Disk == v.Owner) })
	}
	return t.Streams && v.Placement.Failover != meta.FailoverAuto && len(v.Borrowed) == 0 &&
		!slices.ContainsFunc(v.InSync, func(site meta.SiteID) bool { return !hasMember(site) }) &&
		!slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool { return r.Synced && !t.left(r.Disk) })
}

// rescue is what is left of one volume without its owner.
type rescue struct {
	loss     Loss
	withinMs int64
	at       []meta.DiskID // the hosts that lose no more than that
}

// rescues returns what is left of each volume. If only some have a copy in sync, a VM that has a moment continues from that (core.Choose).
func (t trial) rescues() (list []rescue) {
	for _, v := range t.Volumes {
		list = append(list, t.rescue(v, true))
	}
	if t.hasMoment() && slices.ContainsFunc(list, func(r rescue) bool { return r.loss > Unflushed }) {
		for i, v := range t.Volumes {
			list[i] = t.rescue(v, false)
		}
	}
	return list
}

func (t trial) hasMoment() bool {
	return slices.ContainsFunc(t.Moments, func(m meta.Common) bool { return t.left(m.Disk) })
}

func (t trial) rescue(v Volume, usesMembers bool) rescue {
	if t.stays(v) { // an interrupted takeover has given it to its successor already
		return rescue{loss: Unflushed, at: []meta.DiskID{v.Owner}}
	}
	copies := slices.DeleteFunc(slices.Clone(v.Replicas), func(r meta.Replica) bool {
		return r.Complete == scstore.Position{} || !t.left(r.Disk) || r.Disk == v.Owner
	})
	where := func(is func(meta.Replica) bool) (list []meta.DiskID) {
		for _, r := range copies {
			if is(r) {
				list = append(list, r.Disk)
			}
		}
		return list
	}
	if at := where(func(r meta.Replica) bool { return r.Synced || t.siteInSync(v, r.Site) }); len(at) > 0 && usesMembers {
		return rescue{loss: Unflushed, at: at}
	}
	all := where(func(meta.Replica) bool { return true })
	switch at := where(func(r meta.Replica) bool { return r.WithinMs > 0 }); {
	case len(all) == 0:
		return rescue{loss: Everything}
	case len(at) > 0:
		least := slices.MinFunc(slices.DeleteFunc(copies, func(r meta.Replica) bool { return r.WithinMs == 0 }), func(a, b meta.Replica) int { return cmp.Compare(a.WithinMs, b.WithinMs) })
		return rescue{loss: Bounded, withinMs: least.WithinMs, at: at}
	case t.Earlier && v.EstimateMs > 0:
		return rescue{loss: Bounded, withinMs: v.EstimateMs, at: all}
	}
	return rescue{loss: Recent, at: all}
}

// siteInSync reports whether the copies at a site have every flushed write between them, although the log names none
// of them. Any one of them may have confirmed a flush, so all must be left.
func (t trial) siteInSync(v Volume, site meta.SiteID) bool {
	isCurrent := func(r meta.Replica) bool { return r.Site == site && !r.Outdated }
	inSync := slices.Contains(v.InSync, site) && slices.ContainsFunc(v.Replicas, isCurrent)
	return inSync && !slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool {
		return r.Site == site && (r.Synced || r.Disk == v.Owner || !t.left(r.Disk))
	})
}

func (t trial) withoutOwner() Verdict {
	v := Verdict{Loss: Unflushed}
	rescues := t.rescues()
	for _, r := range rescues {
		v.Loss, v.WithinMs = max(v.Loss, r.loss), max(v.WithinMs, r.withinMs)
	}
	if v.Loss == Everything {
		v.Outcome, v.WithinMs, v.Why = NoCopy, 0, "no other host has a copy"
		if slices.ContainsFunc(rescues, func(r rescue) bool { return r.loss != Everything }) {
			v.Why = "no other host has a copy of one of the VM's disks"
		} else if holders := t.Holders(); len(holders) > 0 {
			v.Why = "the hosts that have a copy are lost too, or do not answer"
		}
		return v
	}
	successor := t.successor(rescues)
	v.Successor, v.Torn, v.Hindrance = successor.Disk, t.torn(v.Loss), t.hindrance(successor)
	v.Unasked = t.Machine != nil && successor.Unknown
	if !t.majority() { // a recovery starts from one host's log, which may lack the last commits
		v.Outcome, v.Loss, v.Torn, v.Why = NoMajority, Recent, t.torn(Recent), "no quorum is left"
	} else if v.Outcome, v.Why = TakenOver, t.whyManual(v, successor); v.Why != "" {
		v.Outcome = Promote
	}
	if v.Loss != Bounded {
		v.WithinMs = 0
	}
	v.Boots = v.Outcome == TakenOver && t.Machine != nil && t.Machine.Restarts && v.Hindrance == ""
	return v
}

// successor returns the best host that has all volumes, or else some of them and fetches the others. The choice does
// not depend on which copy is ahead at the moment, so it is still the same a moment later.
func (t trial) successor(rescues []rescue) Successor {
	allowed := t.Successors
	if allowed == nil {
		for _, d := range t.Holders() {
			allowed = append(allowed, Successor{Disk: d})
		}
	}
	if i := slices.IndexFunc(t.Volumes, t.stays); i >= 0 {
		if j := slices.IndexFunc(allowed, func(s Successor) bool { return s.Disk == t.Volumes[i].Owner }); j >= 0 {
			return allowed[j]
		}
		return Successor{Disk: t.Volumes[i].Owner}
	}
	var best Successor
	most := 0
	for _, s := range allowed {
		has := len(slices.DeleteFunc(slices.Clone(rescues), func(r rescue) bool { return !slices.Contains(r.at, s.Disk) }))
		if has > most {
			best, most = s, has
		}
	}
	return best
}

// torn reports whether a guest would find its disks as they were at different times.
func (t trial) torn(loss Loss) bool {
	several := t.count(func(v Volume) bool { return v.Guest || v.Written && v.Placement.Mode != meta.ModeSync }) > 1
	return several && loss > Unflushed && !t.hasMoment()
}

// hindrance returns why the VM cannot start at a host; empty if it can, or if there is no VM.
func (t trial) hindrance(at Successor) string {
	switch {
	case t.Machine == nil || at.Disk == "":
		return ""
	case len(at.Lacks) > 0:
		return fmt.Sprintf("host %s lacks %s", t.name(at.Disk), strings.Join(at.Lacks, ", "))
	case at.Unknown:
		return fmt.Sprintf("host %s has not said which hardware it has", t.name(at.Disk))
	case !t.Machine.CD.IsZero() && !slices.ContainsFunc(t.Machine.CDAt, t.left):
		return "no other host has the image in its CD drive"
	}
	return ""
}

// WhyUnplaced is the reason of a verdict whose copies are only left over.
const WhyUnplaced = "no placement keeps its copies up to date, so they may be of any age"

// whyManual returns why no host takes the subject over by itself; empty if one does.
func (t trial) whyManual(v Verdict, successor Successor) string {
	begun := t.any(func(v Volume) bool { return v.Revoked })
	switch {
	case t.any(func(v Volume) bool { return v.Written && v.Placement.Mode == 0 }):
		return WhyUnplaced
	case t.any(func(v Volume) bool { return v.Protection.LeaseMs == 0 }):
		return "failover is manual"
	case t.any(func(v Volume) bool { return v.Protection.AcceptedMs == 0 }):
		return "the owner has not accepted its lease yet"
	case t.any(func(v Volume) bool { return !v.Revoked && !t.stays(v) && (begun || v.Owner != t.Owner()) }), !begun && t.any(t.stays):
		return "its disks are at different hosts"
	case t.Maintenance && !begun:
		return fmt.Sprintf("host %s is under maintenance", t.name(t.Owner()))
	case v.Loss > Unflushed && t.any(func(v Volume) bool { return v.Protection.MaxLossMs == 0 }):
		return "no other host is in sync, and no loss is allowed"
	case v.Loss > Bounded && t.Earlier:
		return "the lag of its copies is not known while a host runs an earlier release"
	case v.Loss > Bounded, t.any(func(volume Volume) bool { return v.WithinMs > volume.Protection.MaxLossMs }):
		return "every copy may lack more than the placement allows to lose"
	case v.Torn && !t.Earlier:
		return "no copy has its disks as they were at one moment"
	case v.Successor == "":
		return "its rules allow none of the hosts that have a copy"
	case successor.Full:
		return fmt.Sprintf("the disk of host %s is full", t.name(successor.Disk))
	}
	return ""
}
