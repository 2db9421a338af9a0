package block

import (
	"bytes"
	"errors"
	"flag"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"scstore"
)

var ageingBytes = flag.Int64("ageing.bytes", 1<<30, "size of the disk that ages")

// openThin opens a store with as many segments, and as large a reserve, as one on 16 GiB has.
func openThin(t testing.TB, d *thinDisk) *Store {
	t.Helper()
	capacity := d.capacity.Load()
	s, err := Open(t.Context(), Options{
		FS: d, SegmentSlots: int(max(capacity/1024/scstore.BlockSize, minSlots)), ReserveBytes: uint64(capacity / 100), index: &memoryIndex{},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.abandon)
	return s
}

// filledVolume returns a volume that was written once, in order.
func filledVolume(t testing.TB, s *Store, blocks uint64) *Table {
	t.Helper()
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: int64(blocks) * scstore.BlockSize})
	p := bytes.Repeat(thinBlock, 256)
	for b := uint64(0); b < blocks; b += 256 {
		if err := tab.WriteBlocks(scstore.BlockIndex(b), p[:min(256, blocks-b)*scstore.BlockSize]); err != nil {
			t.Fatal(err)
		}
	}
	return tab
}

func overwrite(t testing.TB, tab *Table, writes uint64, pick func() uint64) {
	t.Helper()
	for n := range writes {
		if err := tab.WriteBlocks(scstore.BlockIndex(pick()), thinBlock); err != nil {
			t.Fatalf("write %d: %v; %+v", n, err, tab.store.Stats())
		}
	}
}

// Three quarters of a disk are live and overwritten at random. Theory allows no less than 2.2 bytes
// for each byte if the writes are uniform, on a disk without any overhead.
//
//test:slow
func TestAgeing_WritesFewBytesForEachByte(t *testing.T) {
	blocks := uint64(*ageingBytes) / 4 * 3 / scstore.BlockSize
	for name, c := range map[string]struct {
		hotPercent int
		most       float64
	}{"uniform": {0, 3.1}, "skewed": {90, 2.2}} {
		t.Run(name, func(t *testing.T) {
			d, rng := newThinDisk(*ageingBytes), rand.New(rand.NewPCG(1, 1))
			s := openThin(t, d)
			tab := filledVolume(t, s, blocks)
			pick := func() uint64 {
				switch {
				case c.hotPercent == 0:
					return rng.Uint64N(blocks)
				case rng.IntN(100) < c.hotPercent:
					return rng.Uint64N(blocks / 10)
				}
				return blocks/10 + rng.Uint64N(blocks-blocks/10)
			}
			overwrite(t, tab, blocks*3/2, pick)
			device, mapped, checkpoints := d.written.Load(), testutil.ToFloat64(s.metrics.mapBytes), testutil.ToFloat64(s.metrics.checkpoints)
			overwrite(t, tab, blocks, pick)
			guest := float64(blocks * scstore.BlockSize)
			factor, mapFactor := float64(d.written.Load()-device)/guest, (testutil.ToFloat64(s.metrics.mapBytes)-mapped)/guest
			t.Logf("%.2f bytes for each byte, %.2f of them map; %.0f checkpoints; %+v", factor, mapFactor, testutil.ToFloat64(s.metrics.checkpoints)-checkpoints, s.Stats())
			if factor > c.most || mapFactor > factor/12 {
				t.Errorf("want at most %.1f, and a twelfth of that for the map", c.most)
			}
		})
	}
}

// A full store takes writes again when its file system has grown.
func TestSpace_AFileSystemThatGrowsIsUsed(t *testing.T) {
	const blocks = 8192
	d := newThinDisk(16 << 20)
	tab := mustCreate(t, openThin(t, d), CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
	refused := 0
	for b := scstore.BlockIndex(0); b < blocks; {
		switch err := tab.WriteBlocks(b, thinBlock); {
		case err == nil:
			b++
		case errors.Is(err, scstore.ErrNoSpace) && refused == 0:
			refused++
			d.capacity.Store(64 << 20)
		default:
			t.Fatalf("block %d: %v", b, err)
		}
	}
	if refused == 0 || !bytes.Equal(readAll(t, tab), bytes.Repeat(thinBlock, blocks)) {
		t.Errorf("the disk was never full, or the content differs")
	}
}
