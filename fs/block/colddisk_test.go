package block

import (
	"bytes"
	"sync"
	"testing"
	"testing/synctest"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/fs/block/disk/crashdisk"
)

// coldDisk knows which pages are in memory: those that were written, read or requested since forget, and not dropped.
type coldDisk struct {
	disk.FS
	mu             sync.Mutex
	cached         map[coldPage]bool // nil: all pages are
	waits, fetched int               // reads that have waited for the device, and pages that hints have read
	requests       int               // hints for which the device had to read
	created        int               // files
	stalled        chan struct{}     // loads wait until it is closed; may be nil
}

type coldPage struct {
	file *coldFile
	page int64
}

type coldFile struct {
	disk.File
	disk *coldDisk
}

// openCold opens a store with segments of 16 MiB on a coldDisk, in a bubble of synctest.
func openCold(t *testing.T, o Options) (*Store, *coldDisk) {
	t.Helper()
	d := &coldDisk{FS: crashdisk.New(crashdisk.Options{Seed: 1})}
	o.FS, o.SegmentSlots, o.ReserveBytes, o.index = d, 8*regionSlots, 1<<20, &memoryIndex{}
	s, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.abandon)
	return s, d
}

// forget empties the memory, once the store is at rest.
func (d *coldDisk) forget() {
	synctest.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cached, d.waits, d.fetched, d.requests = map[coldPage]bool{}, 0, 0, 0
}

// stallLoads makes loads wait until resume is called.
func (d *coldDisk) stallLoads() (resume func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	stalled := make(chan struct{})
	d.stalled = stalled
	return func() { close(stalled) }
}

// pages returns how many are in memory.
func (d *coldDisk) pages() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.cached)
}

func (d *coldDisk) Create(name string) (disk.File, error) {
	d.mu.Lock()
	d.created++
	d.mu.Unlock()
	f, err := d.FS.Create(name)
	return &coldFile{f, d}, err
}

// lacks returns how many pages of a range are not in memory. With load they are afterwards. coldDisk.mu is held.
func (f *coldFile) lacks(off, length int64, load bool) (pages int) {
	for page := off / disk.PageSize; f.disk.cached != nil && page*disk.PageSize < off+length; page++ {
		if key := (coldPage{f, page}); !f.disk.cached[key] {
			pages++
			if load {
				f.disk.cached[key] = true
			}
		}
	}
	return pages
}

func (f *coldFile) WriteAt(p []byte, off int64) (int, error) {
	f.disk.mu.Lock()
	f.lacks(off, int64(len(p)), true)
	f.disk.mu.Unlock()
	return f.File.WriteAt(p, off)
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

func (f *coldFile) fetch(off, length int64) (pages int) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	pages = f.lacks(off, length, true)
	f.disk.fetched += pages
	f.disk.requests += min(pages, 1)
	return pages
}

func (f *coldFile) Prefetch(off, length int64) { f.fetch(off, length) }

func (f *coldFile) Load(off, length int64) (brought bool, err error) {
	f.disk.mu.Lock()
	stalled := f.disk.stalled
	f.disk.mu.Unlock()
	if stalled != nil {
		<-stalled
	}
	return f.fetch(off, length) > 0, nil
}

func (f *coldFile) Drop(off, length int64) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	for page := off / disk.PageSize; page*disk.PageSize < off+length; page++ {
		delete(f.disk.cached, coldPage{f, page})
	}
}

// runOfVersion returns a version of some blocks.
func runOfVersion(first, count, version uint64) []byte {
	p := make([]byte, count*scstore.BlockSize)
	for i := range count {
		fillBlock(p[i*scstore.BlockSize:][:scstore.BlockSize], first+i, version)
	}
	return p
}

// writeRun writes a version of some blocks, in requests of up to 1 MiB. The store comes to rest after each.
func writeRun(t *testing.T, tab *Table, first, count, version uint64) {
	t.Helper()
	for end := first + count; first < end; first += 256 {
		if err := tab.WriteBlocks(scstore.BlockIndex(first), runOfVersion(first, min(end-first, 256), version)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
	}
}

// readStream expects a version of some blocks, in requests of 256 KiB. The store comes to rest after each.
func readStream(t *testing.T, tab *Table, first, count, version uint64) {
	t.Helper()
	const request = 64
	p := make([]byte, request*scstore.BlockSize)
	for end := first + count; first < end; first += request {
		_, _, err := tab.ReadBlocks(scstore.BlockIndex(first), p, nil, false)
		if err != nil || !bytes.Equal(p, runOfVersion(first, request, version)) {
			t.Fatalf("the blocks from %d on are not those of version %d: %v", first, version, err)
		}
		synctest.Wait()
	}
}
