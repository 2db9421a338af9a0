package sim

import (
	"errors"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// This file is the host around protocol.Owner: it carries out that machine's actions, as packages owner and replica do on a real host.

const (
	sealInterval = 400 * time.Millisecond
	pushTimeout  = 600 * time.Millisecond
)

// writing is what a host knows of a volume that it writes. A crash clears it.
type writing struct {
	owner     *protocol.Owner
	flushes   []flush       // These are not answered yet.
	arrived   uint64        // So many flushes have gone to the machine.
	followed  scstore.Fence // The machine gets the changes under this fence.
	sealsHeld bool
	sealedAt  time.Duration
	ages      core.Ages
	first     time.Duration // This is the time of the first write that is not sealed, or 0.
	until     time.Duration // The lease ends then.
	stalled   bool          // A bound on the lag of a copy has ended the lease early.
}

// flush is a flush in mode sync.
type flush struct {
	number uint64
	fence  scstore.Fence
	at     scstore.Position // This is the first position that has all earlier writes.
	writes int
	acked  content // The volume had this content when the flush arrived.
}

// machineOptions returns the options of the two machines of a volume.
func (h *host) machineOptions(id scstore.VolumeID) protocol.Options {
	peers := protocol.Peers{Hears: h.hears, RoundTrip: func(meta.DiskID) time.Duration { return 2 * h.w.delay }}
	return protocol.Options{Volume: id, SealInterval: sealInterval, Peers: peers, Planted: protocolBugs[h.w.o.Bug]}
}

func (h *host) hears(disk meta.DiskID) bool {
	other := h.w.hostOf(disk)
	return other.disk == disk && other.up && !h.w.cut[other.n][h.n]
}

func (h *host) ownerState(c *replica, v *core.View) protocol.OwnerState {
	return protocol.OwnerState{
		View: v, Here: h.here(c), Serving: true, HasDevice: true, Written: c.Fence != 0 && c.dirty(), SizeBytes: sizeBytes,
		SealedAt: c.sealedAt, WallMs: h.wallMs(), Renewal: h.standby.session.Last, LeaseNow: h.leaseClock(),
		OldestWrite: func(has scstore.Position) time.Duration {
			if h.w.o.Bug == BugIgnoresBound {
				return 0
			}
			return c.ages.Oldest(has, c.first)
		},
	}
}

// beginTenure tells the machine that the host writes under the fence of its facts.
func (h *host) beginTenure(c *replica) {
	c.countAgesAnew()
	v := h.view(c.id)
	h.tellOwner(c, protocol.TenureBegan{OwnerState: h.ownerState(c, &v)})
}

func (c *replica) countAgesAnew() {
	c.ages, c.first = core.AgesAfter(c.Head), 0
	if c.dirty() {
		c.first = core.LongAgo
	}
}

func (h *host) endTenure(c *replica) {
	c.Fence, c.Pending, c.Waits, c.Leased, c.until = 0, nil, false, false, 0
	h.tellOwner(c, protocol.TenureEnded{})
}

// refuse makes the host refuse data under a fence and all lower ones.
func (h *host) refuse(c *replica, f scstore.Fence) {
	c.Floor = max(c.Floor, f)
	c.tail.sync() // The facts are in the same log.
	h.tellOwner(c, protocol.FenceRefused{Fence: f})
}

// tellOwner passes an event to the owner's machine, and carries out its actions.
func (h *host) tellOwner(c *replica, event protocol.OwnerEvent) {
	for _, action := range c.owner.Step(h.leaseClock(), event) {
		switch a := action.(type) {
		case protocol.Seal:
			h.sealFor(c, a)
		case protocol.SealByTime:
			h.sealByTime(c)
		case protocol.HoldSeals:
			c.sealsHeld = true
		case protocol.ReleaseSeals:
			c.sealsHeld = false
		case protocol.Propose:
			h.ask(a.Key, a.Op)
		case protocol.Push:
			h.push(c, a)
		case protocol.FollowChanges:
			h.followChanges(c, a)
		case protocol.Append:
			h.sendAppend(c, a)
		case protocol.HoldWrites: // Writes that were under way come all the same, so the machine has to bear with any.
			h.w.count.Paces++
		case protocol.Answer:
			h.answerFlushes(c, a)
		case protocol.SetTimer: // The host's clock may be a little slower than the world's.
			h.after((a.At-h.leaseClock())*101/100+time.Microsecond, func() { h.tellOwner(c, protocol.TimerFired{}) })
		case protocol.ForgetCommitted:
			c.ForgetCommitted(a.View)
		case protocol.SaveDuty:
			c.Waits, c.Leased, c.Awaited = a.Waits, a.Leased, a.Awaited
			h.reviewSoon(c)
		case protocol.Obey:
			h.obey(c, a)
		case protocol.ReviewNow:
			h.reviewSoon(c)
		case protocol.MemberLeft:
			if a.Reason == protocol.ReasonReplaced {
				h.w.count.Surplus++
			}
		case protocol.StayActive, protocol.MemberJoined, protocol.SiteChanged: // Every tick is a review here, and there are no people.
		default:
			h.w.fail("%s cannot carry out %T", h.disk, action)
		}
	}
}

// obey sets the end of the lease, and counts the times that a bound on the lag has stopped the owner before that.
func (h *host) obey(c *replica, a protocol.Obey) {
	if a.Until == 0 {
		return
	}
	now, leaseEnd := h.leaseClock(), h.standby.session.Last.At+core.Hold(h.state.ProtectionOf(c.id))
	stalled := a.Until <= now && now < leaseEnd
	if stalled && !c.stalled {
		h.w.count.Stalls++
	}
	c.until, c.stalled = a.Until, stalled
}

// sealFor seals after a while, when seals are not held, and tells the machine.
func (h *host) sealFor(c *replica, a protocol.Seal) {
	h.after(h.w.between(time.Millisecond, 10*time.Millisecond), func() {
		switch {
		case c.sealsHeld:
			h.sealFor(c, a)
			return
		case c.Fence <= c.Floor:
			h.tellOwner(c, protocol.Sealed{Seal: a, Err: scstore.ErrFenced})
			return
		case c.dirty():
			h.seal(c)
		}
		c.sync()
		if h.w.o.Bug == BugFlushesAlone && a.Round != 0 {
			h.answerFlushes(c, protocol.Answer{Last: c.arrived})
		}
		v := h.view(c.id)
		h.tellOwner(c, protocol.Sealed{Seal: a, Fence: c.Fence, At: c.Head, OwnerState: h.ownerState(c, &v)})
	})
}

// sealByTime seals unless something else has come in between.
func (h *host) sealByTime(c *replica) {
	c.sealedAt = h.leaseClock()
	fence := c.Fence
	h.after(h.w.between(time.Millisecond, 10*time.Millisecond), func() {
		if c.Fence == fence && c.Fence > c.Floor && !c.sealsHeld && h.sourceOf(c.id) == nil {
			h.seal(c)
			h.reviewSoon(c)
		}
	})
}

// flushToSites passes a flush in mode sync to the machine.
func (h *host) flushToSites(c *replica) {
	c.arrived++
	f := flush{number: c.arrived, fence: c.Fence, at: c.Head, writes: h.w.check.writes(c), acked: h.w.check.line(h, c).acked}
	if c.dirty() {
		f.at = scstore.Position{Fence: c.Fence, Epoch: c.Head.Epoch + 1}
	}
	c.flushes = append(c.flushes, f)
	h.tellOwner(c, protocol.FlushArrived{Number: f.number})
}

func (h *host) answerFlushes(c *replica, a protocol.Answer) {
	c.flushes = slices.DeleteFunc(c.flushes, func(f flush) bool {
		answered := f.number >= a.First && f.number <= a.Last
		switch {
		case !answered || a.Err != nil:
		case len(c.unsynced) == 0:
			h.answerFlush(c, f)
		default: // The copies were faster than the owner's own disk.
			h.after(h.w.between(0, 20*time.Millisecond), func() {
				if f.fence > c.Floor && c.Fence == f.fence {
					c.sync()
					h.answerFlush(c, f)
				}
			})
		}
		return answered
	})
}

// answerFlush answers the client once the lease holds. The checker follows only the flushes that end under the fence of their arrival.
func (h *host) answerFlush(c *replica, f flush) {
	if c.Fence != f.fence {
		return
	}
	if !h.leaseHolds(c) {
		h.after(100*time.Millisecond, func() {
			if f.fence > c.Floor {
				h.answerFlush(c, f)
			}
		})
		return
	}
	h.w.check.flushed(h, tenure{c.id, f.fence}, f.writes)
	h.w.check.flushedToSites(tenure{c.id, f.fence}, f)
}

// push sends the changes between two positions. The machine gets the first of the copy's answer and a timeout.
func (h *host) push(c *replica, a protocol.Push) {
	to, boot, ended := h.w.hostOf(a.Disk), h.boot, false
	end := func(has scstore.Position, err error) {
		if err == nil && c.version(has) == nil {
			err = scstore.ErrNotFound
		}
		if !ended && h.boot == boot {
			ended = true
			h.w.say("%s has pushed %x@%s after %s to %s: it has %s, %v", h.disk, c.id[0], a.To, a.From, a.Disk, has, err)
			h.tellOwner(c, protocol.PushEnded{Push: a, Has: has, Err: err})
		}
	}
	h.after(pushTimeout, func() { end(scstore.Position{}, scstore.ErrUnreachable) })
	if a.Probe {
		h.w.send(h, to, func() { h.w.send(to, h, func() { end(a.To, nil) }) })
		return
	}
	writes, err := c.changes(a.From, a.To)
	if h.w.one(20) { // The changes are too large.
		err = scstore.ErrAbsent
	}
	if err != nil {
		h.after(0, func() { end(scstore.Position{}, err) })
		if errors.Is(err, scstore.ErrAbsent) {
			h.w.send(h, to, func() { to.takePush(to.copyOf(c.id), protocol.Push{Fence: a.Fence, From: a.From, To: a.From}, nil) })
		}
		return
	}
	if h.w.congested {
		return
	}
	h.w.count.Pushes++
	h.w.send(h, to, func() {
		answer := to.takePush(to.copyOf(c.id), a, writes)
		h.w.send(to, h, func() { end(answer.Has, answer.Err) })
	})
}

// changes returns the blocks that differ between two versions. Errors: ErrNotFound; ErrAbsent if one of them is missing.
func (c *replica) changes(from, to scstore.Position) (writes []put, err error) {
	old, now := c.version(from), c.version(to)
	if old == nil || now == nil {
		return nil, scstore.ErrNotFound
	}
	for b, number := range now.data {
		wasMissing, isMissing := old.missing&(1<<b) != 0, now.missing&(1<<b) != 0
		switch {
		case isMissing && (!wasMissing || old.base != now.base):
			return nil, scstore.ErrAbsent
		case !isMissing && (wasMissing || old.data[b] != number):
			writes = append(writes, put{b, number})
		}
	}
	return writes, nil
}
