package protocol

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// MayAnswerFlush reports whether the owner may answer a flush whose writes are in the epoch at: invariant P2. confirmed has the answers
// of the copies to its pushes.
func MayAnswerFlush(v *core.View, at scstore.Position, confirmed core.Confirmed, planted Bug) bool {
	if !v.Current() || !v.Owns() { // After a start the state may be an old one, with another in-sync set.
		return false
	}
	if !v.Placement.Waits() {
		return true
	}
	// Once the epoch is committed, no copy can join the set without it.
	if v.Record.Head.Compare(at) < 0 {
		return false
	}
	// A push may have skipped the epoch, and a successor discards a position that the log does not know.
	usable := copies{v, onlyCommitted(v, confirmed)}
	if planted.is(BugCountsUncommitted) {
		usable.confirmed = confirmed
	}
	members := usable.members()
	if planted.is(BugSkipsMember) && len(members) > 1 {
		members = members[1:]
	}
	for _, member := range members {
		if _, has := usable.reached(member); has.Compare(at) < 0 {
			return false
		}
	}
	return !borrows(v, confirmed)
}

// onlyCommitted returns the confirmations of positions that are in the history.
func onlyCommitted(v *core.View, confirmed core.Confirmed) core.Confirmed {
	usable := make(core.Confirmed, len(confirmed))
	for disk, list := range confirmed {
		for len(list) > 0 && !v.InHistory(list[len(list)-1]) {
			list = list[:len(list)-1]
		}
		usable[disk] = list
	}
	return usable
}

// borrows reports whether the owner lacks data of a hand-off that only one site has. A flush covers these too, and the owner could not go
// on without that site. After a promote there is no second site to wait for. The owner's own confirmation counts, so that the first flush
// after a move does not wait for its report.
func borrows(v *core.View, confirmed core.Confirmed) bool {
	if v.Restoring || slices.ContainsFunc(v.Forks, func(f meta.Fork) bool { return f.Fence == v.Tenure.Fence-1 }) {
		return false
	}
	return slices.ContainsFunc(v.Tethers, func(at scstore.Position) bool {
		sites := map[meta.SiteID]bool{}
		for _, r := range v.Replicas {
			if slices.Contains(r.Holds, at) || r.Disk == v.Disk && confirmed.Newest(r.Disk).Compare(at) >= 0 {
				sites[r.Site] = true
			}
		}
		return len(sites) < 2
	})
}

const (
	// maxRounds is how many rounds of a volume overlap, so that a flush seldom waits for the end of an earlier one.
	maxRounds = 4
	// maxUncommitted is the number of uncommitted epochs at which no round begins. The stream may overtake any number of rounds while the
	// log has no quorum, and each would leave an epoch.
	maxUncommitted = MaxPending + maxRounds
	// maxRoundGap limits the time between the beginnings of two rounds.
	maxRoundGap = 100 * time.Millisecond
)

// round is one epoch for the flushes that arrived before it began.
type round struct {
	number      uint64
	first, last uint64 // These are the numbers of its flushes.
	began       time.Duration

	sealed bool
	fence  scstore.Fence
	at     scstore.Position
}

// rounds has the flushes that are not answered yet.
type rounds struct {
	running []round
	next    round         // It has not begun. Its first is 0 if no flush waits for it.
	nextAt  time.Duration // A timer is set for the beginning of the next round, or this is 0.

	begun  uint64        // So many rounds have begun.
	latest time.Duration // The latest round began then.
	gap    time.Duration // Beginnings that far apart are spread over the time that one round takes.
}

func (q *rounds) queue(first, last uint64) {
	if q.next.first == 0 || first < q.next.first {
		q.next.first = first
	}
	q.next.last = max(q.next.last, last)
}

// beginRound seals an epoch for the flushes that wait, if it is their turn. Rounds that began at the same time would also end together,
// and a flush that came just too late would wait for two whole rounds. So a round keeps a gap to the one before it.
func (o *Owner) beginRound() {
	q := &o.rounds
	if q.next.first != 0 && !o.flushes.has(q.next.first, q.next.last) { // The stream has answered them meanwhile.
		q.next, q.nextAt = round{}, 0
	}
	if q.next.first == 0 || len(q.running) >= maxRounds || o.tenure.uncommitted >= maxUncommitted {
		return
	}
	if turn := q.latest + q.gap; q.nextAt == 0 && len(q.running) > 0 && o.now < turn {
		q.nextAt = turn
		o.emit(SetTimer{turn})
	}
	if o.now < q.nextAt {
		return
	}
	q.begun++
	q.next.number, q.next.began = q.begun, o.now
	q.running = append(q.running, q.next)
	q.next, q.nextAt, q.latest = round{}, 0, o.now
	o.emit(Seal{Round: q.begun})
}

// roundSealed notes the epoch of a round. If the seal has failed, so do its flushes.
func (o *Owner) roundSealed(e Sealed) {
	q := &o.rounds
	i := slices.IndexFunc(q.running, func(r round) bool { return r.number == e.Seal.Round })
	if e.Err != nil {
		o.endRound(i, e.Err)
		return
	}
	q.running[i].sealed, q.running[i].fence, q.running[i].at = true, e.Fence, e.At
}

// endRounds answers the flushes of each round that has nothing more to wait for.
func (o *Owner) endRounds() {
	q := &o.rounds
	for i := 0; i < len(q.running); i++ {
		switch r := &q.running[i]; {
		case !r.sealed:
		case !o.flushes.has(r.first, r.last): // The stream was first.
			q.running = slices.Delete(q.running, i, i+1)
			i--
		case o.tenure.fence == 0:
			o.endRound(i, fmt.Errorf("flush volume %s: %w", o.options.Volume, scstore.ErrFenced))
			i--
		case o.tenure.fence != r.fence: // This host goes on under a new fence, so the epoch will never be committed.
			r.sealed = false
			o.emit(Seal{Round: r.number})
		case o.isFlushed(r):
			o.endRound(i, nil)
			i--
		}
	}
	if len(q.running) == 0 {
		o.tenure.view = nil
	}
}

// isFlushed applies [MayAnswerFlush] to a round of the present fence.
func (o *Owner) isFlushed(r *round) bool {
	t := &o.tenure
	if t.refusing || t.awaits || t.view.Tenure.Fence != r.fence {
		return false
	}
	confirmed := o.set.confirmed
	if len(t.view.Tethers) > 0 {
		confirmed = core.Confirmed{t.view.Disk: {t.complete}}
		maps.Copy(confirmed, o.set.confirmed)
	}
	return MayAnswerFlush(t.view, r.at, confirmed, o.options.Planted)
}

func (o *Owner) endRound(i int, err error) {
	q := &o.rounds
	r := q.running[i]
	q.running = slices.Delete(q.running, i, i+1)
	q.gap = min((o.now-r.began)/maxRounds, maxRoundGap)
	o.flushes.forget(r.first, r.last)
	o.emit(Answer{First: r.first, Last: r.last, Err: err})
}
