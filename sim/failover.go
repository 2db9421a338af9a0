package sim

import (
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/verdict"
)

// standby holds a host's lease and in-sync state for the guarded volume. A crash clears it.
type standby struct {
	session  core.Session
	renewals map[uint64]proposal // by number
	need     core.Need
	since    time.Duration // of the need
	until    time.Duration // of its lease as the owner

	fence   scstore.Fence // under which the rest was learned
	told    core.Confirmed
	lacking map[meta.SiteID]time.Duration // since when
}

// proposal is a renewal in flight.
type proposal struct {
	core.Renewal
	after int // so many entries were in the log
}

// guard gives the second volume of every other world mode sync and automatic failover.
func (w *World) guard() {
	if w.o.Seed%2 == 1 {
		return
	}
	w.guarded = w.volumes[1]
	w.commit(meta.Command{Op: meta.SetLevel{Level: meta.LevelFailover}})
	w.commit(meta.Command{Op: w.protection()})
}

func (w *World) protection() meta.Protect {
	p := meta.Placement{Mode: meta.ModeSync, Failover: meta.FailoverAuto}
	for _, h := range w.data() {
		p.Sites = append(p.Sites, h.site)
	}
	return meta.Protect{
		SetPlacement: meta.SetPlacement{ID: w.guarded, Placement: p},
		Timing:       meta.Timing{DegradeMs: int64(w.rng.IntN(4)) * 1000, LeaseMs: meta.MinLeaseMs + int64(w.rng.IntN(3))*1000},
	}
}

// isolate cuts the guarded volume's owner off for about a lease, or changes that lease.
func (w *World) isolate() {
	if !w.losing || w.guarded.IsZero() {
		return
	}
	w.after(w.between(5*time.Second, 12*time.Second), w.isolate)
	switch t, _ := w.check.ref.Holder(w.guarded); {
	case w.one(5):
		w.anyData().ask("protect", w.protection())
	case t.Holder != "":
		w.isolated = w.hostOf(t.Holder)
		w.say("%s is isolated", t.Holder)
		w.after(w.between(2*time.Second, 9*time.Second), func() { w.isolated = nil })
	}
}

// leaseClock returns a clock that runs up to 0.9 % faster or slower than the world's.
func (h *host) leaseClock() time.Duration {
	return h.monotonic() + time.Second + h.w.now*time.Duration((int(h.w.o.Seed)+h.n)%3-1)*9/1000
}

// leaseHolds reports whether a host's lease lets it answer requests.
func (h *host) leaseHolds(c *replica) bool {
	return !c.Leased || h.leaseClock() < h.standby.until || h.w.o.Bug == BugOutstaysLease
}

// obey follows the timing of the guarded volume, after the host has taken its role.
func (h *host) obey(c *replica, v *core.View) {
	if c.id != h.w.guarded {
		return
	}
	s := &h.standby
	if need := core.NeedOf(v); need != s.need && v.Protection.LeaseMs > 0 {
		s.need, s.since = need, h.leaseClock()
	}
	if s.fence != c.Fence {
		s.fence, s.until, s.told, s.lacking = c.Fence, 0, core.Confirmed{}, map[meta.SiteID]time.Duration{}
	}
	if c.Fence == 0 {
		c.Waits, c.Leased = false, false
		return
	}
	d := core.DutyOf(v, &c.Facts, s.session.Last, h.leaseClock())
	if c.Waits, c.Leased = d.Waits, d.Leased; d.Until != 0 {
		s.until = d.Until
	}
	if d.Accept {
		h.ask("accept", meta.AcceptLease{ID: c.id, Fence: c.Fence, Revision: v.Protection.Revision})
	}
}

// renewed is called for each renewal of this host that it applies.
func (h *host) renewed(o meta.Renew, r meta.Result) {
	if p, ok := h.standby.renewals[o.N]; ok && r.Code == meta.CodeOK && h.applied > p.after { // else it is of an earlier start
		h.standby.session.Renewed(p.Renewal, h.leaseClock())
	}
}

// tickStandby renews, takes over, and keeps the in-sync set.
func (h *host) tickStandby() {
	s, now := &h.standby, h.leaseClock()
	if s.need.Every == 0 {
		return
	}
	if r, due := s.session.Next(h.state.Session(h.disk), s.need.Every, now); due {
		s.renewals[r.N] = proposal{r, len(h.w.log.entries)}
		h.w.propose(h, meta.Command{Op: meta.Renew{Disk: h.disk, N: r.N}})
	}
	need := s.need
	if h.w.o.Bug == BugTakesEarly {
		need.Patience /= 4
	}
	l, over := s.session.Lapsed(need, h.state.Session(need.Owner), s.since, now)
	if over && l.Last.N > 0 && !slices.ContainsFunc(h.promotions, func(p *promotion) bool { return p.id == h.w.guarded }) {
		h.w.say("%s takes %x over, fence %d", h.disk, h.w.guarded[0], l.Fence)
		h.promotions = append(h.promotions, &promotion{id: h.w.guarded, revoke: l.Fence, begun: h.w.now, answered: map[meta.DiskID]scstore.Position{}, lapse: &l, owner: need.Owner})
	}
	if c, v := h.copyOf(h.w.guarded), h.view(h.w.guarded); c.Fence != 0 && v.Current() && v.Owns() {
		h.push(c)
		h.keepInSync(c, &v)
	}
}

