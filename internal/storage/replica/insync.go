package replica

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
)

const (
	// joinPatience limits, with four round trips, how long flushes wait for a site to join the in-sync set.
	joinPatience = time.Second
	// joinPause is the least time from a site's leaving, or failing to join, to its next attempt.
	joinPause = 2 * time.Second
)

// mirrors is what an owner knows of the copies of a sync placement. Guarded by Replica.mu.
type mirrors struct {
	r       *Replica // never changes, and pushes read it without the lock
	joining bool     // seals wait for a site to join the in-sync set
	learned

	awaitedSince time.Duration // for core.Facts.Awaited; the start of this process if they are older
}

// learned is the part of mirrors that is forgotten when the fence or the mode changes.
type learned struct {
	fence   scstore.Fence // under which it was learned
	told    core.Confirmed
	each    map[core.Mirror]*mirror
	known   []meta.SiteID // the sites of the in-sync set at the last review
	members []core.Mirror // of the set at the last review
	out     []core.Mirror // those that had yet to join then

	committed scstore.Position // the head in the log at the last review

	// Flushes that were answered before the owner began to wait are in no epoch, or in one that is not committed. No
	// copy joins before the log has them.
	earlier struct {
		sealing, sealed bool
		in              scstore.Position
	}
}

// mirror is the state of one member of the set, or of one that should join. Times are now().
type mirror struct {
	disk           meta.DiskID      // that got the last push
	pushing        []span           // in flight, oldest first
	keepsUp        bool             // it has taken the last push, and soon
	lacks          scstore.Position // the oldest epoch that it was seen to lack; zero: none
	tooLargeFrom   scstore.Position // of the last push, if that has failed because of its size
	since          time.Duration
	whyLeaves      string        // set when this host proposes that
	pushAt, joinAt time.Duration // not before
}

// span is the two ends of a push.
type span struct{ from, to scstore.Position }

func (m *mirrors) of(which core.Mirror) *mirror {
	if m.each[which] == nil {
		m.each[which] = &mirror{}
	}
	return m.each[which]
}

// begin forgets what was learned under another fence.
func (m *mirrors) begin(fence scstore.Fence, inSync []meta.SiteID) {
	if m.fence != fence {
		m.learned = learned{fence: fence, told: core.Confirmed{}, each: map[core.Mirror]*mirror{}, known: inSync}
	}
}

// withOwn returns the confirmed positions, and after a move also the newest complete one of this host. Replica.mu is held.
func (m *mirrors) withOwn(v *core.View) core.Confirmed {
	if len(v.Tethers) == 0 || m.r.unsaved {
		return m.told
	}
	all := core.Confirmed{v.Disk: {m.r.newestHeld()}}
	maps.Copy(all, m.told)
	return all
}

// using returns the positions from or to which the owner is pushing. A push to a host that does not answer only waits
// for its timeout.
func (m *mirrors) using() (list []scstore.Position) {
	for _, s := range m.each {
		if len(s.pushing) > 0 && m.r.set.o.Hears(s.disk) {
			for _, p := range s.pushing {
				list = append(list, p.from, p.to)
			}
		}
	}
	return list
}

// keepInSync pushes, and proposes that copies leave and join the in-sync set. It reports whether there is nothing
// to wait for. Replica.mu is held.
func (m *mirrors) keepInSync(v *core.View) (settled bool) {
	r := m.r
	m.followAwaited(v)
	r.traffic.degraded.Store(r.facts.Fence != 0 && len(v.Outside()) > 0)
	if v.Placement.Mode != meta.ModeSync || r.facts.Fence == 0 {
		m.learned = learned{}
		return true
	}
	if m.begin(r.facts.Fence, v.InSync); !v.Current() || !v.Owns() {
		m.known = v.InSync
		return false
	}
	m.committed = v.Record.Head
	m.out = v.Joiners(m.told)
	m.push(v)
	m.tellInSync(v)
	m.logMembers(v)
	surplus := v.Surplus(m.told)
	for _, in := range v.Mirrors() {
		if why := m.whyLeaves(v, in, surplus); why != "" {
			m.of(in).whyLeaves = why
			m.of(in).joinAt, m.of(in).keepsUp = r.set.now()+joinPause, false
			r.set.proposer.ProposeNow(fmt.Sprint("leave", r.id, in), v.Group, in.Leave(r.id, m.fence))
		}
	}
	if len(m.out) > 0 && m.earlierCommitted(v) {
		for _, out := range m.out {
			m.invite(v, out)
		}
	}
	if v.Protection.InSyncSinceMs == 0 {
		r.set.proposer.Propose("date"+r.id.String(), v.Group, meta.DateInSync{ID: r.id, AtMs: wallclock.Now().UnixMilli()})
	}
	open := len(v.Outside()) + len(m.out) + len(surplus) + len(v.Lacking(r.facts.Head, m.told)) + len(r.facts.Awaited)
	return open == 0 && v.Protection.InSyncSinceMs != 0
}

// earlierCommitted reports whether the log has all writes from before this owner began to wait for copies. It starts
// the seal that this needs. Replica.mu is held.
func (m *mirrors) earlierCommitted(v *core.View) bool {
	r := m.r
	e, fence := &m.earlier, m.fence
	if !e.sealed && !e.sealing {
		e.sealing = r.set.spawn(func(ctx context.Context) {
			p, _, err := r.writer.seal(ctx)
			r.mu.Lock()
			defer r.mu.Unlock()
			if m.fence == fence {
				e.sealing, e.sealed, e.in = false, err == nil, p.Position
			}
			if err == nil {
				r.scheduleReview()
			}
		})
	}
	return e.sealed && v.Record.Head.Compare(e.in) >= 0
}

