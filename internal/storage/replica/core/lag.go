package core

import (
	"cmp"
	"math"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// Only the owner knows when a write happened. So it measures what each copy lacks, and gives the log a bound for that
// (meta.BoundLag). It raises or withdraws the bound before the lag reaches it, and stalls if the log does not take that.

const (
	// MaxAges limits the epochs of a volume whose ages are remembered one by one.
	MaxAges = 256
	// exactAges is how many of the latest ones are never joined with a neighbour.
	exactAges = 32
	// LongAgo is the time of a write whose age is not known.
	LongAgo time.Duration = math.MinInt64 / 2
)

// Ages has the times of the first writes of an owner's latest epochs, by its monotonic clock.
type Ages struct {
	from    scstore.Position // nothing is known about the writes up to here
	epochs  []age            // ascending
	sealing time.Duration    // the first write of the epoch that is being sealed; 0: none is
}

type age struct {
	at    scstore.Position
	first time.Duration
}

// AgesAfter returns the ages of an owner that begins to write after a position.
func AgesAfter(from scstore.Position) Ages { return Ages{from: from} }

// Len returns the number of entries.
func (a *Ages) Len() int { return len(a.epochs) }

// Sealing is called when a seal begins, with the time of the epoch's first write, and with 0 if it has failed.
func (a *Ages) Sealing(first time.Duration) { a.sealing = first }

// Sealed is called when the seal has made a position. Beyond MaxAges, two neighbouring entries become one, which makes the
// later writes look older than they are. The pair is chosen so that this error is the smallest share of their age.
func (a *Ages) Sealed(at scstore.Position) {
	a.epochs, a.sealing = append(a.epochs, age{at, cmp.Or(a.sealing, LongAgo)}), 0
	n := len(a.epochs)
	if n <= MaxAges {
		return
	}
	now := a.epochs[n-1].first
	overstates := func(i int) float64 {
		return float64(now-a.epochs[i-1].first) / float64(max(now-a.epochs[i+1].first, 1))
	}
	closest := 1
	for i := 2; i < n-exactAges; i++ {
		if overstates(i) < overstates(closest) {
			closest = i
		}
	}
	a.epochs[closest].first = a.epochs[closest-1].first
	a.epochs = slices.Delete(a.epochs, closest-1, closest)
}

// Oldest returns the time of the oldest write that a position lacks; 0 if it lacks none. open is the time of the first
// write that no seal has taken yet, or 0.
func (a *Ages) Oldest(has scstore.Position, open time.Duration) time.Duration {
	if has.Compare(a.from) < 0 {
		return LongAgo
	}
	if i := slices.IndexFunc(a.epochs, func(e age) bool { return e.at.Compare(has) > 0 }); i >= 0 {
		return a.epochs[i].first
	}
	if a.sealing != 0 {
		return a.sealing
	}
	return open
}

// Usable returns the position of a copy from which a takeover would continue; zero for none.
func (v *View) Usable(r meta.Replica) scstore.Position {
	if len(v.Together) > 0 {
		return r.Kept
	}
	return r.Complete
}

// Bound returns the bound that the owner should give for a copy with a lag, in milliseconds; 0 for none. Bounds double
// from twice the Hold up to the loss that the timing allows, so that few changes are needed.
//
// A new or lower bound leaves room for a Hold, because the owner may answer that long without having seen it. A bound
// is raised with a quarter of it left, so that requests need not wait for that entry.
func Bound(p meta.Protection, currentMs int64, lag time.Duration) int64 {
	hold, current, most := Hold(p), time.Duration(currentMs)*time.Millisecond, time.Duration(p.MaxLossMs)*time.Millisecond
	holds := func(bound time.Duration) bool { return lag < bound-bound/4 }
	for bound := min(2*hold, most); bound > 0; bound = min(2*bound, most) {
		switch fresh := current == 0 || bound < current; {
		case fresh && lag <= bound/2 && lag+hold <= bound-bound/drift:
			return bound.Milliseconds()
		case !fresh && holds(current):
			return currentMs
		case !fresh && holds(bound):
			return bound.Milliseconds()
		case bound == most:
			return 0
		}
	}
	return 0
}

// Bounds returns the changes of the bounds that an owner should propose, and for how long from now it may answer
// requests under the bounds that the log has; limited is false if there are none. lag returns how old the oldest write
// is that a position lacks.
func Bounds(v *View, lag func(scstore.Position) time.Duration) (changes []meta.BoundLag, left time.Duration, limited bool) {
	p := v.Protection
	if !v.Promises || p.LeaseMs == 0 || p.MaxLossMs == 0 {
		return nil, 0, false
	}
	for _, r := range v.Replicas {
		if r.Disk == v.Disk {
			continue
		}
		behind, within, want := lag(v.Usable(r)), time.Duration(r.WithinMs)*time.Millisecond, int64(0)
		if rest := within - within/drift - behind; r.WithinMs > 0 && (!limited || rest < left) {
			left, limited = rest, true
		}
		if v.Usable(r) != (scstore.Position{}) && v.Follows(r.Site) && p.AcceptedMs == p.LeaseMs {
			want = Bound(p, r.WithinMs, behind)
		}
		op := meta.BoundLag{ID: v.ID, Fence: v.Tenure.Fence, Disk: r.Disk, WithinMs: want, Revision: p.Revision}
		if r.WithinMs == 0 || want < r.WithinMs { // a raise leaves no room for a Hold, so a late one must not count as a new bound
			op.Renewal = v.Session
		}
		if want != r.WithinMs {
			changes = append(changes, op)
		}
	}
	return changes, left, limited
}
