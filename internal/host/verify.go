package host

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/storage/folder"
	"scstore/internal/storage/mount"
)

// Changes are the parts of a host's membership that only a start can change.
type Changes = cluster.Changes

// Verify finds the mistakes in options with which Open would fail. It changes nothing, so the host may run
// meanwhile. For that reason it cannot tell whether another program has one of the ports. Errors: those of Open.
func Verify(o Options) (Changes, error) {
	o.Logger = slog.New(slog.DiscardHandler)
	o, _, err := o.prepare()
	if err != nil {
		return Changes{}, err
	}
	if err := mount.CheckStart(o.Dir, o.Mount, o.needs()); err != nil {
		return Changes{}, err
	}
	store, err := folder.Identify(o.Dir)
	if errors.Is(err, scstore.ErrNotFound) {
		store, err = scstore.StoreID{1}, nil // a start makes a store with a new id
	}
	if err != nil {
		return Changes{}, err
	}
	changes, err := cluster.Verify(o.membership(store))
	if err != nil {
		return changes, err
	}
	if err := o.verifyAddresses(); err != nil {
		return changes, err
	}
	if o.TLSCert != "" && cmp.Or(o.APITLS, o.NBDTLS, o.OpenStack) != "" {
		if _, err := (&ownCertificate{cert: o.TLSCert, key: o.TLSKey, log: o.Logger}).get(nil); err != nil {
			return changes, err
		}
	}
	return changes, o.verifyMountPoint()
}

// verifyAddresses checks that the host could listen on each of its addresses, and that no two have the same port.
func (o *Options) verifyAddresses() error {
	var taken []*net.UDPAddr
	for _, a := range []api.Addr{o.apiAddr, o.nbdAddr, o.apiTLS, o.nbdTLS, o.openStack} {
		if a.Network == "unix" {
			if err := o.verifySocket(a); err != nil {
				return err
			}
			continue
		}
		at, err := localAddress(a.Address)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(taken, func(other *net.UDPAddr) bool { return overlap(at, other) }) {
			return scstore.Hint(fmt.Errorf("port %d is used twice: %w", at.Port, scstore.ErrInvalid), "use different ports for %s", shell.Host().Settings("--api, --nbd and --openstack"))
		}
		taken = append(taken, at)
	}
	_, err := localAddress(o.Listen)
	return err
}

// overlap reports whether two listeners would compete for a port.
func overlap(a, b *net.UDPAddr) bool {
	all := func(ip net.IP) bool { return ip == nil || ip.IsUnspecified() }
	return a.Port != 0 && a.Port == b.Port && (all(a.IP) || all(b.IP) || a.IP.Equal(b.IP))
}

// verifySocket checks that the folder of a socket exists, unless a start creates it.
func (o *Options) verifySocket(a api.Addr) error {
	if parent, err := filepath.Abs(filepath.Dir(a.Address)); err == nil && parent != o.Dir {
		if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("listen on %s: its directory does not exist: %w", a, scstore.ErrInvalid)
		}
	}
	return nil
}

// localAddress resolves HOST:PORT, which may be empty, and checks with another port that this machine has the address.
func localAddress(address string) (*net.UDPAddr, error) {
	resolved, err := net.ResolveUDPAddr("udp", address)
	if err == nil && resolved.IP != nil {
		var conn *net.UDPConn
		if conn, err = net.ListenUDP("udp", &net.UDPAddr{IP: resolved.IP, Zone: resolved.Zone}); err == nil {
			err = conn.Close()
		}
	}
	return resolved, cluster.ExplainListen("--api, --nbd, --openstack or --listen", address, err)
}

// verifyMountPoint checks that the folder for the mount exists. In the mount namespace of another process, that is
// below the root of that process.
func (o *Options) verifyMountPoint() error {
	root := ""
	if process, ok := strings.CutSuffix(o.MountNamespace, "/ns/mnt"); ok {
		root = process + "/root"
	} else if o.MountNamespace != "" {
		return nil // only a start enters it
	}
	if _, err := os.Lstat(root + o.Mount); o.Mount != "" && errors.Is(err, fs.ErrNotExist) {
		return scstore.Hint(fmt.Errorf("--mount %q: %w", o.Mount, scstore.ErrNotFound), "create the directory")
	}
	return nil
}
