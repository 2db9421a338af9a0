package sim

import (
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// promotePatience is how long a promotion waits for further answers.
const promotePatience = 1500 * time.Millisecond

// leftover is what an owner wrote under a fence that it lost to a forced promote.
type leftover struct {
	fence scstore.Fence
	version
}

// branch is a leftover that was registered.
type branch struct {
	id scstore.VolumeID
	version
}

// promotion is a forced promote driven by this host.
type promotion struct {
	id       scstore.VolumeID
	revoke   scstore.Fence // the fence to revoke
	begun    time.Duration
	asked    time.Duration // when the revoke was applied here; 0: not yet
	answered map[meta.DiskID]protocol.AnswerHolds

	loseEverything bool // start with an empty disk if no reachable host has a copy

	lapse    *core.Lapse // of a takeover; else nil
	owner    meta.DiskID
	takeOver meta.Op // as it was decided
}

// surrender keeps what was written under a fence that was revoked.
func (h *host) surrender(c *replica) {
	if c.dirty() {
		h.seal(c)
	}
	c.sync()
	if c.Head != (scstore.Position{}) {
		c.left = append(c.left, leftover{c.Fence, version{c.Head, c.open}})
	}
	h.w.say("%s surrenders %x, fence %d, at %s", h.disk, c.id[0], c.Fence, c.Head)
	h.w.check.surrendered(h, c)
	h.endTenure(c)
}

// reviewForks forgets what was registered.
func (h *host) reviewForks(c *replica, v *core.View) {
	t := v.Tenure
	c.left = slices.DeleteFunc(c.left, func(l leftover) bool {
		id := branchID(c.id, l.fence, h)
		if _, ok := h.state.Get(id); ok && !slices.ContainsFunc(c.branches, func(b branch) bool { return b.id == id }) {
			c.branches = append(c.branches, branch{id, l.version})
			h.w.say("%s keeps the branch %x of %x", h.disk, id[:3], c.id[0])
			return true
		}
		return !v.Awaits(l.fence) && t.Phase != meta.PhaseRevoked && t.Fence > l.fence
	})
}

func branchID(id scstore.VolumeID, f scstore.Fence, h *host) scstore.VolumeID {
	return scstore.VolumeID{0: 0xb0, 1: id[0], 2: byte(f), 3: byte(h.n)}
}

// tickForks reports this host's writes to forks that wait for them.
func (h *host) tickForks(c *replica) {
	v := h.view(c.id)
	if !v.Live || v.Tenure.Phase == meta.PhaseRevoked {
		return
	}
	key, here := "branch"+c.id.String(), h.here(c)
	for _, f := range core.OwesNothing(&v, c.Fence, here.Left) {
		h.ask(key, meta.ReportNoBranch{ID: c.id, Fence: f.Fence, Disk: h.disk})
	}
	for _, l := range c.left {
		f := v.ForkOf(core.Leftover{Fence: l.fence})
		switch {
		case f == meta.Fork{}:
		case l.at.Compare(f.Position) <= 0:
			h.ask(key, meta.ReportNoBranch{ID: c.id, Fence: f.Fence, Disk: h.disk})
		default:
			h.ask(key, meta.RegisterBranch{
				ID: c.id, Branch: branchID(c.id, l.fence, h), Fence: f.Fence, Fork: f.Position, Head: l.at,
				Digest: l.digest(), Bytes: scstore.BlockSize, Disk: h.disk, CreatedAtMs: h.wallMs(),
			})
		}
	}
}

// promote starts a forced promote, or a move if the owner answers.
func (h *host) promote(id scstore.VolumeID) {
	h.promotions = slices.DeleteFunc(h.promotions, func(p *promotion) bool { // a person acts if a takeover would lose something
		return p.id == id && p.lapse != nil && p.asked != 0 && h.w.now-p.asked > 2*promotePatience
	})
	t, ok := h.state.Holder(id)
	if !ok || t.Fence == 0 || slices.ContainsFunc(h.promotions, func(p *promotion) bool { return p.id == id }) {
		return
	}
	revoke := t.Fence
	if t.Phase == meta.PhaseRevoked {
		revoke--
	} else if owner := h.w.hostOf(t.Holder); h.w.linked(h, owner) && h.w.linked(owner, h) && !h.w.sourceLost(id) {
		return
	}
	h.w.say("%s promotes %x, fence %d", h.disk, id[0], revoke)
	h.promotions = append(h.promotions, &promotion{
		id: id, revoke: revoke, begun: h.w.now, answered: map[meta.DiskID]protocol.AnswerHolds{}, loseEverything: h.w.one(4),
	})
}

func (h *host) tickPromotions() {
	h.promotions = slices.DeleteFunc(h.promotions, func(p *promotion) bool {
		t, ok := h.state.Holder(p.id)
		switch {
		case !ok, t.Fence > p.revoke+1, t.Fence == p.revoke+1 && t.Phase != meta.PhaseRevoked:
			return true // done, here or elsewhere
		case t.Fence <= p.revoke && p.lapse != nil:
			h.ask("revoke"+p.id.String(), p.takeOver)
			return h.w.now-p.begun > time.Second
		case t.Fence <= p.revoke:
			h.ask("revoke"+p.id.String(), meta.Revoke{ID: p.id, Fence: p.revoke})
			return h.w.now-p.begun > 10*time.Second
		}
		if p.asked == 0 {
			p.asked = h.w.now
		}
		for _, other := range h.w.hosts {
			if _, ok := p.answered[other.disk]; !ok && !other.witness {
				h.w.send(h, other, func() { other.reportTo(h, p) })
			}
		}
		if h.w.now-p.asked > promotePatience {
			h.finishPromotion(p, t)
		}
		return h.w.now-p.asked > 20*time.Second
	})
}

// reportTo answers the promoting host, once this host has applied the revoke and durably
// refuses data under the fence.
func (h *host) reportTo(to *host, p *promotion) {
	c, v := h.copyOf(p.id), h.view(p.id)
	if !v.Live || v.Tenure.Fence <= p.revoke {
		return
	}
	answer := h.holds(c, &v, p.revoke)
	h.w.check.promised(h, c.id, p.revoke)
	if answer.Err == nil {
		h.w.send(h, to, func() { p.answered[h.disk] = answer })
	}
}

// finishPromotion picks the newest position that the responding hosts have completely.
func (h *host) finishPromotion(p *promotion, t meta.Tenure) {
	var reachable []meta.DiskID
	var told []scstore.Position
	tails := map[meta.DiskID]scstore.Position{}
	for _, other := range h.w.hosts {
		if answer, ok := p.answered[other.disk]; ok {
			reachable, told, tails[other.disk] = append(reachable, other.disk), append(told, answer.Complete...), answer.Tail
		}
	}
	c := core.Choose(h.state, p.id, reachable, told)
	r, at, disks := c.Record, c.At, c.Disks
	if at == (scstore.Position{}) && r.Head != at && !p.loseEverything || len(disks) == 0 || !c.Settled() {
		return // nobody here can go on yet
	}
	if h.w.one(4) && at != (scstore.Position{}) {
		disks = reachable
	}
	loss := meta.Loss{Epochs: uint64(r.Head.Epoch - at.Epoch)}
	if h.w.o.Bug == BugUnderReport && loss.Epochs > 0 {
		loss.Epochs--
	}
	op := meta.Promote{ID: p.id, Fence: t.Fence, Position: at, Holder: disks[h.w.rng.IntN(len(disks))], Loss: loss}
	succeed := meta.Succeed{Promote: op}
	if p.lapse != nil && !h.succeed(p, &succeed, reachable) {
		return
	}
	v := h.view(p.id)
	var entry meta.Op = op
	if from := core.Adoption(&v, c, tails, succeed.Holder); from != "" {
		entry = meta.Adopt{Succeed: succeed, From: from, Members: core.AnsweringMembers(&v, tails), ByCluster: p.lapse != nil}
	} else if p.lapse != nil {
		entry = succeed
	}
	h.ask("promote"+p.id.String(), entry)
}
