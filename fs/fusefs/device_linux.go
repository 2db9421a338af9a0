package fusefs

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"scstore"
)

// A mount ends when the last descriptor of its device is closed. If a child has inherited one, and this process is
// killed, every access to the mount waits for ever.

const (
	device = "/dev/fuse"
	// deadAfter is how long an earlier mount has to answer.
	deadAfter = 5 * time.Second
)

// mounting is held while a mount begins, so that its descriptor is the only new one.
var mounting sync.Mutex

// newServer mounts, and returns the descriptor of the device, which the library keeps to itself; -1 if it is not found.
// If the library opens the device, it does so without O_CLOEXEC.
func newServer(fs fuse.RawFileSystem, dir string, o *fuse.MountOptions) (server *fuse.Server, fd int, err error) {
	mounting.Lock()
	defer mounting.Unlock()
	if o.DirectMountStrict {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	before := openDevices()
	server, err = fuse.NewServer(fs, dir, o)
	fd = -1
	for _, each := range openDevices() {
		unix.CloseOnExec(each)
		if !slices.Contains(before, each) {
			fd = each
		}
	}
	return server, fd, err
}

// openDevices returns the descriptors of the device in this process.
func openDevices() (fds []int) {
	open, _ := os.ReadDir("/proc/self/fd") // the mount works without it
	for _, e := range open {
		target, _ := os.Readlink("/proc/self/fd/" + e.Name())
		if fd, err := strconv.Atoi(e.Name()); err == nil && target == device {
			fds = append(fds, fd)
		}
	}
	return fds
}

// removeDead removes the mount of a process that has ended, also one that a VM of an earlier release keeps open.
func removeDead(namespace, dir string) error {
	answer := make(chan error, 1)
	go func() { // the kernel does not cache this, unlike attributes
		answer <- within(namespace, func() error { return unix.Statfs(dir, new(unix.Statfs_t)) })
	}()
	select {
	case err := <-answer:
		if !errors.Is(err, unix.ENOTCONN) {
			return nil
		}
	case <-time.After(deadAfter):
		mounts, err := os.ReadFile("/proc/thread-self/mountinfo")
		ours := func(line string) bool {
			return strings.Contains(line, listed(dir)) && strings.Contains(line, " - fuse.scstore ")
		}
		if !slices.ContainsFunc(strings.Split(string(mounts), "\n"), ours) {
			return errors.Join(err, fmt.Errorf("the file system there does not answer: %w", scstore.ErrBusy))
		}
	}
	if err := unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH); err != nil {
		return fmt.Errorf("remove the mount of a process that has ended: %w", err)
	}
	return nil
}
