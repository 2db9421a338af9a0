package block

import (
	"iter"
	"slices"
)

// mergeFanIn is how many runs of similar size are merged at a time.
const mergeFanIn = 4

// mergeKind says where the inputs of a merge are, and where its result goes.
type mergeKind uint8

const (
	mergeWide   mergeKind = iota // the newest wide runs become one
	mergeSpread                  // all wide runs become one new run in each partition
	mergeUpper                   // the newest runs of a partition become one
	mergeBase                    // all runs of neighbouring partitions become new bases
)

// mergeStep is one merge. Its inputs are bounded by a small multiple of planner.runEntries,
// except that a store of an earlier release may have larger runs.
type mergeStep struct {
	kind       mergeKind
	first, end int    // the partitions of mergeUpper and mergeBase
	inputs     []*run // for each address, newer runs first
}

// planner decides which runs are merged. It does no I/O.
type planner struct {
	// runEntries is the size at which wide runs are spread, and the largest size of a new base.
	runEntries uint64
}

// steps yields the merges that are due in a layout, the most urgent first. Each entry is
// written about seven times: with its checkpoint, in a merge of wide runs, when it is spread,
// in one or two merges in its partition, and two or three times as a part of a base.
func (p planner) steps(l *layout) iter.Seq[mergeStep] {
	return func(yield func(mergeStep) bool) {
		if len(l.wide) > 0 && entriesOf(l.wide) >= p.runEntries && !yield(l.spread()) {
			return
		}
		if n := p.tier(l.wide); n > 0 && !yield(mergeStep{kind: mergeWide, inputs: l.wide[:n]}) {
			return
		}
		for _, i := range p.byUrgency(l) {
			for step := range p.stepsOf(l, i) {
				if !yield(step) {
					return
				}
			}
		}
	}
}

// byUrgency returns the partitions, those with the most runs first.
func (planner) byUrgency(l *layout) []int {
	order := make([]int, len(l.parts))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return len(l.parts[b].runs) - len(l.parts[a].runs) })
	return order
}

// stepsOf yields the merges that are due in one partition.
func (p planner) stepsOf(l *layout, i int) iter.Seq[mergeStep] {
	return func(yield func(mergeStep) bool) {
		runs := l.parts[i].runs
		entries := entriesOf(runs)
		if i+1 < len(l.parts) && entries+entriesOf(l.parts[i+1].runs) <= p.runEntries/2 && !yield(l.rebase(i, i+2)) {
			return
		}
		if len(runs) == 0 {
			return
		}
		upper, base := runs[:len(runs)-1], runs[len(runs)-1]
		oversized := base.entries > 2*p.runEntries+2*MaxPins // the versions of one block are never divided
		due := entriesOf(upper)*4 >= base.entries*3 || oversized || base.wasted.Load()
		if due && !yield(l.rebase(i, i+1)) {
			return
		}
		if n := p.tier(upper); n > 0 {
			yield(mergeStep{kind: mergeUpper, first: i, end: i + 1, inputs: upper[:n]})
		}
	}
}

// tier returns how many of the newest runs are of similar size, if these are enough for a
// merge, and otherwise 0.
func (p planner) tier(runs []*run) int {
	n, largest := 0, min(entriesPerPage, p.runEntries/16)
	for n < len(runs) && !runs[n].unreadable.Load() && (n == 0 || runs[n].entries <= 2*largest) {
		largest = max(largest, runs[n].entries)
		n++
	}
	if n < mergeFanIn {
		return 0
	}
	return n
}

// small reports whether merging the whole map with fresh new entries costs little more than
// writing these alone.
func (p planner) small(l *layout, fresh uint64) bool {
	if len(l.parts) > 1 {
		return false
	}
	entries := entriesOf(l.runs())
	return entries+fresh <= p.runEntries && entries <= max(4*fresh, 16*entriesPerPage)
}

// spread returns the step that moves the wide runs into the partitions.
func (l *layout) spread() mergeStep { return mergeStep{kind: mergeSpread, inputs: l.wide} }

// rebase returns the step that merges all runs of the partitions [first, end).
func (l *layout) rebase(first, end int) mergeStep {
	step := mergeStep{kind: mergeBase, first: first, end: end}
	for _, p := range l.parts[first:end] {
		step.inputs = append(step.inputs, p.runs...)
	}
	return step
}

// largestStep returns the pages that the largest merge of a layout would read now.
func (l *layout) largestStep() int {
	pages := pagesOf(l.wide) + len(l.parts) // a spread begins a page for each partition
	for _, p := range l.parts {
		pages = max(pages, pagesOf(p.runs))
	}
	return pages
}

// baseEntries returns the size at which a merge of bases begins another one. Most of what the
// upper runs have replaces entries of the base, so a partition of the usual size stays one.
func (p planner) baseEntries(step mergeStep) uint64 {
	if entriesOf(step.inputs) > 2*p.runEntries {
		return p.runEntries * 3 / 4
	}
	return p.runEntries
}
