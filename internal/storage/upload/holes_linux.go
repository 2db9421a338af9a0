package upload

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// nextData returns the first range of a file between off and limit that is no hole. It is empty if there is none.
func nextData(f *os.File, off, limit int64) (start, end int64, err error) {
	if start, err = f.Seek(off, unix.SEEK_DATA); err == nil {
		end, err = f.Seek(start, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) {
		return limit, limit, nil
	}
	return min(start, limit), min(end, limit), err
}
