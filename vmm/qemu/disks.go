package qemu

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"scstore/vmm"
)

// disksName is the socket at which a process finds its disks, and no others.
const disksName = "disks.sock"

// Grant reports whether a process may open an export. ended is done once it has lost that device.
type Grant func(export string) (ended context.Context, ok bool)

// exports are those that the devices of a process use. Safe for concurrent use.
type exports struct {
	mu   sync.Mutex
	open map[string]granted
	stop context.CancelFunc // of the server; nil if there is none
	// closed says that this process has begun to start or to end the VM. Then its folder may be half made or half
	// removed, and only a start may put a socket there.
	closed bool
}

type granted struct {
	ended context.Context
	end   context.CancelFunc
}

func exportsOf(s *vmm.Spec) []string {
	list := []string{s.CD, s.Variables}
	for _, d := range s.Disks {
		list = append(list, d.Export)
	}
	return slices.DeleteFunc(list, func(name string) bool { return name == "" })
}

// set replaces the exports, and ends the connections of those that go.
func (e *exports) set(names []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setLocked(names)
}

func (e *exports) setLocked(names []string) {
	next := map[string]granted{}
	for _, name := range names {
		g, has := e.open[name]
		if !has {
			g.ended, g.end = context.WithCancel(context.Background())
		}
		next[name] = g
	}
	for name, g := range e.open {
		if _, stays := next[name]; !stays {
			g.end()
		}
	}
	e.open = next
}

func (e *exports) grant(export string) (context.Context, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	g, ok := e.open[export]
	return g.ended, ok
}

// close ends the server and its connections.
func (e *exports) close() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.closed = true
	if e.setLocked(nil); e.stop != nil {
		e.stop()
		e.stop = nil
	}
}

// serveDisks serves the disks of a VM's process from now on, unless that is done already. found says that
// the caller has only seen the process, which an earlier run of scstore may have started.
func (h *Hypervisor) serveDisks(m *machine, found bool) error {
	e := &m.exports
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.stop != nil || found && e.closed || h.o.ServeDisks == nil {
		return nil
	}
	if s, err := m.readSpec(); err == nil { // a process of the first release has none, and uses the host's socket
		e.setLocked(exportsOf(&s))
	}
	l, err := m.listen(disksName)
	if err != nil {
		return fmt.Errorf("serve the disks of a VM: %w", err)
	}
	ctx, stop := context.WithCancel(context.WithValue(h.life, flushKey{}, h.flushTPM(m)))
	e.stop = stop
	context.AfterFunc(ctx, func() { _ = l.Close() }) // also if the server never begins
	h.background(func(context.Context) { h.o.ServeDisks(ctx, l, e.grant) })
	return nil
}

// listen opens a socket to which the VM's process connects.
func (m *machine) listen(name string) (l *net.UnixListener, err error) {
	err = m.dir.Bind(name, func(path string) (err error) {
		if l, err = net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path}); err == nil {
			l.SetUnlinkOnClose(false) // its path is gone
		}
		return err
	})
	if err != nil && l != nil {
		_ = l.Close() // nobody has connected
	}
	return l, err
}
