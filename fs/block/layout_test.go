package block

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"scstore"
)

// Whatever runs a root lists, a lookup meets those that have its address in the root's order.
func TestArrange_KeepsTheOrderOfRunsThatOverlap(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		runs := make([]*run, rng.IntN(30))
		for i := range runs {
			first := rng.Uint64N(100)
			runs[i] = &run{id: uint32(i), addresses: blocksOf(1, first, first+1+rng.Uint64N(1+rng.Uint64N(40)))}
		}
		l := arrange(runs)
		for _, l := range []*layout{l, arrange(l.runs())} {
			for block := range uint64(140) {
				within := blocksOf(1, block, block+1)
				want := slices.DeleteFunc(slices.Clone(runs), func(r *run) bool { return !r.addresses.overlaps(within) })
				if got := slices.Collect(l.over(&within)); !slices.Equal(got, want) {
					t.Fatalf("seed %d, block %d: %d runs, want %d in the root's order", seed, block, len(got), len(want))
				}
			}
		}
	}
}

// scatter gives a table remote blocks at random places, which cost entries and no slots.
func scatter(t testing.TB, tab *Table, rng *rand.Rand, n int) {
	t.Helper()
	for range n {
		first := scstore.BlockIndex(rng.Int64N(tab.SizeBytes() / scstore.BlockSize))
		if err := tab.MarkRemote([]scstore.Extent{{First: first, Count: 1}}, scstore.Tag{}); err != nil {
			t.Fatal(err)
		}
	}
}

// With ten times the map, no checkpoint writes much more, and a lookup has few more runs to search.
//
//test:slow
func TestCheckpoint_CostsWhatHasChanged(t *testing.T) {
	const changes = 2000
	d, rng := newThinDisk(256<<20), rand.New(rand.NewPCG(1, 1))
	s := openThin(t, d)
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 1 << 40})
	worst, runs := 0.0, 0
	for range 250 {
		before := testutil.ToFloat64(s.metrics.mapBytes)
		scatter(t, tab, rng, changes)
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		worst = max(worst, testutil.ToFloat64(s.metrics.mapBytes)-before)
		one := blocksOf(tab.no, 1<<27, 1<<27+1)
		s.mapMu.RLock()
		runs = max(runs, len(slices.Collect(s.layout.over(&one))))
		s.mapMu.RUnlock()
	}
	size := float64(s.Stats().MapBytes)
	if total := testutil.ToFloat64(s.metrics.mapBytes); worst > size/3 || total > 16*size || runs > 16 {
		t.Errorf("for a map of %.0f bytes, %.0f were written, %.0f by one checkpoint; a lookup had %d runs", size, total, worst, runs)
	}
	if err := s.Delete(tab.id); err != nil {
		t.Fatal(err)
	}
	if err := s.Recount(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range 100 {
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	if left := s.Stats().MapBytes; left > int64(size)/20 {
		t.Errorf("%d bytes of the map are left of a removed volume", left)
	}
}
