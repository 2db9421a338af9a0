package protocol

import (
	"slices"
	"time"

	"scstore"
)

// A guest can write faster than a copy takes the changes. This file slows it down then, so that the journal stays small and a flush short.

const (
	// A member's window is what it takes in about targetDelay besides the round trip, within these limits.
	minWindow   = 1 << 20
	firstWindow = 2 << 20
	targetDelay = 250 * time.Millisecond

	// MaxJournalBytes is the largest window. It is also how much is kept for copies that do not follow the journal yet.
	MaxJournalBytes = 32 << 20
	// HoldPatience is for how long writes wait for a member that makes no progress. Then it has to fetch them later, and only flushes wait.
	HoldPatience = 2 * time.Second
	// nearEpochs is how many epochs a copy outside the in-sync set may lack and still slow the guest down. Epochs carry a block once
	// however often it was rewritten, so a copy can keep up with them and never with the stream. It would then never return to the set.
	nearEpochs scstore.Epoch = 3
)

// pace says whether the guest's writes wait.
type pace struct {
	holding bool
	timerAt time.Duration // A timer is set for then.
	movesOn bool          // A hand-off is running. It waits for the guest's requests, so these must not wait for a copy.
}

// adaptWindow widens the window of a copy that answers soon although the guest is waiting, and narrows that of a slow one.
func (o *Owner) adaptWindow(f *follower, taken Offset) {
	st, bytes := &o.stream, taken-f.taken
	if f.window == minWindow && !st.pace.holding {
		return
	}
	switch delay := o.now - st.madeAt(taken-1); {
	case delay > targetDelay+o.options.Peers.RoundTrip(f.disk) && st.end-taken > f.window/2:
		f.window -= min(bytes/2, f.window-minWindow)
	case st.pace.holding:
		f.window = min(f.window+bytes, MaxJournalBytes)
	}
}

// paces reports whether the guest is slowed down for a disk: a member, or a copy that is about to become one.
func (f *follower) paces() bool { return f.member || f.heard && f.returning }

// keepPace trims the journal, and makes writes wait while a copy that makes progress is too far behind.
func (o *Owner) keepPace() {
	st, limit := &o.stream, Offset(MaxJournalBytes)
	if o.options.Crowded != nil && o.options.Crowded() {
		limit = minWindow
	}
	st.trim(st.oldestNeeded())
	var until time.Duration
	for _, f := range st.followers {
		behind := st.bytes() > limit
		if f.attached() {
			behind = st.end-f.taken > min(f.window, limit)
		}
		if patience := f.progressAt + HoldPatience; behind && f.paces() && !st.pace.movesOn && o.now < patience {
			until = max(until, patience)
		}
	}
	if until == 0 && st.bytes() > limit {
		o.evict(st.end - limit)
	}
	o.holdWrites(until)
}

// oldestNeeded returns the offset from which a copy may still get the changes. One that does not follow yet may arrive at any position.
func (st *stream) oldestNeeded() Offset {
	oldest := st.end
	for _, f := range st.followers {
		switch {
		case f.attached():
			oldest = min(oldest, f.taken)
		case f.heard:
			if i := slices.IndexFunc(st.starts, func(s start) bool { return s.at.Compare(f.has) >= 0 }); i >= 0 {
				oldest = min(oldest, st.starts[i].offset)
			}
		}
	}
	return oldest
}

// evict forgets the changes before an offset, and ends the sessions that need them.
func (o *Owner) evict(offset Offset) {
	st := &o.stream
	st.trim(offset)
	for _, f := range st.followers {
		if f.attached() && f.taken < st.first {
			o.detach(f)
		}
	}
}

// holdWrites makes writes wait until a time at most. With 0 they go on.
func (o *Owner) holdWrites(until time.Duration) {
	p := &o.stream.pace
	if holding := until != 0; holding != p.holding {
		p.holding = holding
		o.emit(HoldWrites{holding})
	}
	if p.holding && p.timerAt <= o.now {
		p.timerAt = until
		o.emit(SetTimer{until})
	}
}

// JournalBytes returns the memory that the journal takes.
func (o *Owner) JournalBytes() int64 { return int64(o.stream.bytes()) }
