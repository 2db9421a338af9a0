package api

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"

	"scstore"
)

// Addr is the address of a front end: a unix socket or host:port.
type Addr struct {
	Network string // "unix" or "tcp"
	Address string // an absolute path, or host:port
	Scheme  string // of a listener with TLS: SchemeAPI or SchemeNBD; empty: no TLS
	// Authority says whose certificates a client accepts with TLS: the fingerprint of an
	// authority (the SHA-256 digest of its certificate, in hexadecimal digits), a PEM file
	// with authorities, or the folder of a client's certificate, which the client then shows.
	// Empty: those that the system trusts.
	Authority string
}

// MaxSocketPath is the longest path of a unix socket in bytes. Linux's sockaddr_un takes
// 107, and a host first creates its sockets under a name that is 4 bytes longer.
const MaxSocketPath = 103

// ParseAddr parses unix:/path, host:port, https://host[:port][#authority], or the same with
// nbds; a relative path starts at the working folder. Errors: ErrInvalid.
func ParseAddr(s string) (Addr, error) {
	if path, ok := strings.CutPrefix(s, "unix:"); ok {
		if path == "" {
			return Addr{}, fmt.Errorf("address %q has no path: %w", s, scstore.ErrInvalid)
		}
		abs, err := filepath.Abs(path)
		if err != nil {
			return Addr{}, fmt.Errorf("address %q: %w", s, err)
		}
		if len(abs) > MaxSocketPath {
			return Addr{}, scstore.Hint(
				fmt.Errorf("socket path of %d bytes, at most %d are possible: %w", len(abs), MaxSocketPath, scstore.ErrInvalid),
				"choose a directory with a shorter path, or move the sockets with the settings api and nbd (--api and --nbd)")
		}
		return Addr{Network: "unix", Address: abs}, nil
	}
	if scheme, _, ok := strings.Cut(s, "://"); ok && securePorts[scheme] != "" {
		return parseSecure(s)
	}
	if _, _, err := net.SplitHostPort(s); err != nil {
		return Addr{}, malformed(s)
	}
	return Addr{Network: "tcp", Address: s}, nil
}

func malformed(s string) error {
	return scstore.Hint(fmt.Errorf("address %q: %w", s, scstore.ErrInvalid), "write unix:/path or host:port, or https://host:port")
}

// The schemes of listeners with TLS.
const (
	SchemeAPI = "https"
	SchemeNBD = "nbds"
)

// securePorts are their default ports.
var securePorts = map[string]string{SchemeAPI: "443", SchemeNBD: "10809"}

// parseSecure parses the address of a listener with TLS.
func parseSecure(s string) (Addr, error) {
	u, err := url.Parse(s)
	if err != nil || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil {
		return Addr{}, malformed(s)
	}
	if _, notIP := netip.ParseAddr(u.Hostname()); notIP != nil && strings.ContainsAny(u.Hostname(), ":[]%/?#@ ") {
		return Addr{}, malformed(s)
	}
	a := Addr{Network: "tcp", Address: net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), securePorts[u.Scheme])), Scheme: u.Scheme, Authority: u.Fragment}
	if a.Authority != "" && !isFingerprint(a.Authority) {
		if a.Authority, err = filepath.Abs(a.Authority); err != nil {
			return Addr{}, fmt.Errorf("address %q: %w", s, err)
		}
	}
	return a, nil
}

// isFingerprint reports whether a text is a SHA-256 digest.
func isFingerprint(s string) bool {
	digest, err := hex.DecodeString(s)
	return err == nil && len(digest) == sha256.Size && s == strings.ToLower(s)
}

// Place returns the address without the authority, for messages.
func (a Addr) Place() string {
	a.Authority = ""
	return a.String()
}

// String returns the address in the form that ParseAddr takes.
func (a Addr) String() string {
	switch {
	case a.Network == "unix":
		return "unix:" + a.Address
	case a.Scheme != "":
		return (&url.URL{Scheme: a.Scheme, Host: a.Address, Fragment: a.Authority}).String()
	}
	return a.Address
}
