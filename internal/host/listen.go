package host

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/storage/folder"
)

// dialTimeout is how long to wait for an answer on an existing socket file.
const dialTimeout = time.Second

// socketAccess has the permissions of the unix sockets.
type socketAccess struct {
	mode  fs.FileMode
	group int // -1: that of the process
}

// listen opens a listener. A unix socket gets its mode and group before its final name. A
// socket file without a listening process is replaced. Errors: ErrBusy (in use),
// ErrInvalid.
func listen(a api.Addr, access socketAccess) (net.Listener, error) {
	if a.Network != "unix" {
		l, err := net.Listen(a.Network, a.Address)
		if err != nil {
			return nil, cluster.ExplainListen("--nbd or --api", a.String(), err)
		}
		return l, nil
	}
	if err := checkSocket(a); err != nil {
		return nil, err
	}
	tmp := a.Address + ".new"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, folder.Refused(fmt.Errorf("listen on %s: %w", a, err))
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: tmp})
	if err != nil {
		return nil, folder.Refused(fmt.Errorf("listen on %s: %w", a, err))
	}
	l.SetUnlinkOnClose(false) // it would remove the temporary name
	if err := access.give(tmp); err != nil {
		return nil, errors.Join(folder.Refused(fmt.Errorf("listen on %s: %w", a, err)), l.Close(), os.Remove(tmp))
	}
	if err := os.Rename(tmp, a.Address); err != nil {
		return nil, errors.Join(folder.Refused(fmt.Errorf("listen on %s: %w", a, err)), l.Close())
	}
	return &socketListener{UnixListener: l, path: a.Address}, nil
}

// give sets the group and the mode of a socket, in an order in which no one else can use it
// in between.
func (s socketAccess) give(path string) error {
	if err := os.Chmod(path, 0o600); err != nil {
		return err
	}
	if s.group >= 0 {
		if err := os.Chown(path, -1, s.group); err != nil {
			return err
		}
	}
	return os.Chmod(path, s.mode)
}

// AdmitToSockets gives the host's own unix sockets another mode and group, as in Options. Open connections
// stay. Errors: ErrInvalid, ErrNotFound.
func (h *Host) AdmitToSockets(mode, group string) error {
	o := Options{SocketMode: mode, SocketGroup: cmp.Or(group, strconv.Itoa(os.Getegid()))}
	if err := o.parseAccess(); err != nil {
		return err
	}
	for _, l := range []net.Listener{h.apiListener, h.nbdListener} {
		if own, ok := l.(*socketListener); ok {
			if err := o.access.give(own.path); err != nil {
				return fmt.Errorf("change who may use a socket: %w", err)
			}
		}
	}
	if err := o.access.giveScratch(h.scratch); err != nil {
		return fmt.Errorf("change who may use the directory for temporary files: %w", err)
	}
	for _, d := range h.entrances {
		d.AcceptMode()
	}
	return nil
}

// inherited returns the sockets that systemd has opened for this process, by the names in
// their socket units (FileDescriptorName=). Errors: ErrInvalid.
func inherited(passed []*os.File) (map[string]net.Listener, error) {
	given := map[string][]net.Listener{}
	for _, f := range passed {
		if l, err := net.FileListener(f); err == nil {
			given[f.Name()] = append(given[f.Name()], l)
		}
		_ = f.Close() // a listener has a duplicate
	}
	sockets := map[string]net.Listener{}
	for name, list := range given {
		if name != socketAPI && name != socketNBD || len(list) != 1 {
			return nil, scstore.Hint(fmt.Errorf("systemd gave %d sockets named %q: %w", len(list), name, scstore.ErrInvalid),
				"give each socket unit one ListenStream= and FileDescriptorName=nbd or FileDescriptorName=api")
		}
		sockets[name] = list[0]
	}
	return sockets, nil
}

// addrOf returns the address of a listener for clients: with the real port, and with an
// address of this machine if it listens on all.
func addrOf(l net.Listener) api.Addr {
	tcp, ok := l.Addr().(*net.TCPAddr)
	if !ok {
		return api.Addr{Network: "unix", Address: l.Addr().String()}
	}
	ip, _ := netip.AddrFromSlice(tcp.IP)
	if ip = ip.Unmap(); !ip.IsValid() || ip.IsUnspecified() {
		ip = thisMachine(ip.Is4())
	}
	if tcp.Zone != "" {
		ip = ip.WithZone(tcp.Zone)
	}
	return api.Addr{Network: "tcp", Address: netip.AddrPortFrom(ip, uint16(tcp.Port)).String()}
}

// thisMachine returns the address at which others most likely reach this machine: the first
// global one, IPv4 before IPv6; the loopback address if there is none.
func thisMachine(only4 bool) netip.Addr {
	best := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return best
	}
	for _, a := range addrs {
		prefix, err := netip.ParsePrefix(a.String())
		if err != nil || !prefix.Addr().IsGlobalUnicast() {
			continue
		}
		if ip := prefix.Addr(); ip.Is4() {
			return ip
		} else if best.IsLoopback() && !only4 {
			best = ip
		}
	}
	return best
}

// checkSocket checks that the path is free, or has only an unused socket.
func checkSocket(a api.Addr) error {
	info, err := os.Lstat(a.Address)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return folder.Refused(fmt.Errorf("listen on %s: %w", a, err))
	case info.Mode()&os.ModeSocket == 0:
		return scstore.Hint(fmt.Errorf("listen on %s: the file exists and is not a socket: %w", a, scstore.ErrExists), "choose another path, or remove the file")
	}
	conn, err := net.DialTimeout("unix", a.Address, dialTimeout)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil // no process listens: a killed one left it
	}
	if err == nil {
		_ = conn.Close() // it was only a test
	}
	return scstore.Hint(fmt.Errorf("socket %s is in use: %w", a.Address, scstore.ErrBusy), "stop the process that listens on the socket, or choose another path")
}

// socketListener removes its file on Close.
type socketListener struct {
	*net.UnixListener
	path string
}

// Addr returns the name for clients.
func (l *socketListener) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: l.path} }

// Close closes the socket and removes its file.
func (l *socketListener) Close() error {
	err := l.UnixListener.Close()
	if err == nil {
		_ = os.Remove(l.path) // a remaining file is replaced at the next start
	}
	return err
}
