// Package connection is the kernel's side of a FUSE mount: the mount point, the device, and the loop that reads requests
// and writes replies. go-fuse has such a loop too, but that can neither stop without unmounting nor begin in the middle.
//
// A connection is two descriptors, the device and a ledger. One process at a time reads requests, between Resume and
// Suspend. Whichever way it ends, the next one gets the requests that it has not answered, or learns that they are lost.
package connection

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/fs/fusefs/internal/ledger"
)

// Setup is how a connection was made. The ledger has it as JSON.
type Setup struct {
	Point
	Options string  // of mount(8)
	Flags   uintptr // the same for mount(2)
	Owner   string  // identifies the tree that is mounted
	Init    Request // the kernel sends it only once

	Covers []string `json:",omitempty"` // some names that the folder had before the mount
}

// Connection is this process's share in a connection.
type Connection struct {
	Setup
	Device     *Device
	LedgerFile *os.File
	Ledger     *ledger.Ledger

	incomplete bool // the kernel waits for replies to requests that neither this process nor the ledger has
}

// Mount makes a connection. The caller has to answer its Init. Errors: ErrNotFound, ErrInvalid and ErrBusy for the folder.
func Mount(s Setup) (*Connection, error) {
	file, err := ledger.NewFile()
	if err != nil {
		return nil, err
	}
	c := &Connection{Setup: s, LedgerFile: file}
	err = within(s.Namespace, c.occupy)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if err := c.begin(); err != nil {
		c.Close()
		return nil, errors.Join(err, within(s.Namespace, func() error { return unmount(s.Dir, true) }))
	}
	return c, nil
}

// occupy mounts a new device on the folder, in place of a dead mount if there is one.
func (c *Connection) occupy() error {
	dead, err := c.findDead()
	if dead {
		if c.Device = c.replaceDead(); c.Device != nil {
			return nil
		}
		err = c.removeDead()
	}
	if err == nil {
		err = c.checkFolder()
	}
	if err == nil {
		c.Covers, _ = someNames(unix.AT_FDCWD, c.Dir) // a folder need not be readable to be mounted on
		c.Device, err = c.mount()
	}
	return err
}

// begin completes the setup of a new connection, and records it.
func (c *Connection) begin() (err error) {
	if c.Point, err = Find(c.Namespace, c.Dir); err != nil {
		return err
	}
	for buffer := make([]byte, MaxRequestBytes); c.Init == nil; {
		c.Device.Await(-1, time.Second)
		first, err := c.Device.Read(buffer)
		if err != nil {
			return fmt.Errorf("read the kernel's first request: %w", err)
		}
		c.Init = bytes.Clone(first)
	}
	if c.Ledger, _, err = ledger.Open(c.LedgerFile); err != nil {
		return err
	}
	setup, err := json.Marshal(c.Setup)
	if err != nil {
		return err
	}
	return c.Ledger.Put(ledger.Key{Kind: ledger.Setup}, setup)
}

// Load returns a connection that no other process uses now, and the content of its ledger. Errors: ErrClosed if it has
// ended; those of ledger.Open.
func Load(device *Device, file *os.File) (c *Connection, records ledger.Records, err error) {
	c = &Connection{Device: device, LedgerFile: file}
	if c.Ledger, records, err = ledger.Open(file); err != nil {
		return nil, nil, err
	}
	setup, valid := records[ledger.Key{Kind: ledger.Setup}]
	if !valid || !device.Alive() {
		return nil, nil, fmt.Errorf("the mount has ended: %w", scstore.ErrClosed)
	}
	return c, records, json.Unmarshal(setup, &c.Setup)
}

// Attach mounts the connection on its folder again if it was unmounted there, and lives on in a bind mount or a container.
func (c *Connection) Attach() error {
	if found := c.Look(); found.Mounted {
		return nil
	} else if found.Covered {
		return fmt.Errorf("something is mounted there: %w", scstore.ErrBusy)
	}
	return within(c.Namespace, func() error { return c.Device.Lend(c.attach) })
}

// Abort ends the connection for all processes, so that all its requests fail. The mount stays until Detach.
func (c *Connection) Abort() {
	c.Ledger.Delete(ledger.Key{Kind: ledger.Setup})
	if c.Device.Alive() {
		c.abort()
	}
}

// Close closes the descriptors of this process.
func (c *Connection) Close() {
	if c.Ledger != nil {
		c.Ledger.Close()
	}
	c.Device.Close()
	_ = c.LedgerFile.Close() // it is in memory
}
