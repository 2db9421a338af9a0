package connection

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
)

// The functions of this file act in the mount namespace of the calling thread.

const (
	devicePath = "/dev/fuse"
	// source is what findmnt(8), df(1) and /proc/mounts show as mounted, and umount(8) takes. The folder
	// of the host would say more, but umount takes every folder for a mount point.
	source = "scstore"
	fsType = "fuse." + source
	// deadAfter is how long an earlier mount has to answer.
	deadAfter = 5 * time.Second
)

// privileged reports whether this process mounts by itself. Other users need the program fusermount3, and only they can
// access their mount.
func privileged() bool { return os.Geteuid() == 0 }

// checkFolder checks that the folder can be a mount point.
func (p Point) checkFolder() error {
	var here, above unix.Stat_t
	err := unix.Stat(p.Dir, &here)
	switch {
	case errors.Is(err, unix.ENOENT):
		return scstore.Hint(fmt.Errorf("no such directory: %w", scstore.ErrNotFound), "create the directory first")
	case err != nil:
		return err
	case here.Mode&unix.S_IFMT != unix.S_IFDIR:
		return fmt.Errorf("not a directory: %w", scstore.ErrInvalid)
	}
	if err := unix.Stat(filepath.Join(p.Dir, ".."), &above); err == nil && above.Dev != here.Dev {
		return fmt.Errorf("something is mounted there: %w", scstore.ErrBusy)
	}
	return nil
}

// findDead reports whether the folder has the mount of a process that has ended, also one whose descriptor another process keeps open.
func (p Point) findDead() (bool, error) {
	if _, err := os.Stat(devicePath); err != nil {
		return false, scstore.Hint(fmt.Errorf("FUSE is not available on this machine: %w", err),
			"load the kernel module fuse; a container needs the device /dev/fuse")
	}
	if found, err := Find(p.Namespace, p.Dir); err == nil && found.reserved() {
		return false, scstore.Hint(fmt.Errorf("the mount there waits for another host, which restarts: %w", scstore.ErrBusy),
			"choose another directory, or end that mount with umount")
	}
	answer := make(chan error, 1)
	go func() { // the kernel does not cache this, unlike attributes
		answer <- within(p.Namespace, func() error { return unix.Statfs(p.Dir, new(unix.Statfs_t)) })
	}()
	select {
	case err := <-answer:
		return errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED), nil
	case <-time.After(deadAfter):
		if _, err := Find(p.Namespace, p.Dir); err != nil {
			return false, fmt.Errorf("the file system there does not answer: %w", scstore.ErrBusy)
		}
		return true, nil
	}
}

func (p Point) removeDead() error {
	if err := unmount(p.Dir, true); err != nil && !errors.Is(err, unix.EINVAL) { // a person may have been faster
		return fmt.Errorf("remove the mount of a process that has ended: %w", err)
	}
	return nil
}

// resolve returns a folder's path as the kernel lists it. Unlike filepath.EvalSymlinks, it asks nothing of a mount there.
func resolve(dir string) (string, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	return os.Readlink(fmt.Sprint("/proc/thread-self/fd/", fd))
}

// mount mounts a new connection.
func (s Setup) mount() (*Device, error) {
	if !privileged() {
		return s.mountAsUser()
	}
	fd, err := unix.Open(devicePath, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	device := NewDevice(fd)
	if err := s.attach(fd); err != nil {
		device.Close()
		return nil, err
	}
	return device, nil
}

// attach mounts a descriptor's connection. From Linux 5.15 on, it may have other mounts already.
func (s Setup) attach(fd int) error {
	const format = "fd=%d,rootmode=%o,user_id=0,group_id=%d,max_read=%d,default_permissions,allow_other"
	return unix.Mount(source, s.Dir, fsType, s.Flags, fmt.Sprintf(format, fd, unix.S_IFDIR, os.Getegid(), MaxTransfer))
}

// mountAsUser has fusermount3 mount, which sends the descriptor back through a socket.
func (s Setup) mountAsUser() (*Device, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pair[0])
	theirs := os.NewFile(uintptr(pair[1]), "socket")
	options := fmt.Sprintf("default_permissions,fsname=%s,subtype=%[1]s,max_read=%d,%s", source, MaxTransfer, s.Options)
	err = fusermount(theirs, "-o", strings.TrimSuffix(options, ","), "--", s.Dir)
	if err := errors.Join(err, theirs.Close()); err != nil {
		return nil, err
	}
	fds, err := Receive(pair[0], 1)
	if len(fds) == 0 {
		return nil, errors.Join(errors.New("fusermount3 has sent no descriptor"), err)
	}
	return NewDevice(fds[0]), nil
}

// unmount removes the topmost mount of a folder, with force also if programs use it.
func unmount(dir string, force bool) error {
	switch {
	case privileged() && force:
		return unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH)
	case privileged():
		return unix.Unmount(dir, 0)
	case force:
		return fusermount(nil, "-u", "-z", "--", dir)
	}
	return fusermount(nil, "-u", "--", dir)
}

// fusermount runs the helper for users other than root. socket may be nil.
func fusermount(socket *os.File, args ...string) error {
	for _, name := range []string{"fusermount3", "/bin/fusermount3", "fusermount", "/bin/fusermount"} {
		if _, err := exec.LookPath(name); err != nil {
			continue
		}
		cmd := exec.Command(name, args...)
		cmd.Env, cmd.ExtraFiles = []string{"_FUSE_COMMFD=3"}, []*os.File{socket}
		if said, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w", bytes.TrimSpace(said), err)
		}
		return nil
	}
	return scstore.Hint(fmt.Errorf("the program fusermount3: %w", scstore.ErrNotFound), "install fuse3, or run the host as root")
}
