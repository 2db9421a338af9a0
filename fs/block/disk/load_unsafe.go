//go:build linux

package disk

import (
	"errors"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Load sends the range to /dev/null, which copies nothing. For consecutive ranges, the kernel's own readahead then reads into large
// folios. The hints of Prefetch get single pages, which take four times the CPU time and halve the rate of a fast device.
func (f *dirFile) Load(off, length int64) (brought bool, err error) {
	err = f.call("load", func(fd int) error {
		missing, err := lacksPages(fd, off, int(length))
		if err != nil || !missing {
			return err
		}
		null, err := unix.Open(os.DevNull, unix.O_WRONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		from := off
		_, err = unix.Sendfile(null, fd, &from, int(length))
		brought = true
		return errors.Join(err, unix.Close(null))
	})
	return brought, err
}

// lacksPages reports whether some of a range is not in memory. Nothing touches the mapping, so it reads nothing and raises no signal.
func lacksPages(fd int, off int64, length int) (bool, error) {
	mapping, err := unix.Mmap(fd, off, length, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return false, err
	}
	resident := make([]byte, (length-1)/os.Getpagesize()+1)
	address, result := unsafe.Pointer(unsafe.SliceData(mapping)), unsafe.Pointer(unsafe.SliceData(resident))
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(address), uintptr(length), uintptr(result)); errno != 0 {
		err = errno
	}
	return slices.ContainsFunc(resident, func(flags byte) bool { return flags&1 == 0 }), errors.Join(err, unix.Munmap(mapping))
}

// MemoryBytes returns the size of the machine's memory, or 0 if that is unknown.
func MemoryBytes() int64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return 0
	}
	return int64(info.Totalram) * int64(info.Unit)
}
