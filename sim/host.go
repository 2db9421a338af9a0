package sim

import (
	"cmp"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/vmm/schedule"
)

// askInterval is the time between two repetitions of a proposal.
const askInterval = 400 * time.Millisecond

// host is one host: its disk, which survives a crash, and its memory, which does not.
// Outside the cores it has to do the same as a real host.
type host struct {
	w       *World
	n       int
	disk    meta.DiskID
	site    meta.SiteID
	witness bool // a voter without volumes
	up      bool
	lost    bool          // for good
	wall    time.Duration // how far its wall clock is ahead

	// The disk.
	boot    uint64
	saved   []byte // a state snapshot
	savedAt int
	copies  []*replica
	marks   []*mark

	// What a crash loses.
	state      *meta.State
	applied    int
	known      int // entries of the log that it has
	applying   bool
	asked      map[string]time.Duration
	leases     meta.LeaseTimer
	reports    uint64
	reported   []reported // possibly still in flight
	sources    []*source
	targets    []*target
	release    *release
	promotions []*promotion
	migration  *migration
	streaks    map[string]schedule.Streak
	notice     *notice
	standby    standby
	full       bool // its disk is short of space
	starting   bool // a process of the VM

	guest *guest // the VM's process, if any
}

// replica is a disk's copy of a volume.
type replica struct {
	core.Facts // durable at once; Holds, Left and Draining follow from what is below
	id         scstore.VolumeID
	open       image
	synced     image // what of open is on stable storage
	unsynced   []put
	versions   []version // rising
	left       []leftover
	branches   []branch
	staged     *staged
	tail       tail
	lastRead   scstore.Position

	writing
	following
}

// forgetMemory starts the machines of a replica anew.
func (h *host) forgetMemory(c *replica) {
	options := h.machineOptions(c.id)
	c.writing, c.following = writing{owner: protocol.NewOwner(options)}, following{copy: protocol.NewCopy(options)}
	c.countAgesAnew()
}

// put is one acknowledged write.
type put struct {
	block  int
	number uint32
}

// after schedules an action of a host, which a restart cancels.
func (h *host) after(d time.Duration, do func()) {
	boot := h.boot
	h.w.after(d, func() {
		if h.up && h.boot == boot {
			do()
		}
	})
}

// crash drops everything that is not durable. Of unflushed writes a prefix stays.
func (h *host) crash() {
	h.w.say("%s crashes", h.disk)
	h.up = false
	h.w.count.Crashes++
	program := h.guest != nil && h.w.one(2) // only that: the kernel keeps what was written
	if !program {
		h.guest = nil
	}
	for _, c := range h.copies {
		keep := 0
		if len(c.unsynced) > 0 {
			keep = h.w.rng.IntN(len(c.unsynced) + 1)
		}
		if program {
			keep = len(c.unsynced)
		}
		for _, p := range c.unsynced[:keep] {
			c.synced.write(p.block, p.number)
		}
		c.unsynced = nil
		if n := len(c.tail.unsynced); n > 0 {
			c.tail.crash(h.w.rng.IntN(n + 1))
		}
		if c.Fence != 0 || len(c.left) == 0 {
			c.open = c.synced
		}
		if c.jump != nil {
			h.w.count.JumpsInterrupted++
		}
		h.forgetMemory(c)
		h.w.check.crashed(h, c)
	}
}

// start reads the durable state back after a crash.
func (h *host) start() {
	h.up = true
	h.boot++
	h.streaks, h.notice = nil, nil
	h.reports, h.leases = 0, meta.LeaseTimer{}
	h.state, h.applied = h.w.newState(), 0
	if h.saved != nil {
		state, err := meta.ParseState(h.saved)
		if err != nil {
			h.w.fail("%s reads its state back: %v", h.disk, err)
			return
		}
		h.state, h.applied = state, h.savedAt
		h.w.plant(h.state)
	}
	h.known, h.applying, h.reported = h.applied, false, nil
	h.asked = map[string]time.Duration{}
	h.sources, h.targets, h.release, h.promotions = nil, nil, nil, nil
	h.migration, h.starting = nil, false
	h.standby = standby{renewals: map[uint64]proposal{}}
	h.w.say("%s starts at entry %d, %d marks", h.disk, h.applied, len(h.marks))
	if h.w.o.Bug == BugForgetMark {
		h.marks = nil
	}
	for _, m := range h.marks {
		h.w.count.RestartsInDoubt++
		s := &source{id: m.op.ID, to: h.w.hostOf(m.op.To), mark: m, frozen: true, since: h.w.now}
		for _, v := range m.op.Volumes {
			s.volumes = append(s.volumes, v.ID)
		}
		restart := handoff.Restarted
		if handoff.IsAnnounced(s.id) {
			restart = handoff.Resumed
		}
		s.core, s.todo = restart(s.id, m.finals, 2*h.w.delay, h.w.now)
		h.sources = append(h.sources, s)
		h.pumpSource(s)
	}
	for _, c := range h.copies {
		if h.w.o.Bug == BugReusedEpoch && c.Fence != 0 {
			if r, ok := h.state.Get(c.id); ok && len(c.Pending) > 0 {
				c.Head, c.Pending = r.Head, nil
			}
		}
	}
	h.review()
	h.after(h.w.between(time.Millisecond, 200*time.Millisecond), h.tick)
}

