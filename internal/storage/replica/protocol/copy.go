package protocol

import (
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
)

const (
	// FirstRetry is the pause after a failed fetch. It doubles with each further failure, up to MaxRetry.
	FirstRetry = time.Second
	// MaxRetry is the longest pause between two fetches.
	MaxRetry = 30 * time.Second
	// FillRetry is the pause after no host had the blocks that a map lacks. It does not grow, because a guest may depend on them.
	FillRetry = 2 * time.Second
	// restoreRetry is the longest pause after a backup could not be read. Each attempt costs requests that may be paid for.
	restoreRetry = 30 * time.Second
	// keepTime is how long a new copy or map stays although nothing needs it yet. The clone or the hand-off for which it was fetched
	// follows a little later.
	keepTime = 2 * time.Minute
)

var errNotFollowing = fmt.Errorf("this host has no copy that follows: %w", scstore.ErrBusy)

// Copy is the side of a host that stores a volume. It takes the owner's pushes, fetches the positions that core.Retain names, pins them
// meanwhile, reports them, and gives up what nothing needs. The owner's host runs one too, because it also has positions to report and to
// give up, and after a move it has blocks to fetch. It is not safe for concurrent use.
type Copy struct {
	options Options
	outbox

	retention core.Retention // This is the result of the last review.
	session   session

	failures   int // So many fetches in a row have failed.
	fetchAfter time.Duration
	tooFull    bool          // This is CopyState.TooFull of the last review.
	unreported bool          // A fetch has brought a position since the last report.
	behind     time.Duration // The host has known of a newer position than its own since then, or this is 0.
	neighbour  timedPosition // The copy expects this position from another host of its site.

	jumpPin  timedPosition                      // This is the pin of a jump that the host has proposed last.
	readPins map[scstore.Position]time.Duration // The host has proposed or renewed each pin of a reader at that time.

	invited   scstore.Position // The owner has asked this host to fetch that position before a move, or this is zero.
	expected  bool             // A move to this host is announced.
	keepUntil time.Duration
	yields    scstore.Position // The copy gives this old position up to make room for the next, or this is zero.
	leaving   bool             // Nothing needs the copy, so it is neither reported nor updated.
}

// timedPosition is a position, with the time at which something about it began.
type timedPosition struct {
	at    scstore.Position
	since time.Duration
}

// NewCopy returns the machine of a host that has just started.
func NewCopy(o Options) *Copy {
	return &Copy{options: o, readPins: map[scstore.Position]time.Duration{}}
}

// Step takes an event and returns the actions that follow from it. now is the time by the host's monotonic clock.
func (c *Copy) Step(now time.Duration, event CopyEvent) []Action {
	c.now = now
	switch e := event.(type) {
	case CopyReviewed:
		c.upkeep(e.CopyState)
	case PushArrived:
		c.pushArrived(e)
	case AppendArrived:
		c.appendArrived(e)
	case AppendFailed:
		c.session = session{}
	case PushStored:
		c.pushStored(e)
	case HoldsAsked:
		c.holdsAsked(e)
	case FetchSucceeded:
		c.failures, c.fetchAfter, c.unreported = 0, 0, true
		c.emit(StopWaitingForSpace{})
		c.emit(ReviewNow{})
	case FetchFailed:
		c.backOff(FirstRetry, MaxRetry)
	case FillFailed:
		if e.FromBackup {
			c.backOff(FillRetry, restoreRetry)
		} else {
			c.backOff(FillRetry, FillRetry)
		}
	case PinSent:
		c.pinSent(e.Pin)
	case BackfillBegan:
		c.pinRead(e.From)
	case BackfillEnded:
		delete(c.readPins, e.From)
	}
	return c.take()
}

