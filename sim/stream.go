package sim

import (
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// This file carries the stream of a sync placement from the owner's machine to those of the copies. Unlike a real lane, it also reorders
// and repeats messages.

// ballast gives the changes sizes, so that journals fill up. A change has its write's number in place of a count of blocks.
var ballast = make([]byte, 4<<20)

// tail has the content that core.Tail describes, if that has writes. It is on a disk.
type tail struct {
	open, synced content
	unsynced     []put
	aside        bool
}

func (t *tail) sync() { t.synced, t.unsynced = t.open, nil }

// crash keeps some of the writes that were not synced.
func (t *tail) crash(keep int) {
	for _, p := range t.unsynced[:keep] {
		t.synced[p.block] = p.number
	}
	t.open, t.unsynced = t.synced, nil
}

// setAside is called when other work needs the head of a copy's table.
func (c *replica) setAside() {
	c.tail.sync()
	c.tail.aside = c.Tail != nil && c.Tail.Written
}

// tailContent returns the content that a successor would adopt after a crash. Precondition: the facts have a tail.
func (c *replica) tailContent() content {
	if c.Tail.Written {
		return c.tail.synced
	}
	return c.version(c.Tail.Base).data
}

// followChanges carries that action out.
func (h *host) followChanges(c *replica, a protocol.FollowChanges) {
	if c.followed = a.Fence; a.Fence == 0 {
		return
	}
	after := c.Head
	if c.dirty() {
		after = scstore.Position{}
	}
	h.tellOwner(c, protocol.ChangesFollow{Fence: a.Fence, After: after})
}

// passWrite tells the owner's machine of a write, if that follows the changes.
func (h *host) passWrite(c *replica, p put) {
	if c.followed != c.Fence {
		return
	}
	if h.w.losing && h.w.one(200) {
		h.tellOwner(c, protocol.ChangesMissed{Fence: c.Fence})
		return
	}
	size := scstore.BlockSize
	if h.w.one(4) {
		size = h.w.rng.IntN(len(ballast))
	}
	change := protocol.Change{Extent: scstore.Extent{First: scstore.BlockIndex(p.block), Count: uint64(p.number)}, Data: ballast[:size]}
	h.tellOwner(c, protocol.Changed{Fence: c.Fence, Change: change, SizeBytes: sizeBytes})
}

// passMark is passWrite for a seal, which is durable at once here.
func (h *host) passMark(c *replica) {
	if c.followed == c.Fence {
		h.tellOwner(c, protocol.Changed{Fence: c.Fence, Change: protocol.Change{Mark: c.Head}, SizeBytes: sizeBytes})
		h.tellOwner(c, protocol.SealEnded{Fence: c.Fence, Durable: true})
	}
}

// sendAppend sends a message of the stream. The machine gets the first of the copy's answer and a timeout.
func (h *host) sendAppend(c *replica, a protocol.Append) {
	to, boot, ended := h.w.hostOf(a.Disk), h.boot, false
	end := func(answer protocol.AnswerAppend) {
		if ended || h.boot != boot {
			return
		}
		ended = true
		h.w.say("%s has streamed %x in session %v from %d to %s: %+v", h.disk, c.id[0], a.Session, a.From, a.Disk, answer)
		h.tellOwner(c, answer.Event(a.Disk, a.Session))
	}
	h.after(pushTimeout, func() { end(protocol.AnswerAppend{Err: protocol.ErrLost}) })
	if h.w.congested {
		return
	}
	h.w.count.Appends++
	h.w.send(h, to, func() {
		answer := to.takeAppend(to.copyOf(c.id), h.disk, a)
		to.after(h.w.between(0, 5*time.Millisecond), func() {
			if answer.Sync {
				to.copyOf(c.id).tail.sync()
			}
			h.w.send(to, h, func() { end(answer) })
		})
	})
}

// takeAppend lets the machine decide about a message of the stream, and returns its answer.
func (h *host) takeAppend(c *replica, from meta.DiskID, a protocol.Append) (answer protocol.AnswerAppend) {
	here, v := h.here(c), h.view(c.id)
	for _, action := range c.copy.Step(h.leaseClock(), protocol.AppendArrived{
		Append: a, Writer: from, Boot: h.boot, Facts: here.Facts, Role: here.Role, SetAside: c.tail.aside, HasRoom: true,
		BaseCommitted: func() bool { return v.InHistory(a.Base) },
	}) {
		switch a := action.(type) {
		case protocol.RefuseFence:
			h.refuse(c, a.Fence)
		case protocol.ReturnTo:
			if c.jump != nil && !c.jump.fills {
				c.jump = nil
			}
			data := c.complete(a.At).data
			c.tail = tail{open: data, synced: data}
		case protocol.SaveTail:
			c.Tail, c.tail.aside = &a.Tail, false
		case protocol.EndTail:
			c.Tail, c.tail = nil, tail{}
		case protocol.StoreWrites:
			for _, change := range a.Changes {
				p := put{int(change.Extent.First), uint32(change.Extent.Count)}
				c.tail.open[p.block], c.tail.unsynced = p.number, append(c.tail.unsynced, p)
			}
		case protocol.StoreMark:
			c.tail.sync()
			c.Tail = &a.Tail
			h.install(c, version{a.Tail.Base, image{data: c.tail.open}})
		case protocol.AnswerAppend:
			answer = a
		}
	}
	return answer
}

// nameTail makes a copy's tail the position that a successor has adopted.
func (h *host) nameTail(c *replica, at scstore.Position) {
	adopted := version{at, image{data: c.tailContent()}}
	c.Tail, c.tail = nil, tail{}
	h.w.say("%s names its tail %x@%s", h.disk, c.id[0], at)
	h.install(c, adopted)
}

// raiseLevel ends the time in which a host of an earlier release keeps the cluster from using streams.
func (w *World) raiseLevel() {
	if w.check.ref.Level() < meta.LevelStreams {
		w.anyData().ask("level", meta.SetLevel{Level: meta.LevelStreams})
		w.after(time.Second, w.raiseLevel)
	}
}

// includes reports whether a content has all writes of another one of the same history. Later writes have higher numbers.
func (c content) includes(earlier content) bool {
	for b := range c {
		if c[b] < earlier[b] {
			return false
		}
	}
	return true
}

// survives reports whether a takeover from a host would keep some writes, even after a loss of power there.
func (k *checker) survives(h *host, id scstore.VolumeID, flushed content) bool {
	c := h.copyOf(id)
	v := core.ViewOf(k.ref, core.Self{Disk: h.disk, Site: h.site}, id)
	if core.Adoptable(&v, h.here(c).Facts) != (scstore.Position{}) && c.tailContent().includes(flushed) {
		return true
	}
	return slices.ContainsFunc(c.versions, func(kept version) bool {
		return kept.missing == 0 && kept.data.includes(flushed) && slices.Contains(k.history[id], kept.at)
	})
}

// streamedToMembers is atEveryMember for a cluster with streams, in which a flush need not be in any position (I17).
func (k *checker) streamedToMembers(under tenure, flushed content) {
	now, _ := k.ref.Holder(under.id)
	placement, inSync := k.ref.PlacementOf(under.id)
	if l := k.lines[under]; l.promoted || !placement.Waits() {
		return
	}
	for b := range flushed {
		k.guest.safe[b] = max(k.guest.safe[b], flushed[b])
	}
	if now.Fence != under.fence && now.Phase != meta.PhaseRevoked || flushed == (content{}) {
		return
	}
	for _, r := range k.ref.Replicas(under.id) {
		if r.Synced && !k.survives(k.w.hostOf(r.Disk), under.id, flushed) {
			k.w.fail("a flush of %x with %v is answered, and %s would lose it", under.id[0], flushed, r.Disk)
		}
	}
	for _, site := range inSync {
		there := func(h *host) bool {
			return h.site == site && (h == k.lines[under].owner || k.survives(h, under.id, flushed))
		}
		if !slices.ContainsFunc(k.w.data(), there) {
			k.w.fail("a flush of %x with %v is answered, and %s would lose it", under.id[0], flushed, site)
		}
	}
}

// adopts records the content of an adopted position, and checks that an owner has had it at some moment (I19).
func (k *checker) adopts(o meta.Adopt) scstore.Position {
	h := k.w.hostOf(o.From)
	c, at := h.copyOf(o.ID), meta.AdoptedPosition(o.Fence, o.Position)
	k.w.count.Adoptions++
	if c.Tail == nil {
		k.w.fail("%x@%s is adopted from %s, which has no tail", o.ID[0], at, o.From)
		return at
	}
	got := c.tailContent()
	if !k.states[got] && got != k.at(o.ID, c.Tail.Base) || !got.includes(k.at(o.ID, o.Position)) {
		k.w.fail("%x@%s is adopted as %v, which no owner has had after %s", o.ID[0], at, got, o.Position)
	}
	k.truth[spot{o.ID, at}], k.adopters[spot{o.ID, at}] = got, h
	k.guest.upTo[at] = max(slices.Max(got[:]), k.guest.upTo[o.Position])
	return at
}

// awaitsName reports whether a host has a position only as its tail so far.
func (k *checker) awaitsName(h *host, at spot) bool {
	t := h.copyOf(at.id).Tail
	return k.adopters[at] == h && t != nil && t.Fence < at.at.Fence
}

// keepsFlushes checks a promote or a takeover to which a member has answered: it loses no flush, of whichever owner (I14).
func (k *checker) keepsFlushes(id scstore.VolumeID, start scstore.Position, lossless bool) {
	if id != k.w.guarded {
		return
	}
	got := k.at(id, start)
	if lossless && !got.includes(k.guest.safe) {
		k.w.fail("%x goes on from %s with %v, and flushed were %v", id[0], start, got, k.guest.safe)
	}
	for b := range got {
		k.guest.safe[b] = min(k.guest.safe[b], got[b])
	}
}
