package archive

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"scstore"
)

// MaxOutlineExtents limits an outline, and so the time until a restored disk can be used.
const MaxOutlineExtents = 64 << 10

// outline is ascending extents outside of which there are only zeros. If there are too many, it gives up the smallest gaps.
type outline []scstore.Extent

// add includes an extent that does not begin before the last one.
func (o *outline) add(e scstore.Extent) {
	if n := len(*o) - 1; n >= 0 && (*o)[n].End() >= e.First {
		(*o)[n].Count = max((*o)[n].Count, uint64(e.End()-(*o)[n].First))
	} else if *o = append(*o, e); len(*o) > MaxOutlineExtents {
		*o = o.halved()
	}
}

func (o outline) halved() outline {
	gaps := make([]scstore.BlockIndex, len(o)-1)
	for i := range gaps {
		gaps[i] = o[i+1].First - o[i].End()
	}
	median, coarse := slices.Sorted(slices.Values(gaps))[len(gaps)/2], o[:1]
	for i, e := range o[1:] {
		if last := &coarse[len(coarse)-1]; gaps[i] <= median {
			last.Count = uint64(e.End() - last.First)
		} else {
			coarse = append(coarse, e)
		}
	}
	return coarse
}

func parseOutline(plain []byte) ([]scstore.Extent, bool) {
	var order ascending
	return parseList(plain, MaxOutlineExtents, order.next)
}

// Outline returns ascending extents outside of which the disk has only zeros. It reads no page of the index.
func (r *Reader) Outline(ctx context.Context) ([]scstore.Extent, error) {
	var mu sync.Mutex
	var union outline
	err := inParallel(ctx, requestsAtOnce, r.disk.allRuns(r.series), func(ctx context.Context, run placedRun) error {
		extents, err := readList(ctx, r.archive, run.series, run.Outline, parseOutline)
		mu.Lock()
		defer mu.Unlock()
		extents, union = append(extents, union...), nil
		slices.SortFunc(extents, func(a, b scstore.Extent) int { return cmp.Compare(a.First, b.First) })
		for _, e := range extents {
			if e = e.Clamp(r.blocks()); e.Count > 0 {
				union.add(e)
			}
		}
		return err
	})
	return union, err
}
