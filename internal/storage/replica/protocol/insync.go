package protocol

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

const (
	// joinPatience, together with four round trips, limits how long flushes wait for a copy to join the in-sync set.
	joinPatience = time.Second
	// joinPause is the least time from a copy's leaving, or failing to join, to its next attempt.
	joinPause = 2 * time.Second
	// SparePatience is for how long flushes wait for a member that another one can stand in for, if the placement never degrades.
	SparePatience = 5 * time.Second
)

// ReasonReplaced is the reason of a [MemberLeft] whose copy was healthy.
const ReasonReplaced = "another host has taken its place, or the placement needs no copy there"

// inSync is what an owner has learned about the copies of a sync placement. It forgets all that when its fence or the mode changes.
type inSync struct {
	fence     scstore.Fence
	confirmed core.Confirmed
	peers     map[Mirror]*peer

	// These are as the latest view has shown them.
	committed scstore.Position
	sites     []meta.SiteID
	members   []Mirror
	joiners   []Mirror

	// Flushes that were answered before the owner began to wait for copies are in no epoch, or in one that is not committed. No copy
	// joins before the log has them (P3).
	earlierWrites struct {
		sealing, sealed bool
		at              scstore.Position
	}
}

// peer is what an owner knows about one mirror.
type peer struct {
	disk         meta.DiskID      // This disk got the last push.
	pushing      []flight         // The oldest push comes first.
	keepsUp      bool             // The copy has taken the last push, and has answered soon.
	tooLargeFrom scstore.Position // The last push began here and was too large, or this is zero.
	pushAfter    time.Duration

	lacks      scstore.Position // This is the oldest epoch that the copy was seen to lack, or zero.
	lacksSince time.Duration
	whyLeaves  string // The owner has proposed for this reason that the copy leaves.
	joinAfter  time.Duration
}

// sealHold stops seals while a copy joins the set.
type sealHold struct {
	active bool
	joiner Mirror
	until  time.Duration
	nextAt time.Duration // After a hold that was in vain, no other one begins before then. Two joiners could otherwise take turns for ever.
}

func (set *inSync) peer(m Mirror) *peer {
	if set.peers[m] == nil {
		set.peers[m] = &peer{}
	}
	return set.peers[m]
}

// keepInSync pushes the sealed epochs, and proposes that copies leave and join the in-sync set.
func (o *Owner) keepInSync(s *OwnerState) {
	v, h, set := s.View, &s.Here, &o.set
	if !v.Placement.Waits() || h.Fence == 0 {
		*set = inSync{}
		o.stopStream()
		o.askForChanges(0)
		return
	}
	o.stream.unavailable = !v.Streams
	if set.fence != h.Fence {
		o.stopStream()
		*set = inSync{fence: h.Fence, confirmed: core.Confirmed{}, peers: map[Mirror]*peer{}, sites: v.InSync}
	}
	if !v.Current() || !v.Owns() {
		set.sites, o.stream.decides = v.InSync, false
		o.emit(StayActive{})
		return
	}
	known := copies{v, set.confirmed}
	set.committed, set.joiners = v.Record.Head, known.joiners()
	if v.Streams && v.Tenure.Fence == h.Fence {
		o.reviewStream(s, known)
	} else if o.stream.decides = false; o.stream.asked != 0 {
		o.stopStream()
		o.askForChanges(0)
	}
	o.push(s, known)
	o.tellChanges(known)
	surplus := known.surplus()
	o.dismiss(s, known, surplus)
	if len(set.joiners) > 0 && o.earlierWritesCommitted() {
		for _, joiner := range set.joiners {
			o.admit(s, known, joiner)
		}
	}
	undated := v.Protection.InSyncSinceMs == 0
	if undated {
		o.emit(Propose{Key: o.options.key("date"), Group: v.Group, Op: meta.DateInSync{ID: o.options.Volume, AtMs: s.WallMs}})
	}
	if undated || len(v.Outside())+len(set.joiners)+len(surplus)+len(h.Awaited) > 0 || known.anyLacks(h.Head) {
		o.emit(StayActive{})
	}
}

// dismiss proposes that the members leave which lag for too long, or are not needed. Flushes wait for them until the log has the entry.
func (o *Owner) dismiss(s *OwnerState, known copies, surplus []Mirror) {
	v, members := s.View, known.members()
	limit, hasFloor := degradeAfter(v), false
	if limit == 0 && v.Placement.CountsHosts() {
		limit, hasFloor = SparePatience, true
	}
	reasons := make([]string, len(members))
	var staying []meta.SiteID
	for i, member := range members {
		if reasons[i] = o.whyOverdue(s, known, member, limit); reasons[i] == "" && !slices.Contains(surplus, member) {
			staying = append(staying, member.Site)
		}
	}
	for i, member := range members {
		p := o.set.peer(member)
		switch {
		case reasons[i] != "" && (!hasFloor || v.Placement.MayGoOnWithout(member.Site, v.Site, staying)):
			p.whyLeaves = reasons[i]
		case slices.Contains(surplus, member):
			p.whyLeaves = ReasonReplaced
		default:
			continue
		}
		p.joinAfter, p.keepsUp = o.now+joinPause, false
		leave := member.leave(o.options.Volume, o.set.fence)
		o.emit(Propose{Key: o.options.key("leave", member), Group: v.Group, Op: leave, Urgent: true})
	}
}

