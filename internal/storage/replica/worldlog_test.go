package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// entries returns what a group has decided. The log never fails; hosts may be cut off from it.
func (w *world) entries(g meta.GroupID) []meta.Command {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clip(w.logs[g])
}

// append appends operations with nothing between them, and has every host apply them that may. It returns the number
// of the last one.
func (w *world) append(g meta.GroupID, ops ...meta.Op) int {
	w.mu.Lock()
	for _, op := range ops {
		w.logs[g] = append(w.logs[g], meta.Command{Op: op})
	}
	n := len(w.logs[g])
	w.mu.Unlock()
	for _, h := range w.all {
		h.log.catchUp()
	}
	return n
}

// must appends an operation, which takes as long as a proposal. It fails the test if that is refused.
func (w *world) must(g meta.GroupID, op meta.Op) meta.Result {
	w.t.Helper()
	time.Sleep(2 * w.pace.delay)
	n := w.append(g, op)
	for _, h := range w.all {
		if r, applied, _ := h.log.result(g, n); applied {
			if err := r.Err(); err != nil {
				w.t.Fatalf("%T is refused: %v", op, err)
			}
			return r
		}
	}
	return meta.Result{}
}

// A function for refusing returns these for failures that are no refusals.
var (
	errLost       = errors.New("it got lost")        // on its way, and nobody says so
	errAnswerLost = errors.New("the answer is lost") // the proposal is taken
)

// refusing sets which proposals of hosts fail.
func (w *world) refusing(f func(from meta.DiskID, op meta.Op) error) {
	w.hooks.Lock()
	defer w.hooks.Unlock()
	w.refuse = f
}

func (w *world) refusal(from meta.DiskID, op meta.Op) error {
	w.hooks.Lock()
	defer w.hooks.Unlock()
	if w.refuse == nil {
		return nil
	}
	return w.refuse(from, op)
}

// testLog is one host's part of the logs.
type testLog struct {
	h *testHost

	mu       sync.Mutex
	groups   map[meta.GroupID]*hostGroup
	watchers map[*testWatcher]meta.GroupID
	applied  chan struct{} // closed and replaced with each entry
	off      bool          // no majority is reached, and nothing is applied
	held     bool          // only upTo entries of the test group are applied
	upTo     int
}

// hostGroup is a host's state of a group.
type hostGroup struct {
	state   *meta.State
	results []meta.Result // of all that was applied
}

func (g *hostGroup) apply(c meta.Command) consensus.Event {
	r := g.state.Apply(c)
	g.results = append(g.results, r)
	return consensus.Event{Index: uint64(len(g.results)), Applied: g.state.Applied(), Command: c, Result: r}
}

func newTestLog(h *testHost) *testLog {
	l := &testLog{h: h, groups: map[meta.GroupID]*hostGroup{}, watchers: map[*testWatcher]meta.GroupID{}, applied: make(chan struct{})}
	l.forget()
	return l
}

// forget empties the state of a closed host, and connects it to the log.
func (l *testLog) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.off = false
	for _, g := range []meta.GroupID{meta.GroupNamespace, testGroup} {
		l.groups[g] = &hostGroup{state: meta.NewGroup(g)}
	}
}

// rewind gives a closed host the state after so many entries of the test group, and holds it there.
func (l *testLog) rewind(entries int) {
	g := &hostGroup{state: meta.NewGroup(testGroup)}
	for _, c := range l.h.w.entries(testGroup)[:entries] {
		g.apply(c)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.groups[testGroup], l.held, l.upTo = g, true, entries
}

// disconnect cuts the host off from the log, or connects it again.
func (l *testLog) disconnect(off bool) { l.alter(func() { l.off = off }) }

// hold has only so many of the test group's entries applied, 0 all.
func (l *testLog) hold(upTo int) { l.alter(func() { l.held, l.upTo = upTo > 0, upTo }) }

// step has a host that is held apply one more entry. It reports false if that is all, and the host is held no more.
func (l *testLog) step() (more bool) {
	l.alter(func() {
		l.upTo++
		more = l.upTo < len(l.h.w.entries(testGroup))
		l.held = more
	})
	return more
}

// alter changes what the host may apply, and applies that.
func (l *testLog) alter(f func()) {
	l.mu.Lock()
	f()
	l.mu.Unlock()
	l.catchUp()
}

func (l *testLog) cut() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.off
}

// catchUp applies what was decided, as far as the host may.
func (l *testLog) catchUp() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.off || l.h.living() == nil {
		return
	}
	for _, id := range []meta.GroupID{meta.GroupNamespace, testGroup} {
		g, entries := l.groups[id], l.h.w.entries(id)
		if id == testGroup && l.held {
			entries = entries[:min(len(entries), l.upTo)]
		}
		for len(g.results) < len(entries) {
			e := g.apply(entries[len(g.results)])
			for w, watched := range l.watchers {
				if watched == id {
					w.publish(e)
				}
			}
			close(l.applied)
			l.applied = make(chan struct{})
		}
	}
}

