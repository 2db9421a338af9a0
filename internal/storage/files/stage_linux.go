package files

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/internal/storage/sums"
)

// stage stores the content of a new file until it has a volume, in a file on this machine
// that is as large as the written data. Its first block is the last block of the volume,
// the trailer. The volume's blocks from 0 follow.
type stage struct {
	f    *os.File
	sums *sums.Folder
	mu   *sync.Mutex // orders changes and flushes
}

// trailerBytes is the part of the first block that has the trailer. Releases up to 0.5 have kept a list of changes in the rest.
const trailerBytes = 512

var _ blockdev.Device = stage{}

func openStage(path string, flags int) (stage, error) {
	f, err := os.OpenFile(path, os.O_RDWR|flags, 0o600)
	if err != nil {
		return stage{}, fmt.Errorf("open the first bytes of a file: %w", err)
	}
	return stage{f: f, mu: new(sync.Mutex)}, nil
}

// stageOf opens the stage of a file that has a mark.
func (fs *FS) stageOf(id scstore.VolumeID) (stage, error) {
	s, err := openStage(fs.markPath(id), 0)
	s.sums = fs.sums
	return s, err
}

// place returns the offset of a byte of the volume.
func place(off int64) int64 {
	if off >= file.MaxBytes {
		return off - file.MaxBytes
	}
	return off + scstore.BlockSize
}

// Size returns the size of a file's volume.
func (s stage) Size() int64 { return file.Capacity }

// ReadOnly returns false.
func (s stage) ReadOnly() bool { return false }

// ReadAt fills p. It reports no holes.
func (s stage) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	n, err := s.f.ReadAt(p, place(off))
	if errors.Is(err, io.EOF) {
		err = nil
	}
	clear(p[n:])
	return holes, err
}

// ReadNowAt always leaves the read to ReadAt.
func (s stage) ReadNowAt(_ []byte, _ int64, holes []scstore.Range) ([]scstore.Range, bool, error) {
	return holes, false, nil
}

// WriteAt writes p.
func (s stage) WriteAt(p []byte, off int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.sums.Change(s.f.Name(), place(off), int64(len(p))); err != nil {
		return err
	}
	_, err := s.f.WriteAt(p, place(off))
	return err
}

// Zero makes a hole. After the end there is one.
func (s stage) Zero(off, length int64, _ bool) error {
	info, err := s.f.Stat()
	if err != nil {
		return err
	}
	if length = min(length, info.Size()-place(off)); length <= 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.sums.Change(s.f.Name(), place(off), length); err != nil {
		return err
	}
	return unix.Fallocate(int(s.f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, place(off), length)
}

// Discard is Zero.
func (s stage) Discard(off, length int64) error { return s.Zero(off, length, false) }

// Publish does nothing: the kernel has all writes.
func (s stage) Publish() error { return nil }

// Flush makes all writes durable.
func (s stage) Flush(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sums.Sync(s.f, scstore.BlockSize)
}

// empty leaves only the mark.
func (s stage) empty() error {
	if err := s.sums.Forget(s.f.Name()); err != nil {
		return err
	}
	return s.f.Truncate(0)
}

// Status returns the states up to the end of the next run of data.
func (s stage) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	end := off + length
	data, err := s.f.Seek(place(off), unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return append(dst, scstore.Range{Offset: off, Length: length, State: scstore.RangeHole}), nil
	}
	if err != nil {
		return dst, err
	}
	hole, err := s.f.Seek(data, unix.SEEK_HOLE)
	if err != nil {
		return dst, err
	}
	from, to := min(data-scstore.BlockSize, end), min(hole-scstore.BlockSize, end)
	if from > off {
		dst = append(dst, scstore.Range{Offset: off, Length: from - off, State: scstore.RangeHole})
	}
	if to > from {
		dst = append(dst, scstore.Range{Offset: from, Length: to - from, State: scstore.RangeData})
	}
	return dst, nil
}
