package core

import (
	"slices"
	"time"

	"scstore"
)

// maxHeads limits how many commits of a volume are remembered with their times.
const maxHeads = 64

// Heads has the times at which a host has applied the latest commits of a volume. A promote and a takeover estimate
// their loss from these.
type Heads struct {
	// Current is a time of the lease's clock at which the log had no later head than the last one; 0 if none is known.
	Current time.Duration
	list    []headAt
}

type headAt struct {
	position scstore.Position
	at       time.Duration
	after    time.Duration // Heads.Current when it was applied
	earlier  bool          // it was applied earlier, at an unknown time
}

// Note records the time at which the host has applied a head. again says that it is still applying old entries after
// a start. Then the real time is unknown, and so it is for the first head after a start.
func (h *Heads) Note(head scstore.Position, now time.Duration, again bool) {
	n := len(h.list)
	switch {
	case again:
		h.list = nil
	case n > 0 && h.list[n-1].position == head:
		return
	case n >= maxHeads:
		h.list = slices.Delete(h.list, 0, 1)
	}
	h.list = append(h.list, headAt{head, now, h.Current, again || n == 0 && head != scstore.Position{}})
}

// Between returns the time between the commits of two heads, if the host has seen both.
func (h *Heads) Between(from, to scstore.Position) (time.Duration, bool) {
	index := func(head scstore.Position) int {
		return slices.IndexFunc(h.list, func(o headAt) bool { return o.position == head && !o.earlier })
	}
	i, j := index(from), index(to)
	if i < 0 || j < 0 {
		return 0, false
	}
	return h.list[j].at - h.list[i].at, true
}

// Lag returns how old the first commit after a position was at most, at a time of the lease's clock. ok is false if
// the host does not know.
func (h *Heads) Lag(at scstore.Position, then time.Duration) (lag time.Duration, ok bool) {
	switch i := slices.IndexFunc(h.list, func(o headAt) bool { return o.position.Compare(at) > 0 }); {
	case len(h.list) == 0, i == 0, i > 0 && (h.list[i].earlier || h.list[i].after == 0):
		return 0, false
	case i > 0:
		return max(then-h.list[i].after, 0), true
	}
	return 0, true
}
