package block

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/fs/block/disk/crashdisk"
)

// coldDisk has no page in memory until it is read or prefetched.
type coldDisk struct {
	disk.FS
	mu             sync.Mutex
	cached         map[coldPage]bool // nil: all pages are
	waits, fetched int               // reads that have waited for the device, and pages that hints have read
}

type coldPage struct {
	file *coldFile
	page int64
}

type coldFile struct {
	disk.File
	disk *coldDisk
}

func (d *coldDisk) Create(name string) (disk.File, error) {
	f, err := d.FS.Create(name)
	return &coldFile{f, d}, err
}

// lacks returns how many pages of a range are not in memory. With load they are afterwards. coldDisk.mu is held.
func (f *coldFile) lacks(off, length int64, load bool) (pages int) {
	for page := off / disk.PageSize; f.disk.cached != nil && page*disk.PageSize < off+length; page++ {
		if key := (coldPage{f, page}); !f.disk.cached[key] {
			pages++
			f.disk.cached[key] = load
		}
	}
	return pages
}

func (f *coldFile) ReadAt(p []byte, off int64) (int, error) {
	f.disk.mu.Lock()
	f.disk.waits += min(f.lacks(off, int64(len(p)), true), 1)
	f.disk.mu.Unlock()
	return f.File.ReadAt(p, off)
}

func (f *coldFile) ReadNowAt(p []byte, off int64) (bool, error) {
	f.disk.mu.Lock()
	lacking := f.lacks(off, int64(len(p)), false)
	f.disk.mu.Unlock()
	if lacking > 0 {
		return false, nil
	}
	_, err := f.File.ReadAt(p, off)
	return err == nil, err
}

func (f *coldFile) Prefetch(off, length int64) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.disk.fetched += f.lacks(off, length, true)
}

func TestReadAhead_ServesStreamsAndLeavesRandomReadsAlone(t *testing.T) {
	const blocks = 4096
	rng := rand.New(rand.NewPCG(1, 1))
	for name, c := range map[string]struct {
		reads                int
		at                   func(n int) int
		maxWaits, maxFetched int
	}{
		"one stream":         {blocks, func(n int) int { return n }, 2 * minStreamBlocks, blocks + 64},
		"two streams":        {blocks, func(n int) int { return n/2 + n%2*blocks/2 }, 4 * minStreamBlocks, blocks + 64},
		"a short stream":     {64, func(n int) int { return n }, 2 * minStreamBlocks, (aheadFactor + 1) * 64},
		"random reads":       {512, func(int) int { return rng.IntN(blocks) }, 512, 64},
		"one block for ever": {512, func(int) int { return 7 }, 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &coldDisk{FS: crashdisk.New(crashdisk.Options{Seed: 1})}
				s, err := Open(t.Context(), Options{FS: d, SegmentSlots: testSlots, ReserveBytes: 1 << 20, index: &memoryIndex{}})
				if err != nil {
					t.Fatal(err)
				}
				defer s.abandon()
				tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
				for _, b := range rand.New(rand.NewPCG(2, 2)).Perm(blocks) {
					writeVersion(t, tab, uint64(b), 1)
				}
				synctest.Wait()
				d.cached = map[coldPage]bool{}
				p := make([]byte, scstore.BlockSize)
				for n := range c.reads {
					if _, _, err := tab.ReadBlocks(scstore.BlockIndex(c.at(n)), p, nil, false); err != nil {
						t.Fatal(err)
					}
					synctest.Wait()
				}
				if d.waits > c.maxWaits || d.fetched > c.maxFetched {
					t.Errorf("%d reads have waited, and hints have read %d pages; want at most %d and %d",
						d.waits, d.fetched, c.maxWaits, c.maxFetched)
				}
			})
		})
	}
}
