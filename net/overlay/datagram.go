package overlay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"scstore/internal/compute/confine"
)

// datagrams is the connection with a VM that sends each frame as a datagram: QEMU with -netdev dgram.
// Such a VM drops frames that nobody reads. One with a stream would wait, and its guest with it. To
// the caller it looks like a stream, with the length before each frame.
type datagrams struct {
	*net.UnixConn                 // from the VM, at HostPath
	from          syscall.RawConn // the same
	to            *net.UnixConn   // connected with the VM, so that a full queue and its end are noticed
}

// HostPath returns where the host receives from a VM that sends datagrams and listens at path.
func HostPath(path string) string { return strings.TrimSuffix(path, "sock") + "host" }

// dialMachine connects with the VM that listens at a path. That may be a link into the folder of a confined
// VM; then the host receives there too.
func dialMachine(ctx context.Context, path string) (conn net.Conn, err error) {
	if target, err := os.Readlink(path); err == nil {
		if path = filepath.Join(filepath.Dir(path), target); filepath.IsAbs(target) {
			path = target
		}
	}
	dir, name := confine.Folder(filepath.Dir(path)), filepath.Base(path)
	err = dir.Dial(name, func(socket string) (err error) {
		if conn, err = new(net.Dialer).DialContext(ctx, "unix", socket); errors.Is(err, syscall.EPROTOTYPE) {
			conn, err = dialDatagrams(ctx, socket, dir, HostPath(name))
		}
		return err
	})
	return conn, err
}

// dialDatagrams sends to a socket, and receives at a name in a folder.
func dialDatagrams(ctx context.Context, socket string, dir confine.Folder, name string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unixgram", socket)
	if err != nil {
		return nil, err
	}
	to := conn.(*net.UnixConn) //nolint:forcetypeassert // the network says so
	var from *net.UnixConn
	if err := dir.Bind(name, func(here string) (err error) {
		from, err = net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: here})
		return err
	}); err != nil {
		return nil, errors.Join(fmt.Errorf("receive from a VM: %w", err), to.Close())
	}
	raw, err := from.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, from.Close(), to.Close())
	}
	return &datagrams{from, raw, to}, nil
}

// Read returns the next frames, each after its length. p must have room for the longest one.
func (d *datagrams) Read(p []byte) (n int, err error) {
	err = readSome(d.from, func() bool { return len(p)-n < frameLengthBytes+maxFrameBytes }, func(fd int) error {
		size, err := syscall.Read(fd, p[n+frameLengthBytes:n+frameLengthBytes+maxFrameBytes])
		if err == nil {
			binary.BigEndian.PutUint32(p[n:], uint32(size))
			n += frameLengthBytes + size
		}
		return err
	})
	return n, err
}

// Write sends frames, each of which follows its length in p. An error ends the connection.
func (d *datagrams) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		end := frameLengthBytes + int(binary.BigEndian.Uint32(rest))
		if _, err := d.to.Write(rest[frameLengthBytes:end]); err != nil {
			return 0, errors.Join(err, d.Close())
		}
		rest = rest[end:]
	}
	return len(p), nil
}

// Close ends both directions.
func (d *datagrams) Close() error { return errors.Join(d.UnixConn.Close(), d.to.Close()) }