// result returns the result of the n-th entry, or a channel that says when to ask again.
func (l *testLog) result(g meta.GroupID, n int) (r meta.Result, applied bool, again <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if results := l.groups[g].results; len(results) >= n {
		return results[n-1], true, nil
	}
	return r, false, l.applied
}

// await waits until the n-th entry is applied. It gives up when ctx or the host ends.
func (l *testLog) await(ctx context.Context, g meta.GroupID, n int) (r meta.Result, applied bool) {
	life := l.h.living()
	for {
		r, applied, again := l.result(g, n)
		if applied || life == nil {
			return r, applied
		}
		select {
		case <-again:
		case <-ctx.Done():
			return r, false
		case <-life.Done():
			return r, false
		}
	}
}

// Propose appends an operation and waits until it is applied here.
func (l *testLog) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return l.proposeAfter(ctx, g, nil, op)
}

func (l *testLog) proposeAfter(ctx context.Context, g meta.GroupID, before []meta.Op, op meta.Op) (meta.Result, error) {
	if err := errors.Join(context.Cause(ctx), meta.Command{Op: op}.Validate()); err != nil {
		return meta.Result{}, err
	}
	w := l.h.w
	failed := w.refusal(l.h.disk, op)
	switch {
	case errors.Is(failed, errLost):
		<-ctx.Done()
		return meta.Result{}, fmt.Errorf("%v: %w", failed, scstore.ErrIndeterminate)
	case failed != nil && !errors.Is(failed, errAnswerLost):
		return meta.Result{}, failed
	case l.cut():
		return meta.Result{}, scstore.ErrNoMajority
	}
	time.Sleep(2 * w.pace.delay) // to a majority
	r, applied := l.await(ctx, g, w.append(g, append(slices.Clone(before), op)...))
	if failed != nil || !applied {
		return meta.Result{}, scstore.ErrIndeterminate
	}
	return r, r.Err()
}

// ProposeSoon is Propose.
func (l *testLog) ProposeSoon(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return l.Propose(ctx, g, op)
}

// ProposeAll appends operations with nothing between them. The last one decides whether they are lost.
func (l *testLog) ProposeAll(ctx context.Context, g meta.GroupID, ops []meta.Op) ([]meta.Result, error) {
	last, err := l.proposeAfter(ctx, g, ops[:len(ops)-1], ops[len(ops)-1])
	if last.Code == 0 {
		return nil, err
	}
	return append(make([]meta.Result, len(ops)-1), last), nil
}

// PassLead has nothing to do, like Lead.
func (l *testLog) PassLead(context.Context, meta.GroupID, meta.DiskID) error { return nil }

// View looks at the state.
func (l *testLog) View(g meta.GroupID, f func(*meta.State)) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l.groups[g].state)
	return nil
}

// Read is View of all that was appended before.
func (l *testLog) Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error {
	if l.cut() {
		return scstore.ErrNoMajority
	}
	if _, applied := l.await(ctx, g, len(l.h.w.entries(g))); !applied {
		return errors.Join(scstore.ErrNoMajority, context.Cause(ctx))
	}
	return l.View(g, f)
}

// Lead has nothing to do: every host is as near to the log.
func (l *testLog) Lead(context.Context, meta.GroupID, ...meta.DiskID) error { return nil }

// Watch delivers what is applied from now on.
func (l *testLog) Watch(g meta.GroupID) (Watcher, error) {
	w := &testWatcher{log: l, wake: make(chan struct{}, 1)}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watchers[w] = g
	return w, nil
}

type testWatcher struct {
	log  *testLog
	wake chan struct{}

	mu     sync.Mutex
	events []consensus.Event
	closed bool
}

func (w *testWatcher) publish(e consensus.Event) {
	w.mu.Lock()
	w.events = append(w.events, e)
	w.mu.Unlock()
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (w *testWatcher) Next(ctx context.Context) (consensus.Event, error) {
	for {
		w.mu.Lock()
		if len(w.events) > 0 {
			e := w.events[0]
			w.events = w.events[1:]
			w.mu.Unlock()
			return e, nil
		}
		closed := w.closed
		w.mu.Unlock()
		if closed {
			return consensus.Event{}, scstore.ErrClosed
		}
		select {
		case <-w.wake:
		case <-ctx.Done():
			return consensus.Event{}, context.Cause(ctx)
		}
	}
}

func (w *testWatcher) Close() {
	w.log.mu.Lock()
	delete(w.log.watchers, w)
	w.log.mu.Unlock()
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	select {
	case w.wake <- struct{}{}:
	default:
	}
}
