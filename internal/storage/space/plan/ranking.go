package plan

import (
	"math"
	"slices"

	"scstore"
)

// never is the rank of data that no holding frees.
const never = math.MaxInt

// ranking says for each part of the tables which of some holdings frees it, if they go one after the other. The rank
// of a holding is its index.
type ranking struct {
	holdings int
	tables   map[scstore.VolumeID][]rankedTable
}

// rankedTable has three entries for each moment of a table.
type rankedTable struct {
	Table
	keepers [][]int // the ranks of the holdings that keep it
	ends    []int   // the highest of these, or never if something else keeps it too
	deleted []int   // the lowest rank that deletes the blocks which came with it; a further entry is for later blocks
}

// claim is a reason to keep a position.
type claim struct {
	Ref
	keeper Kind
}

func newRanking(ordered []Holding, tables []Table) ranking {
	keeps, deletes := map[claim][]int{}, map[Ref]int{}
	for rank, h := range slices.Backward(ordered) {
		for _, ref := range h.Keeps {
			c := claim{ref, h.Kind.keeper()}
			keeps[c] = append(keeps[c], rank)
		}
		for _, ref := range h.Deletes {
			deletes[ref] = rank
		}
	}
	r := ranking{len(ordered), map[scstore.VolumeID][]rankedTable{}}
	for _, t := range tables {
		r.tables[t.Volume] = append(r.tables[t.Volume], rankTable(t, keeps, deletes))
	}
	return r
}

func rankTable(t Table, keeps map[claim][]int, deletes map[Ref]int) rankedTable {
	deletedBy := func(at scstore.Position) int {
		if rank, ok := deletes[Ref{t.Volume, at}]; ok {
			return rank
		}
		return never
	}
	ranked, whole := rankedTable{Table: t}, deletedBy(scstore.Position{})
	deleted := whole
	for _, m := range t.Versions {
		var ranks []int
		for _, kind := range m.Keepers {
			holders := keeps[claim{Ref{t.Volume, m.At}, kind}]
			if len(holders) == 0 {
				holders = []int{never}
			}
			ranks = append(ranks, holders...)
		}
		deleted = min(deleted, deletedBy(m.At))
		ranked.keepers = append(ranked.keepers, ranks)
		ranked.ends = append(ranked.ends, slices.Max(ranks))
		ranked.deleted = append(ranked.deleted, deleted)
	}
	ranked.deleted = append(ranked.deleted, whole)
	return ranked
}

// unkept returns the rank after which nothing keeps a part.
func (t rankedTable) unkept(p Part) int {
	if p.Live || p.From == p.To {
		return never
	}
	return slices.Max(t.ends[p.From:p.To])
}

// share is the effect of one holding, after all earlier ones have gone.
type share struct {
	bytes   int64
	ends    []Ref
	helpers map[int]bool // the ranks of the holdings without which it would have less effect
}

// shares returns the share of each holding.
func (r ranking) shares() []share {
	shares := make([]share, r.holdings)
	for i := range shares {
		shares[i].helpers = map[int]bool{}
	}
	for _, tables := range r.tables {
		for _, t := range tables {
			t.addTo(shares)
		}
	}
	return shares
}

func (t rankedTable) addTo(shares []share) {
	ended := make([]bool, len(t.Versions))
	for _, p := range t.Parts {
		rank := t.unkept(p)
		if deleted := t.deleted[p.From]; deleted != never && deleted <= rank {
			shares[deleted].bytes += p.Bytes
		} else if rank != never {
			shares[rank].bytes += p.Bytes
			for i := p.From; i < p.To; i++ {
				shares[rank].helpers[t.ends[i]] = true
				ended[i] = true
			}
		}
	}
	for i, m := range t.Versions {
		if !ended[i] {
			continue
		}
		last := &shares[t.ends[i]]
		last.ends = append(last.ends, Ref{t.Volume, m.At})
		for _, keeper := range t.keepers[i] {
			last.helpers[keeper] = true
		}
	}
}

// shownBytes returns the data that the positions of a holding show, as far as all holdings together can free them.
func (r ranking) shownBytes(h Holding) (sum int64) {
	counted := map[scstore.VolumeID]bool{}
	for _, ref := range h.Keeps {
		if counted[ref.Volume] {
			continue
		}
		counted[ref.Volume] = true
		kept := func(m Version) bool { return slices.Contains(h.Keeps, Ref{ref.Volume, m.At}) }
		for _, t := range r.tables[ref.Volume] {
			for _, p := range t.Parts {
				if t.unkept(p) != never && slices.ContainsFunc(t.Versions[p.From:p.To], kept) {
					sum += p.Bytes
				}
			}
		}
	}
	return sum
}
