package block

import (
	"sync"
	"sync/atomic"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

// Zeros ahead of the log make flushes cheaper, because these need not allocate. A fill without
// flushes does not pay for them.
func TestPool_WritesZerosForThoseWhoFlush(t *testing.T) {
	const segments, slots = 16, 1024
	for name, c := range map[string]struct {
		flushEvery  uint64
		least, most int // percent of the writes that find their place written before
	}{"a fill": {segments * slots, 0, 25}, "a database": {1, 95, 100}, "a file system": {12, 60, 100}} {
		t.Run(name, func(t *testing.T) {
			d := crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 256 << 20})
			var mu sync.Mutex
			zeroedTo, writes, prepared := map[string]int64{}, 0, 0
			d.Fail(func(o crashdisk.Op) error {
				mu.Lock()
				defer mu.Unlock()
				switch {
				case o.Kind != crashdisk.Write:
				case o.Len == int64(len(zeros)): // hardly any group has this length
					zeroedTo[o.Name] = o.Off + o.Len
				case o.Off < zeroedTo[o.Name]:
					prepared++
					fallthrough
				default:
					writes++
				}
				return nil
			})
			s, err := Open(t.Context(), Options{FS: d, SegmentSlots: slots, ReserveBytes: 1 << 20, index: &memoryIndex{}})
			if err != nil {
				t.Fatal(err)
			}
			tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 2 * segments * slots * scstore.BlockSize})
			for n := uint64(1); n <= segments*slots; n++ {
				s.pool.has(spareTarget) // the filler is never behind
				if writeVersion(t, tab, 2*n-1, 1); n%c.flushEvery != 0 {
					continue
				}
				if err := s.Sync(); err != nil {
					t.Fatal(err)
				}
			}
			s.abandon()
			if got := 100 * prepared / writes; got < c.least || got > c.most {
				t.Errorf("%d %% of the writes found zeros, want %d to %d", got, c.least, c.most)
			}
		})
	}
}

// The spares of an earlier run are recycled, although nothing was ever written to most of them.
func TestPool_RecyclesAFileWithoutAssumingItsZeros(t *testing.T) {
	d := crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 256 << 20})
	o := Options{FS: d, SegmentSlots: 1024, ReserveBytes: 1 << 20, index: &memoryIndex{}}
	s, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	s.pool.has(spareTarget)
	s.abandon()
	if s, err = Open(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	defer s.abandon()
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 1 << 20})
	s.pool.has(spareTarget)
	var zeroed atomic.Bool
	d.Fail(func(o crashdisk.Op) error {
		if o.Kind == crashdisk.Write && o.Len == int64(len(zeros)) {
			zeroed.Store(true)
		}
		return nil
	})
	for n := range uint64(2 * smallSyncs) {
		writeVersion(t, tab, n, 1)
		if err := s.Sync(); err != nil {
			t.Fatal(err)
		}
	}
	if !zeroed.Load() {
		t.Error("after a restart, the log writes no zeros ahead of small flushes")
	}
}