// whyOverdue says what a member has not confirmed within a limit. It returns nothing if the member keeps up, or if the limit is 0.
func (o *Owner) whyOverdue(s *OwnerState, known copies, member Mirror, limit time.Duration) string {
	p := o.set.peer(member)
	_, has := known.reached(member)
	if has.Compare(p.lacks) >= 0 {
		p.lacks, p.lacksSince = s.Here.Head, o.now
	}
	switch {
	case limit == 0:
	case has.Compare(p.lacks) < 0 && o.now-p.lacksSince >= limit:
		return fmt.Sprintf("it has not confirmed position %s within %s", p.lacks, limit)
	case o.flushHasWaited(member.Disk) >= limit:
		return fmt.Sprintf("it has not confirmed a flush within %s", limit)
	}
	return ""
}

// flushHasWaited returns for how long a flush has been waiting for the stream to reach a disk.
func (o *Owner) flushHasWaited(disk meta.DiskID) time.Duration {
	f := o.stream.follower(disk)
	if f == nil || !f.attached() {
		return 0
	}
	since, waits := o.flushes.oldestAfter(f.durable)
	if !waits {
		return 0
	}
	return o.now - max(since, f.attachedAt)
}

// earlierWritesCommitted reports whether the log has all writes from before this owner began to wait for copies. It asks for the seal that
// this needs.
func (o *Owner) earlierWritesCommitted() bool {
	earlier := &o.set.earlierWrites
	if !earlier.sealed && !earlier.sealing {
		earlier.sealing = true
		o.emit(Seal{Fence: o.set.fence})
	}
	return earlier.sealed && o.set.committed.Compare(earlier.at) >= 0
}

func (set *inSync) sealedBeforeJoin(e Sealed) {
	if set.fence == e.Seal.Fence {
		set.earlierWrites.sealing, set.earlierWrites.sealed, set.earlierWrites.at = false, e.Err == nil, e.At
	}
}

// admit proposes that a mirror joins the in-sync set. The log accepts that only if it has the copy's report of the head.
func (o *Owner) admit(s *OwnerState, known copies, joiner Mirror) {
	v, p := s.View, o.set.peer(joiner)
	p.lacks = scstore.Position{}
	head := v.Record.Head
	if head == (scstore.Position{}) {
		return
	}
	disk, reported := copies{view: v}.reached(joiner)
	switch {
	case reported != head, !o.hold.active && o.now < p.joinAfter:
	case v.Streams && joiner.Disk != "":
		if boot, ok := o.mayJoin(disk, head); ok {
			join := meta.JoinMember{ID: o.options.Volume, Fence: o.set.fence, Disk: disk, Head: head, OwnerBoot: v.Boot, DiskBoot: boot}
			o.emit(Propose{Key: o.options.key("join", joiner, head, boot), Group: v.Group, Op: join, Urgent: true})
		}
	case joiner == Mirror{Site: v.Site}, o.set.confirmed.Newest(disk).Compare(head) >= 0:
		join := joiner.join(o.options.Volume, o.set.fence)
		o.emit(Propose{Key: o.options.key("join", joiner, head), Group: v.Group, Op: join, Urgent: true})
	default:
		o.probe(joiner, disk, head)
	}
	o.holdSealsFor(s, known, joiner)
}

// holdSealsFor lets no epoch be sealed until a mirror has joined, if that keeps up with the pushes. Under load there would otherwise be
// a newer head by the time the log has the copy's report.
func (o *Owner) holdSealsFor(s *OwnerState, known copies, joiner Mirror) {
	p := o.set.peer(joiner)
	disk, _ := known.reached(joiner)
	isClose := p.keepsUp || o.set.confirmed.Newest(disk) == s.Here.Head
	if !isClose || o.hold.active || s.Here.Source || o.now < max(p.joinAfter, o.hold.nextAt) || o.stream.needsEpoch(s.Here.Head) {
		return
	}
	p.joinAfter, p.keepsUp = o.now+joinPause+joinPatience, false
	o.hold = sealHold{active: true, joiner: joiner, until: o.now + joinPatience + 4*o.options.Peers.RoundTrip(disk)}
	o.emit(HoldSeals{})
	o.emit(SetTimer{o.hold.until})
}

func (o *Owner) releaseSealsIfDue() {
	switch {
	case !o.hold.active:
		return
	case !slices.Contains(o.set.joiners, o.hold.joiner):
		o.hold = sealHold{}
	case o.now >= o.hold.until:
		o.hold = sealHold{nextAt: o.now + joinPatience}
	default:
		return
	}
	o.emit(ReleaseSeals{})
}

// tellChanges tells people of the sites and the copies that have left or joined the set since the last view.
func (o *Owner) tellChanges(known copies) {
	v, set, members := known.view, &o.set, known.members()
	for _, site := range v.Placement.Sites {
		if is := slices.Contains(v.InSync, site); site != v.Site && is != slices.Contains(set.sites, site) {
			o.emit(SiteChanged{Site: site, InSync: is})
		}
	}
	for _, m := range members {
		if !slices.Contains(set.members, m) {
			set.peer(m).whyLeaves = ""
			o.emit(MemberJoined{m})
		}
	}
	for _, m := range set.members {
		switch {
		case slices.Contains(members, m):
		case v.Placement.ModeAt(m.Site) != meta.ModeSync:
			o.emit(MemberLeft{Mirror: m, Planned: true, Reason: "the placement has changed"})
		default:
			o.emit(MemberLeft{Mirror: m, Reason: cmp.Or(set.peer(m).whyLeaves, "the host was removed or has given up its copy")})
		}
	}
	set.sites, set.members = v.InSync, members
}
