package nbd

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// hungUp reports whether the client has shut the socket down in both directions, although requests may still be unread.
func (s *socket) hungUp() (yes bool) {
	conn, ok := s.Conn.(syscall.Conn)
	if !ok {
		return false
	}
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // fails only if the connection is closed
			fds := []unix.PollFd{{Fd: int32(fd)}}
			_, err := unix.Poll(fds, 0)
			yes = err == nil && fds[0].Revents&unix.POLLHUP != 0
		})
	}
	return yes
}
