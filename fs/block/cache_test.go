package block

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

func TestCache_KeepsNoPagesOfWhatIsGone(t *testing.T) {
	const blocks = 1024
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{})
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
	want := make([]byte, tab.SizeBytes())
	var first int
	for version := range uint64(8) {
		for _, b := range rand.New(rand.NewPCG(1, version)).Perm(blocks) {
			writeVersion(t, tab, uint64(b), version+1)
			fillBlock(want[b*scstore.BlockSize:][:scstore.BlockSize], uint64(b), version+1)
		}
		if _, err := s.GC(t.Context()); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(readAll(t, tab), want) {
			t.Fatalf("version %d is read wrongly", version+1)
		}
		if version == 0 {
			first = s.cache.pages()
		}
	}
	if last := s.cache.pages(); last > 2*first {
		t.Errorf("the cache had %d pages for this volume, and has %d after it was overwritten", first, last)
	}
}
