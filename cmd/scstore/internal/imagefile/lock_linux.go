package imagefile

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"scstore"
)

// The bytes of an image file that QEMU locks. A lock on usedBase+n means that a process
// uses permission n; one on refusedBase+n means that it does not share that permission with
// other processes. Source: QEMU, block/file-posix.c, docs/system/images.rst (image
// locking).
const (
	usedBase    = 100
	refusedBase = 200
	permRead    = 0
	permWrite   = 1
	permResize  = 3
)

// lockImage locks a file like QEMU does to read an image that must not change, until the
// file is closed. It refuses a file to which a VM writes, and prevents a VM from opening
// the file for writing meanwhile. Like QEMU, it ignores file systems without such locks.
// Errors: ErrBusy.
func lockImage(f *os.File) error {
	for _, at := range []int64{usedBase + permRead, refusedBase + permWrite, refusedBase + permResize} {
		lock := unix.Flock_t{Type: unix.F_RDLCK, Start: at, Len: 1}
		if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &lock); err != nil {
			return nil // no support for locks, or a lock of another program
		}
	}
	for _, at := range []int64{refusedBase + permRead, usedBase + permWrite, usedBase + permResize} {
		lock := unix.Flock_t{Type: unix.F_WRLCK, Start: at, Len: 1}
		if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock); err == nil && lock.Type != unix.F_UNLCK {
			return inUse()
		}
	}
	return nil
}

// inUse is the error for an image to which a VM writes.
func inUse() error {
	return scstore.Hint(fmt.Errorf("another process is writing to the file: %w", scstore.ErrBusy),
		"stop the VM that uses the file, then import it again")
}
