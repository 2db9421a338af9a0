package block

import (
	"errors"
	"fmt"

	"scstore"
)

// Limits of one call of Status. At the first of them, it returns with an answer for the
// beginning of the extent.
const (
	MaxStatusPieces = resolveBlocks
	// maxStatusBlocks is how many blocks may be looked up. Of a run, no more than
	// resolveBlocks count, because longer ones take a single lookup.
	maxStatusBlocks = 16 * resolveBlocks
)

// walk calls fn with consecutive runs that cover blocks [first, end) of a view, until fn
// returns false. The blocks of a run were written in one generation and are stored
// consecutively. A zero loc means that the table does not know the run.
//
// The cost depends on the number of map entries in the range, not on its length. Where no
// source of the map begins or ends an entry for more than resolveBlocks blocks, one of them
// is looked up for all. Elsewhere resolveBlocks blocks are looked up at a time.
func (t *Table) walk(view uint32, first, end uint64, fn func(first, count uint64, gen uint32, at loc) bool) error {
	sc := scratches.Get().(*scratch)
	defer scratches.Put(sc)
	for first < end {
		n, resolved, err := t.alike(view, first, end, sc)
		if err != nil {
			return err
		}
		if resolved == 1 {
			if !fn(first, n, sc.gens[0], sc.locs[0]) {
				return nil
			}
			first += n
			continue
		}
		for i := 0; i < int(n); {
			run := sameRun(sc.locs[i:n])
			for j := 1; j < run; j++ {
				if sc.gens[i+j] != sc.gens[i] {
					run = j
				}
			}
			if !fn(first+uint64(i), uint64(run), sc.gens[i], sc.locs[i]) {
				return nil
			}
			i += run
		}
		first += n
	}
	return nil
}

// alike looks up the next n blocks from first on. If resolved is 1, sc has only the first
// one's location, which continues for all n. Otherwise sc has the location of each.
func (t *Table) alike(view uint32, first, end uint64, sc *scratch) (n, resolved uint64, err error) {
	s := t.store
	s.metrics.lookups.Inc()
	for range MaxMoves {
		var bound uint64
		if bound, err = s.boundary(t, first, end); err == nil {
			n = bound - first
			if resolved = 1; n <= resolveBlocks {
				n = min(end-first, resolveBlocks)
				resolved = n
			}
			_, err = s.resolve(t, view, first, sc.locs[:resolved], sc.gens[:resolved], false)
		}
		if !errors.Is(err, errMoved) {
			break
		}
	}
	return n, resolved, err
}

// boundary returns the first block after first, at most end, at which some source of the
// map begins or ends an entry of the table. Up to there, no view changes state. A boundary
// nearer than resolveBlocks may not be the first.
func (s *Store) boundary(t *Table, first, end uint64) (uint64, error) {
	near := func(from, count uint64) bool {
		if from > first {
			end = min(end, from)
			return false
		}
		end = min(end, from+count)
		return end-first > resolveBlocks
	}
	s.mapMu.RLock()
	for _, m := range [2]*memtable{s.mem, s.frozen} {
		if m == nil {
			continue
		}
		for _, gen := range m.gens[t.no] {
			m.layers[layerKey{t.no, gen}].scan(first, end, func(from, count uint64, _ loc) bool {
				near(from, count)
				return false // runs of a layer do not overlap: the first one has its boundary
			})
		}
	}
	l := s.layout
	s.mapMu.RUnlock()
	within := blocksOf(t.no, first, end)
	for r := range l.over(&within) {
		if end-first <= resolveBlocks {
			break
		}
		if _, err := s.scan(r, t.no, first, end, headGen, false, func(e entry) verdict {
			if !near(e.first, e.count) {
				return scanStop
			}
			return scanBeyond // other versions of the interval end where it does
		}); err != nil {
			return 0, err
		}
		within.to.block = end
	}
	return end, nil
}

// status appends pieces that cover the extent in order, as the view shows it. It stops at
// the limits above and then covers only the beginning. Adjacent pieces differ in state.
func (t *Table) status(view uint32, e scstore.Extent, dst []scstore.Piece) ([]scstore.Piece, error) {
	if err := t.check(e.First, e.Count); err != nil {
		return dst, err
	}
	if t.quarantined.Load() {
		return dst, t.quarantineError()
	}
	from, blocks := len(dst), uint64(0)
	err := t.walk(view, uint64(e.First), uint64(e.End()), func(first, count uint64, _ uint32, at loc) bool {
		if blocks >= maxStatusBlocks {
			return false
		}
		blocks += min(count, resolveBlocks)
		last := len(dst) - 1
		if state := at.state(); last < from || dst[last].State != state {
			if last-from+1 >= MaxStatusPieces {
				return false
			}
			dst = append(dst, scstore.Piece{First: scstore.BlockIndex(first), State: state})
			last++
		}
		dst[last].Count += count
		return true
	})
	if err != nil {
		return dst, fmt.Errorf("status of volume %s: %w", t.id, err)
	}
	return dst, nil
}

// state returns the state of the blocks at the location.
func (l loc) state() scstore.PieceState {
	switch {
	case l == 0:
		return scstore.PieceAbsent
	case l.isHole():
		return scstore.PieceHole
	case l.isRemote():
		return scstore.PieceRemote
	}
	return scstore.PieceData
}
