package block

import (
	"cmp"
	"slices"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

func TestHoldings_CountEachVersionOnceWithTheMomentsThatShowIt(t *testing.T) {
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{})
	defer s.Close()
	other := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 64 * scstore.BlockSize})
	tab := mustCreate(t, s, CreateOptions{ID: testID(2), SizeBytes: 64 * scstore.BlockSize})
	write := func(first, end uint64) {
		for b := first; b < end; b++ {
			writeVersion(t, tab, b, 1)
			writeVersion(t, other, b, 1)
		}
	}
	write(0, 10)
	mustMark(t, tab, testTag(1))
	write(0, 3)
	if err := s.Checkpoint(); err != nil { // the rest is in the memtable
		t.Fatal(err)
	}
	mustMark(t, tab, testTag(2))
	write(2, 4)
	if err := tab.ZeroBlocks(scstore.Extent{First: 9, Count: 1}, true); err != nil {
		t.Fatal(err)
	}
	h, err := tab.Holdings(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	slices.SortFunc(h.Parts, func(a, b Holding) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To), cmp.Compare(a.Bytes, b.Bytes))
	})
	const block = scstore.BlockSize
	want := []Holding{
		{0, 1, false, 3 * block}, {0, 2, false, 2 * block}, {0, 2, true, 5 * block},
		{1, 2, false, block}, {1, 2, true, 2 * block}, {2, 2, true, 2 * block},
	}
	if !slices.Equal(h.Parts, want) || len(h.Moments) != 2 || h.Moments[1].Tags[0] != testTag(2) {
		t.Errorf("got %+v, want %+v", h, want)
	}
}
