package sim

import (
	"slices"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
)

// announces reports whether moves are announced in this world. The others have more ordinary hand-offs.
func (w *World) announces() bool { return w.o.Seed%5 == 1 || w.o.Seed%5 == 2 }

// announce proposes the intent of a move that waits for a write at its destination.
func (h *host) announce(to *host, volumes []scstore.VolumeID) {
	h.w.ids++
	id := handoff.Announcement{6: byte(h.w.ids >> 8), 7: byte(h.w.ids)}.In(h.state.Group())
	h.w.say("%s announces a move of %d volumes to %s: %x", h.disk, len(volumes), to.disk, id[14:])
	h.w.propose(h, meta.Command{Op: meta.Intent{
		Move: meta.Move{ID: id, From: h.disk, To: to.disk, Volumes: volumes, LeaseMs: int64(1000 + h.w.rng.IntN(10_000))},
	}})
}

// announcements returns the announced moves on which this host may act.
func (h *host) announcements() []meta.Move {
	return slices.DeleteFunc(h.state.Moves(), func(m meta.Move) bool {
		v := h.view(m.Volumes[0])
		return !handoff.IsAnnounced(m.ID) || !v.Current()
	})
}

// tickAnnouncements plays the clients at a destination, which read, write or give up. After a write, the host repeats READY.
func (h *host) tickAnnouncements() {
	if h.w.announces() && h.w.losing && !h.witness && h.w.one(4) {
		h.w.moveSome(h)
	}
	for _, m := range h.announcements() {
		if m.To != h.disk {
			continue
		}
		owner := h.w.hostOf(m.From)
		for _, id := range m.Volumes {
			h.after(h.w.between(0, 500*time.Millisecond), func() { h.forwardRead(owner, id) })
		}
		if t := h.targetOf(m.Volumes[0]); t != nil || h.w.losing && h.w.one(3) {
			h.prepare(owner, m.ID, m.Volumes)
		}
		if h.w.losing && h.w.one(15) {
			h.ask("cancel"+m.ID.String(), meta.DropIntent{ID: m.ID})
		}
	}
}

// forwardRead passes a read at the destination to the owner.
func (h *host) forwardRead(owner *host, id scstore.VolumeID) {
	h.w.send(h, owner, func() {
		c := owner.copyOf(id)
		if !owner.acknowledges(c) && (h.w.o.Bug != BugReadsInDoubt || c.Fence == 0) {
			return // the destination asks again, or reads its own copy once it is the owner
		}
		if next := h.copyOf(id); next.Fence > c.Fence && owner.sourceOf(id) != nil && h.w.handedOff(owner.sourceOf(id).id) {
			h.w.fail("%s answers a read of %x for %s, which writes it already", owner.disk, id[0], h.disk)
		}
		h.w.read(owner, c)
		h.w.count.ForwardedReads++
	})
}

func (w *World) handedOff(id meta.HandOffID) bool {
	d, _ := w.check.ref.Decided(id)
	return d.Outcome == meta.OutcomeHandedOff
}

// requested handles the READY of an announced move at its source.
func (h *host) requested(id meta.HandOffID) {
	for _, m := range h.announcements() {
		busy := slices.ContainsFunc(m.Volumes, func(v scstore.VolumeID) bool { return h.sourceOf(v) != nil || !h.acknowledges(h.copyOf(v)) })
		if m.ID != id || m.From != h.disk || busy {
			continue
		}
		if h.w.handedOff(id) {
			h.w.fail("%s gives volumes up for announcement %x, which has moved them once already", h.disk, id[14:])
		}
		s := &source{id: id, to: h.w.hostOf(m.To), volumes: m.Volumes}
		s.core, s.todo = handoff.Requested(id, 2*h.w.delay, h.w.now)
		h.sources = append(h.sources, s)
		h.w.count.Requested++
		h.pumpSource(s)
	}
}
