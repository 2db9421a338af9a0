package sim

import (
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// standby holds a host's lease and in-sync state for the guarded volume. A crash clears it.
type standby struct {
	session  core.Session
	renewals map[uint64]proposal // by number
	need     core.Need
	since    time.Duration // of the need
	until    time.Duration // of its answers as the owner

	fence   scstore.Fence // under which the rest was learned
	told    core.Confirmed
	lacking map[core.Mirror]time.Duration // since when
	ages    core.Ages
	first   time.Duration // the first write that is not sealed; 0: none
	stalled bool          // by a bound
}

// proposal is a renewal in flight.
type proposal struct {
	core.Renewal
	after int // so many entries were in the log
}

// guarding is how a world protects its second volume.
type guarding int

// The kinds.
const (
	guardSync     guarding = iota // by disks; no flush may be lost
	guardAsync                    // the writes of some seconds may be lost
	guardDegraded                 // as guardSync, and as guardAsync while no copy is in sync
	guardSites                    // by sites, at meta.LevelFailover
)

// guarding is guardSites for half of the even seeds. The other kinds take turns.
func (w *World) guarding() guarding {
	if n := w.o.Seed % 8; n == 2 || n == 4 {
		return guardSites
	}
	return guarding(w.o.Seed / 8 % uint64(guardSites))
}

// promises reports whether the world has meta.LevelPromises.
func (w *World) promises() bool { return w.o.Seed%2 == 0 && w.guarding() != guardSites }

// siteOf returns the site of a host. In every other world with promises, two hosts are neighbours.
func (w *World) siteOf(n int) meta.SiteID {
	if n == 2 && w.promises() && w.o.Seed/24%2 == 1 {
		n = 1
	}
	return meta.SiteID(fmt.Sprintf("site-%c", 'a'+n))
}

// guard gives the second volume of every other world automatic failover.
func (w *World) guard() {
	if w.o.Seed%2 == 1 {
		return
	}
	w.guarded = w.volumes[1]
	level := meta.LevelFailover
	if w.promises() {
		level = meta.LevelPromises
	}
	if g := w.guarding(); g == guardAsync || g == guardDegraded {
		w.maxLossMs = meta.MinLossMs + int64(w.rng.IntN(12))*500
	}
	w.commit(meta.Command{Op: meta.SetLevel{Level: level}})
	w.commit(meta.Command{Op: w.protection()})
}

func (w *World) protection() meta.Protect {
	p := meta.Placement{Mode: meta.ModeSync, Failover: meta.FailoverAuto}
	for _, h := range w.data() {
		p.Sites = append(p.Sites, h.site)
	}
	p.Sites = slices.Compact(p.Sites)
	timing := meta.Timing{DegradeMs: int64(w.rng.IntN(4)) * 1000, LeaseMs: meta.MinLeaseMs + int64(w.rng.IntN(3))*1000, MaxLossMs: w.maxLossMs}
	if w.promises() && w.one(2) { // so that sites stand in for others
		i := w.rng.IntN(len(p.Sites))
		p.Sites = slices.Delete(p.Sites, i, i+1)
	}
	if w.guarding() == guardAsync {
		p.Mode = meta.ModeAsync
	}
	if w.guarding() == guardDegraded {
		timing.DegradeMs = 500
	}
	return meta.Protect{SetPlacement: meta.SetPlacement{ID: w.guarded, Placement: p}, Timing: timing}
}

// congest stops the copies of the guarded volume for some seconds, while the log goes on.
func (w *World) congest() {
	if w.congested = w.losing && !w.congested; w.congested {
		w.say("the copies of %x get nothing", w.guarded[0])
	}
	if w.losing {
		w.after(w.between(time.Second, 6*time.Second), w.congest)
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
		s.fence, s.until, s.told, s.lacking = c.Fence, 0, core.Confirmed{}, map[core.Mirror]time.Duration{}
		if s.ages, s.first = core.AgesAfter(c.Head), 0; c.dirty() {
			s.first = core.LongAgo
		}
	}
	if c.Fence == 0 {
		c.Waits, c.Leased = false, false
		return
	}
	d := core.DutyOf(v, &c.Facts, s.session.Last, h.leaseClock())
	if c.Waits, c.Leased = d.Waits, d.Leased; d.Until != 0 {
		s.until = h.keepBounds(v, d.Until)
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
	if over && l.Last.N > 0 && !slices.ContainsFunc(h.promotions, func(p *promotion) bool { return p.id == h.w.guarded }) && h.mayTake(need.Owner, l) {
		h.w.say("%s takes %x over, fence %d", h.disk, h.w.guarded[0], l.Fence)
		h.promotions = append(h.promotions, &promotion{
			id: h.w.guarded, revoke: l.Fence, begun: h.w.now, answered: map[meta.DiskID]scstore.Position{}, lapse: &l, owner: need.Owner,
			takeOver: core.TakeOver(h.state, h.w.guarded, l.Fence, l.Last.N),
		})
	}
	if c, v := h.copyOf(h.w.guarded), h.view(h.w.guarded); c.Fence != 0 && v.Current() && v.Owns() && v.Placement.Mode == meta.ModeSync {
		h.push(c)
		h.keepInSync(c, &v)
	}
	h.markAway()
}

// markAway is the leader that tells the log which hosts do not answer.
func (h *host) markAway() {
	for _, other := range h.w.data() {
		if away := !h.w.linked(other, h); h.w.promises() && h.w.log.leader == h && away != h.state.IsAway(other.disk) && !other.lost {
			h.ask("away"+string(other.disk), meta.MarkAway{Disk: other.disk, Away: away})
		}
	}
}

// keepInSync proposes that copies leave and join the set.
func (h *host) keepInSync(c *replica, v *core.View) {
	s := &h.standby
	lacking, surplus := v.Lacking(c.Head, s.told), v.Surplus(s.told)
	for _, m := range v.Mirrors() {
		switch since, known := s.lacking[m]; {
		case slices.Contains(surplus, m):
			h.w.count.Surplus++
			h.ask(fmt.Sprint("leave", m), m.Leave(c.id, c.Fence))
		case !slices.Contains(lacking, m):
			delete(s.lacking, m)
		case !known:
			s.lacking[m] = h.w.now
		case v.Protection.DegradeMs > 0 && (h.w.now-since).Milliseconds() > v.Protection.DegradeMs:
			h.ask(fmt.Sprint("leave", m), m.Leave(c.id, c.Fence))
		}
	}
	for _, m := range v.Joiners(s.told) {
		if _, has := v.Reached(m, nil); has == v.Record.Head && has != (scstore.Position{}) {
			h.ask(fmt.Sprint("join", m), m.Join(c.id, c.Fence))
		}
	}
}

// push sends the newest epoch to the other hosts, before it is committed.
func (h *host) push(c *replica) {
	sealed := c.complete(c.Head)
	if sealed == nil || h.w.congested {
		return
	}
	v, fence := *sealed, c.Fence
	p, _ := h.state.PlacementOf(c.id)
	for _, to := range h.w.data() {
		if to == h || h.standby.told.Newest(to.disk) == v.at || h.w.promises() && !slices.Contains(p.Sites, to.site) {
			continue
		}
		h.w.send(h, to, func() {
			there := to.copyOf(c.id)
			if role := to.here(there).Role; role != core.Copy && role != core.Target || fence <= there.Floor {
				return
			}
			there.keep(v)
			h.w.send(to, h, func() {
				if h.standby.fence == fence {
					record, _ := h.state.Get(c.id)
					h.standby.told.Add(to.disk, v.at, record.Head)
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

// flushedToSites records the position of a flush in mode sync.
func (k *checker) flushedToSites(under tenure, at scstore.Position) {
	k.w.count.SyncFlushes++
	l := k.lines[under]
	if at.Compare(l.everywhere) > 0 {
		l.everywhere = at
	}
	if !l.promoted {
		k.ledger.flushed = max(k.ledger.flushed, k.ledger.upTo[at])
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