// whyLeaves returns why a mirror has to leave the in-sync set, or "". Replica.mu is held.
func (m *mirrors) whyLeaves(v *core.View, in core.Mirror, surplus []core.Mirror) string {
	switch {
	case m.overdue(v, in):
		return fmt.Sprintf("it has not confirmed position %s within %s", m.of(in).lacks, time.Duration(v.Protection.DegradeMs)*time.Millisecond)
	case slices.Contains(surplus, in):
		return "another host has taken its place, or the placement needs no copy there"
	}
	return ""
}

// overdue reports whether a mirror has lacked an epoch for longer than the timing allows. Replica.mu is held.
func (m *mirrors) overdue(v *core.View, in core.Mirror) bool {
	r := m.r
	s, limit := m.of(in), time.Duration(v.Protection.DegradeMs)*time.Millisecond
	_, has := v.Reached(in, m.told)
	if has.Compare(s.lacks) >= 0 {
		s.lacks, s.since = r.facts.Head, r.set.now()
	}
	return has.Compare(s.lacks) < 0 && limit > 0 && r.set.now()-s.since >= limit
}

// invite proposes that a mirror joins the in-sync set. The log takes it only if it has its report of the
// head. Under load there is a newer head by then. So if the mirror keeps up with the pushes, no epoch is sealed until it
// has joined. Replica.mu is held.
func (m *mirrors) invite(v *core.View, out core.Mirror) {
	r := m.r
	s, head := m.of(out), v.Record.Head
	if s.lacks = (scstore.Position{}); head == (scstore.Position{}) {
		return
	}
	disk, reported := v.Reached(out, nil)
	switch {
	case reported != head || !m.joining && r.set.now() < s.joinAt:
	case out == core.Mirror{Site: v.Site} || m.told.Newest(disk).Compare(head) >= 0:
		r.set.proposer.ProposeNow(fmt.Sprint("join", r.id, out, head), v.Group, out.Join(r.id, r.facts.Fence))
	default:
		m.probe(s, disk, head)
	}
	disk, _ = v.Reached(out, m.told)
	if m.told.Newest(disk) != r.facts.Head && !s.keepsUp || m.joining || r.source != nil || r.set.now() < s.joinAt {
		return
	}
	s.joinAt, s.keepsUp = r.set.now()+joinPause+joinPatience, false
	m.joining = r.set.spawn(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, joinPatience+4*r.set.rtt(disk))
		defer cancel()
		if r.writer.sealing.lock(ctx) == nil {
			_ = r.wait(ctx, func() (bool, error) { return !slices.Contains(m.out, out), nil }) // else another attempt follows
			r.writer.sealing.unlock()
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		m.joining = false
	})
}

// probe asks whether a host that has the head is there. A lost one may have it too, and the next flush would wait
// for it. Replica.mu is held.
func (m *mirrors) probe(s *mirror, disk meta.DiskID, head scstore.Position) {
	r := m.r
	p, began := message.Push{Fence: r.facts.Fence, To: head}, r.set.now()
	if len(s.pushing) == 0 && r.set.now() >= s.pushAt && r.set.take(r.set.slots.pushes, func(ctx context.Context) {
		_, err := r.set.mover.Alive(ctx, disk, r.id)
		m.pushed(s, disk, p, began, head, err)
	}) {
		s.pushing, s.disk = []span{{to: head}}, disk
	}
}

// tellInSync tells of the other sites that have left or joined the set since the last review. Replica.mu is held.
func (m *mirrors) tellInSync(v *core.View) {
	r := m.r
	for _, site := range v.Placement.Sites {
		if is := slices.Contains(v.InSync, site); site != v.Site && is != slices.Contains(m.known, site) {
			r.set.spawn(func(ctx context.Context) { r.set.o.Audience.InSync(ctx, r.id, site, is) })
		}
	}
	m.known = v.InSync
}

// logMembers logs the copies that have left or joined the set since the last review. Replica.mu is held.
func (m *mirrors) logMembers(v *core.View) {
	r, members := m.r, v.Mirrors()
	for _, in := range members {
		if !slices.Contains(m.members, in) {
			m.of(in).whyLeaves = ""
			r.set.log.Info("a copy is in the in-sync set, so flushes wait for it", "volume", r.id, "site", in.Site, "host", in.Disk)
		}
	}
	for _, out := range m.members {
		switch {
		case slices.Contains(members, out):
		case v.Placement.Mode != meta.ModeSync || !slices.Contains(v.Placement.Sites, out.Site):
			r.set.log.Info("a copy has left the in-sync set, so flushes do not wait for it", "volume", r.id, "site", out.Site,
				"host", out.Disk, "reason", "the placement has changed")
		default:
			r.set.log.Warn("a copy has left the in-sync set, so flushes do not wait for it", "volume", r.id, "site", out.Site,
				"host", out.Disk, "reason", cmp.Or(m.of(out).whyLeaves, "the host was removed or has given up its copy"))
		}
	}
	m.members = members
}
