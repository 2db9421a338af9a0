package cluster

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"scstore"
	"scstore/internal/base/shell"
)

// ExplainListen adds a sentinel and a hint to the error of a listen on address. flags, such as
// "--listen", select another address. The error wraps
//
//	ErrBusy     another process listens there
//	ErrInvalid  the machine has no such address, the process may not use the port, or the
//	            name or port is invalid: a retry fails the same way
//
// Any other error, such as too many open files, is returned with the address only. nil
// stays nil.
func ExplainListen(flags, address string, err error) error {
	var name *net.DNSError
	var word *net.AddrError
	flags = shell.Host().Settings(flags)
	fail := func(kind error, hint string, args ...any) error {
		return scstore.Hint(fmt.Errorf("listen on %s: %v: %w", address, err, kind), hint, args...)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.EADDRINUSE):
		return fail(scstore.ErrBusy, "stop the process that uses the port, or choose another address with %s", flags)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fail(scstore.ErrInvalid, "set %s to an address of this machine, or to :PORT for all of them; behind NAT, set %s to the public address",
			flags, shell.Host().Settings("--advertise"))
	case errors.Is(err, syscall.EACCES), errors.Is(err, syscall.EPERM):
		return fail(scstore.ErrInvalid, "choose a port of 1024 or higher with %s, or give the process the capability CAP_NET_BIND_SERVICE", flags)
	case errors.Is(err, syscall.EAFNOSUPPORT):
		return fail(scstore.ErrInvalid, "this machine does not support that IP version: choose another address with %s", flags)
	case errors.As(err, &name), errors.As(err, &word):
		return fail(scstore.ErrInvalid, "check the host name and the port of %s", flags)
	}
	return fmt.Errorf("listen on %s: %w", address, err)
}