func (h *host) copyOf(id scstore.VolumeID) *replica {
	for _, c := range h.copies {
		if c.id == id {
			return c
		}
	}
	c := &replica{id: id, ID: id}
	h.forgetMemory(c)
	h.copies = append(h.copies, c)
	return c
}

func (c *replica) version(at scstore.Position) *version {
	if i, found := slices.BinarySearchFunc(c.versions, at, compareVersion); found {
		return &c.versions[i]
	}
	return nil
}

// complete returns a version without missing blocks.
func (c *replica) complete(at scstore.Position) *version {
	if v := c.version(at); v != nil && v.missing == 0 {
		return v
	}
	return nil
}

func (c *replica) keep(v version) {
	i, found := slices.BinarySearchFunc(c.versions, v.at, compareVersion)
	if found {
		if v.missing == 0 {
			c.versions[i] = v
		}
		return
	}
	c.versions = slices.Insert(c.versions, i, v)
}

// learn records the length of the log.
func (h *host) learn(n int) {
	h.known = max(h.known, n)
	if !h.applying && h.applied < h.known {
		h.applying = true
		h.after(h.w.between(0, 40*time.Millisecond), h.applySome)
	}
}

// applySome applies entries of the log, or loads a state snapshot instead.
func (h *host) applySome() {
	h.applying = false
	if h.known-h.applied > 20 && h.w.one(3) {
		h.w.say("%s takes a state snapshot", h.disk)
		state, err := meta.ParseState(h.w.check.ref.AppendTo(nil))
		if err != nil {
			h.w.fail("%s reads a state snapshot: %v", h.disk, err)
			return
		}
		h.w.plant(state)
		h.state, h.applied = state, len(h.w.log.entries)
		h.known, h.release = h.applied, nil
		h.review()
		return
	}
	for range 1 + h.w.rng.IntN(6) {
		if h.applied == h.known {
			break
		}
		h.apply(h.w.log.entries[h.applied])
	}
	if h.w.one(8) {
		h.saved, h.savedAt = h.state.AppendTo(nil), h.applied
	}
	h.learn(h.known)
}

func (h *host) apply(c meta.Command) {
	r := h.state.Apply(c)
	if want := h.w.log.results[h.applied]; !r.Equal(want) {
		h.w.fail("%s: the result of %T%+v is %+v, and elsewhere %+v", h.disk, c.Op, c.Op, r, want)
	}
	h.applied++
	if o, ok := c.Op.(meta.Release); ok && o.Disk == h.disk {
		h.released(o, r)
	}
	ids, all := meta.Volumes(c.Op)
	if o, ok := c.Op.(meta.Renew); ok && o.Disk == h.disk {
		h.renewed(o, r)
		ids = append(ids, h.w.guarded)
	}
	if all {
		ids = h.w.volumes
	}
	h.reviewOnly(ids)
}

// review has this host act on the state that it applied: nothing else does.
func (h *host) review() { h.reviewOnly(h.w.volumes) }

// reviewOnly reviews the hand-offs, and those of some volumes that have a client. The others are branches.
func (h *host) reviewOnly(ids []scstore.VolumeID) {
	h.reviewMoves()
	if h.witness {
		return
	}
	for _, id := range ids {
		if v := h.view(id); v.Known && slices.Contains(h.w.volumes, id) {
			h.reviewVolume(h.copyOf(id), &v)
		}
	}
}

// view is what the applied state says of a volume.
func (h *host) view(id scstore.VolumeID) core.View {
	return core.ViewOf(h.state, core.Self{Disk: h.disk, Site: h.site, Boot: h.boot}, id)
}

