package overlay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"scstore/internal/base/confine"
)

// datagrams is the connection with a VM that sends each frame as a datagram: QEMU with -netdev dgram.
// Such a VM drops frames that nobody reads. One with a stream would wait, and its guest with it. To
// the caller it looks like a stream, with the length before each frame.
//
// Unlike a stream, it does not end with the VM's process: a read goes on waiting, and only a write fails.
// A guest that has just booted gets no frame before it has sent one. So watch has to end the connection.
type datagrams struct {
	*net.UnixConn                 // from the VM, at HostPath
	from          syscall.RawConn // the same
	to            *net.UnixConn   // connected with the VM, so that a full queue and its end are noticed
	peer          *os.File        // the file of that socket, held so that no later file gets its inode number
	closed        chan struct{}
	close         func() error // takes effect once
}

// HostPath returns where the host receives from a VM that sends datagrams and listens at path.
func HostPath(path string) string { return strings.TrimSuffix(path, "sock") + "host" }

// locate returns where the VM of a port's path listens. The path may be a link into the folder of a confined
// VM; then the host receives there too.
func locate(path string) (dir confine.Folder, name string) {
	if target, err := os.Readlink(path); err == nil {
		if path = filepath.Join(filepath.Dir(path), target); filepath.IsAbs(target) {
			path = target
		}
	}
	return confine.Folder(filepath.Dir(path)), filepath.Base(path)
}

// dialMachine connects with the VM that listens at a path.
func dialMachine(ctx context.Context, path string) (conn net.Conn, err error) {
	dir, name := locate(path)
	err = dir.Dial(name, func(socket string) (err error) {
		if conn, err = new(net.Dialer).DialContext(ctx, "unix", socket); errors.Is(err, syscall.EPROTOTYPE) {
			conn, err = dialDatagrams(ctx, socket, dir, HostPath(name))
		}
		return err
	})
	if errors.Is(err, fs.ErrNotExist) && string(dir) != filepath.Dir(path) {
		if _, removed := os.Stat(string(dir)); removed == nil { // nobody may report when this VM listens
			return nil, fmt.Errorf("the VM in %s does not listen yet: %w", dir, syscall.ECONNREFUSED)
		}
	}
	return conn, err
}

// dialDatagrams sends to a socket, and receives at a name in a folder.
func dialDatagrams(ctx context.Context, socket string, dir confine.Folder, name string) (net.Conn, error) {
	peer, err := holdFile(socket)
	if err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unixgram", socket)
	if err != nil {
		return nil, errors.Join(err, peer.Close())
	}
	to := conn.(*net.UnixConn) //nolint:forcetypeassert // the network says so
	var from *net.UnixConn
	if err := dir.Bind(name, func(here string) (err error) {
		from, err = net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: here})
		return err
	}); err != nil {
		return nil, errors.Join(fmt.Errorf("receive from a VM: %w", err), to.Close(), peer.Close())
	}
	d := &datagrams{UnixConn: from, to: to, peer: peer, closed: make(chan struct{})}
	d.close = sync.OnceValue(func() error {
		close(d.closed)
		return errors.Join(from.Close(), to.Close(), peer.Close())
	})
	if d.from, err = from.SyscallConn(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// watch ends the connection once path no longer leads to the socket with which it was made, and returns when
// the connection has ended. It checks whenever created has a token, or regularly if created is nil.
func (d *datagrams) watch(path string, created <-chan struct{}) {
	var poll <-chan time.Time
	if created == nil {
		ticker := time.NewTicker(maxRedial)
		defer ticker.Stop()
		poll = ticker.C
	}
	for d.isWith(path) {
		select {
		case <-created:
		case <-poll:
		case <-d.closed:
			return
		}
	}
	_ = d.Close() // the reader connects again
}

// isWith reports whether path still leads to the socket of this connection's VM.
func (d *datagrams) isWith(path string) bool {
	dir, name := locate(path)
	now, missing := os.Lstat(dir.Path(name))
	then, err := d.peer.Stat()
	return missing == nil && err == nil && os.SameFile(now, then)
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
func (d *datagrams) Close() error { return d.close() }
