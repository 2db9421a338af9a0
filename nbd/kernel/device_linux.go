// Package kernel makes an NBD export a block device of Linux 5.14 or later, and keeps it connected.
//
// The kernel's driver can hold requests back while it has no connection, but a program has to ask for that and to bring
// new connections. nbd-client 3.24 does neither, so a restart of the server fails requests, and ends a mounted file system.
package kernel

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/nbd"
)

const (
	// MaxConnections limits those of one device.
	MaxConnections = 16

	// requestSeconds is when the driver sends a request again. It does so no earlier for one whose connection has ended.
	requestSeconds = 10
	// reconnectSeconds is how long requests wait without any connection before they fail.
	reconnectSeconds = 300
	checkInterval    = 200 * time.Millisecond
	sectorBytes      = 512
)

// Device is an attached export. It is not safe for concurrent use.
type Device struct {
	url, path string
	index     uint32
	backend   string // tells this attachment from a later one of the same device
	// The driver has all but the first of these. It closes its own when requests are late, and the first one shows the
	// server that the device is still there.
	conns []nbd.Negotiated
}

// Attach connects a device such as /dev/nbd0 with an export. Errors: ErrInvalid, ErrNotFound, ErrBusy, ErrDenied; those
// of nbd.Dial.
func Attach(ctx context.Context, url, path string, connections int) (*Device, error) {
	d := &Device{url: url, path: path, backend: "scstore-" + rand.Text()}
	if _, err := fmt.Sscanf(path+"\n", "/dev/nbd%d\n", &d.index); err != nil || connections < 1 || connections > MaxConnections {
		return nil, fmt.Errorf("attach %s: want a device such as /dev/nbd0, and 1 to %d connections: %w", path, MaxConnections, scstore.ErrInvalid)
	}
	if _, err := os.Stat(path); err != nil {
		return nil, scstore.Hint(fmt.Errorf("device %s: %w", path, scstore.ErrNotFound), "load the driver: modprobe nbd")
	}
	for range 1 + connections {
		c, err := nbd.Negotiate(ctx, url)
		if err != nil {
			d.closeAll()
			return nil, err
		}
		d.conns = append(d.conns, c)
	}
	if err := d.connect(); err != nil {
		d.closeAll()
		return nil, fmt.Errorf("attach %s: %w", path, err)
	}
	return d, nil
}

func (d *Device) connect() error {
	first := d.conns[0]
	if first.Flags&nbd.FlagCanMultiConn == 0 { // the next connection would show other content
		return scstore.Hint(fmt.Errorf("another host writes the volume: %w", scstore.ErrBusy), "move the volume to this host, or attach a snapshot")
	}
	err := d.command(cmdConnect, number(attrSize, uint64(first.Size)), number(attrBlockSize, sectorBytes), number(attrServerFlags, uint64(first.Flags)),
		number(attrTimeout, requestSeconds), number(attrDeadTimeout, reconnectSeconds), sockets(d.conns[1:]...))
	switch {
	case errors.Is(err, unix.EBUSY):
		return scstore.Hint(fmt.Errorf("it is in use: %w", scstore.ErrBusy), "name another device")
	case errors.Is(err, unix.EPERM):
		return scstore.Hint(scstore.ErrDenied, "run the command as root")
	case err == nil && !d.attached():
		return errors.Join(fmt.Errorf("this needs Linux 5.14 or later, and /sys: %w", scstore.ErrVersion), d.command(cmdDisconnect))
	}
	return err
}

func (d *Device) attached() bool {
	backend, _ := os.ReadFile(fmt.Sprintf("/sys/block/nbd%d/backend", d.index)) // the file goes with the attachment
	return strings.TrimSpace(string(backend)) == d.backend
}

// Keep replaces the connections that end, until ctx ends or another program detaches the device. It calls changed with
// the cause when that begins to fail, and with nil when it works again.
func (d *Device) Keep(ctx context.Context, changed func(error)) {
	for failing := false; d.attached(); {
		ended := d.ended()
		select { // also lets the driver notice the same ends: it ignores a connection that it does not need
		case <-ctx.Done():
			return
		case <-time.After(checkInterval):
		}
		var err error
		for _, i := range ended {
			if err == nil && d.attached() {
				err = d.replace(ctx, i)
			}
		}
		if failing != (err != nil) {
			failing = err != nil
			changed(err)
		}
	}
}

// ended returns the indexes of the connections that have ended.
func (d *Device) ended() (list []int) {
	for i, c := range d.conns {
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(c.File.Fd()), Events: unix.POLLRDHUP}}, 0); n > 0 {
			list = append(list, i)
		}
	}
	return list
}

func (d *Device) replace(ctx context.Context, i int) error {
	c, err := nbd.Negotiate(ctx, d.url)
	if err != nil {
		return err
	}
	if old := d.conns[i]; c.Size < old.Size || (c.Flags^old.Flags)&nbd.FlagReadOnly != 0 {
		err = fmt.Errorf("the export is smaller or read-only now: %w", scstore.ErrBusy)
	} else if i > 0 {
		err = d.command(cmdReconfigure, sockets(c))
	}
	if err == nil {
		c, d.conns[i] = d.conns[i], c
	}
	return errors.Join(err, c.File.Close())
}

// Close flushes and detaches the device. One that is mounted stays attached, with the connections that it has. Errors: ErrBusy.
func (d *Device) Close() error {
	defer d.closeAll()
	if !d.attached() {
		return nil
	}
	f, err := os.OpenFile(d.path, os.O_RDONLY|os.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return scstore.Hint(fmt.Errorf("%s is still mounted or in use, and would not survive a restart of scstore now: %w", d.path, scstore.ErrBusy), "unmount it, then run nbd-client -d %s", d.path)
	} else if err == nil {
		err = errors.Join(f.Sync(), f.Close())
	}
	return errors.Join(err, d.command(cmdDisconnect))
}

func (d *Device) closeAll() {
	for _, c := range d.conns {
		_ = c.File.Close() // the driver has references of its own
	}
}
