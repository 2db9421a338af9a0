package block

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

// requestsFor returns how many reads of files a sequential read of the table takes.
func requestsFor(t *testing.T, tab *Table) (requests int) {
	t.Helper()
	if err := tab.walk(headGen, 0, uint64(tab.SizeBytes())/scstore.BlockSize, func(_, _ uint64, _ uint32, at loc) bool {
		if at.stored() {
			requests++
		}
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return requests
}

func TestGC_PutsAScatteredVolumeInOrderOnAFullDisk(t *testing.T) {
	const blocks = 8192 // 32 MiB on a disk of 48
	d, index := crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 48 << 20}), &memoryIndex{}
	s := openTest(t, d, index)
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
	for _, b := range rand.New(rand.NewPCG(1, 1)).Perm(blocks) {
		writeVersion(t, tab, uint64(b), 1)
	}
	want := readAll(t, tab)
	var done []int64
	if _, err := s.GCWithProgress(t.Context(), func(n, total int64) {
		if done = append(done, n); n > total {
			t.Errorf("%d of %d bytes are done", n, total)
		}
	}); err != nil {
		t.Fatal(err)
	}
	if len(done) < 3 || !slices.IsSorted(done) || done[len(done)-1] < blocks*scstore.BlockSize {
		t.Errorf("progress %v", done)
	}
	if n := requestsFor(t, tab); n > blocks/32 {
		t.Errorf("%d requests for %d blocks", n, blocks)
	}
	copied := testutil.ToFloat64(s.metrics.copiedBytes)
	if _, err := s.GC(t.Context()); err != nil {
		t.Fatal(err)
	}
	if again := testutil.ToFloat64(s.metrics.copiedBytes) - copied; again > 2<<20 {
		t.Errorf("a second run copied %.0f bytes", again)
	}
	s.abandon()
	if got, want := s.Stats().Checkpoint, index.pointer.checkpoint; got != want {
		t.Errorf("checkpoint %d is said to be in force, the index has %d", got, want)
	}
	s, tab = reopen(t, d.Crash(rand.New(rand.NewPCG(1, 1))), index)
	if !bytes.Equal(readAll(t, tab), want) || len(s.Damage()) > 0 {
		t.Errorf("the content differs after a power loss, or is damaged: %+v", s.Damage())
	}
}

func TestClean_MakesHolesOfZeros(t *testing.T) {
	s, tab, _, _ := newMarked(t)
	defer s.Close()
	writeVersion(t, tab, 2, 1)
	if err := tab.WriteBlocks(3, make([]byte, 2*scstore.BlockSize)); err != nil {
		t.Fatal(err)
	}
	mustMark(t, tab, testTag(1))
	writeVersion(t, tab, 4, 2)
	rollLog(t, tab, 2, 2)
	cleanAll(t, s)
	pin, err := tab.At(testTag(1))
	if err != nil {
		t.Fatal(err)
	}
	defer pin.Release()
	pieces, err := pin.Status(scstore.Extent{First: 2, Count: 3}, nil)
	if err != nil || len(pieces) < 2 || pieces[0].Count != 1 || pieces[1].State == scstore.PieceData || pieces[len(pieces)-1].State == scstore.PieceData {
		t.Errorf("the mark shows %+v, %v; want one block of data, then zeros that take no space", pieces, err)
	}
	wantVersion(t, tab, 3, 0)
	wantVersion(t, tab, 4, 2)
}

// stuckStore returns a disk as release 0.3 could leave it: half of it is garbage, the map is one
// large run, and there are only a few spare files and no free space.
func stuckStore(t *testing.T, spares int) (*crashdisk.Disk, *memoryIndex) {
	t.Helper()
	d, index := crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 64 << 20}), &memoryIndex{}
	s, err := Open(t.Context(), Options{FS: d, SegmentSlots: testSlots, ReserveBytes: 1 << 20, index: index, runEntries: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	addBallast(t, s, ballastExtents)
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 4096 * scstore.BlockSize})
	rng := rand.New(rand.NewPCG(1, 1))
	for _, b := range append(rng.Perm(4096), rng.Perm(4096)...) {
		writeVersion(t, tab, uint64(b), 1)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openTest(t, d, index) // to learn which files are spare
	s.abandon()
	names, err := d.List()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if id, ok := parseSegmentName(name); ok && s.segments[id] == nil {
			if spares--; spares < 0 {
				err = errors.Join(err, d.Remove(name))
			}
		}
	}
	if err = errors.Join(err, d.SyncDir()); err != nil {
		t.Fatal(err)
	}
	d = d.Kill()
	growDisk(t, d, 0)
	return d, index
}

// growDisk gives the disk so much free space beyond the reserve.
func growDisk(t *testing.T, d *crashdisk.Disk, bytes int64) {
	t.Helper()
	u, err := d.Usage()
	if err != nil {
		t.Fatal(err)
	}
	d.SetCapacity(int64(u.TotalBytes-u.FreeBytes) + 1<<20 + bytes)
}

func TestOpen_AStoreThatIsStuckGetsOut(t *testing.T) {
	for _, spares := range []int{3, 0} {
		d, index := stuckStore(t, spares)
		if spares == 0 {
			_, err := Open(t.Context(), Options{FS: d, SegmentSlots: testSlots, ReserveBytes: 1 << 20, index: index})
			hinted, ok := errors.AsType[*scstore.HintError](err)
			if !errors.Is(err, scstore.ErrNoSpace) || !ok {
				t.Fatalf("without any space: got %v, want ErrNoSpace with a hint", err)
			}
			told := regexp.MustCompile(`add (\d+) MiB`).FindStringSubmatch(hinted.Hint)
			if told == nil {
				t.Fatalf("the hint is %q", hinted.Hint)
			}
			mib, _ := strconv.ParseInt(told[1], 10, 64)
			growDisk(t, d, mib<<20)
		}
		s, tab := reopen(t, d, index)
		for b := range uint64(4096) {
			wantVersion(t, tab, b, 1)
			writeVersion(t, tab, b, 2)
		}
		s.mapMu.RLock()
		parts := len(s.layout.parts)
		s.mapMu.RUnlock()
		if parts < 2 {
			t.Errorf("with %d spares: the large run was not divided", spares)
		}
	}
}
