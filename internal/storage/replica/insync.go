package replica

import (
	"context"
	"fmt"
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

// mirrors is what an owner knows of the sites of a sync placement. Guarded by Replica.mu.
type mirrors struct {
	fence scstore.Fence // under which it was learned
	told  core.Confirmed
	sites map[meta.SiteID]*mirror
	known []meta.SiteID // the in-sync set at the last review
}

// mirror is the state of one site. Times are now().
type mirror struct {
	pushing        []span           // in flight, oldest first
	keepsUp        bool             // it has taken the last push, and soon
	lacks          scstore.Position // the oldest epoch that it was seen to lack; zero: none
	since          time.Duration
	pushAt, joinAt time.Duration // not before
}

// span is the two ends of a push.
type span struct{ from, to scstore.Position }

func (m *mirrors) site(site meta.SiteID) *mirror {
	if m.sites[site] == nil {
		m.sites[site] = &mirror{}
	}
	return m.sites[site]
}

// begin forgets what was learned under another fence.
func (m *mirrors) begin(fence scstore.Fence, inSync []meta.SiteID) {
	if m.fence != fence {
		*m = mirrors{fence: fence, told: core.Confirmed{}, sites: map[meta.SiteID]*mirror{}, known: inSync}
	}
}

// using returns the positions from or to which the owner pushes.
func (m *mirrors) using() (list []scstore.Position) {
	for _, at := range m.told {
		list = append(list, at)
	}
	for _, s := range m.sites {
		for _, p := range s.pushing {
			list = append(list, p.from, p.to)
		}
	}
	return list
}

// keepInSync pushes, and proposes that sites leave and join the in-sync set. It reports whether there is nothing
// to wait for. mu is held.
func (r *Replica) keepInSync(v *core.View) (settled bool) {
	m := &r.mirrors
	r.traffic.degraded.Store(r.facts.Fence != 0 && len(v.Outside()) > 0)
	if v.Placement.Mode != meta.ModeSync || r.facts.Fence == 0 {
		*m = mirrors{}
		return true
	}
	if m.begin(r.facts.Fence, v.InSync); !v.Current() || !v.Owns() {
		m.known = v.InSync
		return false
	}
	r.push(v)
	r.tellInSync(v)
	for _, site := range v.InSync {
		if site != v.Site && r.overdue(v, site) {
			m.site(site).joinAt, m.site(site).keepsUp = r.set.now()+joinPause, false
			r.set.proposer.ProposeNow(fmt.Sprint("leave", r.id, site), v.Group, meta.LeaveInSync{ID: r.id, Fence: m.fence, Site: site})
		}
	}
	for _, site := range v.Outside() {
		r.invite(v, site)
	}
	if v.Protection.InSyncSinceMs == 0 {
		r.set.proposer.Propose("date"+r.id.String(), v.Group, meta.DateInSync{ID: r.id, AtMs: wallclock.Now().UnixMilli()})
	}
	return len(v.Outside())+len(v.Lacking(r.facts.Head, m.told)) == 0 && v.Protection.InSyncSinceMs != 0
}

// overdue reports whether a site has lacked an epoch for longer than the timing allows. mu is held.
func (r *Replica) overdue(v *core.View, site meta.SiteID) bool {
	s, limit := r.mirrors.site(site), time.Duration(v.Protection.DegradeMs)*time.Millisecond
	_, has := v.Mirror(site, r.mirrors.told)
	if has.Compare(s.lacks) >= 0 {
		s.lacks, s.since = r.facts.Head, r.set.now()
	}
	return has.Compare(s.lacks) < 0 && limit > 0 && r.set.now()-s.since >= limit
}

// invite proposes that a site joins the in-sync set. The log takes it only if it has the site's report of the
// head. Under load there is a newer head by then. So if the site keeps up with the pushes, no epoch is sealed until it
// has joined. mu is held.
func (r *Replica) invite(v *core.View, site meta.SiteID) {
	s, head := r.mirrors.site(site), v.Record.Head
	if s.lacks = (scstore.Position{}); head == (scstore.Position{}) {
		return
	}
	disk, reported := v.Mirror(site, nil)
	switch {
	case reported != head || !r.joining && r.set.now() < s.joinAt:
	case site == v.Site || r.mirrors.told[disk].Compare(head) >= 0:
		r.set.proposer.ProposeNow(fmt.Sprint("join", r.id, site, head), v.Group, meta.JoinInSync{ID: r.id, Fence: r.facts.Fence, Site: site})
	default:
		r.probe(s, disk, head)
	}
	disk, _ = v.Mirror(site, r.mirrors.told)
	if r.mirrors.told[disk] != r.facts.Head && !s.keepsUp || r.joining || r.source != nil || r.set.now() < s.joinAt {
		return
	}
	s.joinAt, s.keepsUp = r.set.now()+joinPause+joinPatience, false
	r.joining = r.set.spawn(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, joinPatience+4*r.set.rtt(disk))
		defer cancel()
		if r.lockSealing(ctx) == nil {
			_ = r.wait(ctx, func() (bool, error) { return slices.Contains(r.mirrors.known, site), nil }) // else another attempt follows
			r.unlockSealing()
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.joining = false
	})
}

// probe asks whether a host that has the head is there. A lost one may have it too, and the next flush would wait
// for it. mu is held.
func (r *Replica) probe(s *mirror, disk meta.DiskID, head scstore.Position) {
	p, began := message.Push{Fence: r.facts.Fence, To: head}, r.set.now()
	if len(s.pushing) == 0 && r.set.now() >= s.pushAt && r.set.take(r.set.pushes, func(ctx context.Context) {
		_, err := r.set.mover.Alive(ctx, disk, r.id)
		r.pushed(s, disk, p, began, head, err)
	}) {
		s.pushing = []span{{to: head}}
	}
}

// tellInSync tells of the other sites that have left or joined the set since the last review. mu is held.
func (r *Replica) tellInSync(v *core.View) {
	for _, site := range v.Placement.Sites {
		if is := slices.Contains(v.InSync, site); site != v.Site && is != slices.Contains(r.mirrors.known, site) {
			r.set.log.Info("the in-sync set has changed", "volume", r.id, "site", site, "in_sync", is)
			r.set.spawn(func(ctx context.Context) { r.set.o.Audience.InSync(ctx, r.id, site, is) })
		}
	}
	r.mirrors.known = v.InSync
}