// here is what this host has of a volume, as the rules know it.
func (h *host) here(c *replica) core.Here {
	here := core.Here{Facts: &c.Facts}
	c.Holds, c.Left, c.Draining = nil, nil, nil
	for _, v := range c.versions {
		here.Marks = append(here.Marks, v.at)
		if v.missing == 0 {
			c.Holds = append(c.Holds, v.at)
		}
	}
	for _, l := range c.left {
		c.Left = append(c.Left, core.Leftover{Fence: l.fence, Head: l.at})
	}
	for _, m := range h.marks {
		for i, f := range m.finals {
			if f.Volume == c.id {
				c.Draining = &core.Draining{ID: m.op.ID, Fence: m.op.Volumes[i].Fence, Final: core.Point{Position: f.Position}}
			}
		}
	}
	for _, r := range h.reported {
		if r.id == c.id && r.seq > h.state.Reported(h.disk) {
			here.UnderWay = append(here.UnderWay, r.at)
		}
	}
	if c.jump != nil {
		here.Using = append(here.Using, c.jump.from, c.jump.to)
	}
	if h.release != nil && h.release.id == c.id {
		here.Using = append(here.Using, h.release.at)
	}
	here.Doing = core.Doing{Table: true, Source: h.sourceOf(c.id) != nil, Target: h.targetOf(c.id) != nil}
	here.Role = core.RoleOf(here.Facts, here.Doing)
	return here
}

// reviewVolume takes the steps that the state asks for.
func (h *host) reviewVolume(c *replica, v *core.View) {
	h.reviewForks(c, v)
	for step := core.Step(0); ; {
		here := h.here(c)
		switch step = core.Next(v, &here); step {
		case core.Refuse:
			h.refuse(c, v.Floor())
		case core.NameTail:
			h.nameTail(c, core.AdoptedTail(v, &here))
		case core.Surrender:
			h.surrender(c)
		case core.Yield:
			h.w.say("%s gives %x up, fence %d is gone", h.disk, c.id[0], c.Fence)
			c.unsynced = nil
			h.endTenure(c)
		case core.Adopt, core.Learn:
			h.own(c, v, nil)
		case core.Bury:
			h.endTenure(c)
			h.bury(c, v)
			return
		case core.Stay:
			h.upkeep(c, v)
			return
		}
	}
}

// own begins to write under the tenure's fence. What this host wrote under the fence before it
// stays if that was its own.
func (h *host) own(c *replica, v *core.View, blocks *content) {
	if c.Fence == 0 {
		h.adopt(c, v.Tenure.Fence, v.Start, blocks)
		return
	}
	old := c.Fence
	c.Fence, c.Head, c.Pending = v.Tenure.Fence, v.Start, nil
	h.w.say("%s goes on with %x under %d from %s on", h.disk, c.id[0], c.Fence, c.Head)
	h.w.check.renewed(h, c, old)
	h.beginTenure(c)
}

// acknowledges reports whether this host answers requests for a volume.
func (h *host) acknowledges(c *replica) bool {
	if !h.up || h.lost || c.Fence == 0 || c.Fence <= c.Floor && h.w.o.Bug != BugRevokedAccepts {
		return false
	}
	if !h.leaseHolds(c) {
		return false
	}
	s := h.sourceOf(c.id)
	if s == nil {
		return true
	}
	if h.w.o.Bug == BugIgnoreDoubt && s.core.Phase() == handoff.Doubt && h.w.now-s.since > handoff.MinCancelAfter {
		return true
	}
	return !s.frozen && s.core.Acknowledges()
}

// adopt starts serving writes under a fence, from a position on. With a map it knows which
// blocks it has; without one it has none.
func (h *host) adopt(c *replica, f scstore.Fence, start scstore.Position, blocks *content) {
	c.Fence, c.Head, c.Pending, c.unsynced, c.jump = f, start, nil, nil, nil
	c.open, c.Tail, c.tail = image{}, nil, tail{}
	switch v := c.version(start); {
	case v != nil:
		if v.missing != 0 && !h.isRoot(c.id, v.base) { // A promote has ended the tether. Other hosts have the start itself.
			v.base = start
		}
		c.open = v.image
	case start == scstore.Position{}:
		c.open.data = h.baseOf(c.id)
	case blocks != nil:
		c.open = image{data: *blocks, missing: every, base: start}
		if newest := h.newest(c); newest != nil {
			for b := range blocks {
				if newest.data[b] == blocks[b] {
					c.open.missing &^= 1 << b
				}
			}
		}
		if c.open.missing == 0 {
			c.open.base = scstore.Position{}
		}
		c.keep(version{start, c.open})
	default:
		h.w.count.Blind++
		c.open = image{missing: every, base: start}
		c.keep(version{start, c.open})
	}
	c.synced, c.Leased = c.open, h.state.ProtectionOf(c.id).AcceptedMs > 0
	h.w.say("%s owns %x under %d from %s, missing %x", h.disk, c.id[0], f, start, c.open.missing)
	h.w.check.adopted(h, c)
	h.beginTenure(c)
}

