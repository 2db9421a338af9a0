package connection

import (
	"errors"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Device is a descriptor of /dev/fuse whose reads never block. It is no os.File, because Go's network poller would be
// woken for each request, also in a process that only keeps the descriptor. It is safe for concurrent use.
type Device struct {
	mu sync.RWMutex // held shared while fd is in use
	fd int          // -1 after Close
}

// NewDevice takes a descriptor over.
func NewDevice(fd int) *Device {
	_ = unix.SetNonblock(fd, true) // if the descriptor is bad, each call says so
	return &Device{fd: fd}
}

// Read returns the next request, which is a part of buffer, or nil if there is none. Errors: ENODEV after the connection's end.
func (d *Device) Read(buffer []byte) (Request, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	n, err := unix.Read(d.fd, buffer)
	switch {
	case errors.Is(err, unix.EAGAIN), errors.Is(err, unix.EINTR), errors.Is(err, unix.ENOENT):
		return nil, nil
	case err != nil:
		return nil, err
	case n < inHeaderBytes:
		return nil, unix.ENODEV
	}
	return buffer[:n], nil
}

// Write sends a reply, or a notification that never waits.
func (d *Device) Write(message []byte) error {
	d.mu.RLock()
	defer d.mu.RUnlock()
	_, err := unix.Write(d.fd, message)
	return err
}

// Notify sends a notification that may wait for the reply to a request. Not even SIGKILL ends that wait. Notify ignores
// errors, which mean that the kernel does not know the inode, or that the mount is gone.
func (d *Device) Notify(message []byte) {
	_ = d.Lend(func(fd int) error {
		_, err := unix.Write(fd, message)
		return err
	})
}

// Lend calls use with a duplicate of the descriptor, so that Close need not wait for it.
func (d *Device) Lend(use func(fd int) error) error {
	d.mu.RLock()
	fd, err := unix.FcntlInt(uintptr(d.fd), unix.F_DUPFD_CLOEXEC, 0)
	d.mu.RUnlock()
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return use(fd)
}

// Await returns when there may be a request, when the descriptor other is readable, or after a time unless that is negative.
func (d *Device) Await(other int, limit time.Duration) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	fds := [2]unix.PollFd{{Fd: int32(d.fd), Events: unix.POLLIN}, {Fd: int32(other), Events: unix.POLLIN}}
	_, _ = unix.Poll(fds[:], int(limit.Milliseconds())) // after a signal the caller finds no request, and waits again
}

// Alive reports whether the kernel still has the connection.
func (d *Device) Alive() bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	fds := [1]unix.PollFd{{Fd: int32(d.fd)}}
	_, _ = unix.Poll(fds[:], 0) // a signal makes it fail only if it has nothing to report
	return d.fd >= 0 && fds[0].Revents == 0
}

// Close closes the descriptor. The connection ends with the last one in any process. Close is idempotent.
func (d *Device) Close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fd >= 0 {
		_ = unix.Close(d.fd) // it is released in any case
	}
	d.fd = -1
}

// Receive waits for a message on a unix socket, and returns the descriptors that come with it. There are none if the peer
// has closed the socket.
func Receive(socket, most int) ([]int, error) {
	control := make([]byte, unix.CmsgSpace(4*most))
	for {
		_, n, _, _, err := unix.Recvmsg(socket, make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return nil, err
		}
		messages, err := unix.ParseSocketControlMessage(control[:n])
		if err != nil || len(messages) == 0 {
			return nil, err
		}
		return unix.ParseUnixRights(&messages[0])
	}
}
