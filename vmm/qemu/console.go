package qemu

import (
	"fmt"
	"io"
	"net"
	"sync"

	"scstore"
)

const (
	// maxRecent is how much of a console's output is kept for later viewers, in bytes.
	maxRecent = 64 << 10
	// maxQueued is how many pieces of output a viewer may be behind.
	maxQueued = 256
	// maxViewers limits the viewers of one console.
	maxViewers = 16
)

// console reads a VM's serial console as long as its process runs. So the recent output is
// available even if nobody was attached.
type console struct {
	conn *net.UnixConn

	mu      sync.Mutex
	ended   bool
	recent  []byte
	viewers map[*viewer]bool
}

// follow reads the output until the process or this host ends.
func (c *console) follow() {
	buffer := make([]byte, 4<<10)
	for {
		n, err := c.conn.Read(buffer)
		c.mu.Lock()
		piece := append([]byte{}, buffer[:n]...)
		c.recent = append(c.recent, piece...)
		c.recent = c.recent[max(0, len(c.recent)-maxRecent):]
		for v := range c.viewers {
			select {
			case v.output <- piece:
			default:
				c.dropLocked(v) // it does not read
			}
		}
		if err != nil {
			c.ended = true
			for v := range c.viewers {
				c.dropLocked(v)
			}
		}
		c.mu.Unlock()
		if err != nil {
			_ = c.conn.Close() // it has ended
			return
		}
	}
}

func (c *console) dropLocked(v *viewer) {
	if c.viewers[v] {
		delete(c.viewers, v)
		close(v.output)
	}
}

// attach returns a viewer. Errors: ErrClosed, ErrBusy.
func (c *console) attach() (*viewer, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.ended:
		return nil, fmt.Errorf("the console has ended: %w", scstore.ErrClosed)
	case len(c.viewers) >= maxViewers:
		return nil, fmt.Errorf("%d others watch the console: %w", maxViewers, scstore.ErrBusy)
	}
	v := &viewer{console: c, output: make(chan []byte, maxQueued), rest: append([]byte{}, c.recent...)}
	c.viewers[v] = true
	return v, nil
}

// viewer is one user of a console. One goroutine may read while another one writes.
type viewer struct {
	console *console
	output  chan []byte // closed at the end
	rest    []byte      // read, not delivered
}

// Read returns output of the guest. Errors: io.EOF at the end of the console.
func (v *viewer) Read(p []byte) (int, error) {
	if len(v.rest) == 0 {
		piece, more := <-v.output
		if !more {
			return 0, io.EOF
		}
		v.rest = piece
	}
	n := copy(p, v.rest)
	v.rest = v.rest[n:]
	return n, nil
}

// Write types into the console.
func (v *viewer) Write(p []byte) (int, error) { return v.console.conn.Write(p) }

// Close detaches. It ends a Read. Idempotent.
func (v *viewer) Close() error {
	v.console.mu.Lock()
	defer v.console.mu.Unlock()
	v.console.dropLocked(v)
	return nil
}