// holdsAsked lists the copy's positions for a successor. The host first refuses the revoked fence, so no later push can make the list
// wrong, and neither can a flush if this host was the owner (P4). A position that was never committed is left out, unless the tail has it.
func (c *Copy) holdsAsked(e HoldsAsked) {
	v, h := e.View, &e.Here
	if e.Revoked != 0 {
		c.emit(RefuseFence{e.Revoked})
	}
	if c.cannotVouch(v, h) {
		c.emit(AnswerHolds{Err: fmt.Errorf("this host may have lost flushed writes, and is leaving the in-sync set: %w", scstore.ErrBusy)})
		return
	}
	answer := AnswerHolds{Complete: slices.DeleteFunc(slices.Clone(h.Holds), func(at scstore.Position) bool { return !v.InHistory(at) })}
	if !c.options.Planted.is(BugHidesTail) {
		answer.Tail = core.Adoptable(v, h.Facts)
	}
	if t := h.Tail; t != nil && c.options.Planted.is(BugKeepsSurplus) {
		answer.Tail = t.Base
	}
	if mapped := h.NewestMap(v); mapped.Compare(h.Newest(v)) > 0 {
		answer.Mapped = mapped
	}
	c.emit(answer)
}

// cannotVouch reports whether the log counts this host as a member, although it has lost its facts or a position. Its answer would make a
// takeover claim that no flush is lost.
func (c *Copy) cannotVouch(v *core.View, h *core.Here) bool {
	if !v.Streams || !v.IsMember() || c.options.Planted.is(BugVouchesForLost) {
		return false
	}
	mine, _ := v.Mine()
	return h.Doubtful || h.NewestHeld().Compare(mine.Complete) < 0 && core.AdoptedTail(v, h) == scstore.Position{} && h.Role <= core.Copy
}

func (c *Copy) backOff(first, longest time.Duration) {
	c.failures++
	c.fetchAfter = c.now + retry.Delay(first, longest, c.failures)
}

// Retain adds this machine's part to the description of a copy, and returns what the host should keep of it now.
func (c *Copy) Retain(now time.Duration, v *core.View, h *core.Here, pressure core.Pressure) core.Retention {
	h.Asked = h.Asked || c.Invited()
	h.Yields, h.WaitsForSpace = c.yields, h.LacksSpace && !c.MayFetch(now)
	return core.Retain(v, h, pressure)
}

// Retention returns what the last review has decided to keep.
func (c *Copy) Retention() *core.Retention { return &c.retention }

// Invited reports whether a move to this host needs a complete copy here.
func (c *Copy) Invited() bool { return c.expected || c.invited != scstore.Position{} }

// Leaving reports whether the copy waits for the log to release it.
func (c *Copy) Leaving() bool { return c.leaving }

// BehindFor returns for how long the host has known of a newer position than its own, or 0 if it has the newest.
func (c *Copy) BehindFor(now time.Duration) time.Duration {
	if c.behind == 0 {
		return 0
	}
	return now - c.behind
}

// Failures returns how many fetches in a row have failed.
func (c *Copy) Failures() int { return c.failures }

// MayFetch reports whether the pause after a failure or a push is over.
func (c *Copy) MayFetch(now time.Duration) bool { return now >= c.fetchAfter }

// FetchAfter allows the next fetch from a time on, whether that is earlier or later than planned.
func (c *Copy) FetchAfter(at time.Duration) { c.fetchAfter = at }

// KeepForNow makes the copy stay for two minutes, although nothing needs it yet.
func (c *Copy) KeepForNow(now time.Duration) { c.keepUntil = now + keepTime }

// KeepNoLonger ends KeepForNow, because the hand-off for which the copy was fetched is over.
func (c *Copy) KeepNoLonger() { c.keepUntil = 0 }

// KeptForNow reports whether KeepForNow is still in effect.
func (c *Copy) KeptForNow(now time.Duration) bool { return now < c.keepUntil }

// Yield makes the next reviews give up an old position, because the next one fits only without it. The zero position ends that.
func (c *Copy) Yield(at scstore.Position) { c.yields = at }
