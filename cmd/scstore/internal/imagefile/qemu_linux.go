package imagefile

import (
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// connPair returns the two ends of a connection: one for this process, one for another
// process to inherit. It needs no file, and nobody else can connect.
func connPair() (here net.Conn, there *os.File, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make a connection: %w", err)
	}
	mine := os.NewFile(uintptr(fds[0]), "nbd")
	there = os.NewFile(uintptr(fds[1]), "nbd-client")
	here, err = net.FileConn(mine)
	_ = mine.Close() // FileConn has duplicated it
	if err != nil {
		_ = there.Close() // it was not used
		return nil, nil, fmt.Errorf("make a connection: %w", err)
	}
	return here, there, nil
}
