package block

import (
	"iter"
	"slices"
	"sort"
)

// layout arranges the runs of the map, so that a merge or a lookup concerns only a few of
// them, however large the map is. Checkpoints add wide runs, which may have any address. From
// time to time these are merged and cut at the borders of the partitions. The runs of a
// partition are then merged with each other, and a partition that has grown is divided.
//
// A layout never changes. A root stores only the list of runs, from which arrange makes a
// layout again. So the files are valid for a release that knows no partitions.
type layout struct {
	wide  []*run      // newest first, and newer than those of the partitions
	parts []partition // ascending, at least one; the first begins at the zero address
}

// partition has the runs for the addresses up to the beginning of the next one.
type partition struct {
	from address
	runs []*run // newest first; the last one is its base
}

// arrange returns a layout for runs, which are given newest first. Runs that overlap keep
// their order.
func arrange(runs []*run) *layout {
	var l layout
	var hulls []addressRange // of l.parts
	for _, r := range slices.Backward(runs) {
		first := sort.Search(len(hulls), func(i int) bool { return r.addresses.from.before(hulls[i].to) })
		end := sort.Search(len(hulls), func(i int) bool { return !hulls[i].from.before(r.addresses.to) })
		switch {
		case end-first > 1 || slices.ContainsFunc(l.wide, func(w *run) bool { return w.addresses.overlaps(r.addresses) }):
			l.wide = slices.Insert(l.wide, 0, r)
		case end-first == 1:
			hulls[first] = hulls[first].hull(r.addresses)
			l.parts[first].runs = slices.Insert(l.parts[first].runs, 0, r)
		default:
			hulls = slices.Insert(hulls, first, r.addresses)
			l.parts = slices.Insert(l.parts, first, partition{runs: []*run{r}})
		}
	}
	for i := range l.parts {
		l.parts[i].from = hulls[i].from
	}
	return l.withParts(0, 0, nil)
}

// runs lists all runs, so that of two that overlap the newer one comes first.
func (l *layout) runs() []*run {
	out := slices.Clone(l.wide)
	for _, p := range l.parts {
		out = append(out, p.runs...)
	}
	return out
}

// find returns the partition that has the address.
func (l *layout) find(a address) int {
	return sort.Search(len(l.parts)-1, func(i int) bool { return a.before(l.parts[i+1].from) })
}

// addresses returns the range of the partitions [first, end).
func (l *layout) addresses(first, end int) addressRange {
	if end == len(l.parts) {
		return addressRange{l.parts[first].from, endAddress}
	}
	return addressRange{l.parts[first].from, l.parts[end].from}
}

// over yields the runs that may have entries in the range. For each address, newer runs
// come first. The caller may shrink the range meanwhile.
func (l *layout) over(within *addressRange) iter.Seq[*run] {
	return func(yield func(*run) bool) {
		runs := l.wide
		for next := l.find(within.from); ; next++ {
			for _, r := range runs {
				if r.addresses.overlaps(*within) && !yield(r) {
					return
				}
			}
			if next == len(l.parts) || !l.parts[next].from.before(within.to) {
				return
			}
			runs = l.parts[next].runs
		}
	}
}

// withWide returns the layout in which made replaces the n newest wide runs.
func (l *layout) withWide(n int, made []*run) *layout {
	return &layout{wide: slices.Concat(made, l.wide[n:]), parts: l.parts}
}

// withParts returns the layout in which made replaces the partitions [first, end).
func (l *layout) withParts(first, end int, made []partition) *layout {
	parts := slices.Concat(l.parts[:first], made, l.parts[end:])
	if len(parts) == 0 {
		parts = []partition{{}}
	}
	parts[0].from = address{}
	return &layout{wide: l.wide, parts: parts}
}

// withBases returns the layout in which the partitions [first, end) are replaced by one for
// each of the runs, which are ascending and do not overlap.
func (l *layout) withBases(first, end int, bases []*run) *layout {
	made := make([]partition, len(bases))
	for i, r := range bases {
		made[i] = partition{r.addresses.from, []*run{r}}
	}
	if len(made) > 0 {
		made[0].from = l.parts[first].from
	}
	return l.withParts(first, end, made)
}

// withEach returns the layout in which each run is replaced by what f returns for it.
func (l *layout) withEach(f func(*run) *run) *layout {
	each := func(runs []*run) []*run {
		out := make([]*run, len(runs))
		for i, r := range runs {
			out[i] = f(r)
		}
		return out
	}
	out := &layout{wide: each(l.wide), parts: make([]partition, len(l.parts))}
	for i, p := range l.parts {
		out.parts[i] = partition{p.from, each(p.runs)}
	}
	return out
}

func entriesOf(runs []*run) (n uint64) {
	for _, r := range runs {
		n += r.entries
	}
	return n
}

func pagesOf(runs []*run) (n int) {
	for _, r := range runs {
		n += len(r.pages)
	}
	return n
}