// baseOf returns the initial content of a clone.
func (h *host) baseOf(id scstore.VolumeID) content {
	if r, ok := h.state.Get(id); ok && !r.Base.IsZero() {
		if v := h.copyOf(r.Base).complete(r.BasePosition); v != nil {
			return v.data
		}
		h.w.fail("%s opens the clone %x without its base", h.disk, id[0])
	}
	return content{}
}

// write acknowledges a write.
func (h *host) write(c *replica, p put) {
	c.open.write(p.block, p.number)
	c.unsynced = append(c.unsynced, p)
	c.first = cmp.Or(c.first, h.leaseClock())
	h.w.check.acknowledged(h, c, p)
	h.passWrite(c, p)
}

// sync is fdatasync.
func (c *replica) sync() { c.synced, c.unsynced = c.open, nil }

// flush answers a FLUSH if the fence is still valid once the data are durable.
func (h *host) flush(c *replica) {
	if c.Waits {
		h.flushToSites(c)
		return
	}
	fence, writes := c.Fence, h.w.check.writes(c)
	took := h.w.between(time.Millisecond, 30*time.Millisecond)
	if h.w.one(5) { // a slow disk
		took *= 20
	}
	h.after(took, func() {
		if h.w.o.Bug != BugFlushUnchecked && (c.Fence != fence || !h.acknowledges(c)) {
			return
		}
		c.sync()
		h.w.check.flushed(h, tenure{c.id, fence}, writes)
	})
}

// dirty reports whether a seal would change anything.
func (c *replica) dirty() bool {
	v := c.version(c.Head)
	return v == nil && c.open.data != content{} || v != nil && v.data != c.open.data
}

// seal ends the open epoch, durably.
func (h *host) seal(c *replica) {
	c.sync()
	v := version{scstore.Position{Fence: c.Fence, Epoch: c.Head.Epoch + 1}, c.open}
	p := core.Point{Position: v.at, Parent: c.Head, Digest: v.digest()}
	if h.w.one(3) { // the log need not have it: each source computes the digests that it offers
		p.Digest = scstore.Digest{}
		h.w.count.Undigested++
	}
	c.Pending = append(c.Pending, p)
	c.Head = v.at
	c.keep(v)
	c.ages.Sealing(cmp.Or(c.first, h.leaseClock()))
	c.ages.Sealed(c.Head)
	c.first, c.sealedAt = 0, h.leaseClock()
	h.w.say("%s seals %x@%s %v", h.disk, c.id[0], v.at, v.data)
	h.w.check.sealed(h, c, v)
	h.passMark(c)
}

// ask repeats a proposal at a limited rate, and reports whether it has sent it.
func (h *host) ask(key string, op meta.Op) bool {
	if at, ok := h.asked[key]; ok && h.w.now-at < askInterval {
		return false
	}
	h.asked[key] = h.w.now
	h.w.propose(h, meta.Command{Op: op})
	return true
}

// setClock sets the host's wall clock wrong, by up to 30 days in either direction.
func (h *host) setClock() {
	h.wall = time.Duration(h.w.rng.Int64N(int64(60*24*time.Hour))) - 30*24*time.Hour
}

// wallMs returns the time shown to people, in milliseconds since 1970.
func (h *host) wallMs() int64 { return 1_800_000_000_000 + (h.w.now + h.wall).Milliseconds() }

// monotonic returns a clock that differs from all other hosts'.
func (h *host) monotonic() time.Duration { return h.w.now + time.Duration(h.n)*time.Hour }

// tick runs several times a second.
func (h *host) tick() {
	h.after(h.w.between(150*time.Millisecond, 350*time.Millisecond), h.tick)
	if h.w.one(200) {
		h.setClock()
	}
	if h.w.log.leader == h {
		if due := h.leases.Due(h.state, uint64(h.w.log.term), h.monotonic()); len(due) > 0 {
			h.w.propose(h, meta.Command{Op: meta.Expire{Lapses: due}})
		}
	}
	h.tickMoves()
	h.tickPromotions()
	h.tickScheduler()
	if h.witness {
		return
	}
	h.tickNotice()
	h.tickVM()
	h.review()
	h.tickStandby()
	for _, c := range h.copies {
		h.sealForCommand(c)
		h.tickForks(c)
		h.tickJump(c)
	}
	h.report()
}

// sealForCommand seals a volume that is not sealed by time, as a snapshot or a reader at another host would.
func (h *host) sealForCommand(c *replica) {
	if !h.acknowledges(c) || !c.dirty() || len(c.Pending) >= protocol.MaxPending || h.w.one(2) {
		return
	}
	if v := h.view(c.id); !v.Followed() {
		h.seal(c)
		h.reviewSoon(c)
	}
}
