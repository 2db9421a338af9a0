package sim

import (
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// standby has a host's session, which the guarded volume needs. A crash clears it.
type standby struct {
	session  core.Session
	renewals map[uint64]proposal // by number
	need     core.Need
	since    time.Duration // of the need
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

// streams reports whether the world gets meta.LevelStreams, from its beginning or later.
func (w *World) streams() bool { return w.promises() && w.o.Seed/48%4 != 0 }

// siteOf returns the site of a host. In every other world with promises, two hosts are neighbours.
func (w *World) siteOf(n int) meta.SiteID {
	if w.hasRoom() {
		return w.siteInRoomWorld(n)
	}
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
	if w.streams() && !w.hasRoom() && w.one(4) {
		w.after(w.between(time.Second, chaosMin), w.raiseLevel)
	} else if w.streams() {
		level = meta.LevelStreams
	}
	if g := w.guarding(); g == guardAsync || g == guardDegraded {
		w.maxLossMs = meta.MinLossMs + int64(w.rng.IntN(12))*500
	}
	if w.guarding() != guardAsync && w.one(2) { // Otherwise the copies are seldom in sync for long, and few flushes are pushed.
		w.calm = 10
	}
	w.commit(meta.Command{Op: meta.SetLevel{Level: level}})
	w.commit(meta.Command{Op: w.protection()})
}

func (w *World) protection() meta.Op {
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
	if w.streams() && w.maxLossMs == 0 && w.one(4) { // Flushes then go on without a majority.
		p.Failover, timing.LeaseMs = meta.FailoverManual, 0
	}
	op := meta.Protect{ID: w.guarded, Placement: p, Timing: timing}
	if w.hasRoom() {
		return w.roomPlacement(op)
	}
	return op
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
	return !c.Leased || h.leaseClock() < c.until || h.w.o.Bug == BugOutstaysLease
}

// keepSession notes what the guarded volume needs of this host's session.
func (h *host) keepSession(v *core.View) {
	s := &h.standby
	if need := core.NeedOf(v); v.ID == h.w.guarded && need != s.need && v.Protection.LeaseMs > 0 {
		s.need, s.since = need, h.leaseClock()
	}
}

// renewed is called for each renewal of this host that it applies.
func (h *host) renewed(o meta.Renew, r meta.Result) {
	if p, ok := h.standby.renewals[o.N]; ok && r.Code == meta.CodeOK && h.applied > p.after { // else it is of an earlier start
		h.standby.session.Renewed(p.Renewal, h.leaseClock())
	}
}

// tickStandby renews the session, and takes over.
func (h *host) tickStandby() {
	s, now := &h.standby, h.leaseClock()
	if s.need.Every == 0 {
		if h.w.hasRoom() { // A host that stayed marked as away would never get a local copy.
			h.markAway()
		}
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
			id: h.w.guarded, revoke: l.Fence, begun: h.w.now, answered: map[meta.DiskID]protocol.AnswerHolds{},
			lapse: &l, owner: need.Owner,
			takeOver: core.TakeOver(h.state, h.w.guarded, l.Fence, l.Last.N),
		})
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

// flushedToSites records the position of a flush in mode sync.
func (k *checker) flushedToSites(under tenure, f flush) {
	k.w.count.SyncFlushes++
	if p, _ := k.ref.PlacementOf(under.id); p.Local > 1 {
		k.w.count.RoomFlushes++
	}
	if k.ref.Level() >= meta.LevelStreams {
		k.streamedToMembers(under, f.acked)
		return
	}
	at := f.at
	k.atEveryMember(under, at)
	l := k.lines[under]
	if at.Compare(l.everywhere) > 0 {
		l.everywhere = at
	}
	if !l.promoted {
		k.guest.flushed = max(k.guest.flushed, k.guest.upTo[at])
	}
}

// atEveryMember checks that a takeover would keep a flush even if it began right now (I17). It looks at the whole log and at the disks, and
// not at what the owner knows of them.
func (k *checker) atEveryMember(under tenure, at scstore.Position) {
	now, _ := k.ref.Holder(under.id)
	placement, inSync := k.ref.PlacementOf(under.id)
	if now.Fence != under.fence || placement.Mode != meta.ModeSync || at == (scstore.Position{}) {
		return
	}
	has := func(h *host) bool {
		return slices.ContainsFunc(h.copyOf(under.id).versions, func(v version) bool {
			return v.missing == 0 && v.at.Compare(at) >= 0 && slices.Contains(k.history[under.id], v.at)
		})
	}
	for _, r := range k.ref.Replicas(under.id) {
		if r.Synced && r.Disk != now.Holder && !has(k.w.hostOf(r.Disk)) {
			k.w.fail("a flush of %x@%s is answered, and %s has no committed position with it", under.id[0], at, r.Disk)
		}
	}
	for _, site := range inSync {
		there := func(h *host) bool { return h.site == site && (h.disk == now.Holder || has(h)) }
		if !slices.ContainsFunc(k.w.data(), there) {
			k.w.fail("a flush of %x@%s is answered, and %s has no committed position with it", under.id[0], at, site)
		}
	}
}