// keepInSync proposes that sites leave and join the set.
func (h *host) keepInSync(c *replica, v *core.View) {
	s, lacking := &h.standby, v.Lacking(c.Head, h.standby.told)
	for _, site := range v.InSync {
		switch since, known := s.lacking[site]; {
		case !slices.Contains(lacking, core.Mirror{Site: site}):
			delete(s.lacking, site)
		case !known:
			s.lacking[site] = h.w.now
		case v.Protection.DegradeMs > 0 && (h.w.now-since).Milliseconds() > v.Protection.DegradeMs:
			h.ask("leave"+string(site), meta.LeaveInSync{ID: c.id, Fence: c.Fence, Site: site})
		}
	}
	for _, site := range v.Outside() {
		if _, has := v.Reached(core.Mirror{Site: site}, nil); has == v.Record.Head && has != (scstore.Position{}) {
			h.ask("join"+string(site), meta.JoinInSync{ID: c.id, Fence: c.Fence, Site: site})
		}
	}
}

// push sends the newest epoch to the other hosts, before it is committed.
func (h *host) push(c *replica) {
	sealed := c.complete(c.Head)
	if sealed == nil {
		return
	}
	v, fence := *sealed, c.Fence
	for _, to := range h.w.data() {
		if to == h || h.standby.told[to.disk] == v.at {
			continue
		}
		h.w.send(h, to, func() {
			there := to.copyOf(c.id)
			if role := to.here(there).Role; role != core.Copy && role != core.Target || fence <= there.Floor {
				return
			}
			there.keep(v)
			h.w.send(to, h, func() {
				if h.standby.fence == fence && v.at.Compare(h.standby.told[to.disk]) > 0 {
					h.standby.told[to.disk] = v.at
				}
			})
		})
	}
}

// flushToSites answers a flush in mode sync. One is in flight at a time.
func (h *host) flushToSites(c *replica) {
	if h.flushing {
		return
	}
	if c.dirty() {
		h.seal(c)
	}
	c.sync()
	at, fence, writes := c.Head, c.Fence, h.w.check.writes(c)
	h.flushing = true
	h.asked["commit"+c.id.String()] = -askInterval
	h.commitPending(c)
	h.push(c)
	var wait func()
	wait = func() {
		v := h.view(c.id)
		if h.w.o.Bug == BugFlushesAlone {
			v.InSync = nil
		}
		switch {
		case c.Fence != fence || fence <= c.Floor:
		case v.Tenure.Fence != fence || !v.Flushed(at, h.standby.told) || !h.acknowledges(c):
			h.after(25*time.Millisecond, wait)
			return
		default:
			h.w.check.flushed(h, tenure{c.id, fence}, writes)
			h.w.check.flushedToSites(tenure{c.id, fence}, at)
		}
		h.flushing = false
	}
	wait()
}

// succeed proposes the entry that ends a takeover, if that loses no flush.
func (h *host) succeed(p *promotion, op meta.Promote, reachable []meta.DiskID) {
	subject, _ := verdict.Read(h.state, p.id)
	world := verdict.World{Hosts: map[meta.DiskID]verdict.Host{}}
	for _, d := range reachable {
		world.Hosts[d] = verdict.Host{Answers: true}
	}
	if verdict.Judge(&subject, world, []meta.DiskID{p.owner}).Loss == verdict.Unflushed {
		h.ask("promote"+p.id.String(), meta.Succeed{Promote: op, Lossless: true, TakenAtMs: h.wallMs()})
	}
}

// flushedToSites records the position of a flush in mode sync.
func (k *checker) flushedToSites(under tenure, at scstore.Position) {
	k.w.count.SyncFlushes++
	if l := k.lines[under]; at.Compare(l.everywhere) > 0 {
		l.everywhere = at
	}
}

// succeeded checks that a takeover has kept every flush (I14).
func (k *checker) succeeded(o meta.Succeed) {
	k.w.count.Takeovers++
	if l := k.lines[tenure{o.ID, o.Fence - 1}]; l != nil && o.Position.Compare(l.everywhere) < 0 {
		k.w.fail("%x was taken over at %s without a loss, and a flush of %s was answered", o.ID[0], o.Position, l.everywhere)
	}
}

// outruns reports whether the owner must not seal by time.
func (h *host) outruns(c *replica) bool {
	if !c.Waits {
		return false
	}
	v := h.view(c.id)
	return v.Outruns(c.Head, h.standby.told)
}
