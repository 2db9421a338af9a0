package file

import (
	"context"
	"fmt"
	"sync"
	"syscall"

	"scstore"
	"scstore/fs/blockdev"
)

// File is an open file. All methods are safe for concurrent use. Times are ns since 1970.
type File struct {
	dev   blockdev.Device
	fixed bool // a disk: it has no trailer, and its length is its size

	// mu is held shared by reads and by writes within the length, and exclusively by
	// changes of the length.
	mu      sync.RWMutex
	trailer Trailer
	hidden  int64 // in a clone, the bytes between the length and this offset are still those of the base

	times sync.Mutex // guards saved, and trailer.MtimeNs while mu is held shared
	saved Trailer    // the trailer on the device
}

// Create creates a file of zeros in a volume that was never written.
func Create(dev blockdev.Device, t Trailer) (*File, error) {
	f := &File{dev: dev, trailer: t}
	if dev.Size() != Capacity {
		return nil, fmt.Errorf("make a file of a volume of %d bytes: %w", dev.Size(), scstore.ErrInvalid)
	}
	return f, f.save()
}

// Clone opens a volume that is a new clone as a file with the first n bytes of the base.
// diskBytes is the length of the base if that is a disk.
func Clone(dev blockdev.Device, diskBytes, n, nowNs int64) (*File, error) {
	t, isFile, err := ReadTrailer(dev)
	if err != nil {
		return nil, err
	}
	if !isFile {
		t.Length = min(diskBytes, MaxBytes)
	}
	f := &File{dev: dev, trailer: Trailer{Length: min(t.Length, n), MtimeNs: nowNs}, hidden: t.Length}
	return f, f.save()
}

// Reveal extends a clone by up to n bytes of its base, and returns how many. It returns 0 if
// off is not the length, or if the file was extended or shortened in another way.
func (f *File) Reveal(off, n, nowNs int64) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n = min(n, f.hidden-off)
	if off != f.trailer.Length || n <= 0 {
		return 0, nil
	}
	f.trailer = Trailer{Length: off + n, MtimeNs: nowNs}
	return n, f.save()
}

// Open opens a volume as a file. The length of a volume that was created as a disk is its
// size, which only a resize of the volume changes.
func Open(dev blockdev.Device) (*File, error) {
	t, isFile, err := ReadTrailer(dev)
	if !isFile {
		t = Trailer{Length: dev.Size()}
	}
	return &File{dev: dev, fixed: !isFile, trailer: t, saved: t}, err
}

// OpenOrEmpty is Open, but a volume of a file's size that has no length in it is an empty file, and not a disk.
func OpenOrEmpty(dev blockdev.Device) (*File, error) {
	f, err := Open(dev)
	if err == nil && f.fixed && dev.Size() == Capacity {
		return &File{dev: dev}, nil
	}
	return f, err
}

// most returns the maximum length.
func (f *File) most() int64 {
	if f.fixed {
		return f.dev.Size()
	}
	return MaxBytes
}

// length returns the length. A disk may have grown since it was opened. Precondition: f.mu is held,
// at least shared.
func (f *File) length() int64 {
	if f.fixed {
		return f.dev.Size()
	}
	return f.trailer.Length
}

// Trailer returns the current length and mtime.
func (f *File) Trailer() Trailer {
	f.mu.RLock()
	defer f.mu.RUnlock()
	f.times.Lock()
	defer f.times.Unlock()
	return Trailer{Length: f.length(), MtimeNs: f.trailer.MtimeNs}
}

// SetMtime sets the mtime, which the next Sync saves.
func (f *File) SetMtime(ns int64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	f.touch(ns)
}

func (f *File) touch(ns int64) {
	f.times.Lock()
	defer f.times.Unlock()
	f.trailer.MtimeNs = ns
}

// save writes the trailer if it has changed, and publishes all writes so far. Precondition:
// f.mu is held, at least shared.
func (f *File) save() error {
	f.times.Lock()
	defer f.times.Unlock()
	if f.trailer != f.saved && !f.fixed {
		if err := f.trailer.write(f.dev); err != nil {
			return fmt.Errorf("write a file's length: %w", err)
		}
		f.saved = f.trailer
	}
	return f.dev.Publish()
}

// ReadAt reads into p up to the end of the file and returns the number of bytes.
func (f *File) ReadAt(p []byte, off int64) (int, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	p = p[:max(0, min(int64(len(p)), f.length()-off))]
	if len(p) == 0 {
		return 0, nil
	}
	_, err := f.dev.ReadAt(p, off, nil)
	return len(p), err
}

