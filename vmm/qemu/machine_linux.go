package qemu

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"scstore"
)

// lock locks the machine's folder for a new process. Errors: ErrBusy if there is one.
func (m *machine) lock() (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(m.dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock a machine: %w", err)
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = fmt.Errorf("the machine has a process: %w", scstore.ErrBusy)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// peer returns the process at the other end of a connection.
func peer(conn *net.UnixConn) (pid int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	var other *unix.Ucred
	var failed error
	err = raw.Control(func(fd uintptr) { other, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err := errors.Join(err, failed); err != nil {
		return 0, err
	}
	return int(other.Pid), nil
}

// ownSession makes a process continue when this one ends, and keeps signals of a terminal
// away from it.
func ownSession() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

// canFault reports whether processes of this user may handle faults of their memory (userfaultfd), as
// post-copy needs.
func canFault() bool {
	if fd, _, failed := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC, 0, 0); failed == 0 {
		return unix.Close(int(fd)) == nil
	}
	f, err := os.OpenFile("/dev/userfaultfd", os.O_RDWR, 0) // newer versions of QEMU use it
	return err == nil && f.Close() == nil
}

// closeAllOnExec keeps descriptors from QEMU that a library or the parent of this process has left open. QEMU outlives
// this process, and would keep them open.
func closeAllOnExec() {
	open, _ := os.ReadDir("/proc/self/fd") // no monitor can be reached without it either
	for _, e := range open {
		if fd, err := strconv.Atoi(e.Name()); err == nil && fd > unix.Stderr {
			unix.CloseOnExec(fd)
		}
	}
}
