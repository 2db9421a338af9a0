package block

import (
	"bytes"
	"testing"
	"time"

	"scstore"
)

// countVersions has a run's scan count the entries that a lookup of one block is shown.
func countVersions(t *testing.T, s *Store, tab *Table, block uint64, top uint32) (shown, runs int) {
	t.Helper()
	s.ckptMu.Lock() // a checkpoint in the background would replace the runs
	defer s.ckptMu.Unlock()
	for _, r := range s.layout.runs() {
		if _, err := s.scan(r, tab.no, block, block+1, top, false, func(entry) verdict {
			shown++
			return scanBeyond
		}); err != nil {
			t.Fatal(err)
		}
	}
	return shown, len(s.layout.runs())
}

// Each mark shows the right version of a block that has more versions than fit on a page of
// the map, and a lookup finds its version directly, at the head and at every mark.
func TestMark_AThousandVersionsOfABlock(t *testing.T) {
	const versions = 1200
	s, tab, d, index := newMarked(t)
	for n := range versions {
		for _, b := range []uint64{3, 5, 40} {
			if b != 40 || n%7 == 0 {
				writeVersion(t, tab, b, uint64(n)+1)
			}
		}
		mustMark(t, tab, numberedTag(n))
	}
	check := func(when string, gone func(n int) bool) {
		t.Helper()
		for n := 0; n < versions; n += 13 {
			if gone(n) {
				continue
			}
			pin, err := tab.At(numberedTag(n))
			if err != nil {
				t.Fatal(err)
			}
			got := readAll(t, pin)
			pin.Release()
			want := make([]byte, len(got))
			for b, v := range map[uint64]uint64{3: uint64(n) + 1, 5: uint64(n) + 1, 40: uint64(n/7*7) + 1} {
				fillBlock(want[b*scstore.BlockSize:(b+1)*scstore.BlockSize], b, v)
			}
			if !bytes.Equal(got, want) {
				t.Fatalf("%s: mark %d shows something else", when, n)
			}
		}
		wantVersion(t, tab, 3, versions)
		wantVersion(t, tab, 5, versions)
	}
	none := func(int) bool { return false }
	check("before a checkpoint", none)
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	check("after a checkpoint", none)
	for _, top := range []uint32{headGen, 0, 7, versions / 2, versions - 1} {
		if n, runs := countVersions(t, s, tab, 5, top); n > runs {
			t.Errorf("a lookup of generation %d is shown %d versions in %d runs", top, n, runs)
		}
	}
	rollLog(t, tab, 63, 1)
	cleanAll(t, s)
	check("after the cleaner", none)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openTest(t, d, index)
	defer s.Close()
	tab, err := s.Table(testID(1))
	if err != nil {
		t.Fatal(err)
	}
	check("after a restart", none)
	odd := func(n int) bool { return n%2 == 1 }
	for n := range versions {
		if odd(n) {
			if err := tab.Unmark(numberedTag(n)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := s.checkpointMode(true, false); err != nil {
		t.Fatal(err)
	}
	check("with half of the marks", odd)
	if err := tab.Rollback(numberedTag(600)); err != nil {
		t.Fatal(err)
	}
	wantVersion(t, tab, 3, 601)
	wantVersion(t, tab, 5, 601)
}

// The generations that a lookup goes through in the memtable are few, however many marks
// were made since the last checkpoint.
func TestMark_ManyGenerationsHaveACheckpointMergeThem(t *testing.T) {
	s, tab, _, _ := newMarked(t)
	defer s.Close()
	for n := range maxLayers + 2 {
		writeVersion(t, tab, 1, uint64(n)+1)
		mustMark(t, tab, numberedTag(n))
	}
	layers := func() int {
		s.mapMu.RLock()
		defer s.mapMu.RUnlock()
		return len(s.mem.gens[tab.no])
	}
	for layers() > maxLayers { // the checkpoint is taken in the background
		time.Sleep(time.Millisecond)
	}
}
