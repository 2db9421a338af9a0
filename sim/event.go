package sim

import (
	"container/heap"
	"fmt"
	"time"
)

// event is something that happens at a moment of the world's time.
type event struct {
	at  time.Duration
	seq uint64 // breaks ties: the earlier one comes first
	do  func()
}

type queue []event

func (q queue) Len() int { return len(q) }
func (q queue) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].seq < q[j].seq
}
func (q queue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(x any)   { *q = append(*q, x.(event)) }

func (q *queue) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	*q = (*q)[:last]
	return e
}

// after schedules an event.
func (w *World) after(d time.Duration, do func()) {
	w.seq++
	heap.Push(&w.events, event{w.now + d, w.seq, do})
}

// step executes the next event.
func (w *World) step() {
	e := heap.Pop(&w.events).(event)
	w.now = e.at
	e.do()
}

// one returns true once in n calls on average.
func (w *World) one(n int) bool { return w.rng.IntN(n) == 0 }

// between returns a random duration.
func (w *World) between(low, high time.Duration) time.Duration {
	return low + time.Duration(w.rng.Int64N(int64(high-low)))
}

// say adds a line to the trace.
func (w *World) say(format string, args ...any) {
	if w.o.Trace {
		w.trace = append(w.trace, fmt.Sprintf("%9.3f ", w.now.Seconds())+fmt.Sprintf(format, args...))
	}
}

// fail records the first broken guarantee.
func (w *World) fail(format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("at %v: "+format, append([]any{w.now}, args...)...)
		w.say("BROKEN: %v", w.err)
	}
}

// linked reports whether a message from one host to another would arrive now.
func (w *World) linked(from, to *host) bool {
	return from.up && to.up && !w.cut[from.n][to.n] && (from == to || from != w.isolated && to != w.isolated)
}

// send delivers a message once, twice or never, in any order.
func (w *World) send(from, to *host, do func()) {
	if from == to {
		to.after(w.between(0, time.Millisecond), do)
		return
	}
	copies := 1
	switch {
	case !w.linked(from, to), w.losing && w.one(w.lossIn):
		return
	case w.losing && w.one(15):
		copies = 2
	}
	for range copies {
		w.after(w.between(w.delay/2, w.delay*2), func() {
			if to.up && !w.cut[from.n][to.n] {
				do()
			}
		})
	}
}
