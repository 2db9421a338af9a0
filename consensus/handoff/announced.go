package handoff

import (
	"time"

	"scstore"
)

// An announced hand-off is one whose moment a client chooses. Its intent waits in the log, possibly for hours, and
// neither side has a state machine for it yet. The first write at the target starts that side, which prepares and sends
// READY unasked. READY starts the source, which drains at once, because the writer is waiting already.
//
// The writer is at the target from then on, so the source never takes such a hand-off back by itself. If a step fails
// before the doubt, the intent stays, and the next READY starts another attempt. In doubt the source goes on proposing
// HandOff, also after a restart, until that or a drop of the intent is applied.

// announcedPrefix begins the id of an announced hand-off. Other ids are random in all 16 bytes. The log treats both
// kinds alike, so hosts of earlier releases can apply it.
const announcedPrefix = "onwrite"

// Announcement identifies volumes that move together. The log has one hand-off for each of their groups.
type Announcement [8]byte

// In returns the id of the hand-off in a group: the prefix, the announcement, and the lowest byte of the group's number.
func (a Announcement) In(g scstore.GroupID) (id scstore.HandOffID) {
	n := copy(id[:], announcedPrefix)
	n += copy(id[n:], a[:])
	id[n] = byte(g)
	return id
}

// AnnouncementOf returns the announcement to which a hand-off belongs, if there is one.
func AnnouncementOf(id scstore.HandOffID) (a Announcement, ok bool) {
	if !IsAnnounced(id) {
		return a, false
	}
	copy(a[:], id[len(announcedPrefix):])
	return a, true
}

// IsAnnounced reports whether a hand-off waits for a write at its target.
func IsAnnounced(id scstore.HandOffID) bool {
	return string(id[:len(announcedPrefix)]) == announcedPrefix
}

// Requested starts the source of an announced hand-off, when READY has arrived. The intent must be in a state that is
// at least as new as any on which this host has acted: an older one may show a hand-off that was decided long ago.
func Requested(id scstore.HandOffID, rtt, now time.Duration) (*Source, []Action) {
	return &Source{id: id, rtt: rtt, phase: Draining, since: now, intent: true}, []Action{Drain}
}

// Resumed is Restarted for an announced hand-off. Each of its volumes must have the draining mark, and no later write.
// The source then proposes the same HandOff as before.
func Resumed(id scstore.HandOffID, finals []Final, rtt, now time.Duration) (*Source, []Action) {
	return &Source{id: id, rtt: rtt, phase: Doubt, since: now, finals: finals, again: now + interval(rtt)}, []Action{ProposeHandOff}
}
