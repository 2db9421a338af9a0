package block

import (
	"bytes"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/fs/block/disk"
)

// thinBlock is the only content that guests of a thinDisk write.
var thinBlock = bytes.Repeat([]byte{0x5a}, scstore.BlockSize)

// thinDisk is a file system in memory that does not store pages equal to thinBlock, so that it can
// be gigabytes large. It counts the pages that syncs write to its device.
type thinDisk struct {
	capacity atomic.Int64
	written  atomic.Int64 // bytes

	mu    sync.Mutex
	files map[string]*thinFile
}

func newThinDisk(capacity int64) *thinDisk {
	d := &thinDisk{files: map[string]*thinFile{}}
	d.capacity.Store(capacity)
	return d
}

func (d *thinDisk) Create(name string) (disk.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files[name] = &thinFile{disk: d}
	return d.files[name], nil
}

func (d *thinDisk) Open(name string) (disk.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if f := d.files[name]; f != nil {
		return f, nil
	}
	return nil, fs.ErrNotExist
}

func (d *thinDisk) Rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files[to] = d.files[from]
	delete(d.files, from)
	return nil
}

func (d *thinDisk) Remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.files, name)
	return nil
}

func (d *thinDisk) List() ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.files)), nil
}

func (*thinDisk) SyncDir() error { return nil }

func (d *thinDisk) Usage() (disk.Usage, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	free := d.capacity.Load()
	for _, f := range d.files {
		free -= f.size.Load()
	}
	return disk.Usage{TotalBytes: uint64(d.capacity.Load()), FreeBytes: uint64(max(free, 0))}, nil
}

// thinFile is read and written in whole pages.
type thinFile struct {
	disk *thinDisk
	size atomic.Int64

	mu    sync.Mutex
	pages [][]byte // nil: zeros
	dirty []bool
}

func (f *thinFile) grow(length int64) {
	if more := int(length/disk.PageSize) - len(f.pages); more > 0 {
		f.pages, f.dirty = append(f.pages, make([][]byte, more)...), append(f.dirty, make([]bool, more)...)
		f.size.Store(length)
	}
}

func (f *thinFile) WriteAt(p []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.grow(off + int64(len(p)))
	i := off / disk.PageSize
	for page := range slices.Chunk(p, disk.PageSize) {
		switch _, zeros := scstore.LeadingBlocks(page); {
		case zeros:
			f.pages[i] = nil
		case bytes.Equal(page, thinBlock):
			f.pages[i] = thinBlock
		default:
			f.pages[i] = slices.Clone(page)
		}
		f.dirty[i] = true
		i++
	}
	return len(p), nil
}

func (f *thinFile) ReadAt(p []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if off+int64(len(p)) > f.size.Load() {
		return 0, io.EOF
	}
	for i := 0; i < len(p); i += disk.PageSize {
		page := p[i : i+disk.PageSize]
		clear(page[copy(page, f.pages[(off+int64(i))/disk.PageSize]):])
	}
	return len(p), nil
}

func (f *thinFile) WriteVec(bufs [][]byte, off int64) error {
	_, err := f.WriteAt(slices.Concat(bufs...), off)
	return err
}

func (f *thinFile) ReadNowAt(p []byte, off int64) (bool, error) {
	_, err := f.ReadAt(p, off)
	return err == nil, err
}

func (f *thinFile) Allocate(length int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.grow(length)
	return nil
}

func (f *thinFile) Datasync() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, dirty := range f.dirty {
		if dirty {
			f.disk.written.Add(disk.PageSize)
			f.dirty[i] = false
		}
	}
	return nil
}

func (f *thinFile) Truncate(length int64) error { return f.Allocate(length) }
func (*thinFile) WriteBack(_, _ int64) error    { return nil }
func (f *thinFile) Size() (int64, error)        { return f.size.Load(), nil }
func (*thinFile) Close() error                  { return nil }
