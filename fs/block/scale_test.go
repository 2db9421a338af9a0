package block

import (
	"fmt"
	"sync/atomic"
	"testing"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/fs/block/disk/crashdisk"
	"scstore/internal/testkit"
)

// countedDisk counts the reads of files.
type countedDisk struct {
	disk.FS
	reads *atomic.Int64
}

type countedFile struct {
	disk.File
	reads *atomic.Int64
}

func (d countedDisk) Open(name string) (disk.File, error) {
	f, err := d.FS.Open(name)
	return countedFile{f, d.reads}, err
}

func (f countedFile) ReadAt(p []byte, off int64) (int, error) {
	f.reads.Add(1)
	return f.File.ReadAt(p, off)
}

// A start reads both halves of each note once.
func TestStart_ReadsEachNoteOnce(t *testing.T) {
	reads := func(notes uint64) int64 {
		d, index := crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{}
		s := openTest(t, d, index)
		for n := range notes {
			mustNote(t, s, testID(n+1), []byte("first"))
			mustNote(t, s, testID(n+1), []byte("second"))
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		counted := countedDisk{d, new(atomic.Int64)}
		s, err := Open(t.Context(), Options{FS: counted, IndexDir: "-", index: index, SegmentSlots: 1024})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.abandon)
		if got := len(notesOf(t, s)); got != int(notes) {
			t.Fatalf("%d notes, want %d", got, notes)
		}
		return counted.reads.Load()
	}
	const more = 200
	if few, many := reads(10), reads(10+more); many-few > 2*more+more/10 {
		t.Errorf("%d reads with 10 notes, and %d with %d more; want 2 for each", few, many, more)
	}
}

// The cleaner looks at every volume. So it does not run for each small one that is deleted, but for
// as many as fill a segment.
func TestDelete_ManySmallVolumesShareAPassOfTheCleaner(t *testing.T) {
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{})
	t.Cleanup(s.abandon)
	passes := func() uint64 {
		s.cleaner.passes.mu.Lock()
		defer s.cleaner.passes.mu.Unlock()
		return s.cleaner.passes.begun
	}
	blocks := uint64(s.segmentBytes()) / scstore.BlockSize
	remove := func(volumes, each uint64) {
		t.Helper()
		for n := range volumes {
			tab := mustCreate(t, s, CreateOptions{ID: testID(n + 1), SizeBytes: s.segmentBytes()})
			if err := tab.WriteBlocks(0, make([]byte, each*scstore.BlockSize)); err != nil {
				t.Fatal(err)
			}
			if err := s.Delete(testID(n + 1)); err != nil {
				t.Fatal(err)
			}
		}
	}
	remove(20, 1)
	if n := passes(); n != 0 {
		t.Errorf("%d passes for 20 volumes of one block", n)
	}
	remove(4, blocks/4)
	testkit.Eventually(t, fmt.Sprintf("a pass for %d blocks", blocks), func() bool { return passes() > 0 })
}
