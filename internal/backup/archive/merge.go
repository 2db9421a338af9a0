package archive

import (
	"context"
	"fmt"
	"slices"

	"scstore"
)

const (
	// A pack is retired when less than this part of it is needed. So a merge sends at most half as much as was overwritten in it.
	sparseShare = 3
	// Packs with fewer than smallBlocks are retired when a run would have more than maxSmallPacks of them.
	smallBlocks   = 64
	maxSmallPacks = 32
	// indexBlocks is the weight of a run without blocks.
	indexBlocks = 3
)

var wholeDisk = scstore.Extent{Count: maxBlocks}

// merge is the plan for a new run, which replaces the newest runs of the parent.
//
// It rewrites their index, but not their blocks. Only the last blocks of packs that are mostly overwritten, tiny or damaged
// are sent again, from the volume. So packs become free without anybody downloading or changing one.
type merge struct {
	merged    []openRun
	inherited []packInfo
	retired   map[PackID]bool
	// againBlocks are sent again from retired packs.
	againBlocks uint64
}

// runsToKeep returns how many of the oldest runs stay as they are. Each is about twice as heavy as all above it together,
// so there are few, and an entry is rewritten only a logarithmic number of times.
func runsToKeep(runs []Run, newBlocks uint64) int {
	n := len(runs)
	for above := newBlocks + indexBlocks; n > 0 && (n >= MaxRuns || runs[n-1].Weight < 2*above); n-- {
		above += runs[n-1].Weight
	}
	return n
}

// planMerge reads the index of the runs that a new one replaces. Errors: a *DamageError; those of the store and the source.
func (w *Writer) planMerge(ctx context.Context, runs []Run, source Source) (m merge, err error) {
	old := place(w.o.Series, runs)
	if len(old) == 0 {
		return m, nil
	}
	packs := make([][]packInfo, len(old))
	reads := []func(context.Context) error{func(ctx context.Context) (err error) {
		m.merged, err = w.archive.openRuns(ctx, old)
		return err
	}}
	for i, r := range old {
		reads = append(reads, func(ctx context.Context) (err error) {
			packs[i], err = w.archive.packsOf(ctx, r)
			return err
		})
	}
	if err := together(ctx, reads...); err != nil {
		return m, err
	}
	needed := map[PackID]uint64{}
	if err := w.pieces(ctx, &m, source).each(func(p piece) error {
		needed[p.Frame.Pack] += p.Count
		return nil
	}); err != nil {
		return m, err
	}
	m.inherited = slices.DeleteFunc(slices.Concat(packs...), func(p packInfo) bool { return p.Content.Offset > 0 || needed[p.Content.Pack] == 0 })
	m.retire(needed, func(p PackID) bool { return w.isDamaged(w.o.Series, p) })
	return m, nil
}

// retire chooses the packs that the new run does without.
func (m *merge) retire(needed map[PackID]uint64, damaged func(PackID) bool) {
	small := 0
	for _, p := range m.inherited {
		if p.Blocks < smallBlocks {
			small++
		}
	}
	m.retired = map[PackID]bool{}
	m.inherited = slices.DeleteFunc(m.inherited, func(p packInfo) bool {
		id := p.Content.Pack
		if needed[id]*sparseShare < uint64(p.Blocks) || small > maxSmallPacks && p.Blocks < smallBlocks || damaged(id) {
			m.retired[id], m.againBlocks = true, m.againBlocks+needed[id]
		}
		return m.retired[id]
	})
}

// pieces returns the content of the new run.
func (w *Writer) pieces(ctx context.Context, m *merge, source Source) cursor {
	next := overlay(changesOf(ctx, source), w.archive.scanAll(ctx, m.merged, wholeDisk))
	return func() (piece, error) {
		p, err := next()
		if m.retired[p.Frame.Pack] {
			p = piece{Extent: p.Extent, fresh: true}
		}
		return p, err
	}
}

// changesOf returns the changes of a source as pieces.
func changesOf(ctx context.Context, source Source) cursor {
	var list []scstore.Piece
	var order ascending
	return func() (_ piece, err error) {
		if len(list) == 0 {
			if list, err = source.Changes(ctx, order.end); err != nil || len(list) == 0 {
				return piece{}, err
			}
		}
		p := list[0]
		if list = list[1:]; !order.next(p.Extent) {
			return piece{}, fmt.Errorf("the changes of a volume are out of order at block %d: %w", p.First, scstore.ErrInvalid)
		}
		return piece{Extent: p.Extent, fresh: p.State != scstore.PieceHole}, nil
	}
}

// countChanges returns the blocks of a source that have to be read, and whether it has any change.
func countChanges(ctx context.Context, source Source) (blocks uint64, changed bool, err error) {
	err = changesOf(ctx, source).each(func(p piece) error {
		if changed = true; p.fresh {
			blocks += p.Count
		}
		return nil
	})
	return blocks, changed, err
}