// WriteAt writes all of p and extends the file if necessary. Durability: survives the end
// of the process.
func (f *File) WriteAt(p []byte, off, nowNs int64) error {
	f.mu.RLock()
	if off >= 0 && off <= f.length()-int64(len(p)) {
		defer f.mu.RUnlock()
		if err := f.dev.WriteAt(p, off); err != nil {
			return err
		}
		f.touch(nowNs)
		return f.dev.Publish()
	}
	f.mu.RUnlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.extend(p, off, nowNs)
}

// Append is WriteAt at the end of the file, and returns where that was.
func (f *File) Append(p []byte, nowNs int64) (off int64, err error) {
	return f.AppendNoted(p, nowNs, func(int64) error { return nil })
}

// AppendNoted is Append, which first passes the offset to note, and fails if that fails.
func (f *File) AppendNoted(p []byte, nowNs int64, note func(off int64) error) (off int64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	off = f.length()
	if err := note(off); err != nil {
		return off, err
	}
	return off, f.extend(p, off, nowNs)
}

// extend is WriteAt for bytes that may end after the file. Precondition: f.mu is held.
func (f *File) extend(p []byte, off, nowNs int64) error {
	if off < 0 || off > f.most()-int64(len(p)) {
		return fmt.Errorf("write %d bytes at %d, the maximum length is %d: %w: %w", len(p), off, f.most(), scstore.ErrInvalid, syscall.EFBIG)
	}
	f.hidden = 0
	if err := f.clear(f.length(), off); err != nil {
		return err
	}
	if err := f.dev.WriteAt(p, off); err != nil {
		return err
	}
	f.trailer = Trailer{Length: max(off+int64(len(p)), f.trailer.Length), MtimeNs: nowNs}
	return f.save()
}

// clear makes a hole between two offsets, if to is greater than from.
func (f *File) clear(from, to int64) error {
	if from >= to {
		return nil
	}
	return f.dev.Zero(from, to-from, false)
}

// Resize changes the length. New bytes read as zeros.
func (f *File) Resize(length, nowNs int64) error {
	return f.resize(nowNs, func(int64) int64 { return length })
}

// Grow extends the file to at least length bytes.
func (f *File) Grow(length, nowNs int64) error {
	return f.resize(nowNs, func(now int64) int64 { return max(length, now) })
}

func (f *File) resize(nowNs int64, to func(int64) int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.length()
	length := to(before)
	if f.fixed && length < before {
		return scstore.Hint(fmt.Errorf("shorten a disk: %w: %w", scstore.ErrInvalid, syscall.EPERM), "write to the file without truncating it, or create a new file")
	}
	if length < 0 || length > f.most() {
		return fmt.Errorf("set the length to %d, the maximum is %d: %w: %w", length, f.most(), scstore.ErrInvalid, syscall.EFBIG)
	}
	if length != before {
		f.hidden = 0
	}
	if err := f.clear(before, length); err != nil {
		return err
	}
	f.trailer = Trailer{Length: length, MtimeNs: nowNs}
	if err := f.save(); err != nil {
		return err
	}
	return f.clear(length, before) // only to free space: bytes after the end are undefined
}

// Zero makes a hole. The length does not change.
func (f *File) Zero(off, n, nowNs int64) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if err := f.clear(off, off+min(n, f.length()-off)); err != nil {
		return err
	}
	f.touch(nowNs)
	return f.dev.Publish()
}

// Data asks the device for firstStep bytes first, and for longer ranges with each further
// call, so that it does not describe a whole file for each of its runs.
const (
	firstStep  = 256 << 10
	stepGrowth = 8
	longRun    = 16 << 20
)

// Data returns the first run of stored bytes that ends after off, without its part before
// off. Of a run longer than longRun, it may return only the beginning. The Length is 0 if
// there is none.
func (f *File) Data(off int64) (run scstore.Range, err error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	var ranges []scstore.Range
	for step := int64(firstStep); off < f.length() && run.Length < longRun; step = min(step*stepGrowth, scstore.MaxVolumeBytes) {
		if ranges, err = f.dev.Status(off, min(step, f.length()-off), ranges[:0]); err != nil {
			return scstore.Range{}, err
		}
		for _, r := range ranges {
			off = r.Offset + r.Length
			switch {
			case r.State != scstore.RangeData && run.Length > 0:
				return run, nil
			case r.State != scstore.RangeData:
			case run.Length == 0:
				run = r
			default:
				run.Length += r.Length
			}
		}
	}
	return run, nil
}

// Sync makes all earlier writes durable.
func (f *File) Sync(ctx context.Context) error {
	if err := f.Save(); err != nil {
		return err
	}
	return f.dev.Flush(ctx)
}

// Save makes all earlier writes survive the end of the process, but not of the machine.
// Call it before the device is released.
func (f *File) Save() error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.save()
}
