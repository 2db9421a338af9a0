package problem

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore/internal/api"
)

// MaxUnannounced limits the events that wait for Announce. Beyond it a problem is announced at a later time, and its end never.
const MaxUnannounced = 1 << 14

// Board has the present problems of a host, and makes events of their beginnings and ends.
type Board struct {
	tell func(context.Context, api.Event)
	wake chan struct{} // has a token when Announce has something to do

	mu      sync.Mutex // is a leaf
	sources map[any][]*entry
	probes  []*Probe
	events  []api.Event

	inherited   map[identity]string // the events of problems from before a restart that have not been reported since
	inheritedAt time.Time
}

// entry is a problem on the board.
type entry struct {
	Problem
	since     time.Time
	announced string // the text of the event that has said that it has begun, even if another host has made that
}

type identity struct {
	kind       *Kind
	about, key string
}

func (e *entry) identity() identity { return identity{e.Kind, e.About, e.Key} }

func (e *entry) shown(now time.Time) bool { return now.Sub(e.since) >= e.Kind.Grace }

func (e *entry) announceAt() time.Time { return e.since.Add(e.Kind.Grace + e.Kind.Delay) }

// NewBoard returns an empty board. tell records an event.
func NewBoard(tell func(context.Context, api.Event)) *Board {
	return &Board{tell: tell, wake: make(chan struct{}, 1), sources: map[any][]*entry{}}
}

// Report replaces the problems of a source, which is any comparable value. Of several problems with one identity, all are
// listed, and the first one is announced.
func (b *Board) Report(source any, problems []Problem) {
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.sources[source]
	if len(before)+len(problems) == 0 {
		return
	}
	now, ended, seen := time.Now(), map[identity]*entry{}, map[identity]bool{}
	for _, e := range slices.Backward(before) {
		ended[e.identity()] = e
	}
	var after []*entry
	for _, p := range problems {
		e := &entry{Problem: p, since: now}
		id := e.identity()
		if was := ended[id]; was != nil {
			e.since, e.announced = was.since, was.announced
		} else if event := b.inherited[id]; event != "" {
			e.announced = event
			delete(b.inherited, id)
		}
		e.Quiet = e.Quiet || seen[id]
		seen[id] = true
		after = append(after, e)
	}
	for _, e := range before {
		if !seen[e.identity()] && e.announced != "" {
			b.queue(e, "ended", endPrefix+e.announced)
		}
	}
	b.announceDue(after, now)
	b.sources[source] = after
	if len(after) == 0 {
		delete(b.sources, source)
	}
	if len(b.events) > 0 || slices.ContainsFunc(after, func(e *entry) bool { return e.since.Equal(now) }) {
		select {
		case b.wake <- struct{}{}:
		default:
		}
	}
}

// queue queues an event about a problem, and reports whether there was room. Precondition: mu is held.
func (b *Board) queue(e *entry, state, text string) bool {
	if e.Quiet {
		return true
	}
	if len(b.events) >= MaxUnannounced {
		return false
	}
	fields := map[string]string{"state": state, "code": e.Code}
	b.events = append(b.events, api.Event{Kind: api.EventAlert, Subject: e.About, Text: text, Fields: fields})
	return true
}

// announceDue queues the events of problems whose delay is over. It returns when the next one is due, or the zero time.
// Precondition: mu is held.
func (b *Board) announceDue(entries []*entry, now time.Time) (next time.Time) {
	for _, e := range entries {
		switch at := e.announceAt(); {
		case e.announced != "":
		case !at.After(now) && b.queue(e, "begun", e.event):
			e.announced = e.event
		case next.IsZero() || at.Before(next):
			next = at
		}
	}
	return next
}

// Announce records the events, in their order, until ctx ends.
func (b *Board) Announce(ctx context.Context) {
	for {
		events, next := b.takeEvents()
		for _, event := range events {
			b.tell(ctx, event)
		}
		var due <-chan time.Time
		if !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-due:
		case <-b.wake:
		case <-ctx.Done():
			return
		}
	}
}

func (b *Board) takeEvents() (events []api.Event, next time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var all []*entry
	for _, entries := range b.sources {
		all = append(all, entries...)
	}
	slices.SortStableFunc(all, func(x, y *entry) int { return compare(&x.Problem, &y.Problem) })
	next = b.announceDue(all, time.Now())
	events, b.events = b.events, nil
	return events, next
}

// List returns the problems as they were last reported. Those that another one may explain come last, and name it.
func (b *Board) List() (list []Problem) {
	b.mu.Lock()
	now := time.Now()
	for _, entries := range b.sources {
		for _, e := range entries {
			if e.shown(now) {
				list = append(list, e.Problem)
			}
		}
	}
	b.mu.Unlock()

	causes := map[*Kind]bool{}
	for _, p := range list {
		causes[p.Kind] = causes[p.Kind] || !p.Mild
	}
	for i, p := range list {
		if j := slices.IndexFunc(p.Kind.ExplainedBy, func(k *Kind) bool { return causes[k] }); j >= 0 {
			list[i].PossibleCause = p.Kind.ExplainedBy[j].Code
		}
	}
	slices.SortStableFunc(list, func(x, y Problem) int { return compare(&x, &y) })
	return list
}

// tier puts problems that stand alone first, then those that others may explain, and the mild ones last.
func (p *Problem) tier() int {
	switch {
	case p.Mild:
		return 2
	case p.PossibleCause != "":
		return 1
	}
	return 0
}

func compare(x, y *Problem) int {
	return cmp.Or(
		cmp.Compare(x.tier(), y.tier()), cmp.Compare(x.Kind.rank, y.Kind.rank), cmp.Compare(x.About, y.About), cmp.Compare(x.Key, y.Key),
	)
}

// Count returns how many of the listed problems are of some kinds.
func (b *Board) Count(kinds ...*Kind) int {
	return len(slices.DeleteFunc(b.List(), func(p Problem) bool { return !slices.Contains(kinds, p.Kind) }))
}

// Probe is a source of problems that can be asked at any time, so that status need not wait for its next report.
type Probe struct {
	board *Board
	check func() []Problem
	mu    sync.Mutex // keeps the reports in the order of the checks
}

// AddProbe adds a probe. Its owner also calls Refresh in the background, or events would wait for a user's question.
func (b *Board) AddProbe(check func() []Problem) *Probe {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := &Probe{board: b, check: check}
	b.probes = append(b.probes, p)
	return p
}

// Refresh checks and reports.
func (p *Probe) Refresh() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.board.Report(p, p.check())
}

// Current refreshes all probes, and returns the List.
func (b *Board) Current() []Problem {
	b.mu.Lock()
	probes := b.probes // it is only appended to
	b.mu.Unlock()
	for _, p := range probes {
		p.Refresh()
	}
	return b.List()
}

var metric = prometheus.NewDesc("scstore_problems", "Problems that scstore status shows at this host.", []string{"code", "severity"}, nil)

// Describe is that of prometheus.Collector.
func (b *Board) Describe(to chan<- *prometheus.Desc) { to <- metric }

// Collect is that of prometheus.Collector. Every kind has a series, so that a rule can tell none from no answer.
func (b *Board) Collect(to chan<- prometheus.Metric) {
	counts := map[*Kind]float64{}
	for _, p := range b.Current() {
		counts[p.Kind]++
	}
	for _, k := range catalogue {
		to <- prometheus.MustNewConstMetric(metric, prometheus.GaugeValue, counts[k], k.Code, string(k.Severity))
	}
}
