package protocol

import (
	"slices"
	"time"
)

// waiting has the flushes that are not answered yet, in the order of their arrival.
type waiting []batch

// batch is some flushes with consecutive numbers, which are answered together.
type batch struct {
	first, last uint64
	upTo        Offset // All their writes are before this offset of the stream.
	since       time.Duration
	commits     bool // Only a round can answer them.
	inRound     bool
}

// newest returns the offset that answers all flushes which the stream can answer, or 0 if there are none.
func (w waiting) newest() Offset {
	for _, b := range slices.Backward(w) {
		if !b.commits {
			return b.upTo
		}
	}
	return 0
}

// oldestAfter returns the arrival of the oldest flush that needs changes after an offset.
func (w waiting) oldestAfter(offset Offset) (since time.Duration, ok bool) {
	i := slices.IndexFunc(w, func(b batch) bool { return b.upTo > offset })
	if i < 0 {
		return 0, false
	}
	return w[i].since, true
}

// has reports whether a flush with a number in a range is waiting.
func (w waiting) has(first, last uint64) bool {
	return slices.ContainsFunc(w, func(b batch) bool { return b.first <= last && b.last >= first })
}

// forget removes the flushes with the numbers in a range.
func (w *waiting) forget(first, last uint64) {
	*w = slices.DeleteFunc(*w, func(b batch) bool { return b.first >= first && b.last <= last })
	for i := range *w {
		if b := &(*w)[i]; b.first >= first && b.first <= last {
			b.first = last + 1
		} else if b.last >= first && b.last <= last {
			b.last = first - 1
		}
	}
}

// maxBatches limits the list while clients send flushes and give them up, again and again.
const maxBatches = 256

// flushArrived adds a flush to those that wait.
func (o *Owner) flushArrived(e FlushArrived) {
	upTo := max(o.stream.end, 1)
	e.Commits = e.Commits && !o.options.Planted.is(BugStreamsCommit)
	if n := len(o.flushes); n >= maxBatches {
		b := &o.flushes[n-1]
		b.last, b.upTo, b.commits, b.inRound = e.Number, upTo, b.commits || e.Commits, false
		return
	}
	o.flushes = append(o.flushes, batch{first: e.Number, last: e.Number, upTo: upTo, since: o.now, commits: e.Commits})
}

// answerStreamed answers the flushes that the stream has brought to all awaited copies. If it will not bring one there, that flush also
// gets a round, and whichever is first answers it.
func (o *Owner) answerStreamed() {
	if len(o.flushes) == 0 {
		return
	}
	healthy := o.isHealthy() && !o.options.Planted.is(BugFlushAwaitsCommit)
	o.flushes = slices.DeleteFunc(o.flushes, func(b batch) bool {
		covered := !b.commits && o.covers(b.upTo) && !o.options.Planted.is(BugFlushAwaitsCommit)
		if covered {
			o.stream.answered = max(o.stream.answered, b.upTo)
			o.emit(Answer{First: b.first, Last: b.last})
		}
		return covered
	})
	for i := range o.flushes {
		if b := &o.flushes[i]; !b.inRound && (b.commits || !healthy) {
			b.inRound = true
			o.rounds.queue(b.first, b.last)
		}
	}
}
