package imagefile

import (
	"os"

	"golang.org/x/sys/unix"
)

const (
	// writeBackBytes are written before the device is told to begin with them.
	writeBackBytes = 8 << 20
	// keptParts of that size may be on their way to the device.
	keptParts = 16
)

// writeBehind writes a large file in ascending order. The device works meanwhile, instead of only during the final sync, and the file
// does not evict other pages from memory. Any other order is only slower.
type writeBehind struct {
	file     *os.File
	newBytes int     // written since the last part
	ends     []int64 // of the parts whose pages are still in memory, oldest first
	freed    int64   // the pages before this offset
	started  int64   // the device was told to write the file up to here
}

func (w *writeBehind) writeAt(p []byte, off int64) error {
	if _, err := w.file.WriteAt(p, off); err != nil {
		return err
	}
	end := off + int64(len(p))
	if w.newBytes += len(p); w.newBytes < writeBackBytes || end <= w.started {
		return nil
	}
	fd := int(w.file.Fd())
	_ = unix.SyncFileRange(fd, w.started, end-w.started, unix.SYNC_FILE_RANGE_WRITE) // a hint: the final sync reports errors
	w.newBytes, w.started, w.ends = 0, end, append(w.ends, end)
	if len(w.ends) <= keptParts {
		return nil
	}
	oldest := w.ends[0]
	// This call must not be ignored: it takes an error of the device away from the final sync.
	if err := unix.SyncFileRange(fd, w.freed, oldest-w.freed, unix.SYNC_FILE_RANGE_WAIT_BEFORE); err != nil && err != unix.ENOSYS {
		return os.NewSyscallError("sync_file_range", err)
	}
	_ = unix.Fadvise(fd, w.freed, oldest-w.freed, unix.FADV_DONTNEED) // a hint
	w.freed, w.ends = oldest, w.ends[1:]
	return nil
}
