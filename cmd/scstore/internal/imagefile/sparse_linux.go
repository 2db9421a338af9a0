package imagefile

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// punch makes a hole in a file, or writes zeros if the file system has no holes.
func punch(f *os.File, off, length int64) error {
	err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, length)
	if errors.Is(err, unix.ENOTSUP) {
		return writeZeros(io.NewOffsetWriter(f, off), length)
	}
	return err
}

// nextData returns the next run of data [data, hole) of a file at or after off, up to size;
// data is size if there is none. On a file system without holes, everything is data.
// Source: lseek(2), SEEK_DATA.
func nextData(f *os.File, off, size int64) (data, hole int64, err error) {
	data, err = f.Seek(off, unix.SEEK_DATA)
	switch {
	case errors.Is(err, unix.ENXIO):
		return size, size, nil
	case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOTSUP):
		return off, size, nil
	case err != nil:
		return 0, 0, err
	}
	if data >= size {
		return size, size, nil
	}
	hole, err = f.Seek(data, unix.SEEK_HOLE)
	if err != nil {
		return 0, 0, err
	}
	return data, min(hole, size), nil
}
