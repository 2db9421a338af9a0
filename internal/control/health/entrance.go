package health

import (
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"

	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// Entrance is an address for clients, as of the time when the host began to listen.
type Entrance struct {
	addr api.Addr
	mode *atomic.Uint32 // of a unix socket, as set by the settings or the socket unit
}

// NewEntrance describes an address on which the host has just begun to listen.
func NewEntrance(a api.Addr) Entrance {
	d := Entrance{a, new(atomic.Uint32)}
	d.AcceptMode()
	return d
}

// AcceptMode records that the socket is meant to have the mode that it has now.
func (d Entrance) AcceptMode() { d.mode.Store(uint32(socketMode(d.addr))) }

// socketMode returns the permissions of a unix socket; 0 for anything else.
func socketMode(a api.Addr) fs.FileMode {
	if info, err := os.Lstat(a.Address); err == nil && a.Network == "unix" {
		return info.Mode().Perm()
	}
	return 0
}

// check tests the address as a client would. Permissions are a finding only if they are
// wider than requested.
func (d Entrance) check() []api.Finding {
	a := d.addr
	if a.Scheme != "" {
		return nil
	}
	if a.Network != "unix" {
		return []api.Finding{{
			Severity: api.SeverityInfo, Subject: a.String(), Message: "anyone who can reach this address can use it without authentication",
			Hint: "set " + shell.Host().Settings("--api and --nbd") + " to unix sockets, or to TLS addresses (https://HOST:PORT, nbds://HOST:PORT)",
		}}
	}
	info, err := os.Lstat(a.Address)
	switch {
	case err != nil:
		return []api.Finding{{
			Severity: api.SeverityError, Subject: a.String(), Message: "the socket is gone: " + err.Error(),
			Hint: shell.Host().Restart() + " to recreate the socket",
		}}
	case info.Mode().Perm()&^fs.FileMode(d.mode.Load())&0o077 != 0:
		return []api.Finding{{
			Severity: api.SeverityWarning, Subject: a.String(), Message: fmt.Sprintf("others may use the socket: its mode is %04o", info.Mode().Perm()),
			Hint: fmt.Sprintf("if this is not intended: chmod %04o %s", d.mode.Load(), shell.Quote(a.Address)),
		}}
	}
	return nil
}
