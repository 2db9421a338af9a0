package fusefs

import (
	"errors"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore"
)

// errnoTable maps sentinels to errno. The order only matters for errors that wrap several.
// Programs understand ENOSPC, EROFS and EBUSY. Most others become EIO, with the cause in
// the log.
var errnoTable = []struct {
	sentinel error
	errno    syscall.Errno
}{
	{scstore.ErrNotFound, syscall.ENOENT},
	{scstore.ErrExists, syscall.EEXIST},
	{scstore.ErrReadOnly, syscall.EROFS},
	{scstore.ErrBusy, syscall.EBUSY},
	{scstore.ErrNoSpace, syscall.ENOSPC},
	{scstore.ErrInvalid, syscall.EINVAL},
	{scstore.ErrFenced, syscall.EIO},
	{scstore.ErrIndeterminate, syscall.EIO},
	{scstore.ErrUnreachable, syscall.EIO},
	{scstore.ErrAbsent, syscall.EIO},
	{scstore.ErrCorrupt, syscall.EIO},
	{scstore.ErrClosed, syscall.EIO},
	{scstore.ErrPoisoned, syscall.EIO},
	{scstore.ErrVersion, syscall.EIO},
	{scstore.ErrNoMajority, syscall.EIO},
	{scstore.ErrRemoved, syscall.EIO},
	{scstore.ErrDenied, syscall.EACCES},
}

// errnoOf returns the errno of an error of Tree or Files; 0 for nil. An errno that the
// error wraps is more specific than its sentinel.
func errnoOf(err error) syscall.Errno {
	if err == nil {
		return 0
	}
	if e, ok := errors.AsType[syscall.Errno](err); ok {
		return e
	}
	for _, row := range errnoTable {
		if errors.Is(err, row.sentinel) {
			return row.errno
		}
	}
	return syscall.EIO
}

// status returns the kernel's status for an error. Errors that become EIO are logged,
// because the caller gets no details.
func (m *mount) status(op string, err error) fuse.Status {
	errno := errnoOf(err)
	if (errno == syscall.EIO || errno == syscall.EBUSY) && !m.presence.ended.Load() {
		m.log.Warn("request refused", "op", op, "err", err)
	}
	return fuse.Status(errno)
}
