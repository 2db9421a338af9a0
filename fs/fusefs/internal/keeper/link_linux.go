package keeper

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/fs/fusefs/internal/connection"
)

// answerTime is how long a host waits for a keeper.
const answerTime = 10 * time.Second

func address(name string) *unix.SockaddrUnix {
	sum := sha256.Sum256([]byte(name))
	return &unix.SockaddrUnix{Name: fmt.Sprintf("@scstore-mount-%x", sum[:16])}
}

// newLink returns a host's end of a link, for a duplicate of the socket.
func newLink(socket int) (*net.UnixConn, error) {
	duplicate, err := unix.FcntlInt(uintptr(socket), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(duplicate), "link")
	defer file.Close()
	conn, err := net.FileConn(file)
	link, _ := conn.(*net.UnixConn) // nil after an error
	return link, err
}

// Start starts a keeper with a name, and returns the link to it. command has the arguments with which this program calls
// Run. Errors: ErrExists if the name has a keeper.
func Start(name string, command []string, device, ledger int) (*net.UnixConn, error) {
	listener, err := unix.Socket(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(listener)
	if err = unix.Bind(listener, address(name)); errors.Is(err, unix.EADDRINUSE) {
		return nil, fmt.Errorf("another process has the socket %s: %w", address(name).Name, scstore.ErrExists)
	}
	if err := errors.Join(err, unix.Listen(listener, unix.SOMAXCONN)); err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	link, err := newLink(pair[0])
	if err != nil {
		return nil, err
	}
	if err := spawn(command, uintptr(device), uintptr(ledger), uintptr(listener), uintptr(pair[1])); err != nil {
		return nil, errors.Join(fmt.Errorf("start the keeper of the mount: %w", err), link.Close())
	}
	return link, nil
}

// spawn starts this program in a session of its own, where the signals for the host's terminal do not reach it.
func spawn(command []string, fds ...uintptr) error {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	messages := null.Fd()
	var stderr unix.Stat_t
	if unix.Fstat(unix.Stderr, &stderr) == nil && outlivesHost(&stderr) {
		messages = uintptr(unix.Stderr)
	}
	pid, err := syscall.ForkExec("/proc/self/exe", command, &syscall.ProcAttr{
		Dir: "/", Env: os.Environ(), Files: append([]uintptr{null.Fd(), null.Fd(), messages}, fds...),
		Sys: &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		return err
	}
	go func() {
		if child, err := os.FindProcess(pid); err == nil {
			_, _ = child.Wait() // the link tells of its end
		}
	}()
	return nil
}

// outlivesHost reports whether the keeper may share the host's log: a file, a terminal or the journal. The reader of a pipe
// takes its end for that of the host.
func outlivesHost(log *unix.Stat_t) bool {
	kind := log.Mode & unix.S_IFMT
	return kind == unix.S_IFREG || kind == unix.S_IFCHR || os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", log.Dev, log.Ino)
}

// Collect asks the keeper with a name for the descriptors of its connection, and becomes its host. Errors: ErrNotFound.
func Collect(name string) (link *net.UnixConn, device *connection.Device, ledger *os.File, err error) {
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, nil, err
	}
	defer unix.Close(socket)
	fds, err := ask(socket, name)
	if errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.ECONNRESET) || err == nil && len(fds) != 2 {
		err = scstore.ErrNotFound
	}
	if err == nil {
		link, err = newLink(socket)
	}
	if err != nil {
		for _, fd := range fds {
			_ = unix.Close(fd) // the keeper has it too
		}
		return nil, nil, nil, fmt.Errorf("ask the keeper of the mount: %w", err)
	}
	return link, connection.NewDevice(fds[0]), os.NewFile(uintptr(fds[1]), "ledger"), nil
}

func ask(socket int, name string) ([]int, error) {
	limit := unix.NsecToTimeval(answerTime.Nanoseconds())
	for _, option := range []int{unix.SO_SNDTIMEO, unix.SO_RCVTIMEO} {
		if err := unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, option, &limit); err != nil {
			return nil, err
		}
	}
	if err := unix.Connect(socket, address(name)); err != nil {
		return nil, err
	}
	if _, err := peer(socket); err != nil {
		return nil, err
	}
	return connection.Receive(socket, 2)
}
